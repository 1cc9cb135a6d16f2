//! Runs a complete cluster on loopback, with nodes, router, feed and ingester as child processes.

use std::ffi::OsString;
use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use crate::links::proxy::Proxy;
use crate::links::{Endpoint, Links};
use crate::operator::Queue;
use crate::process::{PARENT, Process, Program};
use crate::{Error, http, wait};

/// Timeout for a process to become ready.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// Timeout for a graceful shutdown, which the processes limit to 10 s.
const DRAIN_WITHIN: Duration = Duration::from_secs(12);

/// The configuration of a test cluster.
#[derive(Clone, Debug)]
pub struct Layout {
    /// The `platbook` binary.
    pub binary: PathBuf,
    /// The directory for data and logs. It is not removed on shutdown.
    pub dir: PathBuf,
    /// Number of storage nodes.
    pub nodes: usize,
    /// Number of shards, or `None` for the nodes' default.
    pub shards: Option<u32>,
    /// Flags for `feed serve`: its faults and its seed.
    pub feed: Vec<String>,
    /// Address of the router; any free port if `None`.
    pub router: Option<String>,
    /// Proxied links between the nodes and the router, or `None` to connect them directly.
    pub links: Option<Links>,
    /// A directory with one certificate subdirectory per process name, or `None` to disable TLS.
    pub tls: Option<PathBuf>,
    /// Additional environment variables, by node index. An entry after the last node's applies to
    /// the router.
    pub node_env: Vec<Vec<(String, String)>>,
}

/// A running cluster's processes and their addresses (`host:port`).
#[derive(Debug)]
pub struct Cluster {
    /// The storage nodes.
    pub nodes: Vec<Process>,
    /// The router.
    pub router: Process,
    /// The local SQS-compatible queue server.
    pub feed: Process,
    /// The ingester.
    pub ingest: Process,
    /// Addresses of the nodes.
    pub node_addresses: Vec<String>,
    /// Address of the router.
    pub router_address: String,
    /// Address of the feed.
    pub feed_address: String,
    /// Address of the ingester's metrics.
    pub ingest_address: String,
    pub(crate) links: Option<Links>,
    /// Proxies in front of the nodes, if there are links.
    pub(crate) proxies: Vec<Proxy>,
    /// The highest node id assigned so far.
    pub(crate) last_id: u64,
}

/// The name of the queue on the feed server.
const QUEUE: &str = "listings";
/// Credentials for the AWS SDK; the feed accepts any.
const CREDENTIALS: [(&str, &str); 3] = [
    ("AWS_ACCESS_KEY_ID", "local"),
    ("AWS_SECRET_ACCESS_KEY", "local"),
    ("AWS_REGION", "us-east-1"),
];

impl Cluster {
    /// Starts all processes and waits until they are ready.
    pub async fn start(layout: &Layout) -> Result<Cluster, Error> {
        Cluster::start_with(layout, &[]).await
    }

    /// Like [`Cluster::start`], but passes `node_flags` to every node.
    pub async fn start_with(layout: &Layout, node_flags: &[&str]) -> Result<Cluster, Error> {
        let mut free = free_addresses(layout.nodes + 3)?;
        let router_address = layout.router.clone().unwrap_or_else(|| free.remove(0));
        let (feed_address, ingest_address) = (free.remove(0), free.remove(0));
        let node_addresses: Vec<String> = free.into_iter().take(layout.nodes).collect();
        let mut proxies = Vec::new();
        if let Some(links) = &layout.links {
            for (at, address) in node_addresses.iter().enumerate() {
                proxies.push(Proxy::open(links.clone(), at, address.clone()).await?);
            }
        }
        let advertised: Vec<String> = match proxies.is_empty() {
            true => node_addresses.clone(),
            false => proxies.iter().map(|proxy| proxy.address.to_string()).collect(),
        };
        let mut nodes = Vec::new();
        for (at, listen) in node_addresses.iter().enumerate() {
            let mut node = node(layout, at, listen, &advertised);
            node.args.extend(words(node_flags));
            nodes.push(Process::start(node)?);
        }
        let feed = Process::start(feed(layout, &feed_address))?;
        let router = Process::start(router(layout, &router_address, &advertised))?;
        let queue_url = queue_url(&feed_address);
        let ingest = ingest(layout, &router_address, &queue_url, &ingest_address);
        let mut cluster = Cluster {
            nodes,
            router,
            feed,
            ingest: Process::start(ingest)?,
            node_addresses,
            router_address,
            feed_address,
            ingest_address,
            links: layout.links.clone(),
            proxies,
            last_id: layout.nodes as u64,
        };
        cluster.register_processes();
        cluster.ready().await?;
        Ok(cluster)
    }

