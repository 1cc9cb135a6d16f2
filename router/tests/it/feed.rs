//! The mock nodes' change streams, which consist only of skipped ranges and carry no listings.

use std::collections::BTreeMap;

use platbook_protocol::follow::{Follow, FollowMessage, FollowStart};
use platbook_protocol::history::Era;
use platbook_protocol::history::calls::{EraStart, push_start};
use platbook_protocol::token::Position;
use platbook_protocol::{NodeId, Seq};

/// The changes that a node has in each shard.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NodeHistory {
    /// The last change that is deleted from its log.
    pub(crate) trimmed: u64,
    /// The last change whose marker is deleted.
    pub(crate) forgotten: u64,
    /// The latest change.
    pub(crate) newest: u64,
}

/// The history of each node; empty unless a test sets it.
#[derive(Debug, Default)]
pub(crate) struct Feed(pub(crate) BTreeMap<NodeId, NodeHistory>);

impl Feed {
    pub(crate) fn of(&self, node: NodeId) -> NodeHistory {
        self.0.get(&node).copied().unwrap_or_default()
    }

    /// The last acknowledged change, which the leader may not have applied yet.
    pub(crate) fn newest(&self) -> Seq {
        Seq(self.0.values().map(|history| history.newest).max().unwrap_or_default())
    }
}

impl NodeHistory {
    /// Encodes the complete response to a follow request.
    pub(crate) fn follow(self, asked: &Follow) -> Vec<u8> {
        let mut out = Vec::new();
        let start = self.start(&asked.from);
        push_start(&Ok(EraStart::Found { start, era: Era::default() }), &mut out);
        if start != FollowStart::Serving {
            return out;
        }
        let (from, newest) = (asked.from.seq(), Seq(self.newest));
        if asked.from.cursor().is_some() {
            FollowMessage::StateEnd { seq: from }.push(&mut out);
        }
        if from < newest {
            FollowMessage::Skip { first: Seq(from.0 + 1), last: newest }.push(&mut out);
        }
        if !asked.is_live {
            FollowMessage::End.push(&mut out);
        }
        out
    }

    /// Returns the last change before a time that predates the whole log.
    pub(crate) fn before_all(self) -> Option<Seq> {
        (self.trimmed == 0).then_some(Seq(0))
    }

    fn start(self, from: &Position) -> FollowStart {
        let is_gone = match from {
            Position::Follow { seq } => seq.0 < self.trimmed,
            Position::CatchUp { after, .. } => after.0 < self.forgotten,
            Position::State { .. } => false,
        };
        match is_gone {
            true => FollowStart::Gone { earliest: Seq(self.trimmed), newest: Seq(self.newest) },
            false => FollowStart::Serving,
        }
    }
}
