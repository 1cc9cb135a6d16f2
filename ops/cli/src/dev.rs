//! `platbook dev`: runs the nodes, router, queue and ingester in one process with one data
//! directory. It is for development only, since all replicas share a machine.

use std::ffi::OsString;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use clap::{Args, Parser};
use http::Uri;
use http_body_util::{BodyExt, Empty};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use platbook_ingest::IngestConfig;
use platbook_launch::certs;
use platbook_launch::services::{DEFAULT_BASE_PORT, DEFAULT_LISTEN, Plan, Service, Services};
use platbook_node::NodeConfig;
use platbook_queue::ServeConfig;
use platbook_router::Config as RouterConfig;
use platbook_server::durable;
use platbook_tls::{Role, Source};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::{output, servers};

/// The maximum time to wait for each component to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between readiness probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(25);
/// The file that records the addresses used to bootstrap the cluster.
const ADDRESSES_FILE: &str = "dev.json";
const DEFAULT_FEED: &str = "127.0.0.1:9324";
/// How far a moved queue lies above the router.
const FEED_PORT_OFFSET: u16 = 4;

/// Arguments of `platbook dev`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DevArgs {
    /// Data directory
    #[arg(long, value_name = "DIR", env = "PLATBOOK_DEV_DATA", default_value = "platbook-data")]
    data: PathBuf,
    /// Number of storage nodes (first start only)
    #[arg(long, value_name = "N", env = "PLATBOOK_DEV_NODES", default_value_t = 3)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: u8,
    /// Number of shards (first start only) [default: based on the number of CPU cores]
    #[arg(long, value_name = "N", env = "PLATBOOK_DEV_SHARDS")]
    shards: Option<u32>,
    /// Address of the router; the services use the next ports, and replace any that is taken
    #[arg(
        long,
        value_name = "ADDR",
        env = "PLATBOOK_DEV_LISTEN",
        default_value = DEFAULT_LISTEN
    )]
    listen: SocketAddr,
    /// Address of the local queue; if the default is taken, it moves with --listen
    #[arg(long, value_name = "ADDR", env = "PLATBOOK_DEV_FEED", default_value = DEFAULT_FEED)]
    feed: SocketAddr,
    /// Do not start this service (repeatable)
    #[arg(long, value_name = "NAME", value_enum)]
    without: Vec<Service>,
    /// Time zone for timestamps without an offset, such as `America/New_York`
    #[arg(long, value_name = "NAME", env = "PLATBOOK_TIME_ZONE")]
    time_zone: Option<String>,
}

/// Runs all components until `stop` is cancelled or one of them exits.
pub(crate) async fn run(
    mut args: DevArgs,
    config_file: Option<PathBuf>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    args.feed = queue_address(&args);
    let addresses = Addresses::find(&args)?;
    // Private keys stay in memory; clients need only the CA certificate.
    let keys = certs::Temporary::new()?;
    let authority = args.data.join("ca.crt");
    std::fs::write(&authority, keys.certificate())
        .with_context(|| format!("writing {}", authority.display()))?;
    let mut components = Components::new();
    start_nodes(&args, &addresses, &keys, &mut components)?;
    let config: ServeConfig = parsed(&["feed", "--listen", &args.feed.to_string()], |argv| {
        argv.extend(["--data".into(), args.data.join("feed").into_os_string()]);
    })?;
    components
        .start("feed".to_string(), |stop| async { Ok(platbook_queue::serve(config, stop).await?) });
    let (listen, nodes) = (args.listen.to_string(), addresses.nodes.join(","));
    let argv = ["router", "--listen", &listen, "--nodes", &nodes];
    let mut config: RouterConfig = parsed(&argv, |argv| {
        let zone = args.time_zone.iter().flat_map(|zone| ["--time-zone", zone.as_str()]);
        argv.extend(zone.map(OsString::from));
    })?;
    config.tls = Some(Source::memory(keys.issue(Role::Router, "dev")?));
    components.start("router".to_string(), |stop| servers::serve_router(config, stop));
    let queue_url = format!("http://{}/000000000000/listings", args.feed);
    let router_url = format!("http://{listen}");
    start_ingester(&router_url, &queue_url, &addresses.ingest, &mut components)?;

    let mut services = None;
    let all_ready = async {
        for address in addresses.nodes.iter().chain([&listen, &addresses.ingest]) {
            ready(address).await?;
        }
        output::line(&format!("API        {router_url}\nqueue      {queue_url}"))?;
        let authority = authority.display();
        output::line(&format!("TLS        curl --cacert {authority} https://{listen}/v1/version"))?;
        let started = start_services(&args, config_file.as_deref(), &addresses.ingest)?;
        output::line("The store is ready: try `platbook load FILE`. Press Ctrl-C to stop.")?;
        services.insert(started).supervisor.during(std::future::pending()).await
    };
    let ended = tokio::select! {
        biased;
        () = stop.cancelled() => Ok(()),
        name = components.first_exit() => Err(anyhow::anyhow!("{name} exited unexpectedly")),
        failed = all_ready => failed,
    };
    if let Some(services) = services {
        services.stop().await;
    }
    components.stop().await?;
    ended
}

