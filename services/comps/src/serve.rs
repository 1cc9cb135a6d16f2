//! Starts the consumer, the refit loop and the HTTP server.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use platbook_client::ClientFlags;
use platbook_runtime::listen::{ListenArgs, ListenDefaults};
use platbook_runtime::{Monitor, StreamOptions, consume};
use platbook_server::blocking::blocking;
use platbook_server::{Clock, Limits, WithStatus};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::api::{self, App};
use crate::database::Database;
use crate::engine::{Engine, Holders, Tenure};
use crate::files::{self, InputArgs};
use crate::group::{BlockingGroup, Group, GroupArgs};
use crate::sink::{COMMIT_INTERVAL, CompsSink};

const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// The pause between refits equals their duration within these bounds, which coalesces changes.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
pub(crate) struct ServeArgs {
    #[command(flatten)]
    listen: ListenArgs<CompsDefaults>,
    /// Data directory, which can always be rebuilt from the store
    #[arg(long, value_name = "DIR", env = "PLATBOOK_COMPS_DATA", default_value = "platbook-comps")]
    data: PathBuf,
    /// File of additional closed sales, read at startup; may be repeated
    #[arg(long, value_name = "FILE", env = "PLATBOOK_COMPS_SALES")]
    sales: Vec<PathBuf>,
    #[command(flatten)]
    group: GroupArgs,
    #[command(flatten)]
    input: InputArgs,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug)]
struct CompsDefaults;

impl ListenDefaults for CompsDefaults {
    const ADDRESS: &'static str = "127.0.0.1:8088";
    const LISTEN_ENV: &'static str = "PLATBOOK_COMPS_LISTEN";
    const INSECURE_ENV: &'static str = "PLATBOOK_COMPS_INSECURE";
}

/// Runs the service until `stop` is cancelled.
pub(crate) async fn run(args: ServeArgs, stop: CancellationToken) -> Result<()> {
    let limits = Limits { idle_timeout: Some(IDLE_TIMEOUT), ..Limits::default() };
    let listener = args.listen.bind(&args.client, limits).await?;
    let client = args.client.connect()?;
    let group = Group::new(&args.group, &args.client)?.map(Arc::new);
    let holders = group.clone().map(|group| -> Box<dyn Holders> {
        Box::new(BlockingGroup { group, runtime: Handle::current() })
    });
    let opening = blocking(move || Engine::new(open(&args)?, holders));
    let Some(engine) = stop.run_until_cancelled(opening).await else {
        return Ok(());
    };
    let clock = Clock::system();
    let monitor = Monitor::new("comps", clock.clone(), COMMIT_INTERVAL);
    let app = Arc::new(App::new(engine??, group, client, clock, monitor, stop.clone()));
    info!(address = %listener.server.address(), "comps is listening");
    let probes = listener.probes(app.monitor.clone(), app.clone());
    let service = WithStatus::new(probes, api::routes(app.clone()));
    let serve = async {
        listener.server.needs(api::required_access).serve(service, stop.clone()).await;
        Ok(())
    };
    let mut sink = CompsSink::new(app.engine.clone());
    let position = app.engine.database.position()?;
    let follow = async {
        if let Some(group) = app.group.as_ref().filter(|_| position.epoch == 0) {
            stop.run_until_cancelled(group.adopt(&app.engine, &app.client)).await.transpose()?;
        }
        consume(&mut sink, &app.client, StreamOptions::default(), &app.monitor, &stop).await
    };
    let load = async { anyhow::Ok(stop.run_until_cancelled(crate::loader::run(&app)).await) };
    let refit = async { stop.run_until_cancelled(refit_continuously(&app)).await.transpose() };
    let attend = Box::pin(crate::group::attend(
        app.group.as_deref(),
        position.epoch <= 1 && !position.is_complete,
        &app.engine,
        &app.client,
        &app.monitor,
        &stop,
    ));
    tokio::try_join!(serve, Box::pin(follow), Box::pin(load), refit, attend)?;
    let engine = app.engine.clone();
    let close = move || engine.save_ledger().and_then(|()| engine.database.sync());
    if let Err(error) = blocking(close).await? {
        tracing::warn!(error = format!("{error:#}"), "the next start will rescore every market");
    }
    Ok(())
}

fn open(args: &ServeArgs) -> Result<Database> {
    let database = Database::open(&args.data)?;
    if args.sales.is_empty() {
        database.import(&[])?;
    } else {
        let (rows, skipped) = args.input.comparables(&args.sales, Tenure::Sale)?;
        database.import(&rows)?;
        info!(sales = rows.len(), skipped = files::describe(&skipped), "imported --sales");
    }
    Ok(database)
}

async fn refit_continuously(app: &App) -> Result<()> {
    let mut next_round = Instant::now();
    loop {
        let started = Instant::now();
        let now = app.clock.wall();
        let is_needed = !app.is_ready.load(Ordering::Relaxed) || app.engine.state().has_work(now);
        if is_needed && app.engine.state().is_current() {
            let engine = app.engine.clone();
            let is_whole = app.group.is_none() && engine.database.catalog().has_everything();
            let is_round = started >= next_round;
            let work = if is_round { Engine::refit_pending } else { Engine::load_models };
            if let Err(error) = blocking(move || work(&engine, now)).await? {
                app.monitor.record_error(&error.context("cannot refit a market"));
                sleep(RETRY_DELAY).await;
            } else if is_round {
                next_round = Instant::now() + started.elapsed().min(PAUSE_MAX);
                // New markets may keep appearing, so a replica on its own waits for one round only.
                app.is_ready.fetch_or(is_whole, Ordering::Relaxed);
            }
        }
        sleep(PAUSE_MIN).await;
    }
}
