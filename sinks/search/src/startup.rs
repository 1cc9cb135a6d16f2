//! Decides when a restarted embedded index has caught up with the store.
//!
//! The store says so with its first resolved time. That never comes while a shard is unavailable,
//! so the index also counts as caught up once the store has stopped sending old changes. The
//! decision is final, and a later burst or outage only shows as lag.

use std::time::Duration;

use tokio::time::Instant;

/// How long the store may send no old change before the rest is taken to be unavailable.
const SILENCE_MAX: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Startup {
    /// No embedded index is being updated.
    #[default]
    Idle,
    Replaying {
        until: Instant,
    },
    CaughtUp,
}

impl Startup {
    /// Notes that the index was opened. Opening it again after an error is no progress.
    pub(crate) fn on_open(&mut self) {
        if matches!(self, Startup::Idle) {
            *self = Startup::Replaying { until: Instant::now() + SILENCE_MAX };
        }
    }

    /// Notes that changes have arrived which were made long ago.
    pub(crate) fn on_backlog(&mut self) {
        if self.is_replaying() {
            *self = Startup::Replaying { until: Instant::now() + SILENCE_MAX };
        }
    }

    pub(crate) fn on_resolved(&mut self) {
        *self = Startup::CaughtUp;
    }

    pub(crate) fn is_replaying(self) -> bool {
        matches!(self, Startup::Replaying { until } if Instant::now() < until)
    }
}

/// Returns whether a change of this age belongs to a backlog instead of the live stream.
pub(crate) fn is_backlog(age_ms: u64) -> bool {
    Duration::from_millis(age_ms) > SILENCE_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_replay_lasts_as_long_as_its_backlog_and_never_returns() {
        for is_store_available in [true, false] {
            let mut startup = Startup::default();
            startup.on_open();
            for _ in 0..4 {
                tokio::time::advance(SILENCE_MAX / 2).await;
                startup.on_backlog();
                assert!(startup.is_replaying());
            }
            if is_store_available {
                startup.on_resolved();
            } else {
                tokio::time::advance(SILENCE_MAX).await;
            }
            startup.on_open();
            startup.on_backlog();
            assert!(!startup.is_replaying());
        }
    }
}
