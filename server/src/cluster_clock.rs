//! The time on which a cluster agrees; see [`platbook_protocol::time`].
//!
//! It is kept as an offset from the steady clock, so a jump of the local wall clock does not affect
//! it, even before the next comparison.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use platbook_protocol::TimeMs;
use platbook_protocol::planted::OrderingBug;
use platbook_protocol::time::CLOCK_ERROR_MS_MAX;
use tokio::sync::watch;

use crate::Clock;

/// The error from rounding three clock readings to milliseconds.
const ROUNDING_MS: u64 = 2;

/// A reading of some clock, relative to the local steady clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reading {
    /// How far the clock is ahead of the steady clock, in milliseconds.
    pub offset_ms: i64,
    /// The largest possible error of `offset_ms`.
    pub error_ms: u64,
}

impl Reading {
    /// Returns whether two readings show the same time, within [`CLOCK_ERROR_MS_MAX`].
    pub fn agrees_with(&self, other: &Reading) -> bool {
        self.offset_ms.abs_diff(other.offset_ms) <= CLOCK_ERROR_MS_MAX
    }

    /// Returns the median. Of two middle readings, either may be the wrong clock, so this chooses
    /// the one that is closer to `anchor_ms` instead of averaging them.
    pub fn median(readings: &mut [Reading], anchor_ms: i64) -> Option<Reading> {
        readings.sort_unstable();
        let middle = readings.get(readings.len().checked_sub(1)? / 2..=readings.len() / 2)?;
        middle.iter().copied().min_by_key(|reading| reading.offset_ms.abs_diff(anchor_ms))
    }
}

/// A process's estimate of the cluster time. Clones share their state.
#[derive(Clone, Debug)]
pub struct ClusterClock {
    local: Clock,
    /// The offset of the cluster time from the steady clock, once it is known.
    offset_ms: Arc<watch::Sender<Option<i64>>>,
    latest: Arc<AtomicU64>,
}

impl ClusterClock {
    /// Creates a clock that has not been compared with any other.
    pub fn new(local: Clock) -> ClusterClock {
        ClusterClock {
            local,
            offset_ms: Arc::new(watch::Sender::new(None)),
            latest: Arc::default(),
        }
    }

    /// Returns the process's own clock.
    pub fn local(&self) -> &Clock {
        &self.local
    }

    /// Returns the cluster time, or `None` before the first comparison. It moves backwards only
    /// when an error of more than [`CLOCK_ERROR_MS_MAX`] is corrected.
    pub fn now(&self) -> Option<TimeMs> {
        let offset_ms = (*self.offset_ms.borrow())?;
        if OrderingBug::OwnClock.is_planted_for_test() {
            return Some(self.local.now());
        }
        let now = self.local.steady().0.saturating_add_signed(offset_ms);
        Some(TimeMs(self.latest.fetch_max(now, Ordering::Relaxed).max(now)))
    }

    /// Returns the cluster time, after waiting for the first comparison.
    pub async fn agreed(&self) -> TimeMs {
        loop {
            if let Some(now) = self.now() {
                return now;
            }
            // The sender lives in `self`, so the wait ends only with an offset.
            let _known = self.offset_ms.subscribe().wait_for(Option::is_some).await.is_ok();
        }
    }

    /// Returns the cluster time or, before the first comparison, the local time. Use it only for
    /// values that are reported and decide nothing.
    pub fn estimate(&self) -> TimeMs {
        self.now().unwrap_or_else(|| self.local.wall())
    }

    /// Returns how far the local wall clock is ahead of the cluster time, in milliseconds.
    pub fn local_error_ms(&self) -> i64 {
        let agreed = *self.offset_ms.borrow();
        agreed.map_or(0, |agreed| self.local_reading().offset_ms.saturating_sub(agreed))
    }

    /// Reads the local wall clock.
    pub fn local_reading(&self) -> Reading {
        let asked = self.local.steady();
        self.reading(asked, self.local.wall())
    }

    /// Converts a `time` that has just arrived, in response to a request that was sent at the
    /// steady time `asked`.
    pub fn reading(&self, asked: TimeMs, time: TimeMs) -> Reading {
        let half_ms = self.local.steady().0.saturating_sub(asked.0) / 2;
        let offset_ms = (time.0 as i64).saturating_sub((asked.0 + half_ms) as i64);
        Reading { offset_ms, error_ms: half_ms + ROUNDING_MS }
    }

    /// Makes `reading` the cluster time.
    pub fn adopt(&self, reading: Reading) {
        // Where the local clock is consistent with the reading, it is the more precise of the two.
        let own = self.local_reading();
        let is_consistent = own.offset_ms.abs_diff(reading.offset_ms) <= reading.error_ms;
        let offset_ms = if is_consistent { own.offset_ms } else { reading.offset_ms };
        let before = self.offset_ms.send_replace(Some(offset_ms));
        if before.is_some_and(|before| before.saturating_sub(offset_ms) > CLOCK_ERROR_MS_MAX as i64)
        {
            self.latest.store(0, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR_MS: i64 = 365 * 24 * 3_600_000;

    fn at(offset_ms: i64) -> Reading {
        Reading { offset_ms, error_ms: 5 }
    }

    #[test]
    fn one_wrong_reading_never_becomes_the_median() {
        for wrong in [YEAR_MS, -YEAR_MS, 5_000, i64::MAX, i64::MIN] {
            for right in 1..=4 {
                let mut readings: Vec<Reading> = (0..right).chain([wrong]).map(at).collect();
                let median = Reading::median(&mut readings, 0).expect("there are readings");
                assert!((0..right).contains(&median.offset_ms), "{readings:?}");
            }
        }
        assert_eq!(Reading::median(&mut [], 0), None);
    }

    #[test]
    fn a_jump_of_the_wall_clock_does_not_move_the_cluster_time() {
        let start = TimeMs(2 * YEAR_MS as u64);
        let clock = ClusterClock::new(Clock::from_fn(move || start));
        assert_eq!(clock.now(), None);
        clock.adopt(at(3));
        for error_ms in [YEAR_MS, -YEAR_MS, 0] {
            clock.local().set_ahead(error_ms);
            assert_eq!((clock.now(), clock.local_error_ms()), (Some(start), error_ms));
        }
    }

    #[test]
    fn only_a_correction_moves_the_cluster_time_backwards() {
        let clock = ClusterClock::new(Clock::from_fn(|| TimeMs(0)));
        for (offset_ms, expected) in [(9_000, 9_000), (8_500, 9_000), (100, 100)] {
            clock.adopt(at(offset_ms));
            assert_eq!(clock.now(), Some(TimeMs(expected)));
        }
    }
}
