//! Estimates how far this ingester has read the queue, and reports the [gaps](crate::gap).

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platbook_client::error::chain;
use platbook_protocol::TimeMs;
use platbook_server::last_error::LastError;
use platbook_server::metrics::Page;
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info, warn};

use super::ingester::Ingest;
use crate::gap::record::{Record, Unsaved};
use crate::gap::stored::{self, GapError, Stored};

const TICK: Duration = Duration::from_secs(1);
/// How long a received message stands for others of its age, since a queue has no order.
const SAMPLE_MS: u64 = 5_000;
/// The longest pause between saves. After a crash, an absence seems longer by up to this much.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The least number of saves within one retention period.
const SAVES_PER_RETENTION: u32 = 12;
/// The pause while there is a gap, which an operator may end at any time.
const GAP_PAUSE: Duration = Duration::from_secs(2);
/// The longest pause after a failed save.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// The longest delay of a shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The share of the retention at which the log warns, as does `PlatbookQueueNearRetention`.
const AGE_SHARE_MAX: f64 = 0.75;
const GAP_METRIC: &str = "platbook_ingest_queue_gap";

/// The reading of the queue, as this ingester knows it.
#[derive(Debug)]
pub(super) struct Horizon {
    source: String,
    id_prefix: String,
    state: Mutex<State>,
    store_error: LastError,
}

#[derive(Debug, Default)]
struct State {
    evidence: Evidence,
    retention: Option<Duration>,
    stored: Option<Record>,
    unsaved: Unsaved,
}

/// The signs of unfinished messages, apart from those in flight.
#[derive(Debug, Default)]
struct Evidence {
    /// When a poll last succeeded, unless that has been observed.
    polled: Option<TimeMs>,
    /// The oldest send time, by the Unix second until which it counts.
    oldest: BTreeMap<u64, TimeMs>,
}

impl Evidence {
    fn add(&mut self, sent: TimeMs, until_ms: u64) {
        let oldest = self.oldest.entry(until_ms.div_ceil(1_000)).or_insert(sent);
        *oldest = sent.min(*oldest);
    }

    /// Returns the time of a new poll and the horizon then. Without one, nothing is known.
    fn take(&mut self, oldest_in_flight: Option<TimeMs>) -> Option<(TimeMs, TimeMs)> {
        let polled = self.polled.take()?;
        self.oldest = self.oldest.split_off(&(polled.0 / 1_000));
        let sent = self.oldest.values().copied().chain(oldest_in_flight);
        Some((polled, sent.fold(polled, TimeMs::min)))
    }
}

impl Horizon {
    pub(super) fn new(source: &str, id_prefix: &str) -> Horizon {
        Horizon {
            source: source.to_string(),
            id_prefix: id_prefix.to_string(),
            state: Mutex::default(),
            store_error: LastError::default(),
        }
    }

    /// Records a successful poll, with the send time of its oldest message.
    pub(super) fn on_polled(&self, now: TimeMs, oldest: Option<TimeMs>) {
        let evidence = &mut self.lock().evidence;
        evidence.polled = Some(now);
        if let Some(sent) = oldest {
            evidence.add(sent, now.0 + SAMPLE_MS);
        }
    }

    /// Records an unfinished message that stays hidden in the queue for this many seconds.
    pub(super) fn on_returned(&self, now: TimeMs, sent: TimeMs, seconds: u32) {
        self.lock().evidence.add(sent, now.0 + u64::from(seconds) * 1_000 + SAMPLE_MS);
    }

    /// Records the queue's retention, and returns whether it has changed.
    pub(super) fn on_retention(&self, retention: Duration) -> bool {
        self.lock().retention.replace(retention) != Some(retention)
    }

    /// Returns whether a message has spent half of the queue's retention.
    pub(super) fn is_half_expired(&self, now: TimeMs, sent: TimeMs) -> bool {
        let age = Duration::from_millis(now.0.saturating_sub(sent.0));
        self.retention(self.record(now)).is_some_and(|retention| age > retention / 2)
    }

    pub(super) fn write_metrics(&self, page: &mut Page, now: TimeMs) {
        let record = self.record(now);
        let gap = record.and_then(|record| record.gap);
        page.put_labelled(GAP_METRIC, &[("source", &self.source)], u8::from(gap.is_some()));
        if let Some(gap) = gap {
            let text = LastError::default();
            text.set(&format_args!("in source {}, {gap}", self.source));
            text.explain(page, GAP_METRIC);
        }
        let age = record.map_or(0, |record| record.age(now).as_secs());
        page.put("platbook_ingest_queue_unread_seconds", age);
        let retention = self.retention(record).map_or(0, |retention| retention.as_secs());
        page.put("platbook_ingest_queue_retention_seconds", retention);
        self.store_error.write(page, "platbook_ingest_gap_store_unavailable");
    }

    fn record(&self, now: TimeMs) -> Option<Record> {
        let state = self.lock();
        state.unsaved.applied_to(state.stored, now, state.retention)
    }

