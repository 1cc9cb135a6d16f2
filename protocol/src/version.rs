//! The ordering of upserts, and the uncertainty of timestamps without a time zone.

use crate::{Digest, TimeMs};

const HOUR_MS: u64 = 3_600_000;
/// The largest offset west of UTC. A local time may be this much later than it appears.
const WEST_MS: u64 = 12 * HOUR_MS;
/// The largest offset east of UTC. A local time may be this much earlier than it appears.
const EAST_MS: u64 = 14 * HOUR_MS;
const DAY_MS: u64 = 24 * HOUR_MS;

/// Orders upserts by modification time, then queue time, then content digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    /// The MLS provider's modification time, from the payload.
    pub modified: TimeMs,
    /// The time at which the queue accepted the message.
    pub sent: TimeMs,
    /// The hash of the ZIP, raw modification time and minified body.
    pub digest: Digest,
    /// Whether `modified` is a local time in an unknown zone, interpreted as UTC. It still orders
    /// one provider's upserts, but is only loosely comparable with the queue's clock.
    pub zoneless: bool,
}

impl Version {
    /// Returns the latest instant that `modified` could denote. A local midnight is often a bare
    /// date, so it may mean any time on that day.
    pub fn modified_latest(&self) -> TimeMs {
        let is_date = self.modified.0.is_multiple_of(DAY_MS);
        let later = match (self.zoneless, is_date) {
            (false, _) => 0,
            (true, false) => WEST_MS,
            (true, true) => WEST_MS + DAY_MS,
        };
        TimeMs(self.modified.0.saturating_add(later))
    }

    /// Returns the latest plausible `modified`, given a clock skew of up to `skew_ms`.
    pub(crate) fn modified_credible(&self, skew_ms: u64) -> TimeMs {
        let earlier = if self.zoneless { EAST_MS } else { 0 };
        TimeMs(self.sent.0.saturating_add(skew_ms).saturating_add(earlier))
    }
}
