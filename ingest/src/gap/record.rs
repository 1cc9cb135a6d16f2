//! What is known about the reading of one queue. Performs no I/O.

use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use platbook_protocol::TimeMs;
use serde::{Deserialize, Serialize};

/// The default of SQS, which is assumed for a queue whose retention was never read.
const DEFAULT_RETENTION: Duration = Duration::from_secs(4 * 24 * 60 * 60);

/// The send times, in Unix milliseconds, of messages that may have expired unread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Gap {
    from_ms: u64,
    until_ms: u64,
}

impl Gap {
    /// Returns whether a full copy that was started at this time includes the lost changes.
    pub(crate) fn is_covered_by(self, as_of: TimeMs) -> bool {
        as_of.0 >= self.until_ms
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Rounding outwards keeps the printed range around the real one.
        let [from, until] = [self.from_ms / 1_000, self.until_ms.div_ceil(1_000)]
            .map(|seconds| Timestamp::from_second(seconds as i64).unwrap_or(Timestamp::MAX));
        write!(f, "messages sent between {from} and {until} may have expired unread")
    }
}

/// The state that the ingesters of a queue share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Record {
    /// The latest estimate of the horizon. It can go back, because a queue has no order.
    horizon_ms: u64,
    /// The queue's retention at the time of that estimate, if it was known.
    retention_seconds: Option<u64>,
    /// Messages sent before this time are covered by a full copy or a dismissal.
    settled_ms: u64,
    /// One range around all gaps that have not ended.
    pub(crate) gap: Option<Gap>,
}

impl Record {
    /// Returns the shorter of the recorded and the `current` retention. Raising it after an outage
    /// brings no message back, and lowering it drops the older ones.
    pub(crate) fn retention(&self, current: Option<Duration>) -> Duration {
        let recorded = self.retention_seconds.map(Duration::from_secs);
        recorded.into_iter().chain(current).min().unwrap_or(DEFAULT_RETENTION)
    }

    /// Returns how long the oldest unfinished message may have waited.
    pub(crate) fn age(&self, now: TimeMs) -> Duration {
        Duration::from_millis(now.0.saturating_sub(self.horizon_ms.max(self.settled_ms)))
    }

    /// Removes the gap, and accepts the loss of all messages that have expired by `now` or precede
    /// the `copy`. The stored gap may not include them yet, and only others may open a new one.
    pub(crate) fn end_gap(&mut self, now: TimeMs, copy: Option<TimeMs>) -> Option<Gap> {
        let gap = self.gap.take()?;
        let expired_ms = now.0.saturating_sub(self.retention(None).as_millis() as u64);
        let settled_ms = gap.until_ms.max(expired_ms).max(copy.map_or(0, |as_of| as_of.0));
        // A time from a wrong clock must not hide future losses.
        self.settled_ms = settled_ms.min(now.0);
        Some(gap)
    }

    /// Adds the messages that have expired if the horizon has not moved until `now`.
    fn expire(&mut self, now: TimeMs, retention: Option<Duration>) {
        let until_ms = now.0.saturating_sub(self.retention(retention).as_millis() as u64);
        if until_ms > self.horizon_ms {
            self.include(Gap { from_ms: self.horizon_ms, until_ms });
        }
    }

    fn include(&mut self, new: Gap) {
        if new.until_ms <= self.settled_ms {
            return;
        }
        let new = Gap { from_ms: new.from_ms.max(self.settled_ms), ..new };
        let old = self.gap.unwrap_or(new);
        let from_ms = old.from_ms.min(new.from_ms);
        self.gap = Some(Gap { from_ms, until_ms: old.until_ms.max(new.until_ms) });
    }

    /// Continues this record with a `later` one, which began at the given time.
    fn followed_by(mut self, began: TimeMs, later: Record) -> Record {
        let retention = later.retention_seconds.map(Duration::from_secs);
        self.expire(began, retention);
        if let Some(gap) = later.gap {
            self.include(gap);
        }
        let retention_seconds = later.retention_seconds.or(self.retention_seconds);
        Record { horizon_ms: later.horizon_ms, retention_seconds, ..self }
    }
}

/// What one ingester has seen since it last saved. Keeping it apart from the stored record means
/// that a store outage is no gap as long as the queue is read, and that a save cannot bring back a
/// gap that has ended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Unsaved(Option<(TimeMs, Record)>);

impl Unsaved {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Records that the queue has just been read up to `horizon`.
    pub(crate) fn observe(&mut self, now: TimeMs, horizon: TimeMs, retention: Option<Duration>) {
        let retention_seconds = retention.map(|retention| retention.as_secs());
        let seen = Record { horizon_ms: horizon.0, retention_seconds, settled_ms: 0, gap: None };
        self.0 = Some(match self.0 {
            Some((began, earlier)) => (began, earlier.followed_by(now, seen)),
            None => (now, seen),
        });
    }

