//! Tests the export of ordering state, and the rule that restores it.

use std::collections::{BTreeMap, VecDeque};

use platbook_protocol::backup::{OrderingCursor, OrderingRecord, SavedRegister};
use platbook_protocol::coordination::{Answer, Coordination, Step, Verdict};
use platbook_protocol::register::Label;
use platbook_protocol::row::Row;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::*;

const ZIPS: [Zip; 3] = [ZIP_A, ZIP_B, Zip::Unknown];
const IDS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

fn apply(shard: &ShardStore, payload: bytes::Bytes) -> Reply {
    let index = shard.applied().position.map_or(1, |position| position.index + 1);
    let entry = Entry { position: Position { term: 1, index }, body: EntryBody::Command(payload) };
    shard.apply(&[entry]).unwrap().remove(0)
}

fn run(shard: &ShardStore, stamp: Stamp, op: Operation<'_>) -> Outcome {
    let mut list = OpList::default();
    list.push(&op);
    match apply(shard, batch(3, stamp, DAY, &list)) {
        Reply::Outcomes(mut outcomes) => outcomes.remove(0),
        other => panic!("{other:?}"),
    }
}

/// Runs at most `steps` steps of a write, and returns its label if it was acknowledged.
fn deliver(
    shard: &ShardStore,
    stamp: Stamp,
    id: &str,
    message: Message,
    steps: u32,
) -> Option<Label> {
    let admission = admission(message);
    let mut coordination = Coordination::new(admission);
    let body = Body { summary: b"summary", frame: b"frame" };
    for _ in 0..steps {
        let op = match coordination.next() {
            Step::Admit(admission) => Operation::Admit(Submission::new(id, admission, None)),
            Step::Write { zip, revision, digest } => {
                Operation::Write { id, zip, revision, digest, body, cause: None }
            }
            Step::Erase { zip, revision, moved_to } => {
                Operation::Erase { id, zip, revision, moved_to, cause: None }
            }
            Step::Settle { revision } | Step::Release { revision, .. } => {
                Operation::Settle { id, revision }
            }
            Step::CheckRow { zip } => {
                let row = shard.row(zip, id, false).unwrap().map(|view| view.row);
                coordination.on(Answer::Row(row)).unwrap();
                continue;
            }
            Step::Finished(Verdict::Acknowledge { label, .. }) => return Some(label),
            Step::Finished(_) => return None,
        };
        coordination.on(Answer::from_outcome(run(shard, stamp, op)).unwrap()).unwrap();
    }
    None
}

/// A reader of the ordering state.
struct Reader {
    cursors: Vec<OrderingCursor>,
    registers: BTreeMap<String, SavedRegister>,
    scans: usize,
}

impl Reader {
    fn new() -> Reader {
        let cursors = vec![OrderingCursor::start(0, u16::MAX)];
        Reader { cursors, registers: BTreeMap::new(), scans: 0 }
    }

    /// Reads at most `pages` minimal pages.
    fn read(&mut self, shards: &[ShardStore], pages: usize) {
        let mut current = 0;
        for _ in 0..pages {
            let Some(cursor) = self.cursors.get(current) else { return };
            let page = shards.iter().find_map(|one| one.ordering_page(cursor, 0).unwrap()).unwrap();
            for record in page.records {
                match record {
                    OrderingRecord::Reset { first, last } => {
                        self.scans += 1;
                        self.registers.retain(|id, _| !(first..=last).contains(&Slot::of_id(id).0));
                    }
                    OrderingRecord::Register { id, state, .. } => {
                        self.registers.remove(&id);
                        self.registers.extend(state.map(|state| (id, state)));
                    }
                    OrderingRecord::Quarantine { .. } => unreachable!(),
                }
            }
            self.cursors[current] = page.next;
            self.cursors.extend(page.remainder);
            current += usize::from(!page.has_more);
        }
    }
}

/// Returns a shuffled feed with duplicates, ties, repeated bodies and clocks that disagree.
fn feed(rng: &mut StdRng, is_sequenced: bool) -> VecDeque<(&'static str, Message)> {
    let mut feed = Vec::new();
    for _ in 0..40 {
        let mut time = || TimeMs(NOW + rng.random_range(0..8) * 3 * MINUTE);
        let sent = time();
        let modified = if is_sequenced { sent } else { time() };
        let content = rng.random_range(0..5_usize);
        let zoneless = !is_sequenced && content == 0;
        let version = Version { modified, sent, digest: digest(&[content as u8]), zoneless };
        let upsert = Message::Upsert(Upsert { version, zip: ZIPS[content % 3] });
        let message = if rng.random_bool(0.25) { Message::Delete { sent } } else { upsert };
        let id = IDS[rng.random_range(0..IDS.len())];
        feed.extend(vec![(id, message); rng.random_range(1..3)]);
    }
    feed.shuffle(rng);
    feed.into()
}

fn live_rows(shard: &ShardStore, id: &str) -> Vec<(Revision, Zip, Digest)> {
    let live = |zip| match shard.row(zip, id, false).unwrap()?.row {
        Row::Live { revision, digest } => Some((revision, zip, digest)),
        Row::Marker { .. } => None,
    };
    ZIPS.into_iter().filter_map(live).collect()
}

