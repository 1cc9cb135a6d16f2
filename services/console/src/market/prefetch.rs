//! Keeps the ZIPs of the default ranking nearly current, so that its visitors wait for few reads.
//!
//! The marks of the change stream say which ZIPs to refresh, so an idle store gets no request. A
//! ranking checks every ZIP itself, and is exact however far this task has fallen behind.

use std::time::Duration;

use platbook_protocol::Zip;
use tokio::time::{Instant, sleep};

use super::recent;
use super::region::{self, Region};
use crate::app::App;
use crate::reply::ApiResult;

/// The pause before the first round. It doubles while the search service or the store fails.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const FAILURE_PAUSE_MAX: Duration = Duration::from_secs(30);
const INTERVAL: Duration = Duration::from_secs(10);
/// The region is renewed before it expires for visitors.
const REGION_AGE_MAX: Duration = region::AGE_MAX.saturating_sub(Duration::from_secs(30));
/// A refresh screens all sales of its ZIP again, so it waits for this many changes or this long.
const CHANGES_PER_REFRESH: usize = 32;
const CHANGE_DELAY: Duration = Duration::from_secs(120);
/// The store is busy if it made more than 50 changes per second in this window.
const BUSY_WINDOW: Duration = Duration::from_secs(5);
const BUSY_CHANGES: usize = 250;
/// While the store is busy, this task works for a fiftieth of the time.
const REST_PER_WORK: u32 = 49;
const REST_STEP: Duration = Duration::from_secs(1);

/// The default ranking's region, and all ZIPs that it reads.
struct Plan {
    region: Region,
    zips: Vec<Zip>,
}

/// Runs until the future is dropped, unless the console has no rankings.
pub(crate) async fn prefetch(app: &App) {
    if app.search.is_none() {
        return;
    }
    let mut plan = None;
    let mut pause = FIRST_PAUSE;
    loop {
        sleep(pause).await;
        // Failures have been logged, and a visitor's request tries again.
        pause = match round(app, &mut plan).await {
            Ok(()) => INTERVAL,
            Err(_) => (2 * pause).min(FAILURE_PAUSE_MAX),
        };
    }
}

async fn round(app: &App, known: &mut Option<Plan>) -> ApiResult<()> {
    let plan = match known.take() {
        Some(plan) if plan.region.is_current(app, "", REGION_AGE_MAX).await? => plan,
        _ => paced(app, plan(app)).await?,
    };
    for &zip in &known.insert(plan).zips {
        let today = app.today();
        let basis = app.extracts.basis(zip).filter(|basis| basis.today == today);
        let changes = basis.and_then(|it| app.markets.marks.count_after(zip, it.version?.seq));
        if is_due(changes, basis.map_or(Duration::MAX, |basis| basis.current_at.elapsed())) {
            paced(app, recent::read(app, zip, today)).await?;
        }
    }
    Ok(())
}

async fn plan(app: &App) -> ApiResult<Plan> {
    let region = region::read(app, "", false, REGION_AGE_MAX).await?;
    let zips = region::with_neighbours(app, &region.zips, |_| true).await?;
    Ok(Plan { region, zips })
}

/// Decides from the number of changes to a ZIP, if it is known, and the time since it was read.
fn is_due(changes: Option<usize>, age: Duration) -> bool {
    match changes {
        Some(0) => false,
        Some(1..CHANGES_PER_REFRESH) => age >= CHANGE_DELAY,
        Some(_) | None => true,
    }
}

/// Rests after some work for as long as its result is likely to be wasted.
async fn paced<T>(app: &App, work: impl Future<Output = ApiResult<T>>) -> ApiResult<T> {
    let started = Instant::now();
    let result = work.await?;
    let until = Instant::now() + REST_PER_WORK * started.elapsed();
    // A load soon outdates what was read, and needs the cores. A full cache may evict it.
    let should_rest = || {
        app.live.published_within(BUSY_WINDOW) > BUSY_CHANGES
            || app.markets.has_evicted()
            || app.extracts.has_evicted()
    };
    while Instant::now() < until && should_rest() {
        tokio::time::sleep_until(until.min(Instant::now() + REST_STEP)).await;
    }
    Ok(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zip_is_refreshed_once_its_changes_are_many_old_or_unknown() {
        for (changes, age, expected) in [
            (Some(0), Duration::MAX, false),
            (Some(1), Duration::ZERO, false),
            (Some(1), CHANGE_DELAY, true),
            (Some(CHANGES_PER_REFRESH), Duration::ZERO, true),
            (None, Duration::ZERO, true),
        ] {
            assert_eq!(is_due(changes, age), expected, "{changes:?} {age:?}");
        }
    }
}
