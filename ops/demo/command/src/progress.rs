//! Numbers the demo's steps, and waits for the services as long as they make progress.

use std::time::Duration;

use anyhow::ensure;
use platbook_installation::Scrape;
use platbook_launch::services::Services;
use platbook_program::screen::Screen;
use tokio::time::Instant;

/// A wait fails once nothing has changed for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Metrics that change while a service catches up, and stay constant when it is idle or stuck.
const WORK_DONE: [&str; 7] = [
    "platbook_search_listings",
    "platbook_alerts_baseline_complete",
    "platbook_alerts_sent_total",
    "platbook_comps_listings",
    "platbook_comps_pending_markets",
    "platbook_warehouse_derived_rows_total",
    "platbook_warehouse_compacted_files_total",
];

/// Announces each step with its number.
pub(crate) struct Steps {
    started: u32,
    total: u32,
}

impl Steps {
    pub(crate) fn new(total: u32) -> Steps {
        Steps { started: 0, total }
    }

    pub(crate) fn next(&mut self, screen: &mut Screen, text: &str) {
        self.started += 1;
        screen.say(&format!("step {} of {}: {text}", self.started, self.total));
    }
}

/// Polls until `look` succeeds. Fails if a service exits, or if none makes progress.
pub(crate) async fn until<T>(
    condition: &str,
    services: &mut Services,
    screen: &mut Screen,
    look: impl AsyncFnMut() -> Result<T, String>,
) -> anyhow::Result<T> {
    let started = Instant::now();
    let work_done = async || {
        services.check()?;
        let seconds = started.elapsed().as_secs();
        screen.progress(0, 0, &format!("waiting until {condition} ({seconds} s so far)"));
        let mut work = Vec::new();
        for address in services.addresses() {
            // A service that is starting or overloaded may not respond, which is not progress.
            let Ok(scrape) = Scrape::of(&address).await else { return Ok(None) };
            work.extend(WORK_DONE.map(|name| scrape.sum(name, "")));
        }
        Ok(Some(work))
    };
    let result = until_stalled(condition, look, work_done).await;
    screen.end();
    result
}

/// Polls until `look` succeeds, or `work_done` has not changed for [`STALL_TIMEOUT`].
async fn until_stalled<T, W: PartialEq>(
    condition: &str,
    mut look: impl AsyncFnMut() -> Result<T, String>,
    mut work_done: impl AsyncFnMut() -> anyhow::Result<Option<W>>,
) -> anyhow::Result<T> {
    let mut last_work = None;
    let mut last_progress = Instant::now();
    loop {
        let reason = match look().await {
            Ok(found) => return Ok(found),
            Err(reason) => reason,
        };
        let work = work_done().await?;
        if work.is_some() && work != last_work {
            last_work = work;
            last_progress = Instant::now();
        }
        ensure!(
            last_progress.elapsed() < STALL_TIMEOUT,
            "waiting until {condition}: the services made no progress for {} s: {reason}",
            STALL_TIMEOUT.as_secs()
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_service_is_awaited_while_it_makes_progress() {
        let started = Instant::now();
        let look = async || {
            let is_done = started.elapsed() > STALL_TIMEOUT * 10;
            is_done.then_some(()).ok_or_else(|| "indexing".to_string())
        };
        let minutes = async || Ok(Some(started.elapsed().as_secs() / 60));
        until_stalled("search is ready", look, minutes).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_stuck_service_fails_the_wait_even_if_it_responds_intermittently() {
        let started = Instant::now();
        let look = async || Err::<(), _>("indexing".to_string());
        let work = async || Ok(started.elapsed().as_secs().is_multiple_of(2).then_some(7));
        let error = until_stalled("search is ready", look, work).await.unwrap_err().to_string();
        assert!(error.contains("search is ready") && error.ends_with("indexing"), "{error}");
        assert!((STALL_TIMEOUT..STALL_TIMEOUT * 2).contains(&started.elapsed()));
    }
}
