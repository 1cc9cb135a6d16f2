//! The value of the system shard's setting `restored`: the end of a restore, and in format levels 5
//! and 6 also its [source](super::restore_source).
//!
//! Nodes accept only a resume token as this setting, so the record has the form of one. The end of
//! the restore consists of `Follow` positions. The source is split into the cursors of `State`
//! positions under the shard IDs that follow them. Clients receive the token without those.
//!
//! The token's incarnation is that of the restore until its end is recorded, and then the next one.

use std::collections::BTreeMap;

use platbook_protocol::map::ShardMap;
use platbook_protocol::token::{CURSOR_BYTES_MAX, Position, Token, TokenError};
use platbook_protocol::{Seq, ShardId};

/// The maximum length of a source, which lets it fit in a token.
pub(super) const SOURCE_BYTES_MAX: usize = 5_800;

/// What a cluster knows about its current or last restore.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct RestoreRecord {
    /// The client's identification of the data being restored. Routers only compare it.
    pub(super) source: Option<String>,
    /// The resume token at the end of the restore, once it has finished.
    pub(super) end: Option<String>,
}

impl RestoreRecord {
    /// Decodes the setting. The record is empty if it belongs to another restore or cluster.
    pub(super) fn decode(setting: Option<&str>, map: &ShardMap) -> RestoreRecord {
        let Some(mut token) = setting.and_then(|text| Token::decode(text).ok()) else {
            return RestoreRecord::default();
        };
        // The end is recorded before the map changes, and a router may fail in between.
        let is_finishing = map.is_restoring() && token.incarnation == map.incarnation + 1;
        if token.cluster != map.cluster || !(token.incarnation == map.incarnation || is_finishing) {
            return RestoreRecord::default();
        }
        let source = token.shards.values().filter_map(Position::cursor).collect::<Vec<_>>();
        let source = String::from_utf8(source.concat()).ok().filter(|text| !text.is_empty());
        token.shards.retain(|_, position| position.cursor().is_none());
        RestoreRecord { source, end: token.encode().ok().filter(|_| !map.is_restoring()) }
    }
}

/// Encodes the setting for the incarnation of `map`. `end` is the last change of each shard.
pub(super) fn encode(
    map: &ShardMap,
    source: Option<&str>,
    end: &BTreeMap<ShardId, Seq>,
) -> Result<String, TokenError> {
    let mut shards: BTreeMap<ShardId, Position> =
        end.iter().map(|(shard, seq)| (*shard, Position::Follow { seq: *seq })).collect();
    let unused = end.keys().last().map_or(0, |shard| shard.0 + 1)..;
    for (part, id) in source.unwrap_or_default().as_bytes().chunks(CURSOR_BYTES_MAX).zip(unused) {
        shards.insert(ShardId(id), Position::State { seq: Seq(0), cursor: part.to_vec() });
    }
    Token { cluster: map.cluster, incarnation: map.incarnation, epoch: map.epoch, shards }.encode()
}

#[cfg(test)]
pub(super) mod tests {
    use platbook_protocol::NodeId;
    use platbook_protocol::map::{ClusterId, Node};

    use super::*;

    pub(in crate::http) fn map(incarnation: u64) -> ShardMap {
        let node = Node { id: NodeId(1), address: "a:1".into(), zone: String::new() };
        ShardMap { incarnation, ..ShardMap::initial(ClusterId(7), vec![node], 1) }
    }

    fn end() -> BTreeMap<ShardId, Seq> {
        [(ShardId(1), Seq(5)), (ShardId(3), Seq(6))].into()
    }

    #[test]
    fn the_stored_format_is_stable() {
        assert_eq!(
            encode(&map(2), Some("a"), &BTreeMap::new()).unwrap(),
            "AQcAAAAAAAAAAAAAAAAAAAACAQEAAgABYay0fTA"
        );
        assert_eq!(
            encode(&map(3), Some("a"), &end()).unwrap(),
            "AQcAAAAAAAAAAAAAAAAAAAADAQMBAQUBAQYAAgABYdWV5ZA"
        );
    }

    #[test]
    fn a_source_lasts_until_the_next_restore_and_is_not_part_of_the_end() {
        let source = "ab".repeat(SOURCE_BYTES_MAX / 2);
        let unfinished = RestoreRecord { source: Some(source.clone()), end: None };
        let begun = encode(&map(2), Some(&source), &BTreeMap::new()).unwrap();
        assert_eq!(RestoreRecord::decode(Some(&begun), &map(2)), unfinished);
        let ended = encode(&map(3), Some(&source), &end()).unwrap();
        assert_eq!(RestoreRecord::decode(Some(&ended), &map(2)), unfinished);
        let finished = RestoreRecord { end: encode(&map(3), None, &end()).ok(), ..unfinished };
        assert_eq!(RestoreRecord::decode(Some(&ended), &map(3)), finished);
        for other in [map(4), ShardMap { cluster: ClusterId(8), ..map(3) }] {
            assert_eq!(RestoreRecord::decode(Some(&ended), &other), RestoreRecord::default());
        }
    }

    #[test]
    fn the_token_of_an_earlier_release_is_an_end_without_a_source() {
        let follow = |(shard, seq)| (shard, Position::Follow { seq });
        let shards = end().into_iter().map(follow).collect();
        let token = Token { cluster: ClusterId(7), incarnation: 3, epoch: 1, shards };
        let token = token.encode().unwrap();
        let record = RestoreRecord::decode(Some(&token), &map(3));
        assert_eq!(record, RestoreRecord { source: None, end: Some(token) });
    }
}
