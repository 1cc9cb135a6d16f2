//! How long ago the store last confirmed that the console had seen every change.
//!
//! A shard without a quorum stops that confirmation. The age is measured on the monotonic clock, so
//! a wrong wall clock cannot raise or hide an alarm.

use std::time::Duration;

use platbook_protocol::TimeMs;
use tokio::sync::watch;
use tokio::time::Instant;

/// An idle store confirms its position every few seconds.
const STALE_AFTER: Duration = Duration::from_secs(15);

#[derive(Clone)]
pub(crate) struct Freshness(watch::Sender<(Option<TimeMs>, Instant)>);

impl Freshness {
    pub(crate) fn new() -> Freshness {
        Freshness(watch::Sender::new((None, Instant::now())))
    }

    /// Records the time up to which the change stream is complete.
    pub(crate) fn confirm(&self, resolved: Option<TimeMs>) {
        if resolved.is_some() && resolved != self.0.borrow().0 {
            self.0.send_replace((resolved, Instant::now()));
        }
    }

    /// Returns whether the console has caught up with the store since it started.
    pub(crate) fn was_confirmed(&self) -> bool {
        self.0.borrow().0.is_some()
    }

    /// Returns the age of the data, if it is stale.
    pub(crate) fn stale_for(&self) -> Option<Duration> {
        Some(self.0.borrow().1.elapsed()).filter(|age| *age >= STALE_AFTER)
    }

    /// Waits until the data is stale, and returns its age.
    pub(crate) async fn became_stale(&self) -> Duration {
        loop {
            let deadline = self.0.borrow().1 + STALE_AFTER;
            tokio::time::sleep_until(deadline).await;
            if let Some(age) = self.stale_for() {
                return age;
            }
        }
    }

    pub(crate) async fn became_fresh(&self) {
        // `self` holds the sender, so the wait cannot fail.
        drop(self.0.subscribe().wait_for(|(_, at)| at.elapsed() < STALE_AFTER).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_new_position_makes_the_data_fresh() {
        let freshness = Freshness::new();
        assert!(!freshness.was_confirmed());
        freshness.confirm(Some(TimeMs(1)));
        assert_eq!(freshness.became_stale().await, STALE_AFTER);
        freshness.confirm(Some(TimeMs(1)));
        assert!(freshness.stale_for().is_some() && freshness.was_confirmed());
        tokio::join!(freshness.became_fresh(), async { freshness.confirm(Some(TimeMs(2))) });
        assert_eq!(freshness.stale_for(), None);
    }
}
