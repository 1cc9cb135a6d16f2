//! Limits the bytes that are sampled, so that a busy feed costs no more than a moderate one.

use platbook_protocol::TimeMs;

const BYTES_PER_MS: i64 = 1_000;
/// Many feeds arrive in bursts, which are sampled whole up to this size.
const BURST_BYTES: i64 = 16_000_000;
/// The cost of a small listing is mostly independent of its size.
const LISTING_BYTES_MIN: usize = 2_000;

/// A token bucket, which starts full.
#[derive(Debug, Default)]
pub(crate) struct Allowance {
    spent_bytes: i64,
    at: TimeMs,
}

impl Allowance {
    /// Returns whether a listing may be sampled, and if so, charges for it.
    pub(crate) fn admits(&mut self, bytes: usize, now: TimeMs) -> bool {
        let elapsed_ms = now.0.saturating_sub(self.at.0) as i64;
        self.at = now;
        self.spent_bytes = (self.spent_bytes - elapsed_ms.saturating_mul(BYTES_PER_MS)).max(0);
        // The listing's own size does not count yet, so that small listings are not preferred.
        let is_admitted = self.spent_bytes < BURST_BYTES;
        if is_admitted {
            self.spent_bytes += bytes.max(LISTING_BYTES_MIN) as i64;
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_burst_a_megabyte_is_sampled_per_second() {
        for (bytes, burst, per_second) in [(300, 8_000, 500), (50_000, 320, 20)] {
            let mut allowance = Allowance::default();
            let admitted = |at| (0..10_000).filter(|_| allowance.admits(bytes, TimeMs(at))).count();
            assert_eq!([0, 1_000, 3_600_000].map(admitted), [burst, per_second, burst]);
        }
    }
}