    /// URL of the queue.
    pub fn queue_url(&self) -> String {
        queue_url(&self.feed_address)
    }

    /// Returns a client of the queue.
    pub fn queue(&self) -> Queue {
        Queue::new(&self.feed_address, self.queue_url())
    }

    /// Waits until every process is ready. Fails immediately on a process that has exited.
    pub async fn ready(&mut self) -> Result<(), Error> {
        let addresses = self.node_addresses.iter().cloned();
        let all = self.nodes.iter_mut().zip(addresses).chain([
            (&mut self.feed, self.feed_address.clone()),
            (&mut self.router, self.router_address.clone()),
            (&mut self.ingest, self.ingest_address.clone()),
        ]);
        for (process, address) in all {
            ready(process, &address).await?;
        }
        Ok(())
    }

    /// Registers the current process ids, so that the proxies can identify connecting processes.
    pub(crate) fn register_processes(&self) {
        let Some(links) = &self.links else { return };
        links.set_pid(Endpoint::Router, self.router.pid());
        for (at, node) in self.nodes.iter().enumerate() {
            links.set_pid(Endpoint::Node(at), node.pid());
        }
    }

    /// Returns an error if a process has exited other than through [`Cluster::kill_node`].
    pub fn check(&mut self) -> Result<(), Error> {
        let servers = [&mut self.feed, &mut self.router, &mut self.ingest];
        let nodes = self.nodes.iter_mut().filter(|node| !node.is_killed());
        nodes.chain(servers).try_for_each(Process::check)
    }

    /// Sends SIGKILL to one node.
    pub fn kill_node(&mut self, at: usize) -> Result<(), Error> {
        self.nodes[at].kill()
    }

    /// Sends SIGKILL to all nodes simultaneously.
    pub fn kill_all_nodes(&mut self) -> Result<(), Error> {
        self.nodes.iter_mut().try_for_each(Process::start_killing)?;
        self.nodes.iter_mut().try_for_each(Process::kill)
    }

    /// Starts every node again after [`Cluster::kill_all_nodes`] and waits until all are ready.
    pub async fn restart_all_nodes(&mut self) -> Result<(), Error> {
        self.nodes.iter_mut().try_for_each(Process::start_again)?;
        self.register_processes();
        self.ready().await
    }

    /// Restarts a node gracefully and waits until it is ready. Returns the duration of the
    /// shutdown.
    pub async fn roll_node(&mut self, at: usize) -> Result<Duration, Error> {
        let drained = self.drain_node(at).await?;
        self.restart_node(at).await?;
        Ok(drained)
    }

    /// Like [`Cluster::roll_node`], but uses `binary` for this and later restarts.
    pub async fn roll_node_to(&mut self, at: usize, binary: &Path) -> Result<Duration, Error> {
        let drained = self.drain_node(at).await?;
        self.nodes[at].start_as(binary)?;
        self.register_processes();
        ready(&mut self.nodes[at], &self.node_addresses[at]).await?;
        Ok(drained)
    }

    /// Like [`Cluster::roll_node`], but uses `flags` for this and later restarts.
    pub async fn roll_node_with(&mut self, at: usize, flags: &[OsString]) -> Result<(), Error> {
        self.drain_node(at).await?;
        self.nodes[at].start_with(flags)?;
        self.register_processes();
        ready(&mut self.nodes[at], &self.node_addresses[at]).await
    }

