//! Runs the rounds while this process is the active one of its source.
//!
//! The processes of a source form a consumer group, and the one that gets the first shard is
//! active. The election only avoids wasted work: the journal fences a process that has lost it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use platbook_client::ShardId;
use platbook_program::output;
use platbook_protocol::backoff::Backoff;
use platbook_protocol::group::is_name;
use platbook_runtime::{Assignment, Monitor, Roster};
use platbook_server::Clock;
use platbook_watch::{Awaited, Watch};
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::args::PullArgs;
use crate::provider::{FeedReplaced, NoToken, Rejected};
use crate::puller::Puller;
use crate::saved::{SavedPosition, Superseded};
use crate::settings::{Fatal, Settings};
use crate::status::Status;
use crate::sweep::withheld;

const FIRST_SHARD: ShardId = ShardId(1);
/// A session that could not be renewed is usually back within this time.
const ELECTION_GRACE: Duration = Duration::from_secs(3);
/// How long `--until-now` waits for the session of a killed process to expire.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(20);
const JOIN_PAUSE: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(120));
const INTERRUPTED: &str = "interrupted; run the command again to continue";

/// The output of `--until-now`.
#[derive(Serialize)]
struct Summary<'a> {
    source: &'a str,
    written: u64,
    deleted: u64,
    rejected: u64,
    photos: u64,
    photos_failed: u64,
    requests: u64,
    bytes: u64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    dry_run: bool,
}

/// Replicates until `stop`, or with `--until-now` until the store is current.
pub(crate) async fn run(args: PullArgs, stop: CancellationToken) -> Result<()> {
    if let Some(retirement) = args.retire {
        let retired = stop.run_until_cancelled(crate::retire::run(&args, retirement)).await;
        return retired.context(INTERRUPTED)?;
    }
    let settings = Arc::new(Settings::new(&args)?);
    let status = Arc::new(Status::default());
    status.state().poll_every = settings.poll_every;
    let mut puller = Puller::new(&args, settings.clone(), status.clone())?;
    let member = args.member.clone();
    let member = member.unwrap_or_else(|| format!("member-{:016x}", rand::random::<u64>()));
    ensure!(is_name(&member), "invalid --member: use up to 64 letters, digits, `.`, `_` or `-`");
    if !settings.preset.allows_linking && !settings.copies_photos {
        warn!("this provider forbids linking to its photos; without --photos, listings have none");
    }
    // A dry run saves nothing, so it needs no election, and can run beside the active process.
    if args.dry_run {
        stop.run_until_cancelled(puller.round()).await.context("interrupted")??;
        return summarize(&puller);
    }
    let feed_watch =
        status.watch.get_or_init(|| Watch::new(&settings.group(), puller.client.clone())).clone();
    let monitor = Monitor::new("pull", Clock::system(), Duration::from_secs(1));
    let _probes = args.probes.serve_with(&args.client, &monitor, args.until_now, status).await?;
    info!(source = settings.source, url = settings.url, "starting");
    if let Some(awaited) = Awaited::new(&args.wait_for, args.client.tls.as_ref())? {
        let released = puller.status.hold.wait(&awaited, &puller.client);
        if stop.run_until_cancelled(released).await.is_none() {
            ensure!(!args.until_now, INTERRUPTED);
            return Ok(());
        }
    }

    let (sender, mut assignment) = watch::channel(Assignment::default());
    let roster = Roster::new(&puller.client, &settings.group(), &member);
    let leave = CancellationToken::new();
    let saved = SavedPosition::new(&puller.client, &settings.source);
    let attending =
        attend(roster, saved, sender, puller.status.clone(), monitor.clone(), leave.clone());
    let membership = tokio::spawn(attending);
    let watching = tokio::spawn(watch_feed(feed_watch.clone(), assignment.clone()));
    let work = lead(&mut puller, &mut assignment, &monitor, args.until_now);
    let result = stop.run_until_cancelled(work).await;
    watching.abort();
    feed_watch.flush().await;
    leave.cancel();
    membership.await?;
    // A wrong URL or token must not leave a source behind, of which `platbook doctor` would warn.
    let has_failed = matches!(result, Some(Err(_)));
    if has_failed
        && !puller.provider.has_responded
        && let Err(error) = puller.journal.discard_if_new().await
    {
        warn!("{error:#}");
    }
    match result {
        Some(result) => result.and_then(|()| summarize(&puller)),
        None if args.until_now => bail!(INTERRUPTED),
        None => Ok(()),
    }
}

/// Keeps the membership until `leave`.
async fn attend(
    roster: Roster,
    saved: SavedPosition,
    sender: watch::Sender<Assignment>,
    status: Arc<Status>,
    monitor: Monitor,
    leave: CancellationToken,
) {
    // The group has no changes to read, so its offsets are always current.
    let keep_current = async {
        loop {
            monitor.record_success(Some(Clock::system().wall()));
            status.state().is_member = !sender.borrow().members.is_empty();
            sleep(Duration::from_millis(500)).await;
        }
    };
    let take_part = async {
        // Joining creates the group, which would hide that it has been deleted.
        if leave.run_until_cancelled(forget_if_retired(&saved)).await.is_some() {
            roster.run(&sender, &monitor, &leave).await;
        }
    };
    tokio::select! {
        () = take_part => {}
        () = keep_current => {}
    }
}

