//! Runs the tasks that exist once per deployment: the consumers of the undivided change stream and
//! of the opportunity feed, scheduled backups, pruning, and upgrades of the stored data.
//!
//! The holder of a lease runs them, and any other replicas mirror its status so that their probes
//! and metrics describe the deployment. A leader that cannot reach the database keeps retrying
//! until it learns that it was replaced, which is safe because the database then rejects its
//! transactions.

use std::sync::Arc;
use std::time::Duration;

use platbook_protocol::TimeMs;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::app::App;
use crate::database::profiles::{self, Baseline};
use crate::database::replicas::LeaseStatus;
use crate::database::{OPPORTUNITY_CURSOR, POSITION, Position, Result};
use crate::homes::sweep;
use crate::matching::opportunity;
use crate::stream::{baseline, sink};

/// The interval at which the lease is renewed or requested.
const TICK: Duration = Duration::from_secs(1);
const LOG_RETENTION_MS: u64 = crate::database::outbox::LOG_DAYS as u64 * 24 * 3_600_000;
const PRUNE_INTERVAL: Duration = Duration::from_secs(3_600);

/// Runs until `stop` is cancelled or a task fails.
pub(crate) async fn run(app: Arc<App>, stop: CancellationToken) -> anyhow::Result<()> {
    while !stop.is_cancelled() {
        let Some(result) = stop.run_until_cancelled(stand_by(&app)).await else { break };
        if observe(&app, result)? != Some(true) {
            stop.run_until_cancelled(sleep(TICK)).await;
            continue;
        }
        app.is_leader.set(1);
        let term = stop.child_token();
        let result = tokio::select! {
            result = join_all(start(&app, &term), &term) => result,
            error = renew(&app, &term) => error,
        };
        app.is_leader.set(0);
        // If this fails, the lease expires.
        let _ = timeout(TICK, app.database.release()).await;
        result?;
    }
    Ok(())
}

/// Waits for all tasks. The first failure cancels `stop`, and is returned when the rest have ended.
pub(crate) async fn join_all(
    mut tasks: JoinSet<anyhow::Result<()>>,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let mut first = Ok(());
    while let Some(joined) = tasks.join_next().await {
        let result = joined.unwrap_or_else(|error| Err(error.into()));
        if result.is_err() && first.is_ok() {
            stop.cancel();
            first = result;
        }
    }
    first
}

fn start(app: &Arc<App>, stop: &CancellationToken) -> JoinSet<anyhow::Result<()>> {
    let mut tasks = JoinSet::new();
    tasks.spawn(sink::run(app.clone(), stop.clone()));
    tasks.spawn(baseline::run(app.clone(), stop.clone()));
    tasks.spawn(until(stop.clone(), opportunity::run(app.clone())));
    tasks.spawn(until(stop.clone(), prune(app.clone())));
    tasks.spawn(until(stop.clone(), sweep::run(app.clone())));
    tasks.spawn(until(stop.clone(), upgrade_index(app.clone())));
    tasks.spawn(until(stop.clone(), app.backups.clone().run(app.clone())));
    tasks
}

/// Runs a task that can be dropped at any point.
pub(crate) async fn until(
    stop: CancellationToken,
    task: impl Future<Output = Result<()>>,
) -> anyhow::Result<()> {
    Ok(stop.run_until_cancelled(task).await.unwrap_or(Ok(()))?)
}

/// Records whether the database is reachable. Returns `None` after a temporary failure.
fn observe<T>(app: &App, result: Result<T>) -> Result<Option<T>> {
    app.is_disconnected.set(result.is_err().into());
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) => app.tolerate(error).map(|()| None),
    }
}

/// Reads the deployment's status, and returns `true` if this replica has acquired the lease.
async fn stand_by(app: &App) -> Result<bool> {
    let database = &app.database;
    let position: Position = database.metadata(POSITION).await?.unwrap_or_default();
    let baseline: Baseline = database.metadata(profiles::KEY).await?.unwrap_or_default();
    let cursor = database.metadata_json(OPPORTUNITY_CURSOR).await?;
    app.has_position.send_replace(position.token.is_some());
    app.has_comps_cursor.send_replace(cursor.is_some());
    app.baseline_complete.set(baseline.is_complete.into());
    let LeaseStatus::Other { resolved } = database.acquire().await? else { return Ok(true) };
    app.monitor.record_success((resolved > 0).then_some(TimeMs(resolved)));
    Ok(false)
}

/// Renews the lease, and cancels `term` when it is lost. Returns only a fatal error.
async fn renew(app: &App, term: &CancellationToken) -> anyhow::Result<()> {
    loop {
        sleep(TICK).await;
        let resolved = app.clock.wall().0.saturating_sub(app.monitor.lag().as_millis() as u64);
        if observe(app, app.database.renew(resolved).await)? == Some(false) && !term.is_cancelled()
        {
            tracing::warn!("another replica has taken over the change stream");
            term.cancel();
        }
    }
}

async fn prune(app: Arc<App>) -> Result<()> {
    loop {
        let now = app.clock.wall().0;
        let before = now.saturating_sub(LOG_RETENTION_MS);
        match app.database.prune(now, before, app.log_text_days).await {
            Ok(()) => sleep(PRUNE_INTERVAL).await,
            Err(error) => app.back_off(error).await?,
        }
    }
}

/// Never finishes, because 0.5.0 writes to the old index until the schema has had a leader, and its
/// transaction can commit after the first pass.
async fn upgrade_index(app: Arc<App>) -> Result<()> {
    loop {
        match app.database.upgrade_index().await {
            Ok(()) => sleep(10 * TICK).await,
            Err(error) => app.back_off(error).await?,
        }
    }
}
