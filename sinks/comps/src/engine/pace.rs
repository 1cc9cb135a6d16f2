//! Limits how often a large market is refitted.
//!
//! A refit takes time in proportion to the market, whereas one sale hardly moves a large model. The
//! limit follows the size instead of a measured duration, so a busy machine delays no small market.
//!
//! A postponed market keeps its stale mark. It is therefore reported as pending, and is refitted
//! after a restart, which forgets the limit.

use std::time::{Duration, Instant};

/// A smaller market is refitted within a few seconds, and has no limit.
const LISTINGS_MIN: u64 = 50_000;
/// About a hundred times the CPU time of a refit.
const INTERVAL_MS_PER_LISTING: u64 = 2;
const INTERVAL_MAX: Duration = Duration::from_secs(15 * 60);
/// One change for this many listings indicates a load, whose user is waiting for the result.
const LOAD_DIVISOR: u64 = 100;

/// The timing of one market's refits.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    /// The listings that the market read in its last refit, or 0 before the first.
    listings: u64,
    /// The comparables that were added or removed since that refit began.
    changes: u64,
    not_before: Option<Instant>,
}

impl Pace {
    pub(super) fn count_change(&mut self) {
        self.changes += 1;
    }

    pub(super) fn permits(&self, now: Instant) -> bool {
        self.is_loading() || self.not_before.is_none_or(|at| at <= now)
    }

    /// Notes the start of a refit.
    pub(super) fn begin(&mut self, listings: u64, now: Instant) {
        // The last rows of a load may be few, and must not wait either.
        let is_limited = listings >= LISTINGS_MIN && !self.is_loading();
        let interval = Duration::from_millis(listings * INTERVAL_MS_PER_LISTING).min(INTERVAL_MAX);
        *self = Pace { listings, changes: 0, not_before: is_limited.then(|| now + interval) };
    }

    /// This also holds before the first fit.
    fn is_loading(&self) -> bool {
        self.changes * LOAD_DIVISOR >= self.listings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds at which a market that was fitted at 0 is refitted within an hour.
    fn refits(listings: u64, changes_at: impl Fn(u64) -> u64) -> Vec<u64> {
        let start = Instant::now();
        let mut pace = Pace::default();
        pace.begin(listings, start);
        let mut seconds = Vec::new();
        for second in 1..=3_600 {
            let now = start + Duration::from_secs(second);
            (0..changes_at(second)).for_each(|_| pace.count_change());
            if pace.changes > 0 && pace.permits(now) {
                pace.begin(listings, now);
                seconds.push(second);
            }
        }
        seconds
    }

    #[test]
    fn steady_sales_refit_a_small_market_at_once_and_a_large_one_at_intervals() {
        assert_eq!(refits(49_999, |_| 1).len(), 3_600);
        assert_eq!(refits(50_000, |_| 1)[..3], [1, 101, 201]);
        assert_eq!(refits(5_000_000, |_| 1), [1, 901, 1_801, 2_701]);
    }

    #[test]
    fn a_postponed_refit_needs_no_further_change() {
        assert_eq!(refits(100_000, |second| (second <= 2).into()), [1, 201]);
    }

    #[test]
    fn neither_a_load_nor_its_last_rows_wait() {
        let changes = |second| [0, 1, 600, 600, 3, 1].get(second as usize).copied().unwrap_or(0);
        assert_eq!(refits(100_000, changes), [1, 3, 4, 204]);
    }
}
