//! The progress of a sink, for probes and metrics.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platbook_protocol::TimeMs;
use platbook_server::Clock;
use platbook_server::last_error::LastError;
use platbook_server::metrics::Page;

use crate::Gap;

/// A sink is stalled after this long without a success, in addition to two commit intervals.
const STALL_GRACE: Duration = Duration::from_secs(60);

/// Records the lag, errors and gaps of a sink. Clones share the state.
///
/// Lag is computed when it is read, so it keeps growing while the consumer is blocked.
#[derive(Clone, Debug)]
pub struct Monitor {
    sink: &'static str,
    clock: Clock,
    started: TimeMs,
    stall_after: Duration,
    state: Arc<Mutex<State>>,
    /// Shared with the partitions, and cleared by a success of the whole sink.
    last_error: Arc<LastError>,
    /// The monitor that counts the errors and gaps of this partition.
    parent: Option<Arc<Monitor>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct State {
    is_connected: bool,
    awaits_restore: bool,
    resolved: Option<TimeMs>,
    last_success: Option<TimeMs>,
    last_gap: Option<TimeMs>,
    errors: u64,
    gaps: [u64; Gap::ALL.len()],
}

impl State {
    /// Keeps the latest resolved time. One in the future came from a wrong clock, and would hide
    /// all lag until the present reaches it.
    fn advance(&mut self, resolved: Option<TimeMs>, now: TimeMs) {
        let is_kept = |known: &TimeMs| *known <= now || resolved.is_none();
        self.resolved = self.resolved.filter(is_kept).max(resolved);
    }
}

impl Monitor {
    /// Creates a monitor whose metrics have the label `sink`, for a sink that normally commits at
    /// least once per `commit_interval`.
    pub fn new(sink: &'static str, clock: Clock, commit_interval: Duration) -> Monitor {
        let stall_after = STALL_GRACE + 2 * commit_interval;
        Monitor {
            sink,
            started: clock.wall(),
            clock,
            stall_after,
            state: Arc::default(),
            last_error: Arc::default(),
            parent: None,
        }
    }

    /// Returns a monitor for one of several streams of the sink. It tracks its own lag, but its
    /// errors and gaps are counted here.
    #[must_use]
    pub fn partition(&self) -> Monitor {
        let parent = Some(Arc::new(self.clone()));
        Monitor { started: self.now(), state: Arc::default(), parent, ..self.clone() }
    }

    /// Records a commit, or a confirmation that there was nothing to commit. The destination has
    /// every change acknowledged before `resolved`.
    pub fn record_success(&self, resolved: Option<TimeMs>) {
        let mut state = self.state();
        state.is_connected = true;
        // The router may have returned to the original cluster.
        state.awaits_restore = false;
        state.last_success = Some(self.now());
        state.advance(resolved, self.now());
        if self.parent.is_none() {
            self.last_error.clear();
        }
    }

    /// Records how current the destination is without claiming a success, for example at startup.
    pub fn record_resolved(&self, resolved: TimeMs) {
        self.state().advance(Some(resolved), self.now());
    }

    /// Logs and counts an error that will be retried.
    pub fn record_error(&self, error: &anyhow::Error) {
        let error = format!("{error:#}");
        tracing::warn!(sink = self.sink, %error, "operation failed; retrying");
        self.count_error(&error);
    }

    /// Logs and counts a gap.
    pub fn record_gap(&self, gap: Gap) {
        tracing::error!(sink = self.sink, kind = gap.label(), "gap in the change history: {gap}");
        let mut state = self.parent.as_deref().unwrap_or(self).state();
        state.gaps[gap as usize] += 1;
        state.last_gap = Some(self.now());
    }

    /// Returns the number of gaps of all kinds since the process started.
    pub fn gaps(&self) -> u64 {
        self.state().gaps.iter().sum()
    }

    /// Returns how far the destination is behind the store. While that is unknown, for example
    /// during the first snapshot, returns the age of the monitor.
    pub fn lag(&self) -> Duration {
        self.elapsed(self.state().resolved)
    }

    /// Returns the reason why the sink is not keeping its destination current, if there is one.
    pub fn unready(&self) -> Option<String> {
        if !self.state().is_connected {
            return Some("not yet consuming the change stream".to_string());
        }
        let seconds = self.stalled_for()?.as_secs();
        Some(format!("no successful commit for {seconds} s; see the log for the cause"))
    }

    /// Returns an explanation while the sink waits for a replacement cluster to be restored. Its
    /// data does not match the store during that time, so it should not serve queries.
    pub fn pending_restore(&self) -> Option<String> {
        let reason = "the cluster was replaced; waiting until `platbook restore` finishes or the \
                      new cluster has listings";
        self.state().awaits_restore.then(|| reason.to_string())
    }

