//! The table's position in the change stream, stored in the same commits as the rows.
//!
//! Resume tokens and sequence numbers are meaningful only within one cluster. The keys of the first
//! cluster start with `platbook.`. Each cluster that replaces it, for example after a restore, adds
//! a domain `platbook.cluster-N` (N = 2, 3, ...) and uses keys that start with `platbook.N.`. A
//! release that knows only the first prefix therefore finds the old cluster's tokens and stops,
//! instead of comparing sequence numbers of different clusters.

use std::collections::BTreeMap;

use platbook_client::Token;
use platbook_delta::action::{Action, Domain, Transaction};
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::TimeMs;
use serde::{Deserialize, Serialize};

/// Transaction key for a shard's last sequence number.
const SEQ: &str = "seq-";
/// Transaction key for a shard's snapshot counter.
const STATE: &str = "state-";
/// Domain key for a group member's commit time and resume token.
const MEMBER: &str = "member-";
/// Domain key for a shard's gaps.
const GAPS: &str = "gaps-";
/// Domain key for a [`Replacement`].
const CLUSTER: &str = "platbook.cluster-";
/// The number of member tokens to keep. The group's offsets cover older members.
const MEMBERS_MAX: usize = 64;
/// Every commit repeats the gaps. Beyond this number, an incomplete report widens the last one.
const GAPS_MAX: usize = 256;

/// The table's progress in one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The sequence number of the last change, or of the snapshot that includes it.
    pub seq: Option<u64>,
    /// A counter that grows during snapshots, while `seq` does not. It detects concurrent writers.
    pub state_events: u64,
    /// Inclusive ranges of changes that were never received. The table has only their net effect.
    pub gaps: Vec<(u64, u64)>,
}

/// A record that the table started to follow another cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Replacement {
    /// The identity of the new cluster.
    pub(crate) cluster: String,
    /// When the new cluster was detected, in milliseconds since 1970.
    pub(crate) at: u64,
    /// Whether it was restored or recovered from the previous one, and so lacks only recent writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_restored: bool,
}

/// Returns the number of the cluster that the table follows: 1, plus 1 for each replacement.
pub fn cluster_number(table: &Snapshot) -> usize {
    1 + table.domains.keys().filter(|name| name.starts_with(CLUSTER)).count()
}

/// Returns the cluster replacements, oldest first.
pub(crate) fn replacements(table: &Snapshot) -> Vec<Replacement> {
    let read =
        |number| serde_json::from_str(table.domains.get(&format!("{CLUSTER}{number}"))?).ok();
    (2..=cluster_number(table)).filter_map(read).collect()
}

/// Returns the action that switches the table to a new cluster, in which it has no progress.
pub(crate) fn replace_cluster(table: &Snapshot, replacement: &Replacement) -> Action {
    let text = serde_json::to_string(replacement).expect("a string and a number serialize");
    domain(format!("{CLUSTER}{}", cluster_number(table) + 1), text)
}

pub(crate) fn prefix(cluster: usize) -> String {
    if cluster == 1 { "platbook.".to_string() } else { format!("platbook.{cluster}.") }
}

fn domain(domain: String, configuration: String) -> Action {
    Action::DomainMetadata(Domain { domain, configuration, removed: false })
}

/// Returns the progress in each known shard of the current cluster.
pub fn of_shards(table: &Snapshot) -> BTreeMap<u32, Progress> {
    of_cluster(table, cluster_number(table))
}

/// Returns the progress in each known shard of the cluster with the given [`cluster_number`].
pub fn of_cluster(table: &Snapshot, cluster: usize) -> BTreeMap<u32, Progress> {
    let prefix = prefix(cluster);
    let mut shards: BTreeMap<u32, Progress> = BTreeMap::new();
    for (name, transaction) in &table.transactions {
        let Some(name) = name.strip_prefix(&prefix) else { continue };
        let number = u64::try_from(transaction.version).unwrap_or(0);
        if let Some(shard) = shard_of(name, SEQ) {
            shards.entry(shard).or_default().seq = Some(number);
        } else if let Some(shard) = shard_of(name, STATE) {
            shards.entry(shard).or_default().state_events = number;
        }
    }
    for (name, text) in &table.domains {
        if let Some(shard) = name.strip_prefix(&prefix).and_then(|name| shard_of(name, GAPS)) {
            shards.entry(shard).or_default().gaps = serde_json::from_str(text).unwrap_or_default();
        }
    }
    shards
}

/// Returns when the position in a shard of the current cluster was last committed.
pub(crate) fn committed_at(table: &Snapshot, shard: u32) -> Option<TimeMs> {
    let name = format!("{}{SEQ}{shard}", prefix(cluster_number(table)));
    table.transactions.get(&name)?.last_updated?.try_into().ok().map(TimeMs)
}

/// Returns each member's domain name, last commit time and resume token.
fn members(table: &Snapshot) -> impl Iterator<Item = (&String, u64, &str)> {
    let prefix = prefix(cluster_number(table)) + MEMBER;
    let members = table.domains.iter().filter(move |(name, _)| name.starts_with(&prefix));
    members.filter_map(|(name, text)| {
        let (at, token) = text.split_once(' ')?;
        Some((name, at.parse().ok()?, token))
    })
}

/// Returns the resume tokens of all members in the current cluster.
pub(crate) fn tokens(table: &Snapshot) -> Vec<Token> {
    members(table).map(|(_, _, token)| Token::from(token)).collect()
}

