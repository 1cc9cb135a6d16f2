//! The flags and startup of `platbook console`.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, ensure};
use platbook_client::ClientFlags;
use platbook_http::{Endpoint, SecretUrl};
use platbook_public::PublicArgs;
use platbook_runtime::Monitor;
use platbook_runtime::listen::{ListenArgs, ListenDefaults, ServiceStatus};
use platbook_runtime::membership::Rule;
use platbook_server::metrics::Page;
use platbook_server::{Capacity, Clock, Limits, WithStatus};
use platbook_storage::Location;
use platbook_tls::{Identity, IdentityUsage};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tower::layer::layer_fn;
use tracing::info;

use crate::app::App;
use crate::auth::{SignIn, SignInArgs};
use crate::basemap::{Basemap, MapArgs};
use crate::cache::Cache;
use crate::events::Streams;
use crate::freshness::Freshness;
use crate::gateway::Routers;
use crate::live::Live;
use crate::market::{Directory, Extracts, Mirrors, Regions};
use crate::members::{self, Members};
use crate::operations::{Sampler, ToolArgs};
use crate::photos::Photos;
use crate::service::Service;
use crate::warehouse::Warehouse;
use crate::{api, files, market, sink};

const LABELS_CACHE_BYTES: usize = 2 << 20;
const ZIP_READS_MAX: usize = 16;

#[derive(Debug)]
struct Defaults;

impl ListenDefaults for Defaults {
    const ADDRESS: &'static str = "127.0.0.1:8083";
    const LISTEN_ENV: &'static str = "PLATBOOK_CONSOLE_LISTEN";
    const INSECURE_ENV: &'static str = "PLATBOOK_CONSOLE_INSECURE";
}

/// The console's flags.
#[derive(Debug, clap::Args)]
pub struct ServeArgs {
    #[command(flatten)]
    listen: ListenArgs<Defaults>,
    /// Maximum number of connections; live-update streams may use three quarters of them
    #[arg(long, value_name = "N", env = "PLATBOOK_CONSOLE_CONNECTIONS_MAX")]
    #[arg(default_value_t = 16_000, value_parser = clap::value_parser!(u32).range(2..))]
    connections_max: u32,
    /// URL of the search service; without it, listings can be opened only by ZIP or ID
    #[arg(long, value_name = "URL", env = "PLATBOOK_SEARCH")]
    #[arg(hide_env_values = true, hide_default_value = true)]
    search: Option<SecretUrl>,
    /// URL of the alerts service, for accounts, saved searches and favourites
    #[arg(long, value_name = "URL", env = "PLATBOOK_ALERTS")]
    #[arg(hide_env_values = true, hide_default_value = true)]
    alerts: Option<SecretUrl>,
    /// URL of the comps service, for estimates and opportunities
    #[arg(long, value_name = "URL", env = "PLATBOOK_COMPS")]
    #[arg(hide_env_values = true, hide_default_value = true)]
    comps: Option<SecretUrl>,
    /// Another process to show on the operations page, such as `ingest` or `backup`; repeatable
    #[arg(long, value_name = "NAME=URL", env = "PLATBOOK_CONSOLE_MONITOR", value_delimiter = ',')]
    #[arg(hide_env_values = true, hide_default_value = true)]
    monitor: Vec<SecretUrl>,
    /// Location of the warehouse tables, for price histories and market trends
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_WAREHOUSE")]
    warehouse: Option<String>,
    /// Keep the figures of market pages and rankings in this directory, so that their listings are
    /// not read again after a restart
    #[arg(long, value_name = "DIR", env = "PLATBOOK_CONSOLE_CACHE")]
    cache: Option<PathBuf>,
    /// Directory of reports from `platbook chaos run --report` to list on the operations page
    #[arg(long, value_name = "DIR", env = "PLATBOOK_CONSOLE_REPORTS")]
    reports: Option<PathBuf>,
    /// Show listing pictures; the hosts that serve them can track visitors
    #[arg(long, env = "PLATBOOK_CONSOLE_PICTURES")]
    pictures: bool,
    /// Serve and show the photos that `platbook pull --photos` has copied to this place
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_PHOTOS")]
    photos: Option<Location>,
    /// Notice at the end of every page, such as the one that the feed's licence requires
    #[arg(long, value_name = "TEXT", env = "PLATBOOK_DISCLAIMER")]
    disclaimer: Option<String>,
    /// One line of plain text near the top of every page, such as a label for sample data
    #[arg(long, value_name = "TEXT", env = "PLATBOOK_CONSOLE_NOTICE")]
    notice: Option<String>,
    /// Show agents' names and contact details to every visitor, if the feed's licence permits
    #[arg(long, env = "PLATBOOK_CONSOLE_AGENT_CONTACTS")]
    agent_contacts: bool,
    /// Enable administrative actions: retry quarantined messages and verify the services
    #[arg(long, env = "PLATBOOK_CONSOLE_OPERATOR")]
    operator: bool,
    /// Admit only these and invited people: @DOMAIN, an address, or just `invited`; repeatable
    #[arg(long, value_name = "WHO", env = "PLATBOOK_CONSOLE_MEMBERS", value_delimiter = ',')]
    members: Vec<Rule>,
    #[command(flatten)]
    sign_in: SignInArgs,
    #[command(flatten)]
    public: PublicArgs,
    #[command(flatten)]
    map: MapArgs,
    #[command(flatten)]
    tools: ToolArgs,
    #[command(flatten)]
    client: ClientFlags,
}

