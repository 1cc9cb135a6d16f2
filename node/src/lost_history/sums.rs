//! Compares the sums of the commands that two replicas have applied.
//!
//! The ends of the logs do not always show a lost history: they may have been purged, or may hold
//! equal entries. Different sums at one index always do, and unlike different contents, they cannot
//! follow from damage.

use bincode::{Decode, Encode};
use platbook_engine::internal::{CommandSum, command_sum_of};
use platbook_engine::store::{Entry, Position};
use platbook_protocol::{ReplicaId, ShardId};
use platbook_server::blocking::blocking;

use super::{CALL_TIMEOUT, Finding};
use crate::client;
use crate::node::Node;
use crate::raft::{engine_entry, wire};
use crate::shard::Shard;

/// A sum is taken back over at most this many entries and bytes. Replicas that are further apart
/// are compared once they have caught up.
const BACK_ENTRIES_MAX: u64 = 256;
const BACK_BYTES_MAX: usize = 8 << 20;

/// `POST /rpc/command-sum`: returns an `Option<SumAt>` for `index`, or for the last applied entry
/// if that is earlier.
#[derive(Debug, Encode, Decode)]
pub(crate) struct GetCommandSum {
    pub(crate) shard: ShardId,
    pub(crate) index: u64,
}

/// The sum of the commands up to an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct SumAt {
    index: u64,
    sum: CommandSum,
}

/// Answers a [`GetCommandSum`] request. Returns `None` if the sum at that index is unknown.
pub(crate) async fn sum_at(shard: &Shard, index: u64) -> Option<SumAt> {
    let (applied, sum) = command_sum_of(shard.store())?;
    if applied.index <= index {
        return Some(SumAt { index: applied.index, sum });
    }
    if applied.index - index > BACK_ENTRIES_MAX {
        return None;
    }
    let log = shard.group().log().clone();
    let read = move || {
        let records = log.read(index + 1..applied.index + 1, BACK_BYTES_MAX).ok()?;
        let decode = |record| wire::entry_of(record).ok().map(engine_entry);
        let entries: Vec<Entry> = records.into_iter().map(decode).collect::<Option<_>>()?;
        take_back(applied, sum, &entries, index)
    };
    blocking(read).await.ok()?
}

/// Returns the sum at `index`, if `entries` are exactly those that were applied after it.
fn take_back(applied: Position, sum: CommandSum, entries: &[Entry], index: u64) -> Option<SumAt> {
    // The term is compared too, because the log keeps its uncommitted entries for a moment after a
    // snapshot has been installed.
    let is_whole =
        entries.first()?.position.index == index + 1 && entries.last()?.position == applied;
    is_whole.then(|| SumAt { index, sum: entries.iter().fold(sum, CommandSum::without) })
}

/// Compares the replica with a voter, which must agree up to `wanted` for the result to be
/// [`Finding::Same`]. Returns `None` if they have no sum at a common index.
pub(super) async fn compare_with(
    node: &Node,
    shard: &Shard,
    voter: ReplicaId,
    wanted: u64,
) -> Option<Finding> {
    let view = node.cluster_view();
    let address = view.address(view.node_of(shard.id(), voter)?)?;
    let last = sum_at(shard, u64::MAX).await?;
    let request = GetCommandSum { shard: shard.id(), index: last.index };
    let asked = client::call_pooled(view, &address, "/rpc/command-sum", &request, CALL_TIMEOUT);
    let other: Option<SumAt> = asked.await.ok()?;
    let other = other?;
    let own = if other.index == last.index { last } else { sum_at(shard, other.index).await? };
    judge(own, other, wanted)
}

fn judge(own: SumAt, other: SumAt, wanted: u64) -> Option<Finding> {
    (own.index == other.index).then_some(match own.sum == other.sum {
        false => Finding::Different,
        true if own.index < wanted => Finding::Shorter,
        true => Finding::Same,
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use platbook_engine::store::EntryBody;

    use super::*;

    fn entry(term: u64, index: u64) -> Entry {
        let body = EntryBody::Command(Bytes::from(vec![term as u8]));
        Entry { position: Position { term, index }, body }
    }

    #[test]
    fn a_sum_is_taken_back_only_over_all_the_applied_entries() {
        let log = [entry(2, 5), entry(2, 6), entry(2, 7)];
        let start = CommandSum::default();
        let sum = log.iter().fold(start, CommandSum::with);
        let back = |entries: &[Entry]| take_back(log[2].position, sum, entries, 4);
        assert_eq!(back(&log), Some(SumAt { index: 4, sum: start }));
        assert_eq!(back(&log[1..]), None, "the first has been purged");
        assert_eq!(back(&log[..2]), None, "they are too large to read");
        assert_eq!(back(&[entry(1, 5), entry(1, 6), entry(1, 7)]), None, "none was committed");
        assert_eq!(back(&[]), None);
    }

    #[test]
    fn equal_sums_settle_nothing_about_entries_that_are_not_applied_yet() {
        let at = |index, term| SumAt { index, sum: CommandSum::default().with(&entry(term, 1)) };
        assert_eq!(judge(at(5, 1), at(5, 1), 5), Some(Finding::Same));
        assert_eq!(judge(at(5, 1), at(5, 1), 6), Some(Finding::Shorter));
        assert_eq!(judge(at(5, 1), at(5, 2), 6), Some(Finding::Different));
        assert_eq!(judge(at(4, 1), at(5, 2), 4), None);
    }
}
