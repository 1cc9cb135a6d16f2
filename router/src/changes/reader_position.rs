//! Tracks a consumer's position in each shard and encodes it as a resume token.

use std::collections::{BTreeMap, BTreeSet};

use platbook_protocol::correction::follow_time;
use platbook_protocol::follow::FollowMessage;
use platbook_protocol::history::Era;
use platbook_protocol::history::marks::{Marks, with_marks};
use platbook_protocol::map::ShardMap;
use platbook_protocol::token::{Position, Token, TokenError};
use platbook_protocol::{Seq, ShardId, TimeMs};

/// The position of a reader.
#[derive(Clone, Debug)]
pub(crate) struct ReaderPosition {
    token: Token,
    /// The era of each position, where it is known.
    marks: Marks,
    /// The inclusive range of filtered changes not yet reported to the consumer, per shard.
    skipped: BTreeMap<ShardId, (Seq, Seq)>,
    resolved: BTreeMap<ShardId, TimeMs>,
    newly_resolved: BTreeMap<ShardId, TimeMs>,
    /// Shards whose snapshot or catch-up is still in progress.
    in_state: BTreeSet<ShardId>,
}

impl ReaderPosition {
    /// Starts at the given positions in the cluster that `map` describes.
    pub(crate) fn new(map: &ShardMap, shards: BTreeMap<ShardId, Position>) -> ReaderPosition {
        let is_state = |(id, at): (&ShardId, &Position)| at.cursor().is_some().then_some(*id);
        let in_state = shards.iter().filter_map(is_state).collect();
        let (cluster, incarnation, epoch) = (map.cluster, map.incarnation, map.epoch);
        let token = Token { cluster, incarnation, epoch, shards };
        let (skipped, resolved, newly_resolved) = Default::default();
        ReaderPosition { token, marks: Marks::new(), skipped, resolved, newly_resolved, in_state }
    }

    /// Encodes the current position as a resume token.
    pub(crate) fn token(&self) -> Result<String, TokenError> {
        Ok(with_marks(self.token.encode()?, &self.marks))
    }

    /// Records the era of a shard. Returns `true` if it replaces another one.
    pub(crate) fn on_era(&mut self, shard: ShardId, era: Era) -> bool {
        self.marks.insert(shard, era).is_some_and(|before| before != era)
    }

    /// Returns the epoch of the shard map with which the stream was opened.
    pub(crate) fn epoch(&self) -> u64 {
        self.token.epoch
    }

    /// The position in each shard.
    pub(crate) fn positions(&self) -> &BTreeMap<ShardId, Position> {
        &self.token.shards
    }

    /// Whether the reader has the complete state of every shard.
    pub(crate) fn is_following(&self) -> bool {
        self.in_state.is_empty()
    }

    /// Whether every shard is at the beginning of its state.
    pub(crate) fn is_beginning(&self) -> bool {
        !self.token.shards.is_empty() && self.beginnings().len() == self.token.shards.len()
    }

    /// The shards at the beginning of their state.
    pub(crate) fn beginnings(&self) -> Vec<ShardId> {
        let begins = |(shard, position): (&ShardId, &Position)| match position {
            Position::State { cursor, .. } => cursor.is_empty().then_some(*shard),
            Position::Follow { .. } | Position::CatchUp { .. } => None,
        };
        self.token.shards.iter().filter_map(begins).collect()
    }

    /// Whether the shard sends rows in place of missing changes.
    pub(crate) fn is_catching_up(&self, shard: ShardId) -> bool {
        matches!(self.token.shards.get(&shard), Some(Position::CatchUp { .. }))
    }

    /// Returns the ranges of changes that are replaced by current rows.
    pub(crate) fn catch_ups(&self) -> Vec<(ShardId, Seq, Seq)> {
        let range = |(shard, position): (&ShardId, &Position)| match position {
            Position::CatchUp { after, seq, .. } => Some((*shard, Seq(after.0 + 1), *seq)),
            Position::Follow { .. } | Position::State { .. } => None,
        };
        self.token.shards.iter().filter_map(range).collect()
    }

