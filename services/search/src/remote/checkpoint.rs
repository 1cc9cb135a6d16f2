//! The stored state of an index, and the checks that the index still matches it.
//!
//! The store's consumer group decides where delivery resumes. The checkpoint repeats the offsets so
//! that an engine that went back in time is noticed, even if the checkpoint went back with it. It
//! also has the members' last tokens, by which the store notices that its own disks went back.

use std::collections::{BTreeMap, BTreeSet};

use platbook_client::{ShardId, Token};
use platbook_protocol::token::Position as ShardPosition;
use platbook_runtime::{ClusterIdentity, Gap, decode_token};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::progress::Position;

/// A sequence number for each shard of the store.
pub(super) type Offsets = BTreeMap<u32, u64>;

/// The document that describes one index. All indexers update it with compare-and-swap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Checkpoint {
    /// Has a resume token only if a single process maintained the index.
    pub(super) position: Position,
    /// Absent in checkpoints of earlier releases.
    pub(super) history: Option<History>,
    /// Absent if a single process maintained the index. It is then no longer updated.
    pub(super) source: Option<Source>,
}

/// The consumer group that fills an index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Source {
    pub(super) group: String,
    /// The identity of the cluster that has the group.
    pub(super) cluster: String,
    /// The last change written to the index. The group has acknowledged no later one.
    pub(super) offsets: Offsets,
    /// Set permanently by the first process that finds the index unusable.
    pub(super) fault: Option<Fault>,
    /// Tokens that together reach the offsets. Absent in checkpoints of earlier releases.
    #[serde(default)]
    pub(super) seen: Vec<Token>,
}

/// A reason why an index must be replaced, in ascending order of severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Fault {
    /// The store restarted a snapshot, which would not remove deleted listings.
    Expired,
    /// The engine lost acknowledged writes.
    RolledBack,
}

impl From<Fault> for Gap {
    fn from(fault: Fault) -> Gap {
        match fault {
            Fault::Expired => Gap::Expired,
            Fault::RolledBack => Gap::RolledBack,
        }
    }
}

/// The part of the change stream that one group member has received.
#[derive(Clone, Debug, Default)]
pub(super) struct Received {
    /// The changes that the index must already contain.
    acknowledged: Offsets,
    /// The positions at which snapshots were taken.
    snapshots: Offsets,
    written: Offsets,
    /// The token of the last batch.
    last: Option<Token>,
}

impl Received {
    /// Records a written batch that ends at `token`, on a connection that began at `opened_at`.
    pub(super) fn add(&mut self, opened_at: &Token, token: &Token) {
        let shards = |token: &Token| decode_token(token).into_iter().flat_map(|token| token.shards);
        for (shard, position) in shards(opened_at) {
            let is_snapshot = matches!(position, ShardPosition::State { .. });
            let offsets = if is_snapshot { &mut self.snapshots } else { &mut self.acknowledged };
            raise(offsets, [(shard.0, last_change(&position))]);
        }
        let written = shards(token).map(|(shard, position)| (shard.0, last_change(&position)));
        raise(&mut self.written, written);
        self.last = Some(token.clone());
    }

    /// Records that `committed` was stored in the checkpoint.
    pub(super) fn confirm(&mut self, committed: Received) {
        raise(&mut self.acknowledged, committed.written);
    }
}

fn last_change(position: &ShardPosition) -> u64 {
    match position {
        ShardPosition::CatchUp { after, .. } => after.0,
        ShardPosition::State { seq, .. } | ShardPosition::Follow { seq } => seq.0,
    }
}

fn raise(offsets: &mut Offsets, others: impl IntoIterator<Item = (u32, u64)>) {
    for (shard, other) in others {
        let offset = offsets.entry(shard).or_default();
        *offset = other.max(*offset);
    }
}

impl Source {
    /// Adds a member's progress, or sets the fault if it does not continue the stored offsets.
    /// `is_complete` is whether the first snapshot has ended in all shards.
    pub(super) fn merge(&mut self, received: &Received, is_complete: bool) {
        // A shard that was just split off has no stored offset.
        let is_ahead = |(shard, seq): (&u32, &u64)| self.offsets.get(shard).map(|own| seq > own);
        // A snapshot that is redelivered after a crash has the same position as the first time.
        let is_expired = received.snapshots.iter().any(|one| is_ahead(one).unwrap_or(is_complete));
        if received.acknowledged.iter().any(|one| is_ahead(one) == Some(true)) {
            self.fault = Some(Fault::RolledBack);
        } else if is_expired {
            self.fault = self.fault.or(Some(Fault::Expired));
        } else {
            raise(&mut self.offsets, received.written.clone());
            self.seen.splice(..0, received.last.clone());
            self.drop_superseded_tokens();
        }
    }

