//! The RPCs that compare histories. Routers use them from
//! [`Level::ERAS`](crate::level::Level::ERAS) on.

use bincode::{BorrowDecode, Decode, Encode};

use super::{Era, Point};
use crate::follow::{Follow, FollowStart};
use crate::frame::Dictionary;
use crate::map::ShardMap;
use crate::rpc::Propose;
use crate::{Seq, ShardId};

/// `POST /rpc/history`: returns the end of the shard's history as an `Option<Point>`, which is
/// `None` if that history does not contain `seen`. Sent to the leader.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct CheckHistory {
    /// The shard.
    pub shard: ShardId,
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// What the caller has seen of the shard.
    pub seen: Option<Point>,
}

/// `POST /rpc/history-ends` takes `()` and returns one of these for each data replica of the node.
/// No quorum confirms them, so they only tell the caller where a [`CheckHistory`] is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct HistoryEnd {
    /// The shard.
    pub shard: ShardId,
    /// The end of what the replica has applied.
    pub end: Point,
    /// Whether the replica considers itself the leader.
    pub is_leader: bool,
}

/// `POST /rpc/system-history`: returns whether the system shard still has what the caller has seen
/// of it. Sent to its leader.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct CheckSystemHistory {
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// The epoch of the caller's map.
    pub epoch: u64,
    /// The newest dictionary that the caller has.
    pub dictionary: Option<DictionaryName>,
}

/// `POST /rpc/declare-rewind`: ends the incarnation that the caller knows, unless it has ended
/// already, and returns the map. Sent to the system shard's leader, which logs it unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct DeclareRewind {
    /// The incarnation of the caller's map, which may belong to the lost history.
    pub incarnation: u64,
    /// The epoch of that map.
    pub epoch: u64,
}

impl DeclareRewind {
    /// Declares that the incarnation of `map` has lost changes.
    pub fn of(map: &ShardMap) -> DeclareRewind {
        DeclareRewind { incarnation: map.incarnation, epoch: map.epoch }
    }

    /// Returns the successor of the stored map, which supersedes the caller's map too.
    pub fn on(self, stored: &ShardMap) -> ShardMap {
        let mut next = stored.clone();
        let ends_incarnation = self.incarnation >= stored.incarnation;
        if ends_incarnation {
            // The parity tells whether a restore is in progress, so it must not change.
            let step = if self.incarnation % 2 == stored.incarnation % 2 { 2 } else { 1 };
            next.incarnation = self.incarnation.saturating_add(step);
        }
        if ends_incarnation || self.epoch >= stored.epoch {
            next.epoch = self.epoch.max(stored.epoch).saturating_add(1);
        }
        next
    }
}

/// Identifies a dictionary by its content too, because a rewind lets IDs repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct DictionaryName {
    /// The ID in the headers of frames.
    pub id: u32,
    /// A hash of the dictionary's bytes.
    pub fingerprint: u64,
}

impl DictionaryName {
    /// Returns the name of a loaded dictionary.
    pub fn of(dictionary: &Dictionary) -> DictionaryName {
        DictionaryName { id: dictionary.id(), fingerprint: dictionary.fingerprint() }
    }
}

/// `POST /rpc/propose-named`: like [`Propose`], but returns an `Option<Response>`. It is `None`,
/// and the call has no effect, if a frame needs a dictionary that the cluster does not have.
#[derive(Clone, Debug, Encode, BorrowDecode)]
pub struct ProposeNamed<'a> {
    /// The dictionaries with which the caller may have compressed the frames.
    pub dictionaries: Vec<DictionaryName>,
    /// The operations.
    pub propose: Propose<'a>,
}

/// The eras of a ZIP read. `POST /rpc/zip-eras` takes a [`ReadZipState`](crate::rpc::ReadZipState)
/// and returns the state with them, and a scan returns them in [`ZIP_ERAS_HEADER`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct ZipEras {
    /// The era of the ZIP's last change.
    pub zip: Era,
    /// The shard's era.
    pub shard: Era,
}

/// The response header of a scan that holds its [`ZipEras`].
pub const ZIP_ERAS_HEADER: &str = "platbook-eras";