    /// Advances past a message; `true` if it completes the state of the last shard.
    pub(crate) fn on_message(&mut self, shard: ShardId, message: &FollowMessage<'_>) -> bool {
        let Some(position) = self.token.shards.get_mut(&shard) else { return false };
        advance(position, message);
        match message {
            FollowMessage::StateEnd { .. } => {
                self.in_state.remove(&shard) && self.in_state.is_empty()
            }
            FollowMessage::Resolved { at: Some(at), .. } => {
                // After a switch to another replica, its timestamp may be slightly older.
                let is_news = |last: &TimeMs| follow_time(*last, *at) != *last;
                if self.resolved.get(&shard).is_none_or(is_news) {
                    self.resolved.insert(shard, *at);
                    self.newly_resolved.insert(shard, *at);
                }
                false
            }
            _ => false,
        }
    }

    /// Records skipped changes.
    pub(crate) fn on_skipped(&mut self, shard: ShardId, first: Seq, last: Seq) {
        let range = self.skipped.entry(shard).or_insert((first, last));
        range.1 = last;
    }

    /// Takes the range of skipped changes of a shard.
    pub(crate) fn take_skipped(&mut self, shard: ShardId) -> Option<(Seq, Seq)> {
        self.skipped.remove(&shard)
    }

    /// Takes the ranges of skipped changes of all shards.
    pub(crate) fn take_all_skipped(&mut self) -> BTreeMap<ShardId, (Seq, Seq)> {
        std::mem::take(&mut self.skipped)
    }

    /// Takes the resolved timestamps that have changed. A shard has delivered every change
    /// acknowledged before its resolved timestamp.
    pub(crate) fn take_newly_resolved(&mut self) -> BTreeMap<ShardId, TimeMs> {
        std::mem::take(&mut self.newly_resolved)
    }

    /// Returns the minimum resolved timestamp, or `None` until every shard has one.
    pub(crate) fn resolved(&self) -> Option<TimeMs> {
        let all = self.resolved.len() == self.token.shards.len();
        self.resolved.values().min().copied().filter(|_| all)
    }
}

