//! Tests of the change stream over a shard and its log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use platbook_protocol::command::{Header, Operation};
use platbook_protocol::follow::ChangeKind;
use platbook_protocol::history::Era;
use platbook_protocol::level::Level;
use platbook_protocol::op::{Body, OpList, Stamp};
use platbook_protocol::register::Recreate;
use platbook_protocol::{Digest, ReplicaId, Revision, Slot, SlotRange, Zip};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;
use tokio::sync::oneshot;

use super::events::{ENTRIES_MAX, Event, read_events};
use super::*;
use crate::log::faults::FaultyFiles;
use crate::log::{LogConfig, SharedLog, WriterKind};
use crate::store::{
    Entry, EntryBody, PhaseContent, PhasePosition, PhaseRow, PhaseStart, Position, StatePhase,
    Store, StoreConfig,
};

mod catch_up;
mod delivered;
mod groups;
mod late;

const SHARD: ShardId = ShardId(3);
const ALL: SlotRange = SlotRange { first: Slot(0), last: Slot(u16::MAX) };
const ZIPS: [Zip; 3] = [Zip::Code(*b"94110"), Zip::Code(*b"10001"), Zip::Unknown];
const IDS: usize = 12;

/// A log in memory.
#[derive(Default)]
struct Memory {
    records: Vec<Record>,
    purged: u64,
}

impl Entries for Memory {
    fn first(&self) -> u64 {
        self.purged
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Record>, LogError> {
        let mut bytes = 0;
        let live = self.records.iter().filter(|r| range.start.max(self.purged) <= r.index);
        let fits = |record: &&Record| {
            let is_first = bytes == 0;
            bytes += record.payload.len();
            record.index < range.end && (is_first || bytes <= bytes_max)
        };
        Ok(live.take_while(fits).cloned().collect())
    }
}

/// An unreplicated shard with an in-memory log.
struct Fixture {
    _dir: TempDir,
    store: ShardStore,
    log: Memory,
    clock: u64,
}

impl Fixture {
    fn new() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let config = StoreConfig {
            block_cache_bytes: 8 << 20,
            memtable_bytes: 8 << 20,
            background_jobs_max: 2,
            ..StoreConfig::at(dir.path())
        };
        let store = Store::open(config).unwrap().shard(SHARD, Some(ALL), ReplicaId(9)).unwrap();
        Fixture { _dir: dir, store, log: Memory::default(), clock: 1_000_000_000 }
    }

    /// Applies one entry of `(id, zip, frame)` operations. A missing frame erases the row.
    fn entry(&mut self, ops: &[(String, Zip, Option<String>)]) {
        let mut list = OpList::default();
        for (id, zip, frame) in ops {
            self.clock += 1;
            let revision = Revision::at(TimeMs(self.clock));
            let frame = frame.as_ref().map(String::as_bytes);
            list.push(&match frame {
                Some(frame) => {
                    let digest = *blake3::hash(frame).as_bytes().first_chunk().unwrap();
                    let body = Body { summary: b"summary", frame };
                    Operation::Write {
                        id,
                        zip: *zip,
                        revision,
                        digest: Digest(digest),
                        body,
                        cause: None,
                    }
                }
                None => Operation::Erase { id, zip: *zip, revision, moved_to: None, cause: None },
            });
        }
        self.ops(&list);
    }

    /// Applies operations as one entry.
    fn ops(&mut self, list: &OpList) -> Vec<crate::store::Reply> {
        self.stamped(|stamp| {
            let (level, era) = (Level::FIRST, Era::default());
            Header { level, stamp, marker_retention_ms: 0, era }.encode_batch(&[list.bytes()])
        })
    }

    fn stamped(&mut self, encode: impl FnOnce(Stamp) -> Bytes) -> Vec<crate::store::Reply> {
        let stamp = Stamp {
            clock: TimeMs(self.clock),
            skew_ms: 1000,
            recreate: Recreate::BothClocks,
            tombstone_retention_ms: 1_000_000,
        };
        let payload = encode(stamp);
        let index = self.log.records.len() as u64;
        let position = Position { term: 1, index };
        self.log.records.push(Record { term: 1, index, kind: 2, payload: payload.clone() });
        self.store.apply(&[Entry { position, body: EntryBody::Command(payload) }]).unwrap()
    }

    fn blank(&mut self) {
        let position = Position { term: 1, index: self.log.records.len() as u64 };
        let record = Record { term: 1, index: position.index, kind: 0, payload: Bytes::new() };
        self.log.records.push(record);
        self.store.apply(&[Entry { position, body: EntryBody::Blank }]).unwrap();
    }

