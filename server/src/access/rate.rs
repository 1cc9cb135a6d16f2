//! Rate limits for requests and for the CPU time spent verifying tokens.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

/// The burst size, expressed as the time needed to refill it.
const BURST: Duration = Duration::from_secs(1);

/// A leaky-bucket rate limiter. Each request advances `paid` by its cost, and is rejected if that
/// would put `paid` more than [`BURST`] into the future.
#[derive(Debug)]
pub(crate) struct Rate {
    /// The time that one request costs.
    each: Duration,
    paid: Mutex<Instant>,
}

impl Rate {
    /// Creates a limit of `requests` per second, with a minimum of one.
    pub(crate) fn per_second(requests: u32) -> Rate {
        Rate { each: BURST / requests.max(1), paid: Mutex::new(Instant::now()) }
    }

    /// Creates a limit of one second of CPU time per second.
    pub(crate) fn of_one_core() -> Rate {
        Rate { each: Duration::ZERO, paid: Mutex::new(Instant::now()) }
    }

    /// Counts one request, or returns `false` if it would exceed the limit.
    pub(crate) fn take(&self) -> bool {
        self.take_at(Instant::now())
    }

    fn take_at(&self, now: Instant) -> bool {
        let mut paid = self.paid.lock().expect("never poisoned");
        let next = (*paid).max(now) + self.each;
        let has_capacity = next <= now + BURST;
        if has_capacity {
            *paid = next;
        }
        has_capacity
    }

    /// Charges the duration of completed work against the limit.
    pub(crate) fn charge(&self, took: Duration) {
        let mut paid = self.paid.lock().expect("never poisoned");
        *paid = (*paid).max(Instant::now()) + took;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_per_second_are_limited() {
        let (rate, start) = (Rate::per_second(50), Instant::now());
        let taken = |from: u64, to: u64| {
            let at = (from..to).map(|ms| start + Duration::from_millis(ms));
            at.filter(|now| rate.take_at(*now)).count()
        };
        assert_eq!(taken(0, 1), 1);
        let first = taken(1, 1_000);
        assert!((97..=100).contains(&first), "unexpected burst size: {first}");
        let second = taken(1_000, 2_000);
        assert!((49..=51).contains(&second), "{second}");
    }

    #[tokio::test(start_paused = true)]
    async fn work_beyond_one_core_is_refused_until_time_has_passed() {
        let rate = Rate::of_one_core();
        for _ in 0..10 {
            assert!(rate.take());
            rate.charge(Duration::from_millis(110));
        }
        assert!(!rate.take());
        tokio::time::advance(Duration::from_millis(200)).await;
        assert!(rate.take());
    }
}
