//! Fences a replica that holds a history which the rest of its shard has lost.
//!
//! This happens when a majority of the disks return to an earlier state and continue from there.
//! Raft cannot always see it, because the new history can repeat the terms and indexes of the lost
//! one. A replica therefore compares what it has applied with the other voters when it starts,
//! when its leader changes or returns after a silence, and when a leader contradicts it. Doing so
//! at once also keeps it from winning an election.
//!
//! It can still win one if both histories have reached the same term. The other voters then refuse
//! its entries, so a leader that commits nothing checks that it has what they have applied.
//!
//! The two histories can also have different leaders for one term. A replica that has lost nothing
//! but its leader starts an election, after which it can follow again.
//!
//! A leader may cut off the end of the lost history and leave the rest, so the comparison is
//! repeated after every truncation. From format level 7, the [`sums`] of the applied commands are
//! compared on the same occasions, and whenever a replica's contents differ from a majority's.
//!
//! Only a majority can condemn a replica. A leader alone cannot, because it may itself be the one
//! that was cut off while the others were rewound.
//!
//! A fenced replica proves that consumers may have seen lost changes, so it declares the rewind.

mod sums;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use platbook_engine::log::Record;
use platbook_engine::store::Position;
use platbook_protocol::history::calls::{
    AppliedHistory, DeclareRewind, EntryDigest, GetAppliedHistory,
};
use platbook_protocol::{ReplicaId, slot};
use platbook_server::blocking::blocking;

use crate::fenced_replicas::Contradiction;
use crate::node::Node;
use crate::raft::are_incompatible;
use crate::shard::Shard;
use crate::system::rewinds;
use crate::{client, contents};

/// Interval between checks for a new leader, and between attempts.
const INTERVAL: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// A deposed leader can lack applied entries too, but only until the next response to an append.
const INCOMPLETE_ROUNDS_MIN: u32 = 5;
/// The start of the reason for a fence.
const REASON: &str = "its history was lost when other disks returned to an earlier state";

/// The reason for a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Occasion {
    /// The leader may be another process. The log is compared up to this index.
    NewLeader(u64),
    /// A leader lacks an entry that the replica has applied.
    Contradiction,
}

/// What is compared.
#[derive(Clone, Copy, Debug)]
enum Evidence {
    /// The positions, the eras and one entry of the logs.
    Ends(Occasion),
    /// The [`sums`], up to at least this index.
    Sums(u64),
}

/// The result of the comparison with one voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Finding {
    Same,
    /// The voter's log ends before the index. It may yet be continued with other entries.
    Shorter,
    Different,
}

/// Describes the history of a local replica for comparison with the caller's.
pub(crate) async fn describe(shard: &Shard, other: GetAppliedHistory) -> Option<AppliedHistory> {
    let (store, log) = (shard.store().clone(), shard.group().log().clone());
    let described = blocking(move || {
        let applied = store.applied();
        let Position { term, index } = applied.position.unwrap_or_default();
        let common = applied.seq.min(other.seq);
        let era = store.eras().ok()?.era_of(common);
        let at = log.state().last.map_or(0, |(_, last)| last.min(other.index));
        let entry = log.read(at..at + 1, 0).unwrap_or_default().last().map(digest);
        Some(AppliedHistory { term, index, common, era, entry })
    });
    // The state of a stopped replica may have been deleted in the meantime.
    described.await.ok()?.filter(|_| !shard.stopped().is_cancelled())
}

fn digest(record: &Record) -> EntryDigest {
    EntryDigest { term: record.term, index: record.index, hash: slot::hash(&record.payload) }
}

fn position(history: &AppliedHistory) -> Position {
    Position { term: history.term, index: history.index }
}

/// Returns whether two replicas have different histories.
fn differ(own: &AppliedHistory, other: &AppliedHistory) -> bool {
    // A replica that has applied nothing reports index 0.
    let have_applied = own.index > 0 && other.index > 0;
    let eras = own.era.zip(other.era).filter(|_| own.common == other.common);
    let entries = own.entry.zip(other.entry);
    (have_applied && are_incompatible(position(own), position(other)))
        || eras.is_some_and(|(a, b)| a != b)
        || entries.is_some_and(|(a, b)| (a.term, a.index) == (b.term, b.index) && a.hash != b.hash)
}

/// Judges a voter's response.
fn judge(own: &AppliedHistory, other: &AppliedHistory, occasion: Occasion) -> Finding {
    let entry = other.entry.map(|entry| Position { term: entry.term, index: entry.index });
    match (occasion, entry) {
        _ if differ(own, other) => Finding::Different,
        (Occasion::NewLeader(index), Some(entry)) if entry.index < index => Finding::Shorter,
        // This alone is no proof of a rewind: the log keeps its uncommitted entries for a moment
        // after a snapshot has been installed.
        (Occasion::Contradiction, Some(entry))
            if entry.index <= other.index && are_incompatible(entry, position(own)) =>
        {
            Finding::Different
        }
        (Occasion::NewLeader(_) | Occasion::Contradiction, _) => Finding::Same,
    }
}

