//! Compares all the applied entries that two replicas still have.
//!
//! Once the new history has been appended to a lost one, the logs end alike and each replica agrees
//! with its ledger. Only the contents differ, which does not say why. Two different entries that
//! were applied at one index do: unlike damaged contents, they can only follow from a rewind.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use platbook_protocol::internal::EntryDigest;
use platbook_protocol::{ReplicaId, ShardId};
use platbook_server::blocking::blocking;

use super::{CALL_TIMEOUT, digest};
use crate::client;
use crate::node::Node;
use crate::shard::Shard;

const STEP_ENTRIES: u64 = 16_384;
const STEP_BYTES: usize = 8 << 20;

/// `POST /rpc/applied-entries`: returns an [`EntryDigest`] for each of the next applied entries.
/// They begin at `from`, or at the start of the log if that is later.
#[derive(Debug, Encode, Decode)]
pub(crate) struct GetAppliedEntries {
    pub(crate) shard: ShardId,
    pub(crate) from: u64,
}

/// Answers a [`GetAppliedEntries`] request. Returns `None` if the log cannot be read.
pub(crate) async fn applied_entries(shard: &Shard, from: u64) -> Option<Vec<EntryDigest>> {
    let from = from.max(first_index(shard));
    let applied_end = shard.store().applied().position.map_or(0, |at| at.index + 1);
    let range = from..applied_end.clamp(from, from.saturating_add(STEP_ENTRIES));
    let log = shard.group().log().clone();
    let read = move || Some(log.read(range, STEP_BYTES).ok()?.iter().map(digest).collect());
    blocking(read).await.ok()?
}

fn first_index(shard: &Shard) -> u64 {
    shard.group().log().state().purged.map_or(0, |(_, index)| index + 1)
}

/// For each voter, the first index at which its log is not known to agree with the local one.
#[derive(Default)]
pub(super) struct Cursors(BTreeMap<ReplicaId, u64>);

impl Cursors {
    /// Compares the next entries with each other voter's, and returns how many voters differ.
    pub(super) async fn step(&mut self, node: &Node, shard: &Shard, voters: &[ReplicaId]) -> usize {
        let mut differing = 0;
        for voter in voters.iter().filter(|voter| **voter != shard.group().replica()) {
            let cursor = self.0.entry(*voter).or_default();
            differing += usize::from(differs(node, shard, *voter, cursor).await == Some(true));
        }
        differing
    }
}

async fn differs(node: &Node, shard: &Shard, voter: ReplicaId, cursor: &mut u64) -> Option<bool> {
    let view = node.cluster_view();
    let address = view.address(view.node_of(shard.id(), voter)?)?;
    let request = GetAppliedEntries { shard: shard.id(), from: first_index(shard).max(*cursor) };
    let asked = client::call_pooled(view, &address, "/rpc/applied-entries", &request, CALL_TIMEOUT);
    let other: Vec<EntryDigest> = asked.await.ok()?;
    let own = applied_entries(shard, other.first()?.index).await?;
    Some(find_difference(&own, &other, cursor))
}

/// Moves `cursor` past the entries that agree, and returns whether it stopped at a difference.
fn find_difference(own: &[EntryDigest], other: &[EntryDigest], cursor: &mut u64) -> bool {
    // The lists begin at different indexes if the local log has just been purged.
    for (own, other) in own.iter().zip(other).take_while(|(a, b)| a.index == b.index) {
        if own != other {
            return true;
        }
        *cursor = own.index + 1;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_entries_at_one_index_can_differ() {
        let entry = |term, index, hash| EntryDigest { term, index, hash };
        let other = [entry(2, 5, 1), entry(2, 6, 2)];
        for (own, expected) in [
            (&other[..], (false, 7)),
            (&other[..1], (false, 6)),
            (&other[1..], (false, 5)),
            (&[other[0], entry(2, 6, 9)], (true, 6)),
            (&[entry(1, 5, 1), other[1]], (true, 5)),
        ] {
            let mut cursor = 5;
            assert_eq!((find_difference(own, &other, &mut cursor), cursor), expected, "{own:?}");
        }
    }
}