impl ServeArgs {
    /// Names the configuration file, for the commands that the console runs.
    #[must_use]
    pub fn with_config(mut self, file: Option<PathBuf>) -> ServeArgs {
        self.tools.config = file;
        self
    }
}

/// Serves the console until `stop`.
///
/// # Errors
///
/// Fails if a flag is invalid or the address cannot be bound. An unavailable store is retried.
pub async fn run(args: ServeArgs, stop: CancellationToken) -> anyhow::Result<()> {
    let limits = Limits { connections_max: args.connections_max as usize, ..Limits::default() };
    let streams_max = Capacity::reserve(limits.connections_max).streams;
    let listener = args.listen.bind(&args.client, limits.clone()).await?;
    let public = args.public.clone();
    let app = Arc::new(open(args, &listener.url, Streams::new(streams_max, stop.clone()))?);
    let site = app.sign_in.as_ref().map(SignIn::site);
    let public = public.bind(site, app.certificates.clone()).await?;
    let monitor = Monitor::new("console", Clock::system(), sink::COMMIT_INTERVAL);
    let probes = listener.probes(monitor.clone(), app.clone());
    let routes = WithStatus::new(probes.clone(), api::routes(app.clone()));
    info!(address = %listener.server.address(), streams_max, "console listens");
    let needs = if app.sign_in.is_some() { api::needs_with_sign_in } else { api::needs };
    let background =
        async { tokio::join!(app.sampler.run(&app), market::prefetch(&app), market::sweep(&app)) };
    let serve = async {
        tokio::select! {
            () = listener.server.needs(needs).serve(routes, stop.clone()) => {}
            _ = background => {}
            () = app.tools.run(&app) => {}
            () = members::run(&app) => {}
        }
        Ok(())
    };
    let serve_public = async {
        if let Some(public) = public {
            let probes = layer_fn(move |route| WithStatus::new(probes.clone(), route));
            public.serve(api::routes(app.clone()).layer(probes), needs, limits, stop.clone()).await;
        }
        Ok(())
    };
    let follow = sink::run(&app, &monitor, &stop);
    tokio::try_join!(serve, serve_public, follow)?;
    app.markets.save_all().await;
    Ok(())
}

/// Fails if the settings would prevent a start. It binds no port, since that may need privileges.
pub(crate) async fn probe(args: ServeArgs) -> anyhow::Result<()> {
    let public = args.public.clone();
    let url = format!("http://{}", Defaults::ADDRESS);
    let app = open(args, &url, Streams::new(1, CancellationToken::new()))?;
    public.probe(app.sign_in.as_ref().map(SignIn::site)).await
}

