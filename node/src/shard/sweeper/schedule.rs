//! Decides when a leader proposes a sweep, which costs a log entry even if it finds nothing.

use platbook_protocol::TimeMs;
use platbook_protocol::level::Level;

/// The lag of the retention clock at which a sweep is due. Leaders look every five seconds, so
/// sweeps are 25 seconds apart.
///
/// They must be less than 30 seconds apart. A send time may be 30 seconds ahead, and must stay
/// within [`FUTURE_MS`](platbook_protocol::correction::FUTURE_MS) of the retention clock, or a
/// clock that falls behind would have it lowered.
const LAG_MS_MAX: u64 = 22_500;

/// What a sweep depends on. Another is due as soon as any of it changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Conditions {
    /// A new level can bring keys to count or to migrate.
    pub(super) level: Level,
    /// A replica that is fenced after a rewind ends only an incarnation in which it has applied an
    /// entry.
    pub(super) incarnation: u64,
    /// The retention clock, which a repair can set.
    pub(super) retention: Option<TimeMs>,
}

impl Conditions {
    /// Returns whether to sweep. `finished` has the conditions after this leader's last sweep, if
    /// that left no work. A retention clock that is catching up, ahead or missing gets a sweep at
    /// every look.
    pub(super) fn is_due(self, finished: Option<Conditions>, now: TimeMs) -> bool {
        let lag_ms = self.retention.and_then(|retention| now.0.checked_sub(retention.0));
        finished != Some(self) || lag_ms.is_none_or(|lag_ms| lag_ms >= LAG_MS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_is_omitted_only_if_no_work_is_left_and_the_retention_clock_is_recent() {
        let swept = Conditions { level: Level(6), incarnation: 1, retention: Some(TimeMs(10_000)) };
        let due = [9_000, 15_000, 30_000, 35_000].map(|now| swept.is_due(Some(swept), TimeMs(now)));
        assert_eq!(due, [true, false, false, true]);
        let now = TimeMs(15_000);
        assert!(swept.is_due(None, now));
        assert!(Conditions { level: Level(7), ..swept }.is_due(Some(swept), now));
        assert!(Conditions { retention: Some(now), ..swept }.is_due(Some(swept), now));
        let without_clock = Conditions { retention: None, ..swept };
        assert!(without_clock.is_due(Some(without_clock), now));
    }
}
