//! Encodings of the shard map and of the system shard's opaque values.

use std::collections::{BTreeMap, BTreeSet};

use platbook_protocol::level::{Level, Levels};
use platbook_protocol::map::{ClusterId, Node, Origin, Replica, Shard, ShardMap, Transitions};
use platbook_protocol::{NodeId, ReplicaId, Seq, ShardId, Slot, SlotRange};

use crate::store::layout::{LayoutError, Reader, Writer};

const VERSION: u8 = 1;
/// The map encoding in which the format level follows the version byte.
const LEVELLED: u8 = 2;

/// Encodes a shard map. Lists start with a u32 count, and strings with a u16 length.
///
/// ```text
/// header:   [version][level u32, since version 2][cluster u128][incarnation][epoch][next replica]
/// nodes:    list of [id][address][zone]
/// shards:   list of [id u32], then [0] or [1][first u16][last u16], then replicas
/// replicas: list of [id][node]
/// ```
///
/// Version 2 appends four lists of IDs (draining nodes, removed nodes, incoming replicas and
/// leaving replicas) and a list of child shards, each `[id u32][parent u32][epoch]` followed by
/// `[0]` or `[1][seq]`.
pub(in crate::store) fn encode(map: &ShardMap) -> Vec<u8> {
    let writer = match map.level >= Level::LEVELLED_MAPS {
        true => Writer::versioned(LEVELLED).u32(map.level.0),
        false => Writer::versioned(VERSION),
    };
    let mut writer = writer
        .u128(map.cluster.0)
        .u64(map.incarnation)
        .u64(map.epoch)
        .u64(map.next_replica.0)
        .u32(map.nodes.len() as u32);
    for node in &map.nodes {
        writer =
            writer.u64(node.id.0).bytes16(node.address.as_bytes()).bytes16(node.zone.as_bytes());
    }
    writer = writer.u32(map.shards.len() as u32);
    for shard in &map.shards {
        writer = writer.u32(shard.id.0);
        writer = match shard.slots {
            None => writer.u8(0),
            Some(slots) => writer.u8(1).u16(slots.first.0).u16(slots.last.0),
        };
        writer = writer.u32(shard.replicas.len() as u32);
        for replica in &shard.replicas {
            writer = writer.u64(replica.id.0).u64(replica.node.0);
        }
    }
    if map.level >= Level::LEVELLED_MAPS {
        let Transitions { draining, removed, coming, leaving, origins } = &map.transitions;
        for nodes in [draining, removed] {
            writer = numbers(writer, nodes.iter().map(|node| node.0));
        }
        for replicas in [coming, leaving] {
            writer = numbers(writer, replicas.iter().map(|replica| replica.0));
        }
        writer = writer.u32(origins.len() as u32);
        for (shard, origin) in origins {
            writer = writer.u32(shard.0).u32(origin.parent.0).u64(origin.epoch);
            writer = match origin.seq {
                None => writer.u8(0),
                Some(seq) => writer.u8(1).u64(seq.0),
            };
        }
    }
    writer.done()
}

fn numbers(writer: Writer, numbers: impl ExactSizeIterator<Item = u64>) -> Writer {
    let writer = writer.u32(numbers.len() as u32);
    numbers.fold(writer, Writer::u64)
}

pub(in crate::store) fn decode(bytes: &[u8]) -> Result<ShardMap, LayoutError> {
    let mut reader = Reader::new(bytes);
    let level = match reader.u8()? {
        VERSION => Level::FIRST,
        LEVELLED => Level(reader.u32()?),
        found => return Err(LayoutError::Version { found, known: LEVELLED }),
    };
    if !Levels::READ.contains(level) {
        return Err(LayoutError::Level { found: level });
    }
    let mut map = ShardMap {
        level,
        cluster: ClusterId(reader.u128()?),
        incarnation: reader.u64()?,
        epoch: reader.u64()?,
        next_replica: ReplicaId(reader.u64()?),
        nodes: Vec::new(),
        shards: Vec::new(),
        transitions: Transitions::default(),
    };
    for _ in 0..reader.u32()? {
        let id = NodeId(reader.u64()?);
        let address = reader.text16()?.to_string();
        map.nodes.push(Node { id, address, zone: reader.text16()?.to_string() });
    }
    for _ in 0..reader.u32()? {
        map.shards.push(decode_shard(&mut reader)?);
    }
    if map.level >= Level::LEVELLED_MAPS {
        map.transitions = Transitions {
            draining: decode_numbers(&mut reader)?,
            removed: decode_numbers(&mut reader)?,
            coming: decode_numbers(&mut reader)?,
            leaving: decode_numbers(&mut reader)?,
            origins: decode_origins(&mut reader)?,
        };
    }
    reader.end()?;
    Ok(map)
}

fn decode_numbers<T: From<u64> + Ord>(reader: &mut Reader<'_>) -> Result<BTreeSet<T>, LayoutError> {
    let count = reader.u32()?;
    (0..count).map(|_| reader.u64().map(T::from)).collect()
}