    /// Applies a random entry, which is blank or has writes, identical rewrites and erasures.
    fn random_entry(&mut self, rng: &mut StdRng) {
        if rng.random_bool(0.2) {
            return self.blank();
        }
        let ops: Vec<_> = (0..rng.random_range(1..6))
            .map(|_| {
                let id = format!("id-{}", rng.random_range(0..IDS));
                let frame = rng.random_bool(0.7).then(|| format!("{}", rng.random_range(0..3)));
                (id, ZIPS[rng.random_range(0..ZIPS.len())], frame)
            })
            .collect();
        self.entry(&ops);
    }

    fn read(&self, after: u64, bytes_max: usize) -> Reading {
        read(&self.store, &self.log, Seq(after), bytes_max).unwrap()
    }

    fn changes(&self, after: u64, bytes_max: usize) -> Vec<Followed> {
        match self.read(after, bytes_max) {
            Reading::Changes(changes) => changes,
            Reading::Not(plan) => panic!("nothing to read behind {after}: {plan:?}"),
        }
    }

    fn phase(&self, left: Option<PhasePosition<'_>>) -> StatePhase {
        match self.store.state_phase(None, left).unwrap() {
            PhaseStart::Ready(phase) => phase,
            _ => panic!("no phase from {left:?}"),
        }
    }

    /// Returns the current rows.
    fn rows(&self) -> BTreeMap<(Zip, String), Vec<u8>> {
        let mut rows = BTreeMap::new();
        all(&mut self.phase(None)).iter().for_each(|row| put_row(&mut rows, row));
        rows
    }
}

/// Reads the remaining rows of a phase.
fn all(phase: &mut StatePhase) -> Vec<PhaseRow> {
    phase.next_rows(usize::MAX).unwrap().unwrap_or_default().rows
}

/// Applies a row to a consumer's copy of the listings.
fn put_row(rows: &mut BTreeMap<(Zip, String), Vec<u8>>, row: &PhaseRow) {
    let key = (row.zip, row.id.clone());
    match &row.content {
        PhaseContent::Listing { frame, .. } => drop(rows.insert(key, frame.clone())),
        PhaseContent::Gone { .. } => drop(rows.remove(&key)),
        PhaseContent::Later => {}
    }
}

fn put(id: &str, frame: &str) -> (String, Zip, Option<String>) {
    (id.to_string(), ZIPS[0], Some(frame.to_string()))
}

/// The result of reading the change stream.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Reading {
    /// The next changes: at least one. Only the numbers of late reports are missing.
    Changes(Vec<Followed>),
    /// No changes can be returned, for the given reason. This is never [`CatchUpPlan::Log`].
    Not(CatchUpPlan),
}

/// Reads the changes after `after` from about `bytes_max` bytes of log, or from one larger entry.
fn read(
    store: &ShardStore,
    entries: &impl Entries,
    after: Seq,
    bytes_max: usize,
) -> Result<Reading, FollowError> {
    let mut after = after;
    loop {
        let mut changes = Vec::new();
        match read_events(store, entries, after, bytes_max)? {
            Err(plan) => return Ok(Reading::Not(plan)),
            Ok(events) => events.into_iter().for_each(|event| {
                after = event.seq();
                if let Event::Change(followed, _) = event {
                    changes.push(followed);
                }
            }),
        }
        if !changes.is_empty() {
            return Ok(Reading::Changes(changes));
        }
    }
}

fn seqs(changes: &[Followed]) -> Vec<u64> {
    changes.iter().map(|followed| followed.change.seq.0).collect()
}

#[test]
fn changes_come_with_the_bodies_of_their_entries_from_any_place_in_an_entry() {
    let mut f = Fixture::new();
    f.blank();
    // The second operation changes nothing.
    f.entry(&[put("a", "1"), put("a", "1"), put("b", "2")]);
    f.blank();
    f.entry(&[("a".to_string(), ZIPS[0], None), put("c", "3")]);
    let frames = |after| -> Vec<Option<Bytes>> {
        f.changes(after, 1 << 20).into_iter().map(|c| c.body.map(|body| body.frame)).collect()
    };
    let bytes = |text: &'static str| Some(Bytes::from_static(text.as_bytes()));
    assert_eq!(frames(0), [bytes("1"), bytes("2"), None, bytes("3")]);
    assert_eq!(frames(1), [bytes("2"), None, bytes("3")]);
    assert_eq!(frames(3), [bytes("3")]);
    assert_eq!(f.read(4, 100), Reading::Not(CatchUpPlan::UpToDate));
    assert_eq!(f.read(5, 100), Reading::Not(CatchUpPlan::Ahead { newest: Seq(4) }));
    let erased = &f.changes(2, 1)[0].change;
    assert_eq!(
        (erased.kind, erased.before.clone()),
        (ChangeKind::Deleted, Some(b"summary".to_vec()),)
    );
}

