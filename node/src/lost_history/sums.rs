//! Compares the sums of the commands that two replicas have applied.
//!
//! The ends of the logs do not always show a lost history: they may have been purged, or may hold
//! equal entries. The sums need no log, and unlike different contents, different sums cannot follow
//! from damage.

use platbook_engine::internal::{AppliedCommands, applied_commands};
use platbook_protocol::ReplicaId;

use super::{CALL_TIMEOUT, Finding};
use crate::client;
use crate::node::Node;
use crate::shard::Shard;

/// Compares the replica with a voter. Both must have applied the entries up to `wanted` for the
/// result to be [`Finding::Same`]. Returns `None` if either has no sum.
pub(super) async fn compare_with(
    node: &Node,
    shard: &Shard,
    voter: ReplicaId,
    wanted: u64,
) -> Option<Finding> {
    let view = node.cluster_view();
    let address = view.address(view.node_of(shard.id(), voter)?)?;
    let id = shard.id();
    let asked = client::call_pooled(view, &address, "/rpc/command-sum", &id, CALL_TIMEOUT);
    let other: Option<AppliedCommands> = asked.await.ok()?;
    let (own, other) = (applied_commands(shard.store())?, other?);
    Some(if own.contradict(&other) {
        Finding::Different
    } else if own.index.min(other.index) < wanted {
        Finding::Shorter
    } else {
        Finding::Same
    })
}
