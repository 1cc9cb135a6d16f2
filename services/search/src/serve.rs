//! `platbook search`: indexes the change stream and serves searches.

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use platbook_api::job::Job;
use platbook_client::ClientFlags;
use platbook_listing::warnings;
use platbook_runtime::Monitor;
use platbook_runtime::listen::{ListenArgs, ListenDefaults, ServiceStatus};
use platbook_server::blocking::CpuPool;
use platbook_server::metrics::{Histogram, Page};
use platbook_server::{Clock, Http2Limits, Limits, WithStatus};
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::api::{self, App};
use crate::catalog::Catalog;
use crate::flags::CatalogArgs;
use crate::remote::{Observer, Supervisor};
use crate::service::Indexer;
use crate::serving::{Role, Serving};
use crate::sink::COMMIT_INTERVAL;

const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// Time allowed for the final commit. Uncommitted changes are replayed after a restart.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit of OpenSearch and Elasticsearch for one index.
const ENGINE_SHARDS_MAX: i64 = 1_024;

/// Arguments of `platbook search`.
#[derive(Debug, clap::Args)]
pub struct ServeArgs {
    #[command(flatten)]
    listen: ListenArgs<SearchDefaults>,
    #[command(flatten)]
    catalog: CatalogArgs,
    /// The work of this process. With --engine-url, any number of processes can share the index
    #[arg(long, value_enum, env = "PLATBOOK_SEARCH_ROLE", default_value = "both")]
    role: ProcessRole,
    /// Number of primary shards of the next index that is built in the engine [default: the
    /// engine's]
    #[arg(long, value_name = "N", env = "PLATBOOK_SEARCH_ENGINE_SHARDS")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=ENGINE_SHARDS_MAX))]
    engine_shards: Option<u32>,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum ProcessRole {
    /// Serve searches
    Api,
    /// Update and rebuild the index, sharing the work with other indexers
    Indexer,
    /// Serve searches and update the index
    Both,
}

#[derive(Debug)]
struct SearchDefaults;

impl ListenDefaults for SearchDefaults {
    const ADDRESS: &'static str = "127.0.0.1:8081";
    const LISTEN_ENV: &'static str = "PLATBOOK_SEARCH_LISTEN";
    const INSECURE_ENV: &'static str = "PLATBOOK_SEARCH_INSECURE";
}

/// Runs the service until `stop` is cancelled.
///
/// # Errors
///
/// Fails if a flag is invalid, or if the port, the data directory or the index name is in use.
pub async fn run(args: ServeArgs, stop: CancellationToken) -> anyhow::Result<()> {
    ensure!(
        args.catalog.has_engine()
            || (args.role == ProcessRole::Both && args.engine_shards.is_none()),
        "--role and --engine-shards require --engine-url; to replicate the embedded index, run \
         several processes, each with its own --data"
    );
    let limits = Limits {
        idle_timeout: Some(IDLE_TIMEOUT),
        http2: Http2Limits::default(),
        ..Limits::default()
    };
    let listener = args.listen.bind(&args.client, limits).await?;
    let clock = Clock::system();
    let app = Arc::new(App {
        catalog: args.catalog.open()?,
        serving: Serving::default(),
        client: args.client.connect()?,
        monitor: Monitor::new("search", clock.clone(), COMMIT_INTERVAL),
        serves_searches: args.role != ProcessRole::Indexer,
        clock,
        threads: CpuPool::new(),
        verified: Job::default(),
        latency: Histogram::default(),
    });
    // An external engine counts as unreadable until it has been polled.
    app.serving.set_readable(!args.catalog.has_engine());
    info!(address = %listener.server.address(), "search is listening");
    let probes = listener.probes(app.monitor.clone(), app.clone());
    let service = WithStatus::new(probes, api::routes(app.clone()));
    let serve = async {
        listener.server.needs(api::required_access).serve(service, stop.clone()).await;
        Ok(())
    };
    let deadline = async {
        stop.cancelled().await;
        tokio::time::sleep(SHUTDOWN_TIMEOUT).await;
    };
    let index = async {
        tokio::select! {
            result = Box::pin(maintain(&app, args.role, args.engine_shards, &stop)) => result,
            () = deadline => Ok(()),
        }
    };
    tokio::try_join!(index, serve).map(drop)
}

/// Keeps the indexes in `app.serving` current until `stop` is cancelled.
async fn maintain(
    app: &App,
    role: ProcessRole,
    engine_shards: Option<u32>,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let serving = app.serving.clone();
    let client = app.client.clone();
    let monitor = app.monitor.clone();
    let indexes = match app.catalog.clone() {
        Catalog::Remote(indexes) => indexes,
        Catalog::Local(catalog) => {
            return Indexer { catalog, serving, client, monitor, stop: stop.clone() }.run().await;
        }
    };
    let observer = Observer::new(indexes, serving, client, monitor, app.clock.clone());
    let supervise = async {
        if role == ProcessRole::Api {
            stop.cancelled().await;
            Ok(())
        } else {
            Supervisor::new(&observer, engine_shards, stop.clone()).run().await
        }
    };
    tokio::select! {
        // The supervisor must subscribe before the first poll starts.
        biased;
        result = supervise => result,
        result = observer.run() => result,
    }
}

impl ServiceStatus for App {
    fn unready(&self, _: &Monitor) -> Option<String> {
        if !self.serves_searches {
            // A rolling update of the indexers must not wait for a build to finish.
            return self.serving.unreadable();
        }
        self.pending_restore().or_else(|| self.serving.unready())
    }

    fn write_metrics(&self, page: &mut Page) {
        for (label, role) in [("current", Role::Live), ("next", Role::Pending)] {
            let Some(index) = self.serving.get(role) else { continue };
            let status = self.status_of(&index);
            let labels = &[("index", label)];
            let lag = status.lag_ms as f64 / 1_000.0;
            page.put_labelled("platbook_search_listings", labels, status.listings);
            page.put_labelled("platbook_search_lag_seconds", labels, lag);
        }
        page.put_histogram("platbook_search_seconds", &[], &self.latency);
        page.help(warnings::METRIC, warnings::HELP);
        for (field, count) in warnings::counts() {
            page.put_labelled(warnings::METRIC, &[("field", field)], count);
        }
    }
}