impl ZipEras {
    /// Returns the value of [`ZIP_ERAS_HEADER`].
    pub fn to_header(self) -> String {
        format!("{} {}", self.zip.0, self.shard.0)
    }

    /// Parses the value of [`ZIP_ERAS_HEADER`].
    pub fn from_header(text: &str) -> Option<ZipEras> {
        let (zip, shard) = text.split_once(' ')?;
        Some(ZipEras { zip: Era(zip.parse().ok()?), shard: Era(shard.parse().ok()?) })
    }
}

/// `POST /rpc/follow-eras`: opens a [`Follow`] stream. The first message is a
/// `Result<EraStart, RpcError>`, and an [era message](push_era) precedes the data of each era.
#[derive(Clone, Debug, Encode, Decode)]
pub struct FollowEras {
    /// The era of the reader's position, if it is known.
    pub era: Option<Era>,
    /// The request. It must be the last field, because its encoding has an optional suffix.
    pub follow: Follow,
}

/// The first response message to [`FollowEras`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum EraStart {
    /// The leader has confirmed that the position belongs to a lost history.
    Lost,
    /// The position belongs to the history of the shard.
    Found {
        /// Whether the stream follows.
        start: FollowStart,
        /// The shard's era.
        era: Era,
    },
}

/// Appends the first message of a stream with its length prefix.
pub fn push_start(start: &Result<EraStart, crate::rpc::RpcError>, out: &mut Vec<u8>) {
    crate::follow::push(out, |out| out.extend_from_slice(&crate::codec::encode(start)));
}

/// The first byte of an era message, which begins no other message of a stream.
const ERA_MESSAGE: u8 = 250;

/// Appends an era message with its length prefix.
pub fn push_era(era: Era, out: &mut Vec<u8>) {
    out.extend_from_slice(&5u32.to_le_bytes());
    out.push(ERA_MESSAGE);
    out.extend_from_slice(&era.0.to_le_bytes());
}

/// Decodes an era message, or returns `None` for any other message of a stream.
pub fn era_of_message(message: &[u8]) -> Option<Era> {
    let era = message.strip_prefix(&[ERA_MESSAGE])?.try_into().ok()?;
    Some(Era(u32::from_le_bytes(era)))
}

/// `POST /rpc/applied-history`: returns the [`AppliedHistory`] of the node's replica.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct GetAppliedHistory {
    /// The shard.
    pub shard: ShardId,
    /// The caller's last change.
    pub seq: Seq,
    /// The index of an entry in the caller's log.
    pub index: u64,
}

/// What a replica has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct AppliedHistory {
    /// The term of its last entry.
    pub term: u64,
    /// The index of its last entry.
    pub index: u64,
    /// The last change that both it and the caller have.
    pub common: Seq,
    /// The era of that change, unless it has been forgotten.
    pub era: Option<Era>,
    /// Its log entry at the caller's index, or its last one, unless that has been purged.
    pub entry: Option<EntryDigest>,
}

/// Identifies a log entry by its content too, because a rewind lets terms repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct EntryDigest {
    /// The entry's term.
    pub term: u64,
    /// Its index.
    pub index: u64,
    /// A hash of its payload.
    pub hash: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;
    use crate::map::{ClusterId, Node};

    fn declared((incarnation, epoch): (u64, u64), seen: (u64, u64)) -> (u64, u64) {
        let node = Node { id: NodeId(1), address: "a:1".into(), zone: String::new() };
        let stored =
            ShardMap { incarnation, epoch, ..ShardMap::initial(ClusterId(7), vec![node], 1) };
        let next = DeclareRewind { incarnation: seen.0, epoch: seen.1 }.on(&stored);
        (next.incarnation, next.epoch)
    }

    #[test]
    fn a_declaration_supersedes_the_lost_map_and_takes_effect_once() {
        assert_eq!(declared((1, 4), (1, 4)), (3, 5));
        assert_eq!(declared((3, 5), (1, 4)), (3, 5), "another router has declared it");
        assert_eq!(declared((1, 4), (5, 9)), (7, 10), "the map was rewound too");
        assert_eq!(declared((3, 5), (1, 9)), (3, 10), "a later witness had a newer map");
        assert_eq!(declared((1, 4), (2, 5)), (3, 6), "the lost history began a restore");
    }
}
