//! Timers for the node's periodic checks.
//!
//! On an idle node, waking a thread costs more than the check that follows. All timers therefore
//! count from one origin, so that checks whose periods divide each other share a wake-up.

use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior};

/// The common origin of a node's timers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticks(Instant);

impl Ticks {
    pub(super) fn new() -> Ticks {
        Ticks(Instant::now())
    }

    /// Ticks at once, and then at each multiple of `period`. Missed ticks are not repeated.
    pub(crate) fn every(self, period: Duration) -> Interval {
        let mut interval = tokio::time::interval_at(self.0, period);
        interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
        interval
    }

    /// Returns the next multiple of `period`.
    pub(crate) fn next(self, period: Duration) -> Instant {
        let now = Instant::now();
        let into_period = (now - self.0).as_nanos() % period.as_nanos();
        now + period - Duration::from_nanos(into_period as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timers_that_start_or_run_late_return_to_the_common_rhythm() {
        let (ticks, began) = (Ticks::new(), Instant::now());
        let ms = Duration::from_millis;
        tokio::time::advance(ms(130)).await;
        let mut interval = ticks.every(ms(100));
        let mut woke = Vec::new();
        for work_ms in [0, 0, 250, 0, 0] {
            interval.tick().await;
            woke.push(began.elapsed().as_millis());
            tokio::time::advance(ms(work_ms)).await;
        }
        for _ in 0..2 {
            tokio::time::sleep_until(ticks.next(ms(500))).await;
            woke.push(began.elapsed().as_millis());
        }
        assert_eq!(woke, [130, 200, 300, 550, 600, 1_000, 1_500]);
    }
}
