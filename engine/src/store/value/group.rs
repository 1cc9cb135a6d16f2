//! Encodings of consumer groups (system shard) and their offsets (data shards).

use std::collections::BTreeMap;

use platbook_protocol::group::codec::{join_owner, take_owner};
use platbook_protocol::group::{ConsumerGroup, GroupSettings, Lease, Offset};
use platbook_protocol::token::Position;
use platbook_protocol::{Seq, ShardId, TimeMs};

use crate::store::layout::{LayoutError, Reader, Writer};

const VERSION: u8 = 1;
const FOLLOW: u8 = 1;
const STATE: u8 = 2;
const CATCH_UP: u8 = 3;

/// Encodes `[version][origin][generation][paused u8][secret 32][lease ms][lease
/// bytes]`, then three lists with u32 counts: parameters as `[name][value]`, shards as `[id
/// u32][position]` and members as `[name][until]`. Strings have a four-byte length prefix.
pub(in crate::store) fn encode(group: &ConsumerGroup) -> Vec<u8> {
    let query = join_owner(group);
    let mut writer = Writer::versioned(VERSION)
        .u64(group.origin)
        .u64(group.generation)
        .u8(u8::from(group.is_paused))
        .bytes(&group.secret);
    writer = write_lease(writer, group.settings.lease).u32(query.len() as u32);
    for (name, value) in query {
        writer = writer.bytes32(name.as_bytes()).bytes32(value.as_bytes());
    }
    writer = writer.u32(group.start.len() as u32);
    for (shard, position) in &group.start {
        writer = write_position(writer.u32(shard.0), position);
    }
    writer = writer.u32(group.members.len() as u32);
    for (member, until) in &group.members {
        writer = writer.bytes32(member.as_bytes()).u64(until.0);
    }
    writer.done()
}

pub(in crate::store) fn decode(bytes: &[u8]) -> Result<ConsumerGroup, LayoutError> {
    let mut reader = Reader::versioned(bytes, VERSION)?;
    let (origin, generation) = (reader.u64()?, reader.u64()?);
    let is_paused = match reader.u8()? {
        0 => false,
        1 => true,
        found => return Err(LayoutError::Tag { found }),
    };
    let secret = reader.array()?;
    let lease = read_lease(&mut reader)?;
    let mut query = Vec::new();
    for _ in 0..reader.u32()? {
        let name = reader.text32()?.to_string();
        query.push((name, reader.text32()?.to_string()));
    }
    let (mut start, mut members) = (BTreeMap::new(), BTreeMap::new());
    for _ in 0..reader.u32()? {
        start.insert(ShardId(reader.u32()?), read_position(&mut reader)?);
    }
    for _ in 0..reader.u32()? {
        let member = reader.text32()?.to_string();
        members.insert(member, TimeMs(reader.u64()?));
    }
    reader.end()?;
    let ownership = take_owner(&mut query);
    let settings = GroupSettings { query, lease };
    Ok(ConsumerGroup { settings, ownership, secret, start, origin, generation, is_paused, members })
}

/// `[version][origin][generation][moved][lease ms][lease bytes][position]`.
pub(in crate::store) fn encode_offset(offset: &Offset) -> Vec<u8> {
    let writer =
        Writer::versioned(VERSION).u64(offset.origin).u64(offset.generation).u64(offset.moved.0);
    write_position(write_lease(writer, offset.lease), &offset.position).done()
}

pub(in crate::store) fn decode_offset(bytes: &[u8]) -> Result<Offset, LayoutError> {
    let mut reader = Reader::versioned(bytes, VERSION)?;
    let (origin, generation) = (reader.u64()?, reader.u64()?);
    let moved = TimeMs(reader.u64()?);
    let lease = read_lease(&mut reader)?;
    let position = read_position(&mut reader)?;
    reader.end()?;
    Ok(Offset { origin, generation, position, moved, lease })
}

fn write_lease(writer: Writer, lease: Lease) -> Writer {
    writer.u64(lease.ms).u64(lease.bytes)
}

fn read_lease(reader: &mut Reader<'_>) -> Result<Lease, LayoutError> {
    Ok(Lease { ms: reader.u64()?, bytes: reader.u64()? })
}

