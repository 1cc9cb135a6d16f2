//! `platbook dev`: runs the nodes, router, queue and ingester in one process with one data
//! directory. It is for development only, since all replicas share a machine.

use std::ffi::OsString;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::{Args, Parser};
use platbook_ingest::IngestConfig;
use platbook_installation::{DEFAULT_LISTEN, Installation, Service, http, wait};
use platbook_launch::certs;
use platbook_launch::services::{self, Options, Services};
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
/// The file that records the addresses used to bootstrap the cluster.
const ADDRESSES_FILE: &str = "dev.json";
const DEFAULT_FEED: &str = "127.0.0.1:9324";
/// How far a moved queue lies above the router.
const FEED_PORT_OFFSET: u16 = 4;

/// The services that `dev` starts.
const SERVICES: [&str; 5] = ["search", "alerts", "warehouse", "console", "comps"];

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
    #[arg(long, value_name = "NAME", value_parser = SERVICES)]
    without: Vec<String>,
    /// Time zone for timestamps without an offset, such as `America/New_York`
    #[arg(long, value_name = "NAME", env = "PLATBOOK_TIME_ZONE")]
    time_zone: Option<String>,
}

/// Runs all components until `stop` is cancelled or one of them exits.
pub(crate) async fn run(
    args: DevArgs,
    config_file: Option<PathBuf>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let Addresses { nodes, ingest } = Addresses::find(&args)?;
    let servers = [args.listen.to_string(), queue_address(&args).to_string(), ingest];
    let mut installation = Installation::local(&args.data, nodes, servers);
    installation.shards = args.shards;
    // Private keys stay in memory; clients need only the CA certificate.
    let keys = certs::Temporary::new()?;
    let authority = args.data.join("ca.crt");
    std::fs::write(&authority, keys.certificate())
        .with_context(|| format!("writing {}", authority.display()))?;
    let mut components = Components::new();
    start_store(&installation, args.time_zone.as_deref(), &keys, &mut components)?;

    let mut services = None;
    let all_ready = async {
        for part in &installation.parts {
            let what = format!("{} is ready", part.name);
            wait::until(&what, READY_TIMEOUT, async || http::ready(&part.address).await).await?;
        }
        let (listen, queue_url) = (args.listen, installation.queue_url());
        output::line(&format!("API        http://{listen}\nqueue      {queue_url}"))?;
        let authority = authority.display();
        output::line(&format!("TLS        curl --cacert {authority} https://{listen}/v1/version"))?;
        let started = start_services(&args, config_file.as_deref(), &installation)?;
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

/// Starts every installed service that the user has not excluded.
fn start_services(
    args: &DevArgs,
    config: Option<&Path>,
    installation: &Installation,
) -> anyhow::Result<Services> {
    let is_wanted =
        |name: &str| SERVICES.contains(&name) && args.without.iter().all(|no| no != name);
    let mut installed = Vec::new();
    for service in services::ALL.into_iter().filter(|service| is_wanted(service.name())) {
        match services::program(service) {
            Ok(_) => installed.push(service),
            Err(missing) => tracing::info!("{service} was not started: {missing}"),
        }
    }
    let mut services = Services::of(installation);
    services.plan(&installed, args.listen.port())?;
    services.start(&installed, Options { config, ..Options::default() })?;
    services.print_places()?;
    services.print_variables()?;
    Ok(services)
}

/// Moves the queue next to a moved router if its default address is taken, as by a second cluster.
/// It stays otherwise, because scripts have its URL.
fn queue_address(args: &DevArgs) -> SocketAddr {
    let is_moved = args.listen.port() != Service::Router.default_port();
    let may_move = is_moved && args.feed.to_string() == DEFAULT_FEED;
    let port = args.listen.port().checked_add(FEED_PORT_OFFSET);
    let port = port.filter(|_| may_move && TcpListener::bind(args.feed).is_err());
    port.map_or(args.feed, |port| SocketAddr::new(args.feed.ip(), port))
}

fn start_store(
    installation: &Installation,
    time_zone: Option<&str>,
    keys: &certs::Temporary,
    components: &mut Components,
) -> anyhow::Result<()> {
    for part in installation.parts_of(Service::Node) {
        let mut config: NodeConfig = parsed(installation.arguments(part))?;
        config.tls = Some(Source::memory(keys.issue(Role::Node, &config.id.to_string())?));
        components.start(format!("node {}", config.id), |stop| async {
            Ok(platbook_node::run(Default::default(), config, Default::default(), stop).await?)
        });
    }

    // The queue's subcommand has two words.
    let config: ServeConfig = parsed(installation.queue_arguments().split_off(1))?;
    components
        .start("feed".to_string(), |stop| async { Ok(platbook_queue::serve(config, stop).await?) });

    let mut words = installation.arguments(installation.part("router"));
    words.extend(time_zone.map(|zone| format!("--time-zone={zone}").into()));
    let mut config: RouterConfig = parsed(words)?;
    config.tls = Some(Source::memory(keys.issue(Role::Router, "dev")?));
    components.start("router".to_string(), |stop| servers::serve_router(config, stop));

    let mut words = installation.arguments(installation.part("ingest"));
    words.push("--no-sign-request".into());
    let mut config: IngestConfig = parsed(words)?;
    config.fields = platbook_listing::mapping().keys().clone();
    components.start("ingest".to_string(), |stop| async {
        Ok(platbook_ingest::run(config, stop).await?)
    });
    Ok(())
}

/// Parses a component's configuration as its own subcommand would, including defaults.
fn parsed<T: Args>(words: Vec<OsString>) -> anyhow::Result<T> {
    #[derive(Parser)]
    struct Component<T: Args> {
        #[command(flatten)]
        config: T,
    }
    Ok(Component::<T>::try_parse_from(words)?.config)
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