    /// Writes the `platbook_sink_*` metrics.
    pub fn write_metrics(&self, page: &mut Page) {
        let state = *self.state();
        let sink = ("sink", self.sink);
        let timestamp = |time: Option<TimeMs>| time.map_or(0.0, |time| time.0 as f64 / 1_000.0);
        for (name, value) in [
            ("platbook_sink_lag_seconds", self.lag().as_secs_f64()),
            ("platbook_sink_last_success_timestamp_seconds", timestamp(state.last_success)),
            ("platbook_sink_position_timestamp_seconds", timestamp(state.resolved)),
            ("platbook_sink_last_gap_timestamp_seconds", timestamp(state.last_gap)),
            ("platbook_sink_stalled", f64::from(self.stalled_for().is_some())),
            ("platbook_sink_errors_total", state.errors as f64),
        ] {
            page.put_labelled(name, &[sink], value);
        }
        self.last_error.explain(page, "platbook_sink_errors_total");
        for gap in Gap::ALL {
            let labels = [sink, ("kind", gap.label())];
            page.put_labelled("platbook_sink_gaps_total", &labels, state.gaps[gap as usize]);
        }
    }

    pub(crate) fn has_seen(&self, gap: Gap) -> bool {
        self.state().gaps[gap as usize] > 0
    }

    pub(crate) fn record_connected(&self) {
        self.state().is_connected = true;
    }

    pub(crate) fn set_awaits_restore(&self, awaits_restore: bool) {
        self.state().awaits_restore = awaits_restore;
    }

    pub(crate) fn count_error(&self, error: &str) {
        self.last_error.set(&error);
        self.parent.as_deref().unwrap_or(self).state().errors += 1;
    }

    pub(crate) fn now(&self) -> TimeMs {
        self.clock.wall()
    }

    fn stalled_for(&self) -> Option<Duration> {
        let idle = self.elapsed(self.state().last_success);
        (idle > self.stall_after).then_some(idle)
    }

    fn elapsed(&self, since: Option<TimeMs>) -> Duration {
        Duration::from_millis(self.now().0.saturating_sub(since.unwrap_or(self.started).0))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Records a success of `whole` at the position of its slowest partition, if all of them work. It
/// has no position while a partition has none, as during a first snapshot.
pub fn record_partitions(whole: &Monitor, partitions: &[&Monitor]) {
    if partitions.iter().all(|partition| partition.unready().is_none()) {
        let positions = partitions.iter().map(|partition| partition.state().resolved);
        whole.record_success(positions.chain([Some(whole.now())]).min().flatten());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sink_has_no_position_until_every_partition_has_one() {
        let whole = Monitor::new("test", Clock::from_fn(|| TimeMs(9_000)), Duration::ZERO);
        let (done, loading) = (whole.partition(), whole.partition());
        done.record_success(Some(TimeMs(8_000)));
        for resolved in [None, Some(TimeMs(7_000))] {
            loading.record_success(resolved);
            record_partitions(&whole, &[&done, &loading]);
            assert_eq!(whole.state().resolved, resolved);
            assert_eq!(whole.unready(), None);
        }
    }

    #[test]
    fn lag_is_visible_again_after_a_clock_has_been_corrected() {
        let monitor = Monitor::new("test", Clock::from_fn(|| TimeMs(9_000)), Duration::ZERO);
        for (resolved, lag_ms) in [(86_400_000, 0), (7_000, 2_000), (6_000, 2_000)] {
            monitor.record_success(Some(TimeMs(resolved)));
            assert_eq!(monitor.lag(), Duration::from_millis(lag_ms));
        }
    }

    #[test]
    fn a_blocked_sink_shows_growing_lag_and_becomes_unready() {
        let clock = Clock::from_fn(|| TimeMs(1_000_000));
        let monitor = Monitor::new("test", clock.clone(), Duration::from_secs(10));
        assert!(monitor.unready().is_some());
        monitor.record_success(Some(TimeMs(999_000)));
        clock.set_ahead(80_000);
        assert_eq!(monitor.lag(), Duration::from_secs(81));
        assert_eq!(monitor.unready(), None);
        clock.set_ahead(81_000);
        assert!(monitor.unready().unwrap().contains("81 s"));
        let mut page = Page::default();
        monitor.write_metrics(&mut page);
        assert!(page.into_text().contains("platbook_sink_stalled{sink=\"test\"} 1\n"));
        monitor.record_success(None);
        assert_eq!(monitor.unready(), None);
    }
}