fn open(args: ServeArgs, url: &str, streams: Streams) -> anyhow::Result<App> {
    let client = args.client.connect()?;
    let optional = |name: &str, url: Option<SecretUrl>| {
        let opened = url.map(|url| service(name, url.expose(), &args.client));
        opened.transpose().with_context(|| format!("invalid --{name}"))
    };
    let search = optional("search", args.search)?;
    let alerts = optional("alerts", args.alerts)?;
    let comps = optional("comps", args.comps)?;
    let mut targets = monitored(&args.monitor, &args.client).context("invalid --monitor")?;
    let mut checked = Vec::from_iter(args.monitor.iter().map(|pair| pair.expose().to_string()));
    for called in [&search, &alerts, &comps].into_iter().flatten() {
        let url = called.endpoint.to_string();
        if targets.iter().all(|target| target.endpoint.to_string() != url) {
            checked.push(format!("{}={url}", called.name));
            targets.push(called.clone());
        }
    }
    let is_private = !args.members.is_empty();
    let sign_in = args.sign_in.required(is_private).open(url)?;
    ensure!(sign_in.is_none() || alerts.is_some(), "sign-in requires --alerts to store accounts");
    let members = sign_in.as_ref().zip(alerts.clone()).filter(|_| is_private);
    let members = members
        .map(|(sign_in, alerts)| Members::new(args.members, &sign_in.administrators, alerts));
    let basemap = Basemap::open(args.map)?;
    let cache = args.cache.map(Directory::open).transpose().context("cannot use --cache")?;
    Ok(App {
        client,
        routers: Routers::new(routers(&args.client)?),
        search,
        alerts,
        comps,
        warehouse: args.warehouse.map(|location| Warehouse::new(location, args.client.env())),
        reports: args.reports,
        live: Live::new(),
        freshness: Freshness::new(),
        updated: crate::updated::Updated::default(),
        with_agents: args.agent_contacts,
        streams,
        with_pictures: args.pictures,
        photos: args.photos.map(Photos::new),
        disclaimer: args.disclaimer.filter(|text| !text.trim().is_empty()),
        notice: args.notice.filter(|text| !text.trim().is_empty()),
        may_operate: args.operator,
        sign_in,
        members,
        policy: files::policy(&basemap.tile_origin()).context("invalid --tiles")?,
        certificates: Arc::default(),
        basemap,
        markets: Mirrors::new(cache),
        extracts: Extracts::new(),
        regions: Regions::new(),
        zip_reads: Semaphore::new(ZIP_READS_MAX),
        centres: Cache::expiring(LABELS_CACHE_BYTES, |_| 0),
        tools: args.tools.open(&args.client, &checked, args.operator)?,
        sampler: Sampler::new(targets),
        clock: Clock::system(),
    })
}

/// Returns the processes of `--monitor`, after those of `--router` unless it names routers itself.
fn monitored(pairs: &[SecretUrl], flags: &ClientFlags) -> anyhow::Result<Vec<Service>> {
    let mut targets = Vec::new();
    if !pairs.iter().any(|pair| is_router(pair.expose())) {
        targets = routers(flags)?;
    }
    // The SQL server has no metrics, so only the doctor checks it.
    for pair in pairs.iter().filter(|pair| !pair.expose().contains("=postgresql://")) {
        let (name, url) = pair.expose().split_once('=').context("expected NAME=URL")?;
        targets.push(service(name, url.trim_end_matches("/metrics"), flags)?);
    }
    Ok(targets)
}

fn routers(flags: &ClientFlags) -> anyhow::Result<Vec<Service>> {
    let open = |url: &str| {
        let scheme = if url.contains("://") { "" } else { "http://" };
        service("router", &format!("{scheme}{url}"), flags)
    };
    flags.config.router.split(',').map(str::trim).map(open).collect()
}

/// Returns whether a name, or a `NAME=URL` pair, is that of a router. A name may have a suffix.
fn is_router(name: &str) -> bool {
    name.split(['-', '=']).next() == Some("router")
}

/// With `--tls`, the client presents the console's certificate and trusts only its CAs. The bearer
/// token is for routers only.
pub(crate) fn service(name: &str, url: &str, flags: &ClientFlags) -> anyhow::Result<Service> {
    let http = match &flags.tls {
        Some(source) => {
            let identity = Identity::open(source.clone(), IdentityUsage::Client)?;
            platbook_http::Client::with_tls(identity.client_config()?)
        }
        None => platbook_http::Client::new(),
    };
    let bearer_file = flags.bearer_file.clone().filter(|_| is_router(name));
    Ok(Service { name: name.to_string(), endpoint: Endpoint::parse(url)?, http, bearer_file })
}

impl ServiceStatus for App {
    /// During an outage of the store, pages say that they are stale. Failing the probe would remove
    /// every replica, including the page that explains the outage.
    fn unready(&self, monitor: &Monitor) -> Option<String> {
        let counts = !self.freshness.was_confirmed();
        monitor.pending_restore().or_else(|| monitor.unready().filter(|_| counts))
    }

    fn write_metrics(&self, page: &mut Page) {
        page.put("platbook_console_up", 1);
        self.streams.write_metrics(page);
        self.certificates.write_metrics(page);
    }
}
