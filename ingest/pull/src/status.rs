//! The readiness and metrics of the process.

use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use platbook_protocol::TimeMs;
use platbook_runtime::Monitor;
use platbook_runtime::listen::ServiceStatus;
use platbook_server::Clock;
use platbook_server::last_error::LastError;
use platbook_server::metrics::{Counter, Page};
use platbook_watch::{Hold, Watch};

use crate::position::Position;

/// A wait for the budget is logged from this length.
const LONG_WAIT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct Status {
    pub(crate) polls: Counter,
    pub(crate) requests: Counter,
    pub(crate) bytes: Counter,
    pub(crate) throttled: Counter,
    pub(crate) written: Counter,
    pub(crate) deleted: Counter,
    pub(crate) rejected: Counter,
    pub(crate) photos_copied: Counter,
    pub(crate) photos_failed: Counter,
    /// Watches the values of the written listings. A dry run has none.
    pub(crate) watch: OnceLock<Watch>,
    pub(crate) hold: Hold,
    /// Why a round last failed. The monitor forgets its own copy whenever the group is renewed.
    pub(crate) last_error: LastError,
    waited_ms: Counter,
    state: Mutex<State>,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct State {
    /// Whether this process is in the group of its source.
    pub(crate) is_member: bool,
    pub(crate) is_active: bool,
    pub(crate) poll_every: Duration,
    /// When the rounds began to fail.
    pub(crate) failing_since: Option<TimeMs>,
    /// When a sweep failed for the second time in a row. The rounds between attempts succeed.
    pub(crate) sweep_failing_since: Option<TimeMs>,
    polled_at: Option<TimeMs>,
    swept_at: Option<TimeMs>,
    withheld_deletes: u64,
    has_photo_backlog: bool,
}

impl Status {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn note_position(&self, position: &Position) {
        let mut state = self.state();
        state.polled_at = position.polled_at;
        state.swept_at = position.swept_at.max(position.key_sweep.map(|(started, _)| started));
        state.withheld_deletes = position.withheld_deletes;
        state.has_photo_backlog = position.photos.has_backlog();
    }

    pub(crate) fn note_wait(&self, wait: Duration) {
        self.waited_ms.add(wait.as_millis() as u64);
        if wait >= LONG_WAIT {
            tracing::info!(seconds = wait.as_secs(), "waiting for the budget or for Retry-After");
        }
    }
}

impl ServiceStatus for Status {
    /// A provider's outage does not count, because it must not hold up a rollout.
    fn unready(&self, _: &Monitor) -> Option<String> {
        if let Some(reason) = self.hold.unready() {
            return Some(reason);
        }
        (!self.state().is_member).then(|| "not yet connected to the store".to_string())
    }

    fn write_metrics(&self, page: &mut Page) {
        // A standby has only outdated figures.
        let state = Some(*self.state()).filter(|state| state.is_active).unwrap_or_default();
        let now = Clock::system().wall();
        let age =
            |time: Option<TimeMs>| time.map_or(0, |time| now.0.saturating_sub(time.0) / 1_000);
        let seconds = |time: Option<TimeMs>| time.map_or(0.0, |time| time.0 as f64 / 1e3);
        let overdue = age(state.polled_at).saturating_sub(state.poll_every.as_secs());
        let since = state.failing_since.into_iter().chain(state.sweep_failing_since).min();
        // Zero means that nothing fails, so the first second is rounded up.
        let failing = age(since).max(u64::from(since.is_some()));
        page.put("platbook_pull_active", u8::from(state.is_active));
        page.put("platbook_pull_copying", u8::from(state.is_active && state.polled_at.is_none()));
        page.put("platbook_pull_overdue_seconds", overdue);
        page.put("platbook_pull_failing_seconds", failing);
        if failing > 0 {
            self.last_error.explain(page, "platbook_pull_failing_seconds");
        }
        page.put("platbook_pull_polled_timestamp_seconds", seconds(state.polled_at));
        page.put("platbook_pull_swept_timestamp_seconds", seconds(state.swept_at));
        page.put("platbook_pull_deletes_withheld", state.withheld_deletes);
        page.put("platbook_pull_photo_backlog", u8::from(state.has_photo_backlog));
        page.put("platbook_pull_waited_seconds_total", self.waited_ms.get() as f64 / 1e3);
        for (name, counter) in [
            ("platbook_pull_polls_total", &self.polls),
            ("platbook_pull_requests_total", &self.requests),
            ("platbook_pull_received_bytes_total", &self.bytes),
            ("platbook_pull_throttled_total", &self.throttled),
            ("platbook_pull_listings_written_total", &self.written),
            ("platbook_pull_listings_deleted_total", &self.deleted),
            ("platbook_pull_listings_rejected_total", &self.rejected),
            ("platbook_pull_photos_copied_total", &self.photos_copied),
            ("platbook_pull_photos_failed_total", &self.photos_failed),
        ] {
            page.put(name, counter.get());
        }
        self.hold.write_metrics(page);
        if let Some(watch) = self.watch.get() {
            watch.write_metrics(page);
        }
    }
}