/// Returns whether the leader of `term` lacks the last entry that a voter has applied in an earlier
/// term. `own` describes the leader's log at that entry's index.
fn lacks(own: &AppliedHistory, other: &AppliedHistory, term: u64) -> bool {
    let is_other = |entry: EntryDigest| (entry.term, entry.index) != (other.term, other.index);
    other.index > 0 && other.term < term && own.entry.is_some_and(is_other)
}

/// Watches a replica until it stops. `map` is the one with which it started.
pub(crate) async fn watch(node: Arc<Node>, shard: Shard, mut map: DeclareRewind) {
    shard.stopped().run_until_cancelled(keep_comparing(&node, &shard, &mut map)).await;
    let reason = node.health().fenced_replicas().reason(shard.group().replica());
    drop(shard);
    if reason.is_some_and(|reason| reason.starts_with(REASON)) {
        while !rewinds::declare(&node, map).await {
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

/// Compares the replica on every occasion. `shared` is kept at the last map under which it had
/// the shard's history, so that it ends no incarnation that began after the rewind.
async fn keep_comparing(node: &Node, shard: &Shard, shared: &mut DeclareRewind) {
    let group = shard.group();
    let mut compared = None;
    // Raft may append the new history to a lost one, so the entries that the replica had before it
    // met its leader are the ones to compare.
    let mut index = group.last_index_at_start();
    let mut applied_before = u64::MAX;
    let mut map_before = *shared;
    let mut incomplete_rounds = 0;
    let mut unsummed = sums::Pending::default();
    loop {
        incomplete_rounds =
            if is_incomplete_leader(node, shard).await { incomplete_rounds + 1 } else { 0 };
        if incomplete_rounds >= INCOMPLETE_ROUNDS_MIN {
            let reason = format!("{REASON}: it lacks entries that most voters have applied");
            node.health().fenced_replicas().fence(group.replica(), reason);
        }
        let map = node.cluster_view().map();
        let state = group.raft_state();
        // The entries after this one are now the leader's, and would agree in any history.
        if let Some(kept) = group.take_truncation() {
            (index, compared) = (index.min(kept), None);
        }
        // A rewound leader can be elected for the same term again, but not without a silence.
        let leadership = Some((state.term, state.leader, group.leader_silences()));
        // A leader may have truncated uncommitted entries.
        let last = || group.log().state().last.map_or(0, |(_, last)| last);
        if contents::is_outvoted(node, group.replica()) {
            unsummed.want(state.applied);
        }
        if compared != leadership {
            unsummed.want(index);
        }
        // This has its own state, because the entries may be applied only after `end_term` below.
        match shard.store().applied_commands() {
            None => unsummed = sums::Pending::default(),
            Some(own) => {
                if let Some(due) = unsummed.due(own.index)
                    && compare(node, shard, &state.voters, Evidence::Sums(due)).await
                {
                    unsummed.agree(due, last());
                }
            }
        }
        let contradiction = node.health().fenced_replicas().take_contradiction(group.replica());
        if let Some(Contradiction::Entry) = contradiction {
            // The replica accepts no entries, so its own list of voters may be outdated.
            let placed = map.iter().filter_map(|map| map.shard(shard.id()));
            let voters: Vec<_> = placed.flat_map(|one| &one.replicas).map(|one| one.id).collect();
            compare(node, shard, &voters, Evidence::Ends(Occasion::Contradiction)).await;
        } else if compared == leadership {
            // The comparison comes first, because the replica could win this election.
            let is_fenced = node.health().fenced_replicas().reason(group.replica()).is_some();
            if contradiction.is_some() && !is_fenced {
                group.end_term().await;
            }
            index = state.last_log;
            if state.applied > applied_before {
                *shared = map_before;
            }
        } else {
            let evidence = Evidence::Ends(Occasion::NewLeader(index.min(last())));
            if compare(node, shard, &state.voters, evidence).await {
                compared = leadership;
            }
        }
        applied_before = state.applied;
        map_before = map.map_or(map_before, |map| DeclareRewind::of(&map));
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Fences the replica if a majority of the voters differs from it. Returns `false` if the
/// comparison has to be repeated.
async fn compare(node: &Node, shard: &Shard, voters: &[ReplicaId], evidence: Evidence) -> bool {
    let own = shard.group().replica();
    let others = voters.iter().filter(|voter| **voter != own);
    let find = |voter| async move {
        match evidence {
            Evidence::Ends(occasion) => compare_with(node, shard, voter, occasion).await,
            Evidence::Sums(index) => sums::compare_with(node, shard, voter, index).await,
        }
    };
    let findings = join_all(others.map(|voter| find(*voter))).await;
    let differing = findings.iter().filter(|found| **found == Some(Finding::Different)).count();
    if differing > voters.len() / 2 {
        let reason = format!("{REASON}: {differing} of {} voters have other entries", voters.len());
        node.health().fenced_replicas().fence(own, reason);
    }
    differing == 0 && (findings.is_empty() || findings.contains(&Some(Finding::Same)))
}

/// Compares the replica with a voter. Returns `None` if either cannot be read.
async fn compare_with(
    node: &Node,
    shard: &Shard,
    voter: ReplicaId,
    occasion: Occasion,
) -> Option<Finding> {
    let applied = shard.store().applied();
    let index = match occasion {
        Occasion::NewLeader(index) => index,
        Occasion::Contradiction => applied.position?.index,
    };
    let request = GetAppliedHistory { shard: shard.id(), seq: applied.seq, index };
    let other = ask(node, voter, request).await?;
    let index = other.entry.map_or(index, |entry| entry.index);
    let own = describe(shard, GetAppliedHistory { seq: other.common, index, ..request }).await?;
    Some(judge(&own, &other, occasion))
}

/// Returns whether the replica leads without entries that a majority of the voters has applied.
async fn is_incomplete_leader(node: &Node, shard: &Shard) -> bool {
    let (own, state) = (shard.group().replica(), shard.group().raft_state());
    let applied = shard.store().applied();
    let has_committed = applied.position.is_some_and(|position| position.term >= state.term);
    if state.leader.is_none_or(|(leader, _)| leader != own) || has_committed {
        return false;
    }
    let request = GetAppliedHistory { shard: shard.id(), seq: applied.seq, index: 0 };
    let term = state.term;
    let check = |voter: ReplicaId| async move {
        let other = ask(node, voter, request).await?;
        let own = describe(shard, GetAppliedHistory { index: other.index, ..request }).await?;
        lacks(&own, &other, term).then_some(())
    };
    let others = state.voters.iter().copied().filter(|voter| *voter != own);
    let lacking = join_all(others.map(check)).await;
    lacking.iter().flatten().count() > state.voters.len() / 2
}

async fn ask(node: &Node, voter: ReplicaId, request: GetAppliedHistory) -> Option<AppliedHistory> {
    let view = node.cluster_view();
    let address = view.address(view.node_of(request.shard, voter)?)?;
    client::call_pooled(view, &address, "/rpc/applied-history", &request, CALL_TIMEOUT).await.ok()
}

#[cfg(test)]
mod tests {
    use platbook_protocol::Seq;
    use platbook_protocol::history::Era;

    use super::*;

    #[test]
    fn replicas_differ_by_their_entries_or_by_the_era_of_a_common_change() {
        let at = |term, index, era: Option<u32>| AppliedHistory {
            term,
            index,
            common: Seq(5),
            era: era.map(Era),
            entry: None,
        };
        let own = at(2, 10, Some(7));
        for same in [own, at(3, 20, Some(7)), at(1, 4, None), at(0, 0, None)] {
            assert!(!differ(&own, &same), "{same:?}");
        }
        for other in [at(3, 9, Some(7)), at(1, 20, Some(7)), at(2, 20, Some(8))] {
            assert!(differ(&own, &other), "{other:?}");
        }
        let with = |term, hash| AppliedHistory {
            entry: Some(EntryDigest { term, index: 11, hash }),
            ..own
        };
        assert!(differ(&with(2, 1), &with(2, 2)), "a term was used twice");
        assert!(!differ(&with(2, 1), &with(3, 2)), "an uncommitted entry may be replaced");
    }

    /// Returns a history that has applied `(term, index)`, and has `entry` in its log.
    fn history((term, index): (u64, u64), entry: (u64, u64)) -> AppliedHistory {
        let entry = Some(EntryDigest { term: entry.0, index: entry.1, hash: 0 });
        AppliedHistory { term, index, common: Seq(5), era: None, entry }
    }

    #[test]
    fn a_shorter_log_of_the_same_term_settles_nothing() {
        let occasion = Occasion::NewLeader(10);
        let found = |at| judge(&history((2, 10), at), &history(at, at), occasion);
        assert_eq!((found((2, 7)), found((2, 10))), (Finding::Shorter, Finding::Same));
    }

    #[test]
    fn a_leader_must_have_what_was_applied_in_earlier_terms() {
        // Both histories have reached term 15, so the positions alone show no difference.
        let (own, other) = (history((15, 36), (14, 35)), history((15, 35), (15, 35)));
        assert_eq!(judge(&own, &other, Occasion::NewLeader(36)), Finding::Shorter);
        assert!(lacks(&own, &other, 16));
        assert!(lacks(&history((14, 30), (16, 31)), &other, 16), "its log ends too early");
        assert!(!lacks(&history((14, 30), (15, 35)), &other, 16));
        assert!(!lacks(&own, &other, 14), "it has been deposed");
        assert!(!lacks(&AppliedHistory { entry: None, ..own }, &other, 16), "the entry is purged");
        assert!(!lacks(&own, &history((0, 0), (0, 0)), 16));
    }

    #[test]
    fn a_contradiction_is_confirmed_by_a_voter_that_has_applied_another_entry() {
        let own = history((2, 10), (2, 10));
        let found = |applied, entry| judge(&own, &history(applied, entry), Occasion::Contradiction);
        assert_eq!(found((3, 20), (3, 10)), Finding::Different);
        assert_eq!(found((3, 20), (2, 10)), Finding::Same);
        assert_eq!(found((1, 4), (1, 10)), Finding::Same, "its entry is not committed");
    }
}
