//! Randomised tests of consumers across repeated splits, with reconnects, late starts and stale
//! maps.

use super::*;
use crate::map::{ClusterId, Node, Origin, Shard};
use crate::{NodeId, Slot};

/// The slots used by the test, each of which holds one listing.
const SLOTS: [Slot; 8] = [
    Slot(0),
    Slot(8_192),
    Slot(16_384),
    Slot(24_576),
    Slot(32_768),
    Slot(40_960),
    Slot(49_152),
    Slot(57_344),
];
const RUNS: u64 = 20_000;

/// A small, portable `xorshift64` generator.
struct XorShift(u64);

impl XorShift {
    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 % end as u64) as usize
    }
}

/// A change, as a slot index and a listing version.
type Change = (usize, u64);

struct Cluster {
    map: ShardMap,
    /// The map before the last split, which some routers still use.
    old: ShardMap,
    /// Each shard's changes and the sequence number that precedes them.
    logs: BTreeMap<ShardId, (Vec<Change>, Seq)>,
    /// The last purged change of each shard.
    trimmed: BTreeMap<ShardId, Seq>,
    /// The version of each listing, and its last change; 0 for none.
    rows: [(u64, Seq); SLOTS.len()],
}

impl Cluster {
    fn new() -> Cluster {
        let node = Node { id: NodeId(1), address: "127.0.0.1:1".into(), zone: String::new() };
        let map = ShardMap::initial(ClusterId(1), vec![node], 1);
        let logs = [(ShardId(1), (Vec::new(), Seq(0)))].into();
        Cluster { old: map.clone(), map, logs, trimmed: BTreeMap::new(), rows: Default::default() }
    }

    fn newest(&self, shard: ShardId) -> Seq {
        let (log, before) = &self.logs[&shard];
        Seq(before.0 + log.len() as u64)
    }

    fn write(&mut self, at: usize) {
        let shard = self.map.shard_of(SLOTS[at]).expect("every slot has a shard").id;
        let version = self.rows[at].0 + 1;
        self.logs.get_mut(&shard).expect("it has a log").0.push((at, version));
        self.rows[at] = (version, self.newest(shard));
    }

    /// Purges a random prefix of a shard's changes.
    fn trim(&mut self, shard: ShardId, rng: &mut XorShift) {
        let (before, newest) = (self.logs[&shard].1.0, self.newest(shard).0);
        let until = Seq(before + rng.below((newest - before) as usize + 1) as u64);
        let trimmed = self.trimmed.entry(shard).or_default();
        *trimmed = until.max(*trimmed);
    }

    /// Splits a shard in half if both halves would have a listing.
    fn split(&mut self, shard: ShardId) {
        let at = self.map.shards.iter().position(|one| one.id == shard).expect("it is there");
        let slots = self.map.shards[at].slots.expect("it has slots");
        let middle = Slot(slots.first.0 + (slots.last.0 - slots.first.0) / 2 + 1);
        if slots.last.0 - slots.first.0 < 8_192 {
            return;
        }
        self.old = self.map.clone();
        let (child, born) = (ShardId(self.map.shards.len() as u32), self.newest(shard));
        self.map.shards[at].slots = Some(SlotRange { last: Slot(middle.0 - 1), ..slots });
        let given = Some(SlotRange { first: middle, ..slots });
        self.map.shards.push(Shard { id: child, slots: given, replicas: Vec::new() });
        self.map.epoch += 1;
        let origin = Origin { parent: shard, seq: Some(born), epoch: self.map.epoch };
        self.map.transitions.origins.insert(child, origin);
        self.logs.insert(child, (Vec::new(), born));
    }
}

/// A consumer and the map with which its session started.
struct Reader {
    map: ShardMap,
    at: Positions,
    /// The version that the consumer has of each listing.
    has: [u64; SLOTS.len()],
    /// Whether it started from the log and must receive each change exactly once.
    follows: bool,
}

impl Reader {
    fn new(cluster: &Cluster, map: &ShardMap, follows: bool) -> Reader {
        let data = map.shards.iter().filter(|shard| shard.slots.is_some());
        let begin = |shard: &Shard| {
            let seq = cluster.newest(shard.id);
            let state = Position::State { seq, cursor: Vec::new() };
            (shard.id, if follows { Position::Follow { seq } } else { state })
        };
        let has = match follows {
            true => cluster.rows.map(|(version, _)| version),
            false => Default::default(),
        };
        Reader { map: map.clone(), at: data.map(begin).collect(), has, follows }
    }

    /// Reconnects with its token.
    fn reconnect(&mut self, cluster: &Cluster) {
        let data = cluster.map.shards.iter().filter(|shard| shard.slots.is_some());
        let wanted: Vec<ShardId> = data.map(|shard| shard.id).collect();
        let at = resume(&cluster.map, self.map.epoch, &self.at, &wanted);
        self.at = at.expect("it knows all parents");
        self.map = cluster.map.clone();
        // Catch up from rows if the changes were purged.
        for shard in wanted {
            if let Position::Follow { seq: after } = self.at[&shard]
                && cluster.trimmed.get(&shard).is_some_and(|trimmed| after < *trimmed)
            {
                let seq = cluster.newest(shard);
                let position = Position::CatchUp { after, seq, cursor: Vec::new() };
                replace(&self.map, &mut self.at, (shard, after), position);
                self.follows = false;
            }
        }
    }

