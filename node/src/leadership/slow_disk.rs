//! Detects a slow log disk. A leader with a slow disk delays writes to its shards, and one with a
//! hung disk acknowledges none.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{info, warn};

use crate::node::Node;
use crate::replicas;

/// Interval at which the duration of the current write round is sampled.
pub(crate) const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// A round that exceeds this is late. A healthy disk needs less than a millisecond.
const LATE_US: u64 = 250_000;
/// A late sample has twice the weight of a good one. This detects a disk that takes 500 ms per
/// round, for which only half of the samples are late.
const LATE_COUNTS: u32 = 2;
const SLOW_FROM: u32 = 20;
const COUNTED_MAX: u32 = 40;
/// Time allowed for leadership transfers before they are retried.
const LEAVE_WITHIN: Duration = Duration::from_secs(1);

/// The running score of late samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Pace {
    late: u32,
    is_slow: bool,
}

impl Pace {
    /// Records a sample: the elapsed time of the current round, or 0 if the writer is idle.
    fn on_look(&mut self, round_us: u64) {
        self.late = match round_us > LATE_US {
            true => (self.late + LATE_COUNTS).min(COUNTED_MAX),
            false => self.late.saturating_sub(1),
        };
        self.is_slow = self.late >= SLOW_FROM || (self.is_slow && self.late > 0);
    }
}

/// Monitors the disk until shutdown and transfers leadership away while it is slow.
pub(crate) async fn watch(node: Arc<Node>) {
    let mut ticks = node.clocks().ticks().every(LOOK_INTERVAL);
    let mut pace = Pace::default();
    while node.shutdown().run_until_cancelled(ticks.tick()).await.is_some() {
        let was = pace.is_slow;
        pace.on_look(node.disk().log.counters().round_us_now);
        node.health().set_disk_slow(pace.is_slow);
        match (was, pace.is_slow) {
            (false, true) => warn!("this node's disk is slow: transferring leadership"),
            (true, false) => info!("this node's disk is no longer slow"),
            (true, true) | (false, false) => {}
        }
        if pace.is_slow && node.shards().all().iter().any(|shard| shard.group().is_leader()) {
            replicas::transfer_all_leaderships(&node, Instant::now() + LEAVE_WITHIN).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of samples until `is_slow` equals `wanted`.
    fn looks_until(pace: &mut Pace, wanted: bool, mut round_us: impl FnMut(u32) -> u64) -> u32 {
        for look in 0..200 {
            pace.on_look(round_us(look));
            if pace.is_slow == wanted {
                return look + 1;
            }
        }
        200
    }

    #[test]
    fn hung_and_slow_disks_are_detected_within_seconds() {
        let mut hangs = Pace::default();
        assert_eq!(looks_until(&mut hangs, true, |look| u64::from(look) * 100_000 + 300_000), 10);
        let mut slow = Pace::default();
        // With 500 ms per round, two samples in five are late.
        let half_a_second = |look: u32| u64::from(look % 5) * 100_000;
        let looks = looks_until(&mut slow, true, half_a_second);
        assert!((20..100).contains(&looks), "{looks} looks");
        let looks = looks_until(&mut slow, false, |_| 300);
        assert!(looks <= COUNTED_MAX, "{looks} looks");
    }

    #[test]
    fn occasional_late_rounds_do_not_mark_a_disk_slow() {
        let mut pace = Pace::default();
        let now_and_then = |look: u32| if look.is_multiple_of(10) { 400_000 } else { 200 };
        assert_eq!(looks_until(&mut pace, true, now_and_then), 200);
    }
}