/// Returns the actions that record a member's progress and evict the oldest surplus members.
pub(crate) fn actions(
    table: &Snapshot,
    member: &str,
    token: &Token,
    shards: &BTreeMap<u32, Progress>,
    now_ms: u64,
) -> Vec<Action> {
    let prefix = prefix(cluster_number(table));
    let own = format!("{prefix}{MEMBER}{member}");
    let mut others: Vec<_> = members(table).filter(|(name, ..)| **name != own).collect();
    others.sort_unstable_by_key(|(_, at, _)| std::cmp::Reverse(*at));
    let mut actions = vec![domain(own, format!("{now_ms} {token}"))];
    for (name, ..) in others.into_iter().skip(MEMBERS_MAX - 1) {
        let evicted = Domain { domain: name.clone(), configuration: String::new(), removed: true };
        actions.push(Action::DomainMetadata(evicted));
    }
    let transaction = |app_id: String, number: u64| {
        let version = i64::try_from(number).unwrap_or(i64::MAX);
        Action::Txn(Transaction { app_id, version, last_updated: Some(now_ms as i64) })
    };
    for (shard, Progress { seq, state_events, gaps }) in shards {
        actions.extend(seq.map(|seq| transaction(format!("{prefix}{SEQ}{shard}"), seq)));
        if *state_events > 0 {
            actions.push(transaction(format!("{prefix}{STATE}{shard}"), *state_events));
        }
        if !gaps.is_empty() {
            let gaps = serde_json::to_string(gaps).expect("numbers serialize");
            actions.push(domain(format!("{prefix}{GAPS}{shard}"), gaps));
        }
    }
    actions
}

impl Progress {
    /// Moves to `seq`, and records the changes up to it that were not received as a gap.
    pub(crate) fn skip_to(&mut self, seq: u64) {
        if let Some(last) = self.seq.filter(|last| *last < seq) {
            self.gaps.push((last + 1, seq));
        }
        self.seq = self.seq.max(Some(seq));
    }

    /// Records a report that may lack a message as a gap.
    pub(crate) fn doubt(&mut self, seq: u64) {
        let is_full = self.gaps.len() >= GAPS_MAX;
        match self.gaps.last_mut() {
            Some((_, last)) if is_full || *last + 1 == seq => *last = seq,
            _ => self.gaps.push((seq, seq)),
        }
    }

    /// Counts a change. Returns `false` if the table already contains it.
    pub(crate) fn advance(&mut self, seq: u64) -> bool {
        if self.seq >= Some(seq) {
            return false;
        }
        self.skip_to(seq.saturating_sub(1));
        self.seq = Some(seq);
        true
    }
}

fn shard_of(name: &str, prefix: &str) -> Option<u32> {
    name.strip_prefix(prefix)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_round_trips() {
        let progress = |seq, state_events, gaps: &[(u64, u64)]| Progress {
            seq,
            state_events,
            gaps: gaps.to_vec(),
        };
        let shards = BTreeMap::from([
            (1, progress(Some(7), 0, &[(2, 4), (6, 6)])),
            (12, progress(None, 5, &[])),
            (3, progress(Some(u64::MAX >> 1), 1, &[])),
        ]);
        let mut table = Snapshot::default();
        let written = actions(&table, "a b", &Token::from("t1"), &shards, 9);
        written.into_iter().for_each(|action| table.apply(action));
        assert_eq!(of_shards(&table), shards);
        assert_eq!(tokens(&table), [Token::from("t1")]);
    }

    #[test]
    fn a_change_counts_once_and_a_jump_is_a_gap() {
        let mut progress = Progress::default();
        let taken = [5, 5, 6, 4, 9, 9, 10].map(|seq| progress.advance(seq));
        assert_eq!(taken, [true, false, true, false, true, false, true]);
        assert_eq!(progress, Progress { seq: Some(10), state_events: 0, gaps: vec![(7, 8)] });
    }

    #[test]
    fn incomplete_reports_are_covered_by_a_bounded_number_of_gaps() {
        let mut progress = Progress::default();
        [1].into_iter().chain((2..=2_000).step_by(2)).for_each(|seq| progress.doubt(seq));
        assert_eq!(progress.gaps[..2], [(1, 2), (4, 4)]);
        assert_eq!(progress.gaps[GAPS_MAX - 1..], [(512, 2_000)]);
    }

    #[test]
    fn level_2_matches_its_stored_sample() {
        let mut table = Snapshot::default();
        let mut log = String::new();
        let mut commit = |table: &mut Snapshot, actions: Vec<Action>| {
            for action in actions {
                log += &(serde_json::to_string(&action).unwrap() + "\n");
                table.apply(action);
            }
        };
        let at = |seq| [(1, Progress { seq: Some(seq), state_events: 2, gaps: vec![(1, 3)] })];
        let old = actions(&table, "a", &"old".into(), &at(900).into(), 1);
        commit(&mut table, old);
        let switch = replace_cluster(
            &table,
            &Replacement { cluster: "2a-1".into(), at: 2, is_restored: false },
        );
        commit(&mut table, vec![switch]);
        assert!(of_shards(&table).is_empty() && tokens(&table).is_empty());
        let new = actions(&table, "a", &"new".into(), &at(7).into(), 3);
        commit(&mut table, new);
        assert_eq!(log, include_str!("../tests/stored/progress-2.ndjson"));
        assert_eq!(of_cluster(&table, 1), at(900).into());
        assert_eq!(of_shards(&table), at(7).into());
        assert_eq!(tokens(&table), [Token::from("new")]);
    }

    #[test]
    fn only_the_most_recent_members_are_kept() {
        let mut table = Snapshot::default();
        for number in 0..200 {
            let token = Token::from(format!("t{number}"));
            let commit = actions(&table, &format!("m{number}"), &token, &BTreeMap::new(), number);
            commit.into_iter().for_each(|action| table.apply(action));
        }
        let kept = tokens(&table);
        assert_eq!(kept.len(), MEMBERS_MAX);
        assert!(kept.contains(&Token::from("t199")) && kept.contains(&Token::from("t136")));
    }
}