    /// Consumes a shard's next row or change. Returns `false` if none is available.
    fn step(&mut self, cluster: &Cluster, shard: ShardId) -> bool {
        if waits_for(&self.map, shard, &self.at).is_some() {
            return false;
        }
        let position = self.at[&shard].clone();
        let next = match &position {
            Position::State { seq, cursor } | Position::CatchUp { seq, cursor, .. } => {
                let known = self.map.shard(shard).and_then(|shard| shard.slots);
                let slots = cluster.map.shard(shard).and_then(|shard| shard.slots);
                if known != slots {
                    return false; // Rejected, because rows would be missing.
                }
                let first = cursor.first().map_or(0, |last| usize::from(*last) + 1);
                let is_here = |at: &usize| slots.is_some_and(|slots| slots.contains(SLOTS[*at]));
                match (first..SLOTS.len()).find(is_here) {
                    Some(at) => {
                        let (version, changed) = cluster.rows[at];
                        let after = match &position {
                            Position::CatchUp { after, .. } => *after,
                            Position::State { .. } | Position::Follow { .. } => Seq(0),
                        };
                        if changed > after && changed <= *seq {
                            self.has[at] = version;
                        }
                        let mut next = position.clone();
                        next.move_to(&[at as u8]);
                        next
                    }
                    None => Position::Follow { seq: *seq },
                }
            }
            Position::Follow { seq } => {
                if cluster.trimmed.get(&shard).is_some_and(|trimmed| seq < trimmed) {
                    return false; // The stream ends, and the consumer reconnects.
                }
                let (log, before) = &cluster.logs[&shard];
                assert!(seq >= before, "shard {shard} has no change {}", seq.0 + 1);
                let Some((at, version)) = log.get((seq.0 - before.0) as usize) else {
                    return false;
                };
                let expected = self.has[*at] + 1;
                assert!(!self.follows || *version == expected, "{version} after {}", expected - 1);
                self.has[*at] = *version;
                Position::Follow { seq: Seq(seq.0 + 1) }
            }
        };
        self.at.insert(shard, next);
        true
    }
}

#[test]
fn a_reader_that_reconnects_gets_every_change_over_any_splits() {
    for seed in 1..=RUNS {
        let (mut rng, mut cluster) =
            (XorShift(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15)), Cluster::new());
        let gives_up = seed % 2 == 0;
        (0..rng.below(6)).for_each(|at| cluster.write(at));
        let mut readers = vec![
            Reader::new(&cluster, &cluster.map, true),
            Reader::new(&cluster, &cluster.map, false),
        ];
        for _ in 0..60 {
            let shard = ShardId(1 + rng.below(cluster.map.shards.len() - 1) as u32);
            match rng.below(14) {
                0 => cluster.split(shard),
                12 if gives_up => cluster.trim(shard, &mut rng),
                1..=4 => cluster.write(rng.below(SLOTS.len())),
                5 => {
                    let at = rng.below(readers.len());
                    readers[at].reconnect(&cluster);
                }
                6 if readers.len() < 5 => readers.push(match rng.below(3) {
                    0 => Reader::new(&cluster, &cluster.map, true),
                    1 => Reader::new(&cluster, &cluster.map, false),
                    _ => Reader::new(&cluster, &cluster.old, false),
                }),
                _ => {
                    let at = rng.below(readers.len());
                    if readers[at].at.contains_key(&shard) {
                        readers[at].step(&cluster, shard);
                    }
                }
            }
        }
        for reader in &mut readers {
            let mut before = None;
            // The last session's next changes may have been purged.
            while before.as_ref() != Some(&reader.at) {
                before = Some(reader.at.clone());
                reader.reconnect(&cluster);
                let shards: Vec<ShardId> = reader.at.keys().copied().collect();
                while shards.iter().any(|shard| reader.step(&cluster, *shard)) {}
            }
            assert_eq!(reader.has, cluster.rows.map(|(version, _)| version), "seed {seed}");
        }
    }
}

#[test]
fn a_consumer_of_a_child_reads_earlier_changes_from_the_parent() {
    let mut cluster = Cluster::new();
    (0..4).for_each(|_| cluster.write(7));
    cluster.split(ShardId(1));
    cluster.write(7);
    let known: Positions = [(ShardId(1), Position::Follow { seq: Seq(2) })].into();
    let at = resume(&cluster.map, 1, &known, &[ShardId(2)]).expect("its parent is known");
    assert_eq!(at[&ShardId(1)], Position::Follow { seq: Seq(2) });
    assert_eq!(at[&ShardId(2)], Position::Follow { seq: Seq(4) });
    assert_eq!(waits_for(&cluster.map, ShardId(2), &at), Some((ShardId(1), Seq(4))));
    let known: Positions = [(ShardId(1), Position::Follow { seq: Seq(9) })].into();
    let at = resume(&cluster.map, 1, &known, &[ShardId(2)]).expect("its parent is known");
    assert_eq!(at, [(ShardId(2), Position::Follow { seq: Seq(4) })].into());
    assert_eq!(resume(&cluster.map, 2, &known, &[ShardId(2)]), Err(ShardId(2)));
}

#[test]
fn original_slots_include_those_of_descendants() {
    let mut cluster = Cluster::new();
    let whole = cluster.map.first_slots(ShardId(1));
    cluster.split(ShardId(1));
    let half = cluster.map.first_slots(ShardId(2));
    cluster.split(ShardId(2));
    cluster.split(ShardId(1));
    cluster.split(ShardId(2));
    assert_eq!(cluster.map.first_slots(ShardId(1)), whole);
    assert_eq!(cluster.map.first_slots(ShardId(2)), half);
    assert_eq!(cluster.map.first_slots(ShardId::SYSTEM), None);
    let covered: u32 = cluster
        .map
        .shards
        .iter()
        .filter_map(|shard| shard.slots)
        .map(|slots| u32::from(slots.last.0 - slots.first.0) + 1)
        .sum();
    assert_eq!(covered, 65_536);
}
