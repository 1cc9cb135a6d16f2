//! Holds all alerts while a file is being loaded, so that each search gets one email about it.
//!
//! The loader renews a short lease, so the emails resume if it dies. When the lease ends, the last
//! changes are still on their way through the service and through comps. The hold therefore lasts
//! until they have been matched. Matching never stops, and nothing waits while there is no lease.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::app::App;
use crate::database::{HOLD, Result};

/// How long a hold lasts unless it is renewed.
const LEASE_MS: u64 = 30_000;
/// The longest wait for the last changes. It applies if the store or comps is slow, if `--wait` is
/// long, and on a replica that does not follow both of them itself.
const SETTLE_MS_MAX: u64 = 60_000;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How far this process has come. All times are Unix milliseconds.
#[derive(Default)]
pub(crate) struct Progress {
    /// The transitions that were due at this time have been matched.
    pub(crate) evaluated: watch::Sender<u64>,
    /// The time up to which a hold needs the opportunity feed.
    pub(crate) flags_wanted: watch::Sender<u64>,
    /// The latest of those times for which the feed has been read, or has failed.
    pub(crate) flags_read: watch::Sender<u64>,
    /// The end of the last lease whose changes have been awaited.
    settled: watch::Sender<u64>,
}

#[derive(Debug, PartialEq)]
enum Phase {
    Free,
    Loading,
    /// The lease has ended, and its changes may take this many more milliseconds.
    Settling(u64),
}

fn phase(until: u64, settled: u64, now: u64) -> Phase {
    match now.checked_sub(until) {
        // Only a wrong clock can have written a lease that is much longer.
        None if until - now > 2 * LEASE_MS => Phase::Free,
        None => Phase::Loading,
        Some(past) if past >= SETTLE_MS_MAX || until == settled => Phase::Free,
        Some(past) => Phase::Settling(SETTLE_MS_MAX - past),
    }
}

/// Begins or renews the lease.
pub(crate) async fn renew(app: &App) -> Result<()> {
    app.database.record_hold(app.clock.wall().0 + LEASE_MS).await
}

/// Ends the lease. Call it once all writes of the load have been acknowledged.
pub(crate) async fn release(app: &App) -> Result<()> {
    app.database.record_hold(app.clock.wall().0).await
}

/// Waits until alerts may be drafted. Returns whether they were held.
pub(crate) async fn wait(app: &App) -> Result<bool> {
    let mut was_held = false;
    loop {
        let until = app.database.metadata(HOLD).await?.unwrap_or(0);
        let settled = *app.hold.settled.borrow();
        match phase(until, settled, app.clock.wall().0) {
            Phase::Free => return Ok(was_held),
            Phase::Loading => sleep(POLL_INTERVAL).await,
            Phase::Settling(left) => {
                if timeout(Duration::from_millis(left), settle(app, until)).await.is_err() {
                    tracing::info!("sending the held alerts, although more of a load may follow");
                }
                app.hold.settled.send_replace(until);
            }
        }
        was_held = true;
    }
}

async fn reach(progress: &watch::Sender<u64>, time: u64) {
    // The sender outlives this call, so the wait cannot fail.
    progress.subscribe().wait_for(|at| *at >= time).await.map(drop).unwrap_or_default();
}

/// Waits until the writes before `end` have become notifications.
async fn settle(app: &App, end: u64) {
    reach(&app.resolved, end).await;
    // The last transition has been queued by now, and is due one `--wait` later.
    reach(&app.hold.evaluated, app.clock.wall().0 + app.wait_ms).await;
    if app.comps.is_some() {
        app.hold.flags_wanted.send_replace(end);
        app.hold
            .flags_read
            .subscribe()
            .wait_for(|at| *at == end)
            .await
            .map(drop)
            .unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hold_ends_with_its_lease_and_its_last_changes_or_after_a_limit() {
        let now = 1_000_000;
        for (until, settled, expected) in [
            (0, 0, Phase::Free),
            (now + LEASE_MS, 0, Phase::Loading),
            (now - 1_000, 0, Phase::Settling(SETTLE_MS_MAX - 1_000)),
            (now - 1_000, now - 1_000, Phase::Free),
            (now - SETTLE_MS_MAX, 0, Phase::Free),
            (now + 3_600_000, 0, Phase::Free),
        ] {
            assert_eq!(phase(until, settled, now), expected, "{until}");
        }
    }
}