    fn retention(&self, record: Option<Record>) -> Option<Duration> {
        let current = self.lock().retention;
        record.map(|record| record.retention(current)).or(current)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // No code under the lock can panic halfway through a change.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Keeps the stored record current and logs its findings, until the future is dropped.
pub(super) async fn run(ingest: Ingest) {
    let horizon = &ingest.horizon;
    let mut synchronized: Option<Instant> = None;
    let mut is_first_unsaved = true;
    let mut logged = Logged::default();
    loop {
        // The first reading is saved at once, so that even a short run leaves a record.
        let is_first = observe(&ingest) && take(&mut is_first_unsaved);
        let record = horizon.record(ingest.clock.wall());
        let pause = match horizon.retention(record) {
            _ if record.is_some_and(|record| record.gap.is_some()) => GAP_PAUSE,
            Some(retention) => PAUSE_MAX.min(retention / SAVES_PER_RETENTION),
            None => PAUSE_MAX,
        };
        let pause = if horizon.store_error.is_set() { pause.min(RETRY_PAUSE) } else { pause };
        if is_first || synchronized.is_none_or(|last| last.elapsed() >= pause) {
            synchronize(&ingest).await;
            synchronized = Some(Instant::now());
        }
        logged.update(horizon, ingest.clock.wall());
        sleep(TICK).await;
    }
}

/// Observes the messages in flight for the last time, and returns the future that saves the result.
/// Call it after [`run`] has stopped, and before those messages are returned to the queue.
pub(super) fn flush(ingest: &Ingest) -> impl Future<Output = ()> {
    observe(ingest);
    async {
        let is_empty = ingest.horizon.lock().unsaved.is_empty();
        if !is_empty && timeout(FLUSH_TIMEOUT, synchronize(ingest)).await.is_err() {
            info!("the record of the queue could not be saved in time");
        }
    }
}

/// Returns whether the queue has been polled since the last call.
fn observe(ingest: &Ingest) -> bool {
    let (_, oldest_in_flight) = ingest.in_flight.oldest();
    let state = &mut *ingest.horizon.lock();
    let Some((now, horizon)) = state.evidence.take(oldest_in_flight) else { return false };
    let retention = state.retention.or(state.stored.map(|stored| stored.retention(None)));
    state.unsaved.observe(now, horizon, retention);
    true
}

async fn synchronize(ingest: &Ingest) {
    let store_error = &ingest.horizon.store_error;
    let Err(error) = try_synchronize(ingest).await else { return store_error.clear() };
    let error = chain(&error);
    if !store_error.is_set() {
        info!(error, "the record of the queue stays in memory until the store can keep it");
    }
    store_error.set(&error);
}

/// No observation is made meanwhile, because the same task makes them.
async fn try_synchronize(ingest: &Ingest) -> Result<(), GapError> {
    let horizon = &ingest.horizon;
    for _ in 0..stored::ATTEMPTS_MAX {
        let (found, version) = stored::load(&ingest.router, &horizon.source).await?.unzip();
        let found = found.map(|found| found.record);
        horizon.lock().stored = found;
        let Some(record) = horizon.record(ingest.clock.wall()) else { return Ok(()) };
        let next = Stored::new(&horizon.id_prefix, record);
        if found == Some(record)
            || stored::save(&ingest.router, &horizon.source, &next, version).await?
        {
            let mut state = horizon.lock();
            state.stored = Some(record);
            state.unsaved = Unsaved::default();
            return Ok(());
        }
    }
    Err(GapError::Contended)
}

/// The findings that the log has reported.
#[derive(Default)]
struct Logged {
    has_gap: bool,
    is_near_retention: bool,
}

impl Logged {
    fn update(&mut self, horizon: &Horizon, now: TimeMs) {
        let Some(record) = horizon.record(now) else { return };
        let source = &horizon.source;
        match (self.has_gap, record.gap) {
            (false, Some(gap)) => error!(source, "{gap}: reconcile the store with a full copy"),
            (true, None) => info!(source, "the gap in the queue's messages has ended"),
            (false, None) | (true, Some(_)) => {}
        }
        let age = record.age(now);
        let retention = record.retention(horizon.lock().retention);
        let is_near_retention = age > retention.mul_f64(AGE_SHARE_MAX);
        if is_near_retention && !self.is_near_retention {
            warn!(
                unread_seconds = age.as_secs(),
                retention_seconds = retention.as_secs(),
                "unread messages may be near the end of the queue's retention"
            );
        }
        *self = Logged { has_gap: record.gap.is_some(), is_near_retention };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_horizon_waits_for_received_returned_and_held_messages() {
        let horizon = Horizon::new("queue", "");
        let after_poll = |now, oldest: Option<u64>, in_flight: Option<u64>| {
            horizon.on_polled(TimeMs(now), oldest.map(TimeMs));
            horizon.lock().evidence.take(in_flight.map(TimeMs)).unwrap().1.0
        };
        assert_eq!(after_poll(100_000, None, None), 100_000);
        assert_eq!(after_poll(101_000, Some(7), None), 7);
        assert_eq!(after_poll(102_000, Some(9), None), 7, "the queue has no order");
        assert_eq!(after_poll(110_000, None, Some(11)), 11);
        horizon.on_returned(TimeMs(110_000), TimeMs(11), 900);
        assert_eq!(after_poll(1_010_000, None, None), 11);
        assert_eq!(after_poll(1_020_000, None, None), 1_020_000);
        assert_eq!(horizon.lock().evidence.take(None), None, "there was no further poll");
    }
}
