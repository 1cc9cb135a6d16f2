//! Exponential backoff with jitter, for the retry loops of every Platbook process.
//!
//! The caller supplies the random numbers and does the sleeping, so this crate stays deterministic.
//! Jitter only shortens a delay, so the maximum also bounds the time to notice a recovery.

use std::time::Duration;

/// The random number that leaves a delay whole, for a loop that competes with no other process.
pub const NO_JITTER: f64 = 1.0;

/// Delays between retries, which double up to a maximum.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    /// Creates a backoff that doubles from `first` to `max`.
    pub const fn new(first: Duration, max: Duration) -> Backoff {
        Backoff { first, max, failures: 0 }
    }

    /// Returns the delay before the next attempt, with [`jitter`], and doubles the following one.
    pub fn next_delay(&mut self, random: f64) -> Duration {
        let delay = jitter(self.ceiling(), random);
        self.failures = self.failures.saturating_add(1);
        delay
    }

    /// Returns the next delay without jitter.
    pub fn ceiling(&self) -> Duration {
        self.ceiling_after(self.failures)
    }

    /// Returns the delay without jitter, for a caller that counts the earlier `retries` itself.
    pub fn ceiling_after(&self, retries: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(retries)).min(self.max)
    }

    /// Returns to the first delay after a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

/// Returns between half and all of `delay`. `random` must be between 0 and 1.
pub fn jitter(delay: Duration, random: f64) -> Duration {
    delay.saturating_sub(delay.mul_f64((1.0 - random) / 2.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backoff() -> Backoff {
        Backoff::new(Duration::from_millis(20), Duration::from_millis(100))
    }

    #[test]
    fn delays_double_up_to_the_maximum_and_jitter_at_most_halves_them() {
        let mut backoff = backoff();
        for (random, expected) in [(1.0, [20, 40, 80, 100, 100]), (0.0, [10, 20, 40, 50, 50])] {
            assert_eq!([random; 5].map(|random| backoff.next_delay(random).as_millis()), expected);
            backoff.reset();
        }
    }

    #[test]
    fn a_long_outage_does_not_overflow() {
        let mut backoff = Backoff { failures: u32::MAX, ..backoff() };
        assert_eq!(backoff.next_delay(1.0), Duration::from_millis(100));
        assert_eq!(backoff.ceiling(), Duration::from_millis(100));
    }
}
