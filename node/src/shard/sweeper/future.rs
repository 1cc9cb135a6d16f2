//! Repairs the registers that were stamped while the cluster time was ahead.
//!
//! Every replica watches for the time to fall. The leader then scans the shard's registers once,
//! and lowers those times that are ahead of both the cluster time and the retention clock. A fall
//! is also the beginning of a clock that is behind, in which case the scan finds nothing.
//! The shard notes and keeps reporting the future times that the scan cannot lower.

use std::time::Duration;

use platbook_protocol::backup::{OrderingCursor, OrderingRecord};
use platbook_protocol::command::Outcome;
use platbook_protocol::correction::{Lowering, is_correction};
use platbook_protocol::future::future_time;
use platbook_protocol::repair::{REPAIRS_MAX, Repair};
use platbook_protocol::rpc::{Consistency, RpcError};
use platbook_protocol::{ShardId, Slot, TimeMs};
use platbook_server::blocking::blocking;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::STEP_TIMEOUT;
use crate::shard::{Shard, ShardClient};

const INTERVAL: Duration = Duration::from_secs(1);
/// Routers learn of a correction within five seconds, and their last requests then have to end.
const ROUTERS_FOLLOW_WITHIN: Duration = Duration::from_secs(10);
/// The stored bytes that are read at a time.
const PAGE_BYTES: usize = 256 << 10;

/// Runs until the task is cancelled.
pub(in crate::shard) async fn run(shard: Shard, client: ShardClient) {
    if shard.id() == ShardId::SYSTEM {
        return;
    }
    let mut watch = Watch::default();
    loop {
        tokio::time::sleep(shard.aligned(INTERVAL)).await;
        let Some(now) = shard.clock().now() else { continue };
        let is_due = watch.observe(now, shard.store().horizons().retention, Instant::now());
        if !is_due || !shard.group().is_leader() {
            continue;
        }
        match lower_all(&shard, &client).await {
            Ok(listings) => {
                watch.due = None;
                warn!(
                    shard = %shard.id(),
                    listings,
                    "the cluster time has fallen: repaired or marked the listings with future times"
                );
            }
            Err(error) => debug!(shard = %shard.id(), %error, "failed to lower future times"),
        }
    }
}

/// Decides when the registers must be scanned. Performs no I/O.
#[derive(Debug, Default)]
struct Watch {
    previous: TimeMs,
    /// The highest retention clock that has been compared with the cluster time.
    retention: Option<TimeMs>,
    due: Option<Instant>,
}

impl Watch {
    /// Returns whether a scan is due.
    fn observe(&mut self, now: TimeMs, retention: Option<TimeMs>, instant: Instant) -> bool {
        // The retention clock reveals a correction that this process has not seen. It stands still
        // while it is ahead, so each value counts once.
        let unseen = retention.filter(|_| retention != self.retention);
        if is_correction(self.previous.max(unseen.unwrap_or_default()), now) {
            self.due = Some(instant + ROUTERS_FOLLOW_WITHIN);
        }
        (self.previous, self.retention) = (now, retention);
        self.due.is_some_and(|due| due <= instant)
    }
}

/// Scans the shard, and returns the number of registers that had future times.
async fn lower_all(shard: &Shard, client: &ShardClient) -> Result<usize, RpcError> {
    let failed = |reason: String| RpcError::Unavailable { shard: shard.id(), reason };
    let split = || RpcError::Split { shard: shard.id() };
    // Sequence numbers occupy the same fields, and have no future.
    if !client.is_clocked().await? {
        return Ok(0);
    }
    shard.barrier(Consistency::Linearizable, Instant::now() + STEP_TIMEOUT).await?;
    let (Slot(first), Slot(last)) = client.slots_of(shard.id()).ok_or_else(split)?;
    let mut cursor = OrderingCursor::start(first, last);
    let (mut count, mut remaining) = (0, None);
    shard.repair(vec![Repair::BeginTimeCheck], Instant::now() + STEP_TIMEOUT).await?;
    // After that entry, the shard has seen the fall.
    let was_ahead = shard.store().times().is_some_and(|times| times.was_ahead());
    loop {
        let store = shard.store().clone();
        let page = blocking(move || store.ordering_page(&cursor, PAGE_BYTES)).await;
        let page = page.map_err(|e| failed(e.to_string()))?.map_err(|e| failed(e.to_string()))?;
        let page = page.ok_or_else(split)?;
        let rule = Lowering::of_shard(shard.time().await?, shard.store().horizons().retention);
        let repair = |record| match record {
            OrderingRecord::Register { id, state: Some(state), .. } => {
                if rule.future(state.upsert, state.delete).is_some() {
                    return Some(Repair::LowerTimes { id });
                }
                let times = (state.upsert, state.delete);
                let left = future_time(times, state.revision.time(), rule.now);
                remaining = remaining.max(left);
                (left.is_some() && was_ahead).then_some(Repair::LowerTimes { id })
            }
            _ => None,
        };
        let repairs: Vec<Repair> = page.records.into_iter().filter_map(repair).collect();
        for repairs in repairs.chunks(REPAIRS_MAX) {
            let outcomes = shard.repair(repairs.to_vec(), Instant::now() + STEP_TIMEOUT).await?;
            count += outcomes.iter().filter(|outcome| **outcome == Outcome::Noted).count();
        }
        if page.next.scan.is_none() {
            break;
        }
        cursor = page.next;
    }
    shard.repair(vec![Repair::EndTimeCheck { remaining }], Instant::now() + STEP_TIMEOUT).await?;
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: TimeMs = TimeMs(1 << 40);
    const AHEAD: TimeMs = TimeMs(NOW.0 + 120_000);

    #[test]
    fn a_scan_follows_each_fall_of_the_cluster_time_once() {
        let start = Instant::now();
        // The second watch belongs to a node that has restarted since the correction.
        for (mut watch, retention) in
            [(Watch { previous: AHEAD, ..Watch::default() }, NOW), (Watch::default(), AHEAD)]
        {
            assert!(!watch.observe(NOW, Some(retention), start));
            assert!(watch.observe(NOW, Some(retention), start + ROUTERS_FOLLOW_WITHIN));
            watch.due = None;
            for time in [NOW, AHEAD] {
                watch.observe(time, Some(retention), start + ROUTERS_FOLLOW_WITHIN);
                assert_eq!(watch.due, None);
            }
        }
    }
}
