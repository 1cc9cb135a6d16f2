//! Runs a complete cluster on loopback, with nodes, router, feed and ingester as child processes.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub use platbook_installation::free_addresses;
use platbook_installation::{Installation, Service};

use crate::Error;
use crate::links::proxy::Proxy;
use crate::links::{Endpoint, Links};
use crate::operator::Queue;
pub(crate) use crate::process::ready;
use crate::process::{DRAIN_WITHIN, PARENT, Process, Program, stop_store};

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
    /// Proxied links between the nodes and the router, or `None` to connect them directly.
    pub links: Option<Links>,
    /// A directory with one certificate subdirectory per process name, or `None` to disable TLS.
    pub tls: Option<PathBuf>,
    /// Additional environment variables, by node index. An entry after the last node's applies to
    /// the router.
    pub node_env: Vec<Vec<(String, String)>>,
}

impl Layout {
    /// Describes a cluster without TLS or faults.
    pub fn new(binary: impl Into<PathBuf>, dir: &Path, nodes: usize, shards: u32) -> Layout {
        Layout {
            binary: binary.into(),
            dir: dir.to_owned(),
            nodes,
            shards: Some(shards),
            feed: Vec::new(),
            links: None,
            tls: None,
            node_env: Vec::new(),
        }
    }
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
    /// The addresses with which the cluster started.
    installation: Installation,
    pub(crate) links: Option<Links>,
    /// Proxies in front of the nodes, if there are links.
    pub(crate) proxies: Vec<Proxy>,
    /// The highest node id assigned so far.
    pub(crate) last_id: u64,
}

impl Cluster {
    /// Starts all processes and waits until they are ready.
    pub async fn start(layout: &Layout) -> Result<Cluster, Error> {
        Cluster::start_with(layout, &[]).await
    }

    /// Like [`Cluster::start`], but passes `node_flags` to every node.
    pub async fn start_with(layout: &Layout, node_flags: &[&str]) -> Result<Cluster, Error> {
        let mut installation = Installation::on_free_ports(&layout.dir, layout.nodes, None)?;
        installation.shards = layout.shards;
        installation.tls.clone_from(&layout.tls);
        let node_addresses = installation.advertised.clone();
        let mut proxies = Vec::new();
        if let Some(links) = &layout.links {
            for (at, address) in node_addresses.iter().enumerate() {
                let proxy = Proxy::open(links.clone(), at, address.clone()).await?;
                installation.advertised[at] = proxy.address.to_string();
                proxies.push(proxy);
            }
        }
        let mut nodes = Vec::new();
        for (at, part) in installation.parts_of(Service::Node).enumerate() {
            let mut node = installation.program(&layout.binary, part);
            node.args.extend(node_flags.iter().map(OsString::from));
            node.env.extend(layout.node_env.get(at).into_iter().flatten().cloned());
            nodes.push(Process::start(node)?);
        }
        let ingest = installation.program(&layout.binary, installation.part("ingest"));
        let mut cluster = Cluster {
            nodes,
            feed: Process::start(installation.queue_program(&layout.binary, &layout.feed))?,
            router: Process::start(router(&installation, layout, &layout.binary))?,
            ingest: Process::start(ingest)?,
            node_addresses,
            router_address: installation.address("router"),
            feed_address: installation.queue_address().to_string(),
            ingest_address: installation.address("ingest"),
            installation,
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
        self.installation.queue_url()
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
        let servers = [address.clone(), self.feed_address.clone(), self.ingest_address.clone()];
        let mut second = Installation::local(&layout.dir, self.node_addresses.clone(), servers);
        second.tls.clone_from(&layout.tls);
        let program = Program { name: "router-2".to_string(), ..router(&second, layout, binary) };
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

    /// Shuts down the ingester, router and feed, and then the nodes.
    pub async fn stop(mut self) -> Result<(), Error> {
        stop_store([&mut self.ingest, &mut self.router, &mut self.feed], &mut self.nodes).await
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

fn router(installation: &Installation, layout: &Layout, binary: &Path) -> Program {
    let mut program = installation.program(binary, installation.part("router"));
    program.env.extend(layout.node_env.get(layout.nodes).into_iter().flatten().cloned());
    program
}