    /// Keeps, for each shard, the first token that reaches its offset.
    fn drop_superseded_tokens(&mut self) {
        let mut covered = BTreeSet::new();
        self.seen.retain(|token| {
            let before = covered.len();
            let shards = decode_token(token).into_iter().flat_map(|token| token.shards);
            let is_reached = |(shard, position): &(ShardId, ShardPosition)| {
                self.offsets.get(&shard.0) == Some(&last_change(position))
            };
            covered.extend(shards.filter(is_reached).map(|(shard, _)| shard));
            covered.len() > before
        });
    }
}

impl Checkpoint {
    /// Encodes the document. The values are JSON strings, which keeps the mapping fixed.
    pub(super) fn encode(&self) -> Value {
        json!({
            "position": json!(self.position).to_string(),
            "history": json!(self.history).to_string(),
            "source": json!(self.source).to_string(),
        })
    }

    pub(super) fn decode(document: &Value) -> Checkpoint {
        let field = |name: &str| document[name].as_str().unwrap_or_default();
        Checkpoint {
            position: serde_json::from_str(field("position")).unwrap_or_default(),
            history: serde_json::from_str(field("history")).ok(),
            source: serde_json::from_str(field("source")).ok(),
        }
    }

    pub(super) fn group(&self) -> Option<&str> {
        self.source.as_ref().map(|source| source.group.as_str())
    }

    pub(super) fn fault(&self) -> Option<Fault> {
        self.source.as_ref()?.fault
    }

    pub(super) fn set_fault(&mut self, fault: Fault) {
        if let Some(source) = &mut self.source {
            source.fault = source.fault.max(Some(fault));
        }
    }

    /// Returns whether the index was filled from a cluster other than `cluster`.
    pub(super) fn is_foreign_to(&self, cluster: ClusterIdentity) -> bool {
        if let Some(source) = &self.source {
            return source.cluster != cluster.to_string();
        }
        let token = self.position.token.clone().map(Token::from);
        token.and_then(|token| ClusterIdentity::of_token(&token)).is_some_and(|own| own != cluster)
    }

    /// Records the state of the index, or returns `false` if it lacks writes that were seen before.
    /// The settings and statistics must have been read after the checkpoint.
    pub(super) fn advance(&mut self, settings: &Value, shards: &Value) -> bool {
        let current = History::of(settings, shards, "max_seq_no");
        // Writes of other indexers that are still in flight may be lost in a crash or failover.
        // Only those up to the global checkpoint are durable on every copy.
        let durable = History::of(settings, shards, "global_checkpoint");
        let known = self.history.get_or_insert_with(|| durable.clone());
        let is_ahead = |(shard, sequence)| known.sequences.get(shard) <= Some(sequence);
        let is_continuation = known.uuid == current.uuid
            && known.history_uuid == current.history_uuid
            && current.sequences.iter().all(is_ahead);
        if is_continuation {
            self.include(Some(&durable));
        }
        is_continuation
    }

    /// Raises the recorded sequence numbers to those of another observation of the same index.
    pub(super) fn include(&mut self, other: Option<&History>) {
        let Some((known, other)) = self.history.as_mut().zip(other) else { return };
        for (shard, sequence) in &other.sequences {
            let known = known.sequences.entry(shard.clone()).or_insert(*sequence);
            *known = (*known).max(*sequence);
        }
    }
}

/// Identifies the sequence of writes that an index has received.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct History {
    /// Changes when the index is deleted and created or restored under the same name.
    uuid: Option<String>,
    /// Changes when a snapshot is restored over the closed index.
    history_uuid: Option<String>,
    /// A sequence number that each primary shard has reached. A shard falls below it when it is
    /// replaced by a stale or empty copy, for example from a disk snapshot.
    sequences: BTreeMap<String, i64>,
}