fn start_services(args: &DevArgs, config: Option<&Path>, ingest: &str) -> anyhow::Result<Services> {
    let services = Services::start(&Plan {
        router: &args.listen.to_string(),
        ingest,
        dir: &args.data,
        without: &[&args.without[..], &[Service::Backup]].concat(),
        wait: None,
        config,
        base_port: args.listen.port(),
        notice: None,
    })?;
    services.lines().try_for_each(|line| output::line(&line))?;
    if let Some(missing) = &services.missing {
        tracing::info!("some services were not started: {missing}");
    }
    services.print_variables(&args.listen.to_string(), ingest)?;
    Ok(services)
}

/// Moves the queue next to a moved router if its default address is taken, as by a second cluster.
/// It stays otherwise, because scripts have its URL.
fn queue_address(args: &DevArgs) -> SocketAddr {
    let may_move = args.feed.to_string() == DEFAULT_FEED && args.listen.port() != DEFAULT_BASE_PORT;
    let port = args.listen.port().checked_add(FEED_PORT_OFFSET);
    let port = port.filter(|_| may_move && TcpListener::bind(args.feed).is_err());
    port.map_or(args.feed, |port| SocketAddr::new(args.feed.ip(), port))
}

fn start_ingester(
    router_url: &str,
    queue_url: &str,
    listen: &str,
    components: &mut Components,
) -> anyhow::Result<()> {
    let argv = ["ingest", "--no-sign-request", "--router", router_url, "--queue-url", queue_url];
    let mut config: IngestConfig =
        parsed(&argv, |argv| argv.extend(["--listen".into(), listen.into()]))?;
    config.fields = platbook_listing::mapping().keys().clone();
    components.start("ingest".to_string(), |stop| async {
        Ok(platbook_ingest::run(config, stop).await?)
    });
    Ok(())
}

fn start_nodes(
    args: &DevArgs,
    addresses: &Addresses,
    keys: &certs::Temporary,
    components: &mut Components,
) -> anyhow::Result<()> {
    let peers: Vec<String> = addresses
        .nodes
        .iter()
        .enumerate()
        .map(|(at, address)| format!("{}={address}", at + 1))
        .collect();
    for (at, address) in addresses.nodes.iter().enumerate() {
        let mut config = node(args, at + 1, address, &peers.join(","))?;
        config.tls = Some(Source::memory(keys.issue(Role::Node, &config.id.to_string())?));
        components.start(format!("node {}", at + 1), |stop| async {
            Ok(platbook_node::run(Default::default(), config, Default::default(), stop).await?)
        });
    }
    Ok(())
}