    /// Starts a second router from `binary` and waits until it is ready. Returns the process and
    /// its address.
    pub async fn start_router(
        &self,
        layout: &Layout,
        binary: &Path,
    ) -> Result<(Process, String), Error> {
        let address = free_addresses(1)?.remove(0);
        let mut program = router(layout, &address, &self.node_addresses);
        program.name = "router-2".to_string();
        program.binary = binary.to_owned();
        let mut started = Process::start(program)?;
        ready(&mut started, &address).await?;
        Ok((started, address))
    }

    /// Stops a node with SIGTERM and returns the duration of the shutdown.
    async fn drain_node(&mut self, at: usize) -> Result<Duration, Error> {
        let from = Instant::now();
        let status = self.nodes[at].terminate(DRAIN_WITHIN).await?;
        let drained = from.elapsed();
        if !status.success() {
            let what = format!("{} failed during shutdown with {status}", self.nodes[at].name());
            return Err(Error::Violated { what });
        }
        Ok(drained)
    }

    /// Restarts a killed node. Use [`Cluster::ready`] to wait until it is ready.
    pub fn start_node(&mut self, at: usize) -> Result<(), Error> {
        self.nodes[at].start_again()?;
        self.register_processes();
        Ok(())
    }

    /// Starts a killed node again and waits until it is ready.
    pub async fn restart_node(&mut self, at: usize) -> Result<(), Error> {
        self.start_node(at)?;
        ready(&mut self.nodes[at], &self.node_addresses[at]).await
    }

    /// Kills the router, restarts it and waits until it is ready.
    pub async fn kill_router(&mut self) -> Result<(), Error> {
        self.router.kill()?;
        self.router.start_again()?;
        self.register_processes();
        ready(&mut self.router, &self.router_address).await
    }

    /// Verifies that all replicas of each shard have the same content.
    pub async fn verify(&self) -> Result<(), Error> {
        verify(self.router.binary(), &self.router_address).await
    }

    /// Shuts down the ingester, router and feed, and then the nodes. The nodes stop together
    /// because the last ones would have no peers to transfer leadership to.
    pub async fn stop(mut self) -> Result<(), Error> {
        for process in [&mut self.ingest, &mut self.router, &mut self.feed] {
            process.terminate(DRAIN_WITHIN).await?;
        }
        self.nodes.iter_mut().try_for_each(Process::ask_to_end)?;
        for node in &mut self.nodes {
            node.ended_within(DRAIN_WITHIN).await?;
        }
        Ok(())
    }
}

/// Runs `platbook cluster verify` against a router (`host:port`).
pub(crate) async fn verify(binary: &Path, router: &str) -> Result<(), Error> {
    let failed = |source| Error::Start { name: "cluster verify".to_string(), source };
    let router = format!("http://{router}");
    let output = tokio::process::Command::new(binary)
        .args(["cluster", "verify", "--router", &router, "--deadline-ms", "60000"])
        // An inherited value would name this process's parent instead of the child's.
        .env_remove(PARENT)
        .stdin(std::process::Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .map_err(failed)?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr).trim().to_string();
    Err(Error::Violated { what: format!("cluster verify failed with {}: {said}", output.status) })
}

pub(crate) async fn ready(process: &mut Process, address: &str) -> Result<(), Error> {
    let what = format!("{} is ready", process.name());
    wait::until(&what, READY_WITHIN, async || {
        // A process that has exited will never be ready, so report the exit immediately.
        if let Err(ended) = process.check() {
            return Ok(Err(ended));
        }
        match http::get(address, "/readyz", &[]).await {
            Ok(response) if response.status == 200 => Ok(Ok(())),
            Ok(response) => Err(format!("{} {}", response.status, response.text())),
            Err(error) => Err(error.to_string()),
        }
    })
    .await?
}

fn queue_url(feed: &str) -> String {
    format!("http://{feed}/000000000000/{QUEUE}")
}

fn program(layout: &Layout, name: String, args: Vec<OsString>) -> Program {
    let env = CREDENTIALS.map(|(name, value)| (name.to_string(), value.to_string())).to_vec();
    let (binary, logs) = (layout.binary.clone(), layout.dir.join("logs"));
    Program { name, binary, args, env, logs }
}