impl History {
    /// Extracts the history from the settings and the shard statistics of an index.
    fn of(settings: &Value, shards: &Value, statistic: &str) -> History {
        let is_primary = |copy: &&Value| {
            copy["routing"]["primary"] == true && copy["routing"]["state"] != "INITIALIZING"
        };
        let sequences = shards.as_object().into_iter().flatten().filter_map(|(shard, copies)| {
            let primary = copies.as_array()?.iter().find(is_primary)?;
            Some((shard.clone(), primary["seq_no"][statistic].as_i64()?))
        });
        History {
            uuid: settings["uuid"].as_str().map(str::to_string),
            history_uuid: settings["history"]["uuid"].as_str().map(str::to_string),
            sequences: sequences.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::map::ClusterId;
    use platbook_protocol::{Seq, token};

    use super::*;

    #[test]
    fn a_recreated_restored_or_stale_index_is_detected() {
        let mut checkpoint = Checkpoint::default();
        let mut advance = |uuid: &str, restored: Option<&str>, sequences: Option<[i64; 2]>| {
            let seq_no = sequences
                .map(|[durable, max]| json!({"global_checkpoint": durable, "max_seq_no": max}));
            let shards = json!({"0": [
                {"routing": {"primary": false}, "seq_no": {"max_seq_no": 0}},
                {"routing": {"primary": true}, "seq_no": seq_no},
            ]});
            checkpoint.advance(&json!({"uuid": uuid, "history": {"uuid": restored}}), &shards)
        };
        assert!(advance("a", None, Some([5, 5])));
        assert!(advance("a", None, Some([7, 9])));
        assert!(advance("a", None, Some([6, 7])), "unacknowledged writes were lost");
        assert!(advance("a", None, None), "the primary is unavailable");
        assert!(!advance("a", None, Some([6, 6])));
        assert!(!advance("a", Some("restored"), Some([9, 9])));
        assert!(!advance("b", None, Some([9, 9])));
    }

    #[test]
    fn stored_checkpoints_are_decoded() {
        let stored = json!({"position": r#"{"token":"t","at":5,"is_whole":true}"#});
        let mut position =
            Position { token: Some("t".to_string()), at: 5, is_complete: true, mapping: None };
        let released = Checkpoint { position: position.clone(), history: None, source: None };
        assert_eq!(Checkpoint::decode(&stored), released);

        let stored = json!({
            "position": r#"{"token":null,"at":5,"is_whole":true,"mapping":3}"#,
            "history": r#"{"uuid":"a","history_uuid":null,"sequences":{"0":7}}"#,
            "source": r#"{"group":"g","cluster":"ab-1","offsets":{"1":9},"fault":"rolled_back"}"#,
        });
        position.token = None;
        position.mapping = Some(3);
        let sequences = [("0".to_string(), 7)].into();
        let history = History { uuid: Some("a".to_string()), history_uuid: None, sequences };
        let source = Source {
            group: "g".to_string(),
            cluster: "ab-1".to_string(),
            offsets: [(1, 9)].into(),
            fault: Some(Fault::RolledBack),
            seen: Vec::new(),
        };
        let current = Checkpoint { position, history: Some(history), source: Some(source) };
        assert_eq!(Checkpoint::decode(&stored), current);
        assert_eq!(Checkpoint::decode(&current.encode()), current);
    }

    fn token_at(shard: u32, position: ShardPosition) -> Token {
        let shards = [(ShardId(shard), position)].into();
        let token = token::Token { cluster: ClusterId(1), incarnation: 1, epoch: 1, shards };
        token.encode().unwrap().into()
    }

    #[test]
    fn a_connection_must_continue_the_stored_offsets() {
        let follow = |seq| ShardPosition::Follow { seq: Seq(seq) };
        let state = |seq| ShardPosition::State { seq: Seq(seq), cursor: Vec::new() };
        let catch_up =
            |after| ShardPosition::CatchUp { after: Seq(after), seq: Seq(8), cursor: Vec::new() };
        for (shard, opened_at, is_complete, fault) in [
            (1, follow(4), true, None),
            (1, follow(6), true, Some(Fault::RolledBack)),
            (1, catch_up(5), true, None),
            (1, catch_up(6), true, Some(Fault::RolledBack)),
            (1, state(5), true, None),
            (1, state(6), false, Some(Fault::Expired)),
            (2, follow(7), true, None),
            (2, state(7), false, None),
            (2, state(7), true, Some(Fault::Expired)),
        ] {
            let mut source = Source { offsets: [(1, 5)].into(), ..Source::default() };
            let mut received = Received::default();
            received.add(&token_at(shard, opened_at.clone()), &token_at(shard, follow(9)));
            source.merge(&received, is_complete);
            assert_eq!(source.fault, fault, "{shard} {opened_at:?}");
            assert_eq!(source.offsets.get(&shard) == Some(&9), fault.is_none());
        }
    }

    #[test]
    fn the_furthest_token_of_each_shard_is_stored() {
        let at = |shard, seq| token_at(shard, ShardPosition::Follow { seq: Seq(seq) });
        let mut source = Source::default();
        for (shard, seq) in [(1, 5), (2, 3), (1, 7), (1, 7), (1, 6)] {
            let mut received = Received::default();
            received.add(&at(shard, 0), &at(shard, seq));
            source.merge(&received, true);
        }
        assert_eq!(json!(source)["seen"], json!([at(1, 7).as_str(), at(2, 3).as_str()]));
    }

    #[test]
    fn a_checkpoint_that_goes_back_during_a_connection_is_detected() {
        let at = |seq| token_at(1, ShardPosition::Follow { seq: Seq(seq) });
        let mut source = Source { offsets: [(1, 5)].into(), ..Source::default() };
        let mut received = Received::default();
        received.add(&at(5), &at(7));
        received.confirm(received.clone());
        received.add(&at(5), &at(9));
        source.merge(&received, true);
        assert_eq!(source.fault, Some(Fault::RolledBack));
    }
}
