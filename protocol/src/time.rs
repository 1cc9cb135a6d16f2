//! Limits the damage that a wrong clock can do.
//!
//! Processes stamp writes with the *cluster time*, the median of the nodes' clocks, so that one
//! wrong clock among three has no effect. A single node has nothing to compare its clock with.
//! Each shard therefore also keeps a *retention clock*, which follows the stamps at a limited rate
//! and alone decides what expires.

use std::net::SocketAddr;

use bincode::{Decode, Encode};

use crate::row::MARKER_RETENTION_MS;
use crate::{Revision, ShardId, TimeMs};

/// Clocks that differ by more than this disagree, and the wrong one is reported.
pub const CLOCK_ERROR_MS_MAX: u64 = 2_000;
/// The most that one sweep advances the retention clock. Sweeps are 5 to 25 seconds apart.
pub const RETENTION_STEP_MS: u64 = 60_000;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
/// A retention clock that is further behind than this would need weeks to catch up.
const RETENTION_LAG_MS_MAX: u64 = 180 * DAY_MS;

/// Returns the retention clock after a sweep that is stamped `stamp`.
pub fn advance_retention(retention: TimeMs, stamp: TimeMs) -> TimeMs {
    stamp.clamp(retention, TimeMs(retention.0.saturating_add(RETENTION_STEP_MS)))
}

/// Raises a stamp that is far behind the retention clock. A tombstone with such a stamp would
/// expire as soon as the clock is corrected.
pub fn credible_stamp(stamp: TimeMs, retention: TimeMs) -> TimeMs {
    stamp.max(TimeMs(retention.0.saturating_sub(DAY_MS)))
}

/// The times of a shard that only ever advance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Horizons {
    /// Writes with a lower revision expire.
    pub writes: Revision,
    /// Messages for unknown IDs are rejected if they were queued before this time.
    pub registers: TimeMs,
    /// The retention clock, from format level 5 on.
    pub retention: Option<TimeMs>,
}

impl Horizons {
    /// Returns by how many milliseconds a wrong clock has left the horizons ahead of `now`, or
    /// behind it if the result is negative. Returns `None` if they need no repair.
    pub fn error_ms(&self, now: TimeMs) -> Option<i64> {
        let limit = TimeMs(now.0.saturating_add(RETENTION_STEP_MS));
        let ahead_by = |time: TimeMs| (time.0 as i64).saturating_sub(now.0 as i64);
        if self.writes.time() > limit || self.registers > limit {
            return Some(ahead_by(self.swept_at().max(self.registers)));
        }
        self.retention.map(ahead_by).filter(|error| *error < -(RETENTION_LAG_MS_MAX as i64))
    }

    /// Sets the retention clock to `now`, and lowers horizons that a wrong clock has raised.
    ///
    /// Tombstones that were collected early stay lost, so a message that is still queued can
    /// revive a deleted listing. That is why an administrator must request the reset.
    #[must_use]
    pub fn reset(self, now: TimeMs, tombstone_retention_ms: u64) -> Horizons {
        let retention = self.retention.map(|_| now);
        if self.error_ms(now).is_none() {
            return Horizons { retention, ..self };
        }
        Horizons {
            // Recent markers may be gone too, so every write in flight must be admitted again.
            writes: self.writes.min(Revision::at(now)),
            registers: self.registers.min(TimeMs(now.0.saturating_sub(tombstone_retention_ms))),
            retention,
        }
    }

    /// Returns the time of the latest sweep.
    pub fn swept_at(&self) -> TimeMs {
        TimeMs(self.writes.time().0 + MARKER_RETENTION_MS)
    }
}

/// The error of a router's wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RouterClock {
    /// The address on which the router listens.
    pub address: SocketAddr,
    /// How far its clock is ahead of the cluster time, in milliseconds.
    pub offset_ms: i64,
}

/// `POST /rpc/time`: reports a router's clock and returns a [`TimeAnswer`]. Releases before format
/// level 5 lack this RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ReadTime {
    /// The caller's clock.
    pub router: RouterClock,
}

/// The response to [`ReadTime`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct TimeAnswer {
    /// The cluster time, or `None` if the node has not compared its clock yet.
    pub now: Option<TimeMs>,
    /// The routers that have recently reported a wrong clock.
    pub wrong_routers: Vec<RouterClock>,
    /// The shards that the node leads and whose horizons are wrong, with [`Horizons::error_ms`].
    pub wrong_horizons: Vec<(ShardId, i64)>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::horizon_after;

    const NOW: TimeMs = TimeMs(20_000 * DAY_MS);
    const RETENTION_MS: u64 = 60 * DAY_MS;

    fn swept_at(time: TimeMs) -> Horizons {
        let writes = horizon_after(Revision(0), time);
        Horizons { writes, registers: TimeMs(time.0 - RETENTION_MS), retention: Some(time) }
    }

    #[test]
    fn the_retention_clock_advances_in_bounded_steps_and_never_goes_back() {
        for (stamp, expected) in [(5_000, 5_000), (3_650 * DAY_MS as i64, 60_000), (-9_000, 0)] {
            let stamp = TimeMs(NOW.0.saturating_add_signed(stamp));
            assert_eq!(advance_retention(NOW, stamp), TimeMs(NOW.0 + expected));
        }
        assert_eq!(credible_stamp(TimeMs(1), NOW), TimeMs(NOW.0 - DAY_MS));
        assert_eq!(credible_stamp(TimeMs(NOW.0 - 1), NOW), TimeMs(NOW.0 - 1));
    }

    #[test]
    fn only_wrong_horizons_are_reset() {
        for days in [0, 30] {
            let right = swept_at(TimeMs(NOW.0 - days * DAY_MS));
            // A longer retention must not lower the horizon: those registers are gone.
            assert_eq!(right.error_ms(NOW), None);
            assert_eq!(
                right.reset(NOW, 2 * RETENTION_MS),
                Horizons { retention: Some(NOW), ..right }
            );
        }
        for days in [1, 90, 3_650, -365] {
            let error_ms = days * DAY_MS as i64;
            let wrong = swept_at(TimeMs(NOW.0.saturating_add_signed(error_ms)));
            assert_eq!(wrong.error_ms(NOW), Some(error_ms));
            let reset = wrong.reset(NOW, RETENTION_MS);
            assert_eq!((reset.error_ms(NOW), reset.retention), (None, Some(NOW)));
            assert!(reset.registers.0 <= NOW.0 - RETENTION_MS && reset.writes.time() <= NOW);
        }
    }
}
