//! Tests of the store as a whole. Encodings and rules are tested in their modules.

mod agreement;
mod apply;
mod backup;
mod capture;
mod checkpoints;
mod contents;
mod feed;
mod future;
mod groups;
mod headcount;
mod history;
mod lists;
mod memtables;
mod metadata;
mod model;
mod non_blocking;
mod ordering_cache;
mod outcomes;
mod recovery;
mod repairs;
mod rescan;
mod salvage;
mod scan;
mod scrub;
mod snapshot;
mod split;
mod sweep;
mod system;
mod usage;

use bytes::Bytes;
use platbook_protocol::command::{
    Command, Header, Operation, Outcome, Split, Submission, SystemOperation,
};
use platbook_protocol::history::Era;
use platbook_protocol::level::Level;
use platbook_protocol::op::{Body, OpList, Stamp};
use platbook_protocol::register::{Admission, Message, Recreate, Upsert, Version};
use platbook_protocol::{Digest, ReplicaId, Revision, ShardId, Slot, SlotRange, TimeMs, Zip};
use tempfile::TempDir;

use super::{Entry, EntryBody, Position, Reply, ShardStore, Store, StoreConfig};

const SHARD: ShardId = ShardId(3);
const REPLICA: ReplicaId = ReplicaId(9);
const ALL: SlotRange = SlotRange { first: Slot(0), last: Slot(u16::MAX) };
const ZIP_A: Zip = Zip::Code(*b"94110");
const ZIP_B: Zip = Zip::Code(*b"10001");
const MINUTE: u64 = 60 * 1000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
/// The test clock, which is large enough that subtracting a retention period cannot underflow.
const NOW: u64 = 1_000 * DAY;

/// Sizes of the ordering cache: none, about one key per partition, and room for every key.
const CACHES: [u64; 3] = [0, 4 << 10, 8 << 20];

/// Encodes a batch for a cluster at `level`.
fn batch_at(level: u32, era: u32, stamp: Stamp, list: &OpList) -> EntryBody {
    let header = Header { level: Level(level), stamp, marker_retention_ms: DAY, era: Era(era) };
    EntryBody::Command(header.encode_batch(&[list.bytes()]))
}

/// Encodes a batch of the first era whose sweeps retain delete markers for `marker_retention_ms`.
fn batch(level: u32, stamp: Stamp, marker_retention_ms: u64, list: &OpList) -> Bytes {
    let header = Header { level: Level(level), stamp, marker_retention_ms, era: Era::default() };
    header.encode_batch(&[list.bytes()])
}

fn system_body(operation: SystemOperation) -> EntryBody {
    EntryBody::Command(Command::System(operation).encode())
}

fn config(dir: &TempDir) -> StoreConfig {
    StoreConfig {
        block_cache_bytes: 8 << 20,
        memtable_bytes: 8 << 20,
        background_jobs_max: 2,
        ..StoreConfig::at(dir.path())
    }
}

fn stamp(clock: u64) -> Stamp {
    Stamp {
        clock: TimeMs(clock),
        skew_ms: 5 * MINUTE,
        recreate: Recreate::BothClocks,
        tombstone_retention_ms: 60 * DAY,
    }
}

fn ops_body(clock: u64, ops: &[Operation<'_>]) -> EntryBody {
    let mut list = OpList::default();
    for op in ops {
        list.push(op);
    }
    EntryBody::Command(batch(1, stamp(clock), 0, &list))
}

/// A store with one shard that owns every slot, and the log entries applied to it.
struct Fixture {
    dir: TempDir,
    store: Store,
    shard: ShardStore,
    log: Vec<Entry>,
}

impl Fixture {
    fn new() -> Fixture {
        Fixture::of(SHARD, Some(ALL))
    }

    fn of(shard: ShardId, slots: Option<SlotRange>) -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(config(&dir)).unwrap();
        let shard = store.shard(shard, slots, REPLICA).unwrap();
        Fixture { dir, store, shard, log: Vec::new() }.with_cache(CACHES[2])
    }

    fn with_cache(self, bytes: u64) -> Fixture {
        self.store.limit_ordering_cache(bytes);
        self
    }

    fn push(&mut self, body: EntryBody) -> Reply {
        let position = Position { term: 1, index: self.log.len() as u64 };
        let entry = Entry { position, body };
        self.log.push(entry.clone());
        let mut applied = self.shard.apply(&[entry]).unwrap();
        assert_eq!(applied.len(), 1);
        applied.remove(0)
    }

    /// Applies the operations as one entry.
    fn ops(&mut self, clock: u64, ops: &[Operation<'_>]) -> Vec<Outcome> {
        match self.push(ops_body(clock, ops)) {
            Reply::Outcomes(outcomes) => outcomes,
            other => panic!("operations answered by {other:?}"),
        }
    }

    fn op(&mut self, clock: u64, op: Operation<'_>) -> Outcome {
        self.ops(clock, &[op]).remove(0)
    }

    fn hash(&self) -> u128 {
        contents::assert_sound(&self.shard);
        self.shard.content_hash().unwrap().1
    }
}

fn digest(body: &[u8]) -> Digest {
    Digest(blake3::hash(body).as_bytes()[..16].try_into().unwrap())
}

fn upsert(zip: Zip, sent: u64, body: &[u8]) -> Message {
    let version = Version {
        modified: TimeMs(sent),
        sent: TimeMs(sent),
        digest: digest(body),
        zoneless: false,
    };
    Message::Upsert(Upsert { version, zip })
}

fn admission(message: Message) -> Admission {
    let queued_at = message.sent();
    Admission { message, queued_at, floor: Revision(0), if_match: None, keep_body: false }
}

fn admit(id: &str, message: Message) -> Operation<'_> {
    Operation::Admit(Submission::new(id, admission(message), None))
}

fn write<'a>(id: &'a str, zip: Zip, revision: u64, frame: &'a [u8]) -> Operation<'a> {
    let body = Body { summary: b"summary", frame };
    Operation::Write {
        id,
        zip,
        revision: Revision(revision),
        digest: digest(frame),
        body,
        cause: None,
    }
}

fn erase(id: &str, zip: Zip, revision: u64) -> Operation<'_> {
    Operation::Erase { id, zip, revision: Revision(revision), moved_to: None, cause: None }
}

/// Revision of a decision at this clock.
fn at(clock: u64) -> u64 {
    Revision::at(TimeMs(clock)).0
}