/// Polls a component until it is ready, reporting the last failure on a timeout.
async fn ready(address: &str) -> anyhow::Result<()> {
    let mut last_error = anyhow::anyhow!("no response");
    let poll = async {
        while let Err(error) = probe(address).await {
            last_error = error;
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    };
    let is_ready = tokio::time::timeout(READY_TIMEOUT, poll).await.is_ok();
    ensure!(is_ready, "{address} is not ready after {READY_TIMEOUT:?}: {last_error:#}");
    Ok(())
}

/// Requests `/readyz` once. The body of an error response gives the reason.
async fn probe(address: &str) -> anyhow::Result<()> {
    let client = Client::builder(TokioExecutor::new()).build_http::<Empty<Bytes>>();
    let uri: Uri = format!("http://{address}/readyz").parse()?;
    let response = client.get(uri).await?;
    let status = response.status();
    let body = response.into_body().collect().await?.to_bytes();
    ensure!(status.is_success(), "{}", String::from_utf8_lossy(&body).trim());
    Ok(())
}

fn node(args: &DevArgs, id: usize, address: &str, peers: &str) -> anyhow::Result<NodeConfig> {
    let id = id.to_string();
    let argv = ["node", "--id", &id, "--listen", address, "--peers", peers];
    parsed(&argv, |argv| {
        argv.extend(args.shards.map(|shards| format!("--shards={shards}").into()));
        argv.extend(["--data".into(), args.data.join(format!("node-{id}")).into_os_string()]);
    })
}

/// Parses a component's configuration as its own subcommand would, including defaults.
fn parsed<T: Args>(argv: &[&str], more: impl FnOnce(&mut Vec<OsString>)) -> anyhow::Result<T> {
    #[derive(Parser)]
    struct Component<T: Args> {
        #[command(flatten)]
        config: T,
    }
    let mut argv: Vec<OsString> = argv.iter().map(OsString::from).collect();
    more(&mut argv);
    Ok(Component::<T>::try_parse_from(argv)?.config)
}

/// The listen addresses, persisted because the cluster map refers to nodes by address.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Addresses {
    nodes: Vec<String>,
    ingest: String,
}

impl Addresses {
    fn find(args: &DevArgs) -> anyhow::Result<Addresses> {
        std::fs::create_dir_all(&args.data)
            .with_context(|| format!("creating {}", args.data.display()))?;
        let path = args.data.join(ADDRESSES_FILE);
        match std::fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text)
                .with_context(|| format!("cannot parse {}", path.display())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                Addresses::allocate(&path, args.nodes)
            }
            Err(error) => Err(error).with_context(|| format!("reading {}", path.display())),
        }
    }

    fn allocate(path: &Path, nodes: u8) -> anyhow::Result<Addresses> {
        // Bind all ports before releasing any, so that they are distinct.
        let held: Vec<TcpListener> = (0..=nodes)
            .map(|_| TcpListener::bind("127.0.0.1:0"))
            .collect::<Result<_, _>>()
            .context("finding free ports")?;
        let mut free = Vec::new();
        for listener in &held {
            free.push(listener.local_addr()?.to_string());
        }
        let ingest = free.pop().context("finding a free port")?;
        let addresses = Addresses { nodes: free, ingest };
        ensure!(!addresses.nodes.is_empty(), "--nodes must be at least 1");
        durable::replace(path, &serde_json::to_vec_pretty(&addresses)?, durable::SHARED)
            .with_context(|| format!("writing {}", path.display()))?;
        Ok(addresses)
    }
}

/// The running components in start order, storage nodes first.
struct Components {
    components: Vec<Component>,
    ended: mpsc::Receiver<String>,
    ended_sender: mpsc::Sender<String>,
}

struct Component {
    name: String,
    stop: CancellationToken,
    task: JoinHandle<anyhow::Result<()>>,
}

impl Components {
    fn new() -> Components {
        let (ended_sender, ended) = mpsc::channel(16);
        Components { components: Vec::new(), ended, ended_sender }
    }

    fn start<F>(&mut self, name: String, serve: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        let stop = CancellationToken::new();
        let (serving, sender, component) =
            (serve(stop.clone()), self.ended_sender.clone(), name.clone());
        let task = tokio::spawn(async move {
            let ended = serving.await;
            // The receiver is closed during shutdown.
            let _ = sender.send(component).await;
            ended
        });
        self.components.push(Component { name, stop, task });
    }

    async fn first_exit(&mut self) -> String {
        self.ended.recv().await.unwrap_or_default()
    }

    /// Stops components in reverse order, so that each drains while its dependencies still run.
    async fn stop(mut self) -> anyhow::Result<()> {
        self.ended.close();
        let nodes = self
            .components
            .iter()
            .take_while(|component| component.name.starts_with("node"))
            .count();
        let servers = self.components.split_off(nodes);
        for component in servers.into_iter().rev() {
            component.stop.cancel();
            component.end().await?;
        }
        self.components.iter().for_each(|component| component.stop.cancel());
        for component in self.components {
            component.end().await?;
        }
        Ok(())
    }
}

impl Component {
    async fn end(self) -> anyhow::Result<()> {
        match self.task.await {
            Ok(ended) => ended.with_context(|| self.name),
            Err(panic) => bail!("{} panicked: {panic}", self.name),
        }
    }
}
