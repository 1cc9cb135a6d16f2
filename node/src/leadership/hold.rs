//! The time for which leadership stays away from a node after a failure.

use std::time::Duration;

use tokio::time::Instant;

pub(super) const HOLD_MIN: Duration = Duration::from_secs(10);
pub(super) const HOLD_MAX: Duration = Duration::from_secs(600);

/// Giving up leadership may be what ended a failure, so each relapse doubles the time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Hold {
    /// When the failure was last seen.
    failed_at: Option<Instant>,
    length: Duration,
}

impl Hold {
    /// Records a new failure.
    pub(super) fn begin(&mut self, now: Instant) {
        let is_relapse = self.failed_at.is_some_and(|at| now - at < 2 * HOLD_MAX);
        self.length = if is_relapse { HOLD_MAX.min(2 * self.length) } else { HOLD_MIN };
        self.failed_at = Some(now);
    }

    /// Records that the failure still lasts.
    pub(super) fn extend(&mut self, now: Instant) {
        self.failed_at = Some(now);
    }

    pub(super) fn lasts(&self, now: Instant) -> bool {
        self.failed_at.is_some_and(|at| now - at < self.length)
    }
}
