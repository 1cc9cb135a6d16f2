//! Compares the sums of the commands that two replicas have applied.
//!
//! The ends of the logs do not always show a lost history: they may have been purged, or may hold
//! equal entries. The sums need no log, and unlike different contents, different sums cannot follow
//! from damage.

use platbook_engine::store::AppliedCommands;
use platbook_protocol::ReplicaId;
use tracing::debug;

use super::{CALL_TIMEOUT, Finding};
use crate::client;
use crate::node::Node;
use crate::shard::Shard;

/// Decides when a replica asks for the other voters' sums.
#[derive(Debug, Default)]
pub(super) struct Pending {
    /// The index up to which the sums remain to be compared.
    wanted: Option<u64>,
    /// The index up to which they have agreed since the last occasion.
    agreed: Option<u64>,
}

impl Pending {
    /// Records an occasion to compare the sums up to `index`.
    pub(super) fn want(&mut self, index: u64) {
        *self = Pending { wanted: self.wanted.max(Some(index)), agreed: None };
    }

    /// Returns the index to compare now. Once the sums agree, a further call can reveal nothing
    /// until the replica applies more, which it does not while its shard has no leader.
    pub(super) fn due(&self, applied: u64) -> Option<u64> {
        Some(self.wanted?.min(applied)).filter(|index| self.agreed != Some(*index))
    }

    /// Records that the sums agree up to `index`. The log ends at `last`.
    pub(super) fn agree(&mut self, index: u64, last: u64) {
        let wanted = self.wanted.filter(|wanted| index < last.min(*wanted));
        *self = Pending { wanted, agreed: Some(index) };
    }
}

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
    let failed = |error: &_| debug!(shard = %id, %voter, %error, "failed to read a command sum");
    let other: Option<AppliedCommands> = asked.await.inspect_err(failed).ok()?;
    let (own, other) = (shard.store().applied_commands()?, other?);
    Some(if own.contradict(&other) {
        Finding::Different
    } else if own.index.min(other.index) < wanted {
        Finding::Shorter
    } else {
        Finding::Same
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_that_agree_are_compared_again_only_after_progress_or_an_occasion() {
        let mut pending = Pending::default();
        assert_eq!(pending.due(7), None);
        pending.want(10);
        assert_eq!(pending.due(7), Some(7));
        pending.agree(7, 10);
        assert_eq!((pending.due(7), pending.due(8), pending.due(12)), (None, Some(8), Some(10)));
        pending.want(9);
        assert_eq!((pending.due(7), pending.due(12)), (Some(7), Some(10)));
        pending.agree(10, 12);
        assert_eq!(pending.due(12), None);
    }

    #[test]
    fn truncated_entries_are_not_awaited() {
        let mut pending = Pending::default();
        pending.want(10);
        pending.agree(8, 8);
        assert_eq!(pending.due(9), None);
    }
}
