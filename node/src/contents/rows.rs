//! Orders and runs the comparison of rows with registers that follows a condemnation.
//!
//! A damaged leader's decisions reach the rows of every shard, so every shard compares its own. The
//! order and the progress are in each shard's log, and so outlast restarts, moves and splits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use platbook_engine::store::{DueComparison, MayWait};
use platbook_protocol::agreement::calls::ComparisonCursor;
use platbook_protocol::map::ShardMap;
use platbook_protocol::planted::repair::RepairBug;
use platbook_protocol::repair::Repair;
use platbook_protocol::rpc::RpcError;
use platbook_protocol::{ShardId, Slot};
use tokio::time::Instant;
use tracing::{debug, info};

use super::state;
use crate::node::Node;
use crate::shard::Shard;
use crate::system::map_changes;

const INTERVAL: Duration = Duration::from_secs(1);
/// A shard's turn, after which its progress is logged.
const TURN: Duration = Duration::from_secs(5);
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// A node pauses this many times as long as a page has taken.
const PAUSE_FACTOR: u32 = 3;

/// Orders the comparison in each data shard that is not among `ordered` yet. Returns whether all
/// have it.
pub(super) async fn order(node: &Node, ordered: &mut BTreeSet<ShardId>) -> bool {
    let Ok(map) = map_changes::newest(node).await else { return false };
    if RepairBug::RowsUncompared.is_planted_for_test() {
        return true;
    }
    // Any replica's client reaches every shard.
    let Some(local) = node.shards().all().first().cloned() else { return false };
    for id in data_shards(&map) {
        if !ordered.contains(&id) && local.order_comparison(id).await.is_ok() {
            ordered.insert(id);
        }
    }
    // A later split passes the order on, but an earlier one may have been missing from the map.
    let Ok(map) = map_changes::newest(node).await else { return false };
    data_shards(&map).iter().all(|id| ordered.contains(id) && map.split_under_way(*id).is_none())
}

fn data_shards(map: &ShardMap) -> Vec<ShardId> {
    map.shards.iter().map(|shard| shard.id).filter(|id| *id != ShardId::SYSTEM).collect()
}

/// Returns whether a replica has a comparison to finish. This never waits for the disk.
pub(super) fn is_due(node: &Node, shard: &Shard) -> bool {
    let last_seen = |_| state(node).comparing.contains(&shard.id());
    shard.store().due_comparison(MayWait::No).map_or_else(last_seen, |due| due.is_some())
}

/// Runs the comparisons of the shards that this node leads, one at a time, until it is cancelled.
pub(super) async fn run(node: Arc<Node>) {
    let mut ticks = node.clocks().ticks().every(INTERVAL);
    // The log positions at which nothing was due. Only another entry can change that.
    let mut idle_at = BTreeMap::new();
    loop {
        ticks.tick().await;
        for shard in node.shards().all().iter() {
            let (id, position) = (shard.id(), shard.store().applied().position);
            if id == ShardId::SYSTEM || idle_at.get(&id) == Some(&position) {
                continue;
            }
            let due = match shard.store().due_comparison(MayWait::No) {
                Ok(due) => Ok(due),
                Err(_) => shard.read_store(|store| store.due_comparison(MayWait::Yes)).await,
            };
            let Ok(due) = due else { continue };
            let Some(due) = due else {
                idle_at.insert(id, position);
                state(&node).comparing.remove(&id);
                continue;
            };
            state(&node).comparing.insert(id);
            if shard.group().is_leader()
                && let Err(error) = take_turn(shard, due).await
            {
                debug!(shard = %id, %error, "failed to compare rows with registers");
            }
        }
    }
}

async fn take_turn(shard: &Shard, due: DueComparison) -> Result<(), RpcError> {
    let Some(slots) = shard.store().slots() else { return Ok(()) };
    let is_own = |cursor: &ComparisonCursor| Slot(cursor.slot) <= slots.last;
    // The cursor may have been inherited in a split, and lie before or after the shard's slots.
    let first = ComparisonCursor { slot: slots.first.0, key: Vec::new() };
    let start = if due.next.slot < first.slot { first } else { due.next };
    let mut next = Some(start.clone()).filter(is_own);
    let ends = Instant::now() + TURN;
    while let Some(cursor) = next.clone().filter(|_| Instant::now() < ends) {
        let began = Instant::now();
        match shard.compare_rows(cursor.clone(), false, began + STEP_TIMEOUT).await {
            Ok(compared) => next = compared.next.filter(is_own),
            Err(error) if cursor == start => return Err(error),
            Err(_) => break,
        }
        tokio::time::sleep((began.elapsed() * PAUSE_FACTOR).min(TURN)).await;
    }
    if next.is_none() {
        info!(shard = %shard.id(), "compared all rows with their registers");
    }
    let compared = Repair::Compared { begun: due.begun, next };
    shard.repair(vec![compared], Instant::now() + STEP_TIMEOUT).await.map(drop)
}