#[test]
fn reads_are_bounded_but_return_at_least_one_entry() {
    let mut f = Fixture::new();
    for i in 0..100 {
        f.entry(&[put("a", &i.to_string())]);
        f.blank();
    }
    assert_eq!(seqs(&f.changes(7, 1)), [8]);
    let (mut seen, mut reads) = (Vec::new(), 0);
    while seen.len() < 100 {
        let piece = seqs(&f.changes(seen.len() as u64, usize::MAX));
        assert!(piece.len() <= ENTRIES_MAX);
        seen.extend(piece);
        reads += 1;
    }
    assert_eq!(seen, (1..=100).collect::<Vec<u64>>());
    assert_eq!(reads, 100usize.div_ceil(ENTRIES_MAX));
}

#[test]
fn purged_changes_are_reported_with_the_earliest_position() {
    let mut f = Fixture::new();
    for i in 0..6 {
        f.entry(&[put("a", &i.to_string()), put("b", &i.to_string())]);
    }
    // Entries and effects can be purged in either order.
    f.log.purged = 2;
    let gone = |earliest| Reading::Not(CatchUpPlan::Gone { earliest: Seq(earliest) });
    assert_eq!(f.read(3, 100), gone(4));
    assert_eq!(seqs(&f.changes(4, 1)), [5, 6]);
    // The effects of the last entry below the index are retained.
    f.store.trim_effects(4).unwrap();
    assert_eq!(f.read(5, 100), gone(6));
    assert_eq!(seqs(&f.changes(6, 1)), [7, 8]);
    f.log.purged = 6;
    assert_eq!(f.read(11, 100), gone(12));
    assert_eq!(f.read(12, 100), Reading::Not(CatchUpPlan::UpToDate));
}

/// A log that is purged between the lookup of its first index and the read.
struct Vanishing<'a> {
    log: &'a Memory,
    asked: std::cell::Cell<bool>,
}

impl Entries for Vanishing<'_> {
    fn first(&self) -> u64 {
        match self.asked.replace(true) {
            true => 4,
            false => 0,
        }
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Record>, LogError> {
        self.log.read(range.start.max(4)..range.end, bytes_max)
    }
}

#[test]
fn a_purge_during_a_read_is_reported_and_leaves_no_gap() {
    let mut f = Fixture::new();
    for i in 0..6 {
        f.entry(&[put("a", &i.to_string())]);
    }
    let log = Vanishing { log: &f.log, asked: false.into() };
    let reading = read(&f.store, &log, Seq(1), usize::MAX).unwrap();
    assert_eq!(reading, Reading::Not(CatchUpPlan::Gone { earliest: Seq(4) }));
}

#[test]
fn an_entry_that_does_not_match_its_effects_is_an_error() {
    let mut f = Fixture::new();
    f.entry(&[put("a", "1")]);
    f.entry(&[put("b", "1")]);
    let other = f.log.records[1].payload.clone();
    f.log.records[0].payload = other;
    let found = read(&f.store, &f.log, Seq(0), 1);
    assert!(matches!(found, Err(FollowError::Mismatch { index: 0, .. })), "{found:?}");
}

#[test]
fn invalid_cursors_and_future_sequence_numbers_are_rejected() {
    let mut f = Fixture::new();
    f.entry(&[put("a", "1"), ("b".to_string(), ZIPS[1], Some("2".to_string()))]);
    let rows = all(&mut f.phase(None));
    let key_in = |zip| rows.iter().find(|row| row.zip == zip).unwrap().key.clone();
    let start = |zip, seq, cursor: &[u8]| match f
        .store
        .state_phase(zip, Some(PhasePosition { after: None, seq: Seq(seq), cursor }))
        .unwrap()
    {
        PhaseStart::Ready(_) => "ready",
        PhaseStart::Behind { newest: Seq(2) } => "behind",
        PhaseStart::Behind { .. } => "behind something else",
        PhaseStart::Foreign => "foreign",
        PhaseStart::Forgotten => "forgotten",
    };
    assert_eq!(start(None, 2, &key_in(ZIPS[1])), "ready");
    assert_eq!(start(Some(ZIPS[0]), 2, &key_in(ZIPS[0])), "ready");
    assert_eq!(start(Some(ZIPS[0]), 2, &key_in(ZIPS[1])), "foreign");
    for cursor in [&[1u8][..], &[0, 0, 0, 0, 3, 1], &[0xff; 300], b"\x01\0\0\x02nonsense"] {
        assert_eq!(start(None, 2, cursor), "foreign", "{cursor:?}");
    }
    assert_eq!(start(None, 3, &[]), "behind");
}