/// Advances the position of one shard past a message.
pub(crate) fn advance(position: &mut Position, message: &FollowMessage<'_>) {
    match message {
        FollowMessage::Row { cursor, .. }
        | FollowMessage::Erased { cursor, .. }
        | FollowMessage::Later { cursor, .. }
        | FollowMessage::Passed { cursor } => {
            position.move_to(cursor);
        }
        FollowMessage::StateEnd { seq }
        | FollowMessage::Change { seq, .. }
        | FollowMessage::Skip { last: seq, .. } => {
            *position = Position::Follow { seq: *seq };
        }
        FollowMessage::Resolved { .. }
        | FollowMessage::Gone { .. }
        | FollowMessage::TrimmingSoon { .. }
        | FollowMessage::Quiet
        | FollowMessage::End => {}
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::map::{ClusterId, Node};
    use platbook_protocol::op::Body;
    use platbook_protocol::{NodeId, Revision, Zip};

    use super::*;

    fn reader() -> ReaderPosition {
        let node = Node { id: NodeId(1), address: "127.0.0.1:1".into(), zone: String::new() };
        let map = ShardMap::initial(ClusterId(5), vec![node], 2);
        let state = || Position::State { seq: Seq(7), cursor: Vec::new() };
        let shards = [(ShardId(1), state()), (ShardId(2), state())].into();
        ReaderPosition::new(&map, shards)
    }

    #[test]
    fn the_snapshot_is_complete_once_every_shard_has_finished() {
        let mut reader = reader();
        assert!(reader.is_beginning() && !reader.is_following());
        let body = Body { summary: &[], frame: &[] };
        let (zip, seq, revision) = (Zip::Code(*b"98103"), Seq(3), Revision(3));
        let row = FollowMessage::Row { cursor: b"key", zip, id: "a", revision, seq, body };
        reader.on_message(ShardId(1), &row);
        let expected = Position::State { seq: Seq(7), cursor: b"key".to_vec() };
        assert_eq!(reader.positions()[&ShardId(1)], expected);
        assert!(!reader.is_beginning());
        assert!(!reader.on_message(ShardId(1), &FollowMessage::StateEnd { seq: Seq(7) }));
        assert!(reader.on_message(ShardId(2), &FollowMessage::StateEnd { seq: Seq(7) }));
        assert!(reader.is_following());
        reader.on_message(ShardId(2), &FollowMessage::Skip { first: Seq(8), last: Seq(9) });
        assert_eq!(reader.positions()[&ShardId(2)], Position::Follow { seq: Seq(9) });
        let token = Token::decode(&reader.token().expect("short")).expect("whole");
        assert_eq!(&token.shards, reader.positions());
    }

    #[test]
    fn a_catch_up_replaces_a_range_of_changes_and_ends_as_a_state_does() {
        let mut reader = reader();
        let cursor = Vec::new();
        let position = Position::CatchUp { after: Seq(4), seq: Seq(7), cursor };
        reader.token.shards.insert(ShardId(1), position);
        assert!(!reader.is_beginning() && reader.is_catching_up(ShardId(1)));
        assert_eq!(reader.catch_ups(), [(ShardId(1), Seq(5), Seq(7))]);
        let (zip, seq, revision) = (Zip::Code(*b"98103"), Seq(5), Revision(3));
        let row =
            FollowMessage::Erased { cursor: b"key", zip, id: "a", revision, seq, moved_to: None };
        reader.on_message(ShardId(1), &row);
        assert_eq!(reader.positions()[&ShardId(1)].cursor(), Some(&b"key"[..]));
        reader.on_message(ShardId(1), &FollowMessage::Passed { cursor: b"kez" });
        assert_eq!(reader.positions()[&ShardId(1)].cursor(), Some(&b"kez"[..]));
        reader.on_message(ShardId(1), &FollowMessage::StateEnd { seq: Seq(7) });
        assert_eq!(reader.positions()[&ShardId(1)], Position::Follow { seq: Seq(7) });
        assert!(!reader.is_following(), "the state of the other shard is incomplete");
    }

    #[test]
    fn the_resolved_timestamp_is_the_lowest_of_all_shards() {
        let mut reader = reader();
        let at = |ms| FollowMessage::Resolved { seq: Seq(7), at: Some(TimeMs(ms)) };
        reader.on_message(ShardId(1), &at(9));
        assert_eq!(reader.resolved(), None);
        reader.on_message(ShardId(2), &at(5));
        reader.on_message(ShardId(2), &FollowMessage::Resolved { seq: Seq(8), at: None });
        assert_eq!(reader.resolved(), Some(TimeMs(5)));
        let both = [(ShardId(1), TimeMs(9)), (ShardId(2), TimeMs(5))];
        assert_eq!(reader.take_newly_resolved(), both.into());
        reader.on_message(ShardId(1), &at(9));
        reader.on_message(ShardId(2), &at(6));
        assert_eq!(reader.take_newly_resolved(), [(ShardId(2), TimeMs(6))].into());
    }

    #[test]
    fn the_resolved_timestamp_follows_a_corrected_clock() {
        let mut reader = reader();
        for (reported, expected) in [(9_000_000, 9_000_000), (8_999_000, 9_000_000), (5, 5)] {
            let message = FollowMessage::Resolved { seq: Seq(7), at: Some(TimeMs(reported)) };
            reader.on_message(ShardId(1), &message);
            reader.on_message(ShardId(2), &message);
            assert_eq!(reader.resolved(), Some(TimeMs(expected)));
        }
    }

    #[test]
    fn skipped_changes_are_one_range_until_it_is_taken() {
        let mut reader = reader();
        reader.on_skipped(ShardId(1), Seq(8), Seq(8));
        reader.on_skipped(ShardId(1), Seq(9), Seq(12));
        assert_eq!(reader.take_skipped(ShardId(1)), Some((Seq(8), Seq(12))));
        assert_eq!(reader.take_skipped(ShardId(1)), None);
        reader.on_skipped(ShardId(2), Seq(8), Seq(8));
        assert_eq!(reader.take_all_skipped().len(), 1);
    }
}
