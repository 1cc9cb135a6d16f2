//! Recognizes the first load of a range, during which its user should not wait an hour for trends.

use std::time::Duration;

use tokio::time::Instant;

/// A range with fewer listings has only been tried out, and still awaits its first load.
const LISTINGS_MIN: usize = 100;
/// A round belongs to the load if it adds at least one listing for this many.
const GROWTH_DIVISOR: usize = 10;
/// How long a load lasts after such a round, which lets its last rows through.
const LINGER: Duration = Duration::from_secs(5 * 60);

#[derive(Clone, Copy, Debug)]
pub(crate) struct FirstLoad {
    listings: usize,
    grown_at: Option<Instant>,
}

impl FirstLoad {
    pub(crate) fn new(listings: usize) -> FirstLoad {
        FirstLoad { listings, grown_at: None }
    }

    /// Notes the number of listings after a round.
    pub(crate) fn observe(&mut self, listings: usize, now: Instant) {
        if listings > self.listings + self.listings / GROWTH_DIVISOR {
            self.grown_at = Some(now);
        }
        self.listings = listings;
    }

    pub(crate) fn is_running(&self, now: Instant) -> bool {
        self.listings < LISTINGS_MIN || self.grown_at.is_some_and(|at| now < at + LINGER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_is_awaited_for_any_time_and_ends_when_the_range_stops_growing() {
        let mut load = FirstLoad::new(0);
        load.observe(3, Instant::now());
        let later = Instant::now() + LINGER * 1_000;
        assert!(load.is_running(later));
        load.observe(5_000, later);
        load.observe(5_010, later + LINGER / 2);
        assert!(load.is_running(later + LINGER / 2) && !load.is_running(later + LINGER));
        assert!(!FirstLoad::new(5_000).is_running(later));
    }
}