/// A consumer that disconnects and discards anything received after its last position.
#[derive(Default)]
struct Reader {
    rows: BTreeMap<(Zip, String), Vec<u8>>,
    seqs: BTreeSet<u64>,
    last_of_zip: BTreeMap<Zip, u64>,
}

impl Reader {
    /// Reads the state phase during concurrent writes, reconnecting every few rows. Returns the
    /// sequence number from which to follow the log.
    fn read_state(&mut self, f: &mut Fixture, rng: &mut StdRng) -> Seq {
        let (mut seq, mut cursor) = (None, Vec::new());
        loop {
            let left = seq.map(|seq| PhasePosition { after: None, seq, cursor: &cursor });
            let mut phase = f.phase(left);
            assert_eq!(*seq.get_or_insert(phase.seq()), phase.seq());
            for _ in 0..rng.random_range(1..4) {
                f.random_entry(rng);
                let Some(found) = phase.next_rows(rng.random_range(1..200)).unwrap() else {
                    return phase.seq();
                };
                for row in found.rows {
                    assert!(self.seqs.insert(row.seq.0), "change {} delivered twice", row.seq);
                    put_row(&mut self.rows, &row);
                }
                assert!(
                    !found.passed.is_empty(),
                    "whatever a piece holds, it is behind the reader"
                );
                cursor = found.passed;
            }
        }
    }

    fn follow(&mut self, f: &Fixture, from: Seq, rng: &mut StdRng) {
        let mut position = from;
        loop {
            let changes = match f.read(position.0, rng.random_range(1..500)) {
                Reading::Changes(changes) => changes,
                Reading::Not(plan) => return assert_eq!(plan, CatchUpPlan::UpToDate),
            };
            for Followed { change, body, .. } in changes {
                assert_eq!(change.seq.0, position.0 + 1);
                position = change.seq;
                assert!(self.seqs.insert(change.seq.0), "change {} delivered twice", change.seq);
                let before = self.last_of_zip.insert(change.zip, change.seq.0);
                assert!(before.is_none_or(|before| before == change.prev.0));
                let key = (change.zip, change.id);
                match body {
                    Some(body) => self.rows.insert(key, body.frame.to_vec()),
                    None => self.rows.remove(&key),
                };
            }
        }
    }
}

#[test]
fn state_then_follow_delivers_every_change_once_and_ends_in_the_state_of_the_store() {
    for seed in 0..8 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut f = Fixture::new();
        (0..rng.random_range(0..40)).for_each(|_| f.random_entry(rng));
        let mut reader = Reader::default();
        let from = reader.read_state(&mut f, rng);
        (0..rng.random_range(0..40)).for_each(|_| f.random_entry(rng));
        reader.follow(&f, from, rng);
        assert_eq!(reader.rows, f.rows(), "seed {seed}");
    }
}

#[tokio::test]
async fn the_shared_log_is_followed_and_its_purge_is_not_held_back() {
    let mut f = Fixture::new();
    for i in 0..20 {
        f.entry(&[put("a", &i.to_string())]);
    }
    let config = LogConfig {
        identity: 7,
        segment_bytes: 16 * 1024,
        writer: WriterKind::Task,
        ..LogConfig::default()
    };
    let log = SharedLog::open(config, Arc::new(FaultyFiles::default())).unwrap();
    let group = log.group(ReplicaId(9), SHARD);
    let (sender, flushed) = oneshot::channel();
    let done = Box::new(move |result| drop(sender.send(result)));
    group.append(f.log.records.clone(), done).await;
    flushed.await.unwrap().unwrap();
    let read = |after| self::read(&f.store, &group, Seq(after), usize::MAX).unwrap();
    assert_eq!(read(5), f.read(5, usize::MAX));
    group.purge(1, 9).await.unwrap();
    assert_eq!(read(5), Reading::Not(CatchUpPlan::Gone { earliest: Seq(10) }));
    let Reading::Changes(changes) = read(10) else { panic!("the rest is there") };
    assert_eq!(seqs(&changes), (11..=20).collect::<Vec<u64>>());
}