fn words(words: &[&str]) -> Vec<OsString> {
    words.iter().map(OsString::from).collect()
}

fn tls(layout: &Layout, name: &str) -> Vec<OsString> {
    let dir = layout.tls.as_ref().map(|dir| dir.join(name).into_os_string());
    dir.map_or_else(Vec::new, |dir| vec!["--tls".into(), dir])
}

fn data(dir: &Path, name: &str) -> Vec<OsString> {
    vec!["--data".into(), dir.join(name).into_os_string()]
}

fn node(layout: &Layout, at: usize, listen: &str, advertised: &[String]) -> Program {
    let id = (at + 1).to_string();
    let peers: Vec<String> = advertised
        .iter()
        .enumerate()
        .map(|(at, address)| format!("{}={address}", at + 1))
        .collect();
    let name = format!("node-{id}");
    let mut args = words(&["node", "--id", &id, "--listen", listen]);
    args.extend(words(&["--advertise", &advertised[at]]));
    args.extend(words(&["--peers", &peers.join(",")]));
    args.extend(layout.shards.map(|shards| format!("--shards={shards}").into()));
    args.extend(data(&layout.dir, &name));
    args.extend(tls(layout, &name));
    let mut program = program(layout, name, args);
    program.env.extend(layout.node_env.get(at).into_iter().flatten().cloned());
    program
}

fn router(layout: &Layout, address: &str, nodes: &[String]) -> Program {
    let mut args = words(&["router", "--listen", address, "--nodes", &nodes.join(",")]);
    args.extend(tls(layout, "router"));
    let mut program = program(layout, "router".to_string(), args);
    program.env.extend(layout.node_env.get(layout.nodes).into_iter().flatten().cloned());
    program
}

fn feed(layout: &Layout, address: &str) -> Program {
    let mut args = words(&["feed", "serve", "--listen", address]);
    args.extend(layout.feed.iter().map(OsString::from));
    args.extend(data(&layout.dir, "feed"));
    program(layout, "feed".to_string(), args)
}

fn ingest(layout: &Layout, router: &str, queue_url: &str, address: &str) -> Program {
    let scheme = if layout.tls.is_some() { "https" } else { "http" };
    let router = format!("{scheme}://{router}");
    let mut args =
        words(&["ingest", "--router", &router, "--queue-url", queue_url, "--listen", address]);
    args.extend(tls(layout, "ingest"));
    program(layout, "ingest".to_string(), args)
}

/// Returns `count` loopback addresses that were free at the time of the call. The ports are bound
/// together so that they are distinct. They are taken from below the ephemeral range where
/// possible, so that an outgoing connection cannot claim one before its server starts.
pub fn free_addresses(count: usize) -> Result<Vec<String>, Error> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    const PORTS: u16 = 100;
    // A UDP socket claims the range, so that no other test takes the port of a stopped server.
    static CLAIM: OnceLock<Option<(u16, UdpSocket)>> = OnceLock::new();
    let start = |step: u32| 10_000 + ((std::process::id() + step) % 100) as u16 * PORTS;
    let claim = |port: u16| Some((port, UdpSocket::bind(("127.0.0.1", port)).ok()?));
    let claimed = CLAIM.get_or_init(|| (0..100).map(start).find_map(claim));
    let first = claimed.as_ref().map_or(start(0), |(port, _)| *port);
    let ports = |source| Error::Ports { source };
    let own = (0..PORTS).filter_map(|_| {
        let port = first + NEXT.fetch_add(1, Ordering::Relaxed) % PORTS;
        TcpListener::bind(("127.0.0.1", port)).ok()
    });
    let mut held: Vec<TcpListener> = own.take(count).collect();
    while held.len() < count {
        held.push(TcpListener::bind("127.0.0.1:0").map_err(ports)?);
    }
    let address = |held: &TcpListener| Ok(held.local_addr()?.to_string());
    held.iter().map(address).collect::<std::io::Result<_>>().map_err(ports)
}
