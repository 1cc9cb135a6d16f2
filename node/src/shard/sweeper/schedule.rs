//! Decides when a leader proposes a sweep, which costs a log entry even if it finds nothing.

use platbook_protocol::TimeMs;
use platbook_protocol::level::Level;

/// The lag of the retention clock at which a sweep is due. Leaders look every five seconds, so
/// sweeps are 25 seconds apart.
///
/// They must be less than 30 seconds apart. A send time may be 30 seconds ahead, and must stay
/// within [`FUTURE_MS`](platbook_protocol::internal::FUTURE_MS) of the retention clock, or a clock
/// that falls behind would have it lowered.
const LAG_MS_MAX: u64 = 22_500;

/// The sweeps of one period of leadership. Performs no I/O.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// The format level of the last sweep, if that left no work. A new level can bring more.
    pub(super) finished_at: Option<Level>,
}

impl Schedule {
    /// Returns whether to sweep. A retention clock that is catching up, ahead or missing gets a
    /// sweep at every look.
    pub(super) fn is_due(&self, level: Level, now: TimeMs, retention: Option<TimeMs>) -> bool {
        let lag_ms = retention.and_then(|retention| now.0.checked_sub(retention.0));
        self.finished_at != Some(level) || lag_ms.is_none_or(|lag_ms| lag_ms >= LAG_MS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_is_omitted_only_if_no_work_is_left_and_the_retention_clock_is_recent() {
        let swept = Some(TimeMs(100_000));
        let finished = Schedule { finished_at: Some(Level(6)) };
        let due = [99_000, 105_000, 120_000, 125_000]
            .map(|now| finished.is_due(Level(6), TimeMs(now), swept));
        assert_eq!(due, [true, false, false, true]);
        assert!(finished.is_due(Level(6), TimeMs(105_000), None));
        assert!(finished.is_due(Level(7), TimeMs(105_000), swept));
        assert!(Schedule::default().is_due(Level(6), TimeMs(105_000), swept));
    }
}