/// Waits for the store as long as necessary, as joining the group does.
async fn forget_if_retired(saved: &SavedPosition) {
    let mut has_failed = false;
    while let Err(error) = saved.forget_if_retired().await {
        if !std::mem::replace(&mut has_failed, true) {
            warn!(error = format!("{error:#}"), "cannot join the group; retrying");
        }
        sleep(JOIN_PAUSE).await;
    }
}

/// Runs the watch once this process has joined. Until then, the stored shape may be that of a
/// retired source.
async fn watch_feed(feed_watch: Watch, mut assignment: watch::Receiver<Assignment>) {
    if assignment.wait_for(|assignment| !assignment.members.is_empty()).await.is_ok() {
        feed_watch.run().await;
    }
}

fn is_elected(assignment: &Assignment) -> bool {
    assignment.shards.contains(&FIRST_SHARD)
}

/// Waits to be elected, and works until that is lost. Only `--until-now` succeeds.
async fn lead(
    puller: &mut Puller,
    assignment: &mut watch::Receiver<Assignment>,
    monitor: &Monitor,
    until_now: bool,
) -> Result<()> {
    loop {
        if timeout(ELECTION_TIMEOUT, assignment.wait_for(is_elected)).await.is_err() {
            let group = puller.settings.group();
            let has_joined = !assignment.borrow().members.is_empty();
            ensure!(has_joined || !until_now, "cannot join the group {group}; check --router");
            ensure!(!until_now, "the group {group} is paused, or another process is active in it");
            if has_joined {
                info!(group, "standing by");
            }
            assignment.wait_for(is_elected).await?;
        }
        puller.status.state().is_active = true;
        tokio::select! {
            result = work(puller, monitor, until_now) => return result,
            result = deposed(assignment) => result?,
        }
        puller.journal.forfeit();
        let mut state = puller.status.state();
        state.is_active = false;
        state.failing_since = None;
        state.sweep_failing_since = None;
    }
}

async fn deposed(assignment: &mut watch::Receiver<Assignment>) -> Result<()> {
    loop {
        assignment
            .wait_for(|assignment| !is_elected(assignment))
            .await
            .context("left the group")?;
        if timeout(ELECTION_GRACE, assignment.wait_for(is_elected)).await.is_err() {
            return Ok(());
        }
    }
}

async fn work(puller: &mut Puller, monitor: &Monitor, until_now: bool) -> Result<()> {
    let mut backoff = BACKOFF;
    loop {
        let started = Instant::now();
        let Err(error) = puller.round().await else {
            backoff.reset();
            puller.status.state().failing_since = None;
            let has_backlog = puller.journal.position.photos.has_backlog();
            if until_now && !has_backlog {
                return Ok(());
            }
            tokio::time::sleep_until(started + puller.settings.poll_every).await;
            continue;
        };
        // Wrong credentials or a wrong URL are reported at once, but a revoked token can return.
        let is_refused = error.is::<Rejected>() || error.is::<NoToken>();
        let is_fatal = error.is::<Fatal>() || is_refused && !puller.provider.has_responded;
        if is_fatal || until_now && !error.is::<Superseded>() && !error.is::<FeedReplaced>() {
            // Otherwise each attempt with a wrong token would forfeit a reservation.
            if (is_refused || is_fatal)
                && puller.journal.has_reservation()
                && let Err(error) = puller.journal.settle().await
            {
                warn!("{error:#}");
            }
            return Err(error);
        }
        monitor.record_error(&error);
        puller.status.last_error.set(&format!("{error:#}"));
        puller.status.state().failing_since.get_or_insert(puller.journal.now());
        sleep(backoff.next_delay(rand::random())).await;
    }
}

fn summarize(puller: &Puller) -> Result<()> {
    let status = &puller.status;
    let rejected = status.rejected.get();
    output::line(&serde_json::to_string(&Summary {
        source: &puller.settings.source,
        written: status.written.get(),
        deleted: status.deleted.get(),
        rejected,
        photos: status.photos_copied.get(),
        photos_failed: status.photos_failed.get(),
        requests: status.requests.get(),
        bytes: status.bytes.get(),
        dry_run: puller.settings.is_dry_run,
    })?)?;
    if !puller.has_swept && puller.settings.sweep_every_ms.is_some() {
        info!("no sweep was due, so deleted listings may remain; --sweep-every 0 forces one");
    }
    let deletes = puller.journal.position.withheld_deletes;
    ensure!(deletes == 0 || !puller.has_swept, "{}", withheld(deletes));
    ensure!(rejected == 0 || !puller.settings.is_dry_run, "some records would be rejected");
    ensure!(rejected == 0, "some records were rejected; see `platbook quarantine list`");
    Ok(())
}