fn decode_origins(reader: &mut Reader<'_>) -> Result<BTreeMap<ShardId, Origin>, LayoutError> {
    let mut origins = BTreeMap::new();
    for _ in 0..reader.u32()? {
        let (shard, parent) = (ShardId(reader.u32()?), ShardId(reader.u32()?));
        let epoch = reader.u64()?;
        let seq = match reader.u8()? {
            0 => None,
            1 => Some(Seq(reader.u64()?)),
            found => return Err(LayoutError::Tag { found }),
        };
        origins.insert(shard, Origin { parent, seq, epoch });
    }
    Ok(origins)
}

fn decode_shard(reader: &mut Reader<'_>) -> Result<Shard, LayoutError> {
    let id = ShardId(reader.u32()?);
    let slots = match reader.u8()? {
        0 => None,
        1 => Some(SlotRange { first: Slot(reader.u16()?), last: Slot(reader.u16()?) }),
        found => return Err(LayoutError::Tag { found }),
    };
    let mut replicas = Vec::new();
    for _ in 0..reader.u32()? {
        replicas.push(Replica { id: ReplicaId(reader.u64()?), node: NodeId(reader.u64()?) });
    }
    Ok(Shard { id, slots, replicas })
}

/// Returns whether the map's strings fit their length prefixes.
pub(in crate::store) fn is_storable(map: &ShardMap) -> bool {
    let fits = |text: &str| text.len() <= usize::from(u16::MAX);
    map.nodes.iter().all(|node| fits(&node.address) && fits(&node.zone))
}

/// A dictionary or a setting: `[version][bytes]`.
pub(in crate::store) fn encode_opaque(bytes: &[u8]) -> Vec<u8> {
    Writer::versioned(VERSION).bytes(bytes).done()
}

pub(in crate::store) fn decode_opaque(bytes: &[u8]) -> Result<Vec<u8>, LayoutError> {
    Ok(Reader::versioned(bytes, VERSION)?.rest().to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(id: u32, seq: Option<Seq>) -> (ShardId, Origin) {
        (ShardId(id), Origin { parent: ShardId(1), seq, epoch: 7 })
    }

    #[test]
    fn maps_match_the_stored_format() {
        let mut map = ShardMap {
            level: Level::FIRST,
            cluster: ClusterId(1),
            incarnation: 2,
            epoch: 3,
            next_replica: ReplicaId(4),
            nodes: vec![Node { id: NodeId(5), address: "a:1".into(), zone: "z".into() }],
            shards: vec![
                Shard { id: ShardId(0), slots: None, replicas: Vec::new() },
                Shard {
                    id: ShardId(1),
                    slots: Some(SlotRange { first: Slot(6), last: Slot(7) }),
                    replicas: vec![Replica { id: ReplicaId(8), node: NodeId(9) }],
                },
            ],
            transitions: Transitions::default(),
        };
        let number = |n: u64| n.to_le_bytes();
        let golden = [
            &[1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0][..],
            &number(2),
            &number(3),
            &number(4),
            &[1, 0, 0, 0],
            &number(5),
            b"\x03\0a:1\x01\0z",
            &[2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
            &[1, 0, 0, 0, 1, 6, 0, 7, 0, 1, 0, 0, 0],
            &number(8),
            &number(9),
        ]
        .concat();
        assert_eq!(encode(&map), golden);
        assert_eq!(decode(&golden).as_ref(), Ok(&map));
        map.level = Level::LEVELLED_MAPS;
        map.transitions = Transitions {
            draining: [NodeId(5)].into(),
            removed: [NodeId(3), NodeId(4)].into(),
            coming: [ReplicaId(8)].into(),
            leaving: BTreeSet::new(),
            origins: [(2, None), (3, Some(Seq(9)))].map(|(id, seq)| origin(id, seq)).into(),
        };
        let levelled = [
            &[2, 2, 0, 0, 0],
            &golden[1..],
            &[1, 0, 0, 0],
            &number(5),
            &[2, 0, 0, 0],
            &number(3),
            &number(4),
            &[1, 0, 0, 0],
            &number(8),
            &[0, 0, 0, 0],
            &[2, 0, 0, 0, 2, 0, 0, 0, 1, 0, 0, 0],
            &number(7),
            &[0, 3, 0, 0, 0, 1, 0, 0, 0],
            &number(7),
            &[1],
            &number(9),
        ]
        .concat();
        assert_eq!(encode(&map), levelled);
        assert_eq!(decode(&levelled), Ok(map));
        for cut in 0..golden.len() {
            assert!(decode(&golden[..cut]).is_err(), "cut at {cut}");
        }
        assert_eq!(encode_opaque(b"bytes"), b"\x01bytes");
        assert_eq!(decode_opaque(b"\x01bytes"), Ok(b"bytes".to_vec()));
    }
}