fn restore(reader: &Reader, rows: &ShardStore, target: &ShardStore, stamp: Stamp) {
    for (id, register) in &reader.registers {
        let row = live_rows(rows, id).into_iter().max();
        let replay = register.replay(row.map(|(revision, ..)| revision));
        let upsert = row.filter(|_| register.alive).map(|(_, zip, digest)| {
            let version = Version { modified: TimeMs(0), sent: TimeMs(0), digest, zoneless: false };
            replay.upsert_for(Upsert { version, zip })
        });
        let delete = replay.delete.map(|sent| Message::Delete { sent });
        for message in delete.into_iter().chain(upsert.or(replay.upsert).map(Message::Upsert)) {
            deliver(target, stamp, id, message, u32::MAX).unwrap();
        }
    }
}

/// Delivers the queue, and returns the labels and the final state without its revisions.
fn finish(
    shard: &ShardStore,
    stamp: Stamp,
    mut queue: VecDeque<(&str, Message)>,
) -> (Vec<Label>, [String; 8]) {
    let mut labels = Vec::new();
    for _ in 0..10_000 {
        let Some((id, message)) = queue.pop_front() else { break };
        match deliver(shard, stamp, id, message, u32::MAX) {
            Some(label) => labels.push(label),
            None => queue.push_back((id, message)),
        }
    }
    assert_eq!(queue, []);
    let state = |id| {
        let register = shard.register(id).unwrap().map(|one| (one.alive, one.upsert, one.delete));
        let rows: Vec<_> = live_rows(shard, id).iter().map(|row| (row.1, row.2)).collect();
        format!("{register:?} {rows:?}")
    };
    (labels, IDS.map(state))
}

#[test]
fn a_feed_that_is_cut_by_a_restore_ends_like_the_uninterrupted_feed() {
    for seed in 0..160 {
        let mut rng = StdRng::seed_from_u64(seed);
        let is_sequenced = seed & 1 != 0;
        let routers_crash = seed & 2 != 0;
        let recreate = if seed & 4 == 0 { Recreate::BothClocks } else { Recreate::QueueTime };
        let skew_ms = if is_sequenced { 0 } else { 5 * MINUTE };
        let stamp = Stamp { skew_ms, recreate, ..stamp(NOW + HOUR) };
        let original = Fixture::new();
        let shards = [original.shard.clone()];
        let mut queue = feed(&mut rng, is_sequenced);
        let mut reader = Reader::new();
        for _ in 0..rng.random_range(0..=queue.len()) {
            let (id, message) = queue.pop_front().unwrap();
            let steps = if routers_crash { rng.random_range(1..7) } else { u32::MAX };
            if deliver(&original.shard, stamp, id, message, steps).is_none() {
                queue.push_back((id, message));
            }
            reader.read(&shards, rng.random_range(0..3));
            if rng.random_bool(0.05) {
                original.shard.trim_effects(u64::MAX).unwrap();
            }
        }
        reader.read(&shards, usize::MAX);
        let restored = Fixture::new();
        restore(&reader, &original.shard, &restored.shard, stamp);
        let expected = finish(&original.shard, stamp, queue.clone());
        let found = finish(&restored.shard, stamp, queue);
        assert_eq!(found.1, expected.1, "seed {seed}");
        // The redelivery of an interrupted write is a duplicate only in the original cluster.
        assert!(routers_crash || found.0 == expected.0, "seed {seed}: {found:?} {expected:?}");
    }
}

#[test]
fn a_reader_follows_the_registers_through_splits_and_expiry() {
    for seed in 0..20 {
        let mut rng = StdRng::seed_from_u64(seed);
        let f = Fixture::new();
        let mut shards = vec![f.shard.clone()];
        let mut prompt = Reader::new();
        let mut late = Reader::new();
        run(&f.shard, stamp(NOW), Operation::Sweep { collect_max: 9 });
        prompt.read(&shards, usize::MAX);
        for step in 1..200 {
            let now = NOW + step * DAY;
            let id = rng.random_range(0..60).to_string();
            let owns = |shard: &&ShardStore| shard.slots().unwrap().contains(Slot::of_id(&id));
            let shard = shards.iter().find(owns).unwrap().clone();
            run(&shard, stamp(now), admit(&id, Message::Delete { sent: TimeMs(now) }));
            run(&shard, stamp(now), Operation::Sweep { collect_max: 9 });
            if step % 40 == 0 {
                let own = shard.slots().unwrap();
                let slots = SlotRange { first: Slot(own.first.0.midpoint(own.last.0)), ..own };
                let child = ShardId(step as u32);
                let replicas = vec![(REPLICA, REPLICA)];
                apply(
                    &shard,
                    Command::Split(Split { child, slots, replicas, membership: vec![] }).encode(),
                );
                shards.push(f.store.shard(child, Some(slots), REPLICA).unwrap());
            }
            prompt.read(&shards, rng.random_range(0..=seed as usize % 5));
            late.read(&shards, usize::from(step > seed * 10));
        }
        let stored =
            |id: String| Some((id.clone(), SavedRegister::of(&f.shard.register(&id).unwrap()?)));
        let expected: BTreeMap<_, _> = (0..60).filter_map(|id| stored(id.to_string())).collect();
        for reader in [&mut prompt, &mut late] {
            reader.read(&shards, usize::MAX);
            assert_eq!(reader.registers, expected, "seed {seed}");
        }
        assert_eq!(prompt.scans, 1, "seed {seed}: a split needs no new scan");
    }
}
