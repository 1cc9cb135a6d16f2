//! Reconciles the Raft membership of locally led shards with the shard map.
//!
//! [`platbook_placement::next_step`] derives each step from the current map and membership, so a
//! new leader resumes where the previous one stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use platbook_placement::{MemberStep, next_step, settle};
use platbook_protocol::map::{Replica, ShardMap};
use platbook_protocol::rpc::{PutMap, RpcError};
use platbook_protocol::{ReplicaId, ShardId};
use tracing::{debug, info};

use super::map_changes;
use crate::node::Node;
use crate::raft::KnownMembers;
use crate::shard::Shard;

const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// Delay between a leadership transfer and the next step.
const STEP_PAUSE: Duration = Duration::from_millis(50);
/// Number of checks after which a member that accepts no entries is sent a snapshot.
const SILENT_LOOKS: u32 = 10;

/// For each member, the number of checks during which it has accepted no entries.
type StalledChecks = BTreeMap<(ShardId, ReplicaId), u32>;

/// Reconciles all locally led shards until shutdown.
pub(crate) async fn run(node: Arc<Node>) {
    let mut ticks = node.clocks().ticks().every(LOOK_INTERVAL);
    let busy: Arc<Mutex<BTreeSet<ShardId>>> = Arc::default();
    let mut silent = StalledChecks::new();
    while node.shutdown().run_until_cancelled(ticks.tick()).await.is_some() {
        let Some(map) = node.cluster_view().map() else { continue };
        for shard in node.shards().all() {
            let id = shard.id();
            let without_state = without_state(&map, &shard, &mut silent);
            let is_due = shard.group().is_leader() && decide(&map, &shard).is_some();
            if !(is_due || without_state.is_some())
                || !busy.lock().unwrap_or_else(PoisonError::into_inner).insert(id)
            {
                continue;
            }
            let (own, busy) = (node.clone(), busy.clone());
            node.spawn(async move {
                if let Some(replica) = without_state
                    && let Err(error) = shard.group().send_state(replica.id, replica.node).await
                {
                    debug!(shard = %id, replica = %replica.id, %error, "failed to send snapshot");
                }
                if let Err(error) = advance(&own, &shard).await {
                    debug!(shard = %id, %error, "membership change is still pending");
                }
                busy.lock().unwrap_or_else(PoisonError::into_inner).remove(&id);
            });
        }
    }
}

/// Finds a member that has been empty since before its shard was split. It cannot replay the log
/// from the start, and openraft sends no snapshot while the leader still has those entries.
fn without_state(map: &ShardMap, shard: &Shard, silent: &mut StalledChecks) -> Option<Replica> {
    let id = shard.id();
    let now = match shard.group().is_leader() && map.is_split(id) {
        true => shard.group().silent(),
        false => Vec::new(),
    };
    silent.retain(|(of, replica), _| *of != id || now.contains(replica));
    let mut found = None;
    for replica in now {
        let looks = silent.entry((id, replica)).or_default();
        *looks += 1;
        if *looks >= SILENT_LOOKS && found.is_none() {
            *looks = 0;
            found = map.node_of(id, replica).map(|node| Replica { id: replica, node: node.id });
        }
    }
    found
}

fn decide(map: &ShardMap, shard: &Shard) -> Option<(KnownMembers, MemberStep)> {
    let group = shard.group();
    let known = group.members();
    let placed = map.shard(shard.id())?;
    let has_state = |id| group.has_state(id);
    let step = next_step(map, placed, group.replica(), &known.members, has_state)?;
    Some((known, step))
}

/// Executes steps until the membership matches the map or the next step must wait.
async fn advance(node: &Arc<Node>, shard: &Shard) -> Result<(), RpcError> {
    while shard.group().is_leader() {
        let map = map_changes::newest(node).await?;
        let Some((known, step)) = decide(&map, shard) else { return Ok(()) };
        info!(shard = %shard.id(), ?step, "changing Raft membership");
        carry_out(node, shard, &map, &known, step).await?;
    }
    Ok(())
}

async fn carry_out(
    node: &Arc<Node>,
    shard: &Shard,
    map: &ShardMap,
    known: &KnownMembers,
    step: MemberStep,
) -> Result<(), RpcError> {
    let group = shard.group();
    match step {
        MemberStep::AddLearner(id) => match map.node_of(shard.id(), id) {
            Some(place) => {
                // Decide from the map, as the receiver does. This leader may not have applied the
                // split yet.
                if map.is_split(shard.id()) {
                    group.send_state(id, place.id).await?;
                }
                group.add_learner(known, (id, place.id)).await
            }
            None => Ok(()),
        },
        MemberStep::RemoveLearners(ids) => group.remove_learners(known, ids).await,
        MemberStep::ChangeVoters(voters) => group.change_voters(known, voters).await,
        MemberStep::HandOver(heirs) => {
            if let Some(heir) = heirs.into_iter().find(|heir| group.can_lead(*heir)) {
                group.hand_over(heir).await?;
            }
            tokio::time::sleep(STEP_PAUSE).await;
            Ok(())
        }
        MemberStep::Settle { arrived, left } => {
            let mut next = map.clone();
            settle(&mut next, &arrived, &left);
            map_changes::put(node, &PutMap { expected_epoch: map.epoch, map: next }).await?;
            Ok(())
        }
    }
}
