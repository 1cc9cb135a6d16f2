//! Decides whether the consumer group continues where the table ends.
//!
//! A batch is acknowledged only after its commit, so the group is normally never ahead of the
//! table. If it is, the table was restored from an older copy, and the group has to be rewound.

use std::collections::BTreeMap;

use anyhow::Context;
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::group::offset::progress as order;
use platbook_protocol::token::{Position, Token};
use platbook_protocol::{Seq, ShardId};
use platbook_runtime::decode_token;

use crate::progress::{self, Progress};

/// Decodes the resume token of a group member.
pub(crate) fn decode(token: &platbook_client::Token) -> anyhow::Result<Token> {
    decode_token(token).context("cannot decode a resume token; it may come from a later release")
}

/// The table's committed position in every shard of its current cluster.
#[derive(Debug, Default)]
pub(crate) struct TablePosition {
    /// The furthest position of any member in each shard.
    pub(crate) merged: Option<Token>,
    pub(crate) progress: BTreeMap<u32, Progress>,
    pub(crate) cluster_number: usize,
}

impl TablePosition {
    pub(crate) fn of(table: &Snapshot) -> anyhow::Result<TablePosition> {
        let mut merged: Option<Token> = None;
        for token in progress::tokens(table) {
            let token = decode(&token)?;
            let merged = merged.get_or_insert_with(|| token.clone());
            merged.epoch = merged.epoch.max(token.epoch);
            for (shard, position) in token.shards {
                if merged.shards.get(&shard).is_none_or(|known| order(known) < order(&position)) {
                    merged.shards.insert(shard, position);
                }
            }
        }
        Ok(TablePosition {
            merged,
            progress: progress::of_shards(table),
            cluster_number: progress::cluster_number(table),
        })
    }

    /// Returns the position in a shard. A member's token drops the shards that it hands over, so
    /// the sequence number can be more recent than every token.
    pub(crate) fn get(&self, shard: u32) -> Option<Position> {
        let of_token = self.merged.as_ref().and_then(|token| token.shards.get(&ShardId(shard)));
        let seq = self.progress.get(&shard).and_then(|progress| progress.seq).map(Seq);
        if seq > of_token.map(Position::seq) {
            return seq.map(|seq| Position::Follow { seq });
        }
        of_token.cloned()
    }

    /// Returns whether the table has never recorded anything about a shard.
    pub(crate) fn is_unknown(&self, shard: u32) -> bool {
        !self.progress.contains_key(&shard) && self.get(shard).is_none()
    }

    /// Returns whether a stream that starts at `start` delivers everything that the table lacks.
    /// `split_at` is the sequence number at which the shard was split off its parent.
    pub(crate) fn continues_at(&self, shard: u32, start: &Position, split_at: Option<u64>) -> bool {
        let required = match start {
            Position::State { cursor, .. } if cursor.is_empty() => return true,
            Position::CatchUp { after, cursor, .. } if cursor.is_empty() => {
                Position::Follow { seq: *after }
            }
            _ => start.clone(),
        };
        match self.get(shard) {
            Some(committed) => order(&required) <= order(&committed),
            // A new shard inherits its position from the parent, which is checked separately.
            None if self.is_unknown(shard) => split_at >= Some(required.seq().0),
            // Release 2d7497f recorded no sequence number before a shard's first change.
            None => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::map::ClusterId;

    use super::*;

    fn follow(seq: u64) -> Position {
        Position::Follow { seq: Seq(seq) }
    }

    fn state(seq: u64, cursor: &str) -> Position {
        Position::State { seq: Seq(seq), cursor: cursor.into() }
    }

    fn catch_up(after: u64, cursor: &str) -> Position {
        Position::CatchUp { after: Seq(after), seq: Seq(99), cursor: cursor.into() }
    }

    #[test]
    fn a_stream_must_not_start_after_the_committed_position() {
        for (committed, start, expected) in [
            (follow(5), follow(5), true),
            (follow(5), follow(3), true),
            (follow(5), follow(6), false),
            (follow(5), state(9, ""), true),
            (follow(5), state(9, "k"), false),
            (follow(5), catch_up(5, ""), true),
            (follow(5), catch_up(6, ""), false),
            (follow(5), catch_up(5, "k"), false),
            (catch_up(5, "k"), catch_up(5, "k"), true),
            (state(5, "k"), state(5, "k"), true),
            (state(5, "k"), state(5, "m"), false),
            (state(5, "k"), follow(5), false),
        ] {
            let shards = [(ShardId(1), committed)].into();
            let merged = Some(Token { cluster: ClusterId(1), incarnation: 1, epoch: 1, shards });
            let table = TablePosition { merged, ..TablePosition::default() };
            assert_eq!(table.continues_at(1, &start, None), expected, "{table:?} {start:?}");
        }
    }

    #[test]
    fn an_unknown_shard_must_start_at_its_split_or_with_a_snapshot() {
        let table = TablePosition::default();
        assert!(table.continues_at(2, &follow(5), Some(5)));
        assert!(table.continues_at(2, &state(5, "k"), Some(5)));
        assert!(table.continues_at(2, &state(9, ""), None));
        assert!(!table.continues_at(2, &follow(6), Some(5)));
        assert!(!table.continues_at(2, &follow(0), None));
    }
}