/// Encodes `[kind u8][seq]`. State and catch-up positions add `[cursor]` with a four-byte length
/// prefix, and catch-up positions end with `[after]`.
fn write_position(writer: Writer, position: &Position) -> Writer {
    let kind = match position {
        Position::Follow { .. } => FOLLOW,
        Position::State { .. } => STATE,
        Position::CatchUp { .. } => CATCH_UP,
    };
    let mut writer = writer.u8(kind).u64(position.seq().0);
    if let Some(cursor) = position.cursor() {
        writer = writer.bytes32(cursor);
    }
    match position {
        Position::CatchUp { after, .. } => writer.u64(after.0),
        Position::Follow { .. } | Position::State { .. } => writer,
    }
}

fn read_position(reader: &mut Reader<'_>) -> Result<Position, LayoutError> {
    let (kind, seq) = (reader.u8()?, Seq(reader.u64()?));
    match kind {
        FOLLOW => Ok(Position::Follow { seq }),
        STATE => Ok(Position::State { seq, cursor: reader.bytes32()?.to_vec() }),
        CATCH_UP => {
            let cursor = reader.bytes32()?.to_vec();
            Ok(Position::CatchUp { after: Seq(reader.u64()?), seq, cursor })
        }
        found => Err(LayoutError::Tag { found }),
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::group::Ownership;

    use super::*;

    const LEASE: Lease = Lease { ms: 4, bytes: 5 };

    #[test]
    fn groups_match_the_stored_format() {
        let settings = GroupSettings { query: vec![("zip".into(), "98103".into())], lease: LEASE };
        let group = ConsumerGroup {
            settings,
            ownership: Ownership::Adoptable,
            secret: [7; 32],
            start: [(ShardId(6), Position::Follow { seq: Seq(9) })].into(),
            origin: 2,
            generation: 3,
            is_paused: true,
            members: [("a".to_string(), TimeMs(8))].into(),
        };
        let number = |n: u64| n.to_le_bytes();
        let golden = [
            &[1][..],
            &number(2),
            &number(3),
            &[1],
            &[7; 32],
            &number(4),
            &number(5),
            b"\x01\0\0\0\x03\0\0\0zip\x05\0\0\098103",
            b"\x01\0\0\0\x06\0\0\0\x01",
            &number(9),
            b"\x01\0\0\0\x01\0\0\0a",
            &number(8),
        ]
        .concat();
        assert_eq!(encode(&group), golden);
        assert_eq!(decode(&golden).as_ref(), Ok(&group));
        let owned = ConsumerGroup { ownership: Ownership::Owned("cert:a".into()), ..group };
        let query = b"\x02\0\0\0\x03\0\0\0zip\x05\0\0\098103\x05\0\0\0owner\x06\0\0\0cert:a";
        assert_eq!(encode(&owned), [&golden[..66], query, &golden[86..]].concat());
        assert_eq!(decode(&encode(&owned)), Ok(owned));
        for cut in 0..golden.len() {
            assert!(decode(&golden[..cut]).is_err(), "cut at {cut}");
        }
    }

    #[test]
    fn offsets_match_the_stored_format() {
        let numbers: Vec<u8> = [1_u64, 2, 3, 4, 5].iter().flat_map(|n| n.to_le_bytes()).collect();
        let cursor = || b"k".to_vec();
        for (position, golden) in [
            (Position::Follow { seq: Seq(6) }, &b"\x01\x06\0\0\0\0\0\0\0"[..]),
            (
                Position::State { seq: Seq(6), cursor: cursor() },
                b"\x02\x06\0\0\0\0\0\0\0\x01\0\0\0k",
            ),
            (
                Position::CatchUp { after: Seq(5), seq: Seq(6), cursor: cursor() },
                b"\x03\x06\0\0\0\0\0\0\0\x01\0\0\0k\x05\0\0\0\0\0\0\0",
            ),
        ] {
            let (origin, generation, moved) = (1, 2, TimeMs(3));
            let offset = Offset { origin, generation, position, moved, lease: LEASE };
            let golden = [&[1][..], &numbers, golden].concat();
            assert_eq!(encode_offset(&offset), golden);
            assert_eq!(decode_offset(&golden), Ok(offset));
        }
    }
}