    /// Returns the record as of `now`, or `None` if the queue has never been read.
    pub(crate) fn applied_to(
        &self,
        stored: Option<Record>,
        now: TimeMs,
        retention: Option<Duration>,
    ) -> Option<Record> {
        let mut record = match (stored, self.0) {
            (Some(stored), Some((began, seen))) => stored.followed_by(began, seen),
            (None, Some((_, seen))) => seen,
            (stored, None) => stored?,
        };
        record.expire(now, retention);
        Some(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Option<Duration> = Some(Duration::from_secs(60));

    fn at(seconds: u64) -> TimeMs {
        TimeMs(seconds * 1_000)
    }

    fn gap(from: u64, until: u64) -> Option<Gap> {
        Some(Gap { from_ms: at(from).0, until_ms: at(until).0 })
    }

    /// Applies observations, each a time and a horizon in seconds, as of the last one.
    fn after(stored: Option<Record>, seen: &[(u64, u64)], retention: Option<Duration>) -> Record {
        let mut unsaved = Unsaved::default();
        for &(now, horizon) in seen {
            unsaved.observe(at(now), at(horizon), retention);
        }
        unsaved.applied_to(stored, at(seen[seen.len() - 1].0), retention).unwrap()
    }

    fn read_until(seconds: u64) -> Option<Record> {
        Some(after(None, &[(seconds, seconds)], MINUTE))
    }

    #[test]
    fn only_an_absence_beyond_the_retention_is_a_gap() {
        assert_eq!(after(read_until(100), &[(160, 160)], MINUTE).gap, None);
        // What was sent in the last minute of the absence is still in the queue.
        assert_eq!(after(read_until(100), &[(200, 200)], MINUTE).gap, gap(100, 140));
        assert_eq!(after(None, &[(100, 100), (200, 200)], MINUTE).gap, gap(100, 140));
        assert_eq!(after(None, &[(1_000, 1_000)], MINUTE).gap, None, "a first start");
    }

    #[test]
    fn a_backlog_shortens_the_absence_that_is_safe() {
        let behind = after(None, &[(100, 50)], MINUTE);
        assert_eq!((behind.gap, behind.age(at(100)).as_secs()), (None, 50));
        assert_eq!(after(Some(behind), &[(120, 120)], MINUTE).gap, gap(50, 60));
    }

    #[test]
    fn a_gap_grows_while_the_queue_is_unread_and_outlasts_the_recovery() {
        let unread = Unsaved::default().applied_to(read_until(100), at(300), None);
        assert_eq!(unread.unwrap().gap, gap(100, 240));
        assert_eq!(after(unread, &[(310, 310), (320, 320)], MINUTE).gap, gap(100, 250));
    }

    #[test]
    fn an_outage_of_the_store_alone_is_no_gap() {
        let polls = [(110, 110), (160, 160), (210, 210)];
        assert_eq!(after(read_until(100), &polls, MINUTE).gap, None);
    }

    #[test]
    fn the_retention_during_the_absence_counts() {
        let hour = Some(Duration::from_secs(3_600));
        let raised = after(read_until(100), &[(200, 200)], hour);
        assert_eq!((raised.gap, Some(raised.retention(None))), (gap(100, 140), hour));
        let unreadable = after(read_until(100), &[(200, 200)], None);
        assert_eq!(unreadable.gap, gap(100, 140));
        let unknown = after(None, &[(0, 0), (DEFAULT_RETENTION.as_secs() + 7, 9)], None);
        assert_eq!(unknown.gap, gap(0, 7));
    }

    #[test]
    fn an_ended_gap_returns_only_with_further_losses() {
        let mut record = Unsaved::default().applied_to(read_until(100), at(300), None).unwrap();
        assert_eq!(record.end_gap(at(305), None), gap(100, 240));
        // The ingester had resumed before the dismissal, but saves that only afterwards.
        assert_eq!(after(Some(record), &[(302, 302), (306, 306)], MINUTE).gap, None);
        assert_eq!(after(Some(record), &[(330, 330)], MINUTE).gap, gap(245, 270));
    }

    #[test]
    fn a_copy_also_covers_earlier_messages_that_expire_after_the_comparison() {
        let mut record = Unsaved::default().applied_to(read_until(100), at(300), None).unwrap();
        record.end_gap(at(305), Some(at(290)));
        assert_eq!(after(Some(record), &[(340, 281), (345, 345)], MINUTE).gap, None);
        assert_eq!(after(Some(record), &[(360, 360)], MINUTE).gap, gap(290, 300));
    }

    #[test]
    fn a_clock_that_was_ahead_hides_no_later_gap() {
        let mut corrected = after(read_until(90), &[(9_000, 9_000), (100, 100)], MINUTE);
        assert_eq!(corrected.end_gap(at(100), None), gap(90, 8_940));
        assert_eq!(after(Some(corrected), &[(200, 200)], MINUTE).gap, gap(100, 140));
    }
}
