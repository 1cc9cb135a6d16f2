//! The state store: one RocksDB instance per node, shared by all its shards.
//!
//! A shard's state is built by applying log entries. Each batch is written atomically with its last
//! log position. Writes are not synced: after a crash the log is replayed from
//! [`ShardStore::flushed`], so the log must retain every later entry.
//!
//! Reading order:
//! 1. `key`, `layout`, `value/`: the on-disk format.
//! 2. `apply/`: the state machine.
//! 3. `shard`, `scan`, `consumer_groups`: point reads, scans and consumer offsets.
//! 4. `changes`, `phase`: effects records and resumable row scans for the change stream.
//!    `journal`: the export of ordering state for backups. `eras`: the identity of the history.
//! 5. `stream`, `snapshot`, `install`: snapshot transfer between replicas.
//! 6. `split`, `salvage`: shard splits, and recovery from quorum loss.
//! 7. `db`, `compaction`: the RocksDB wrapper and its tuning. `ordering_cache`, `prefetch`,
//!    `working_set`: how a batch avoids and combines lookups.
//! 8. `capture`, `usage`: hashes for comparing replicas, and the space of deleted listings.
//!    `census`, `headcount`: the numbers of listings and suspects.
//! 9. `contents/`: the count and hash by which a replica checks itself.
//!    `agreement`: the reads that compare rows with registers.

mod agreement;
mod apply;
mod capture;
mod census;
mod changes;
mod checkpoints;
mod command_sum;
mod compaction;
mod config;
mod consumer_groups;
mod contents;
mod db;
mod eras;
pub mod fuzz;
mod headcount;
mod inspect;
mod install;
mod journal;
mod key;
mod layout;
mod lists;
mod node;
mod options;
mod ordering_cache;
mod phase;
mod prefetch;
mod ranges;
mod salvage;
mod scan;
mod scrub;
mod shard;
mod silent_loss;
mod snapshot;
mod split;
mod stream;
#[cfg(test)]
mod tests;
mod usage;
mod value;
mod working_set;

use bytes::Bytes;
use platbook_protocol::command::{Command, Outcome};
use platbook_protocol::{Revision, Seq, TimeMs};

pub use agreement::{ComparisonPage, DueComparison, Expectation};
pub use apply::{QUARANTINE_BYTES_MAX, QUARANTINE_COUNT_MAX};
pub use capture::{Capture, RangeHash};
pub use command_sum::{AppliedCommands, CommandSum};
pub use compaction::Compaction;
pub use config::StoreConfig;
pub use contents::check::Check;
pub use contents::condemned::Condemned;
pub use contents::doubt::Doubt;
pub use db::{DatabaseError, MayWait};
pub use headcount::Headcount;
pub use inspect::{InspectedId, InspectedKey, Inspection, KeyTotals};
pub use install::{Installed, Installer};
pub use layout::LayoutError;
pub use lists::{HeldBody, Unsettled};
pub use node::{Counters, Store};
pub use ordering_cache::OrderingCacheUsage;
pub use phase::{PhaseContent, PhasePosition, PhaseRow, PhaseRows, PhaseStart, StatePhase};
pub use salvage::{ForkKind, SalvageReport, SalvagedShard, ShardSource};
pub use scan::{Keep, RowScan};
pub use scrub::Scrubbed;
pub use shard::{Lookup, ShardStore};
pub use snapshot::ShardSnapshot;
pub use stream::StreamError;
pub use usage::SlotUsage;
pub(crate) use value::effects::{Effect, EffectsRecord};
pub use value::unconfirmed::Unconfirmed;
pub use value::{Change, Effects};

use crate::system::SystemAnswer;

/// A position in a shard's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// Term of the leader that wrote the entry.
    pub term: u64,
    /// Its index.
    pub index: u64,
}

/// A committed log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The entry's position. Entries must be applied consecutively.
    pub position: Position,
    /// The entry's content.
    pub body: EntryBody,
}

impl Entry {
    /// Whether it splits the shard.
    fn is_split(&self) -> bool {
        matches!(&self.body, EntryBody::Command(payload) if Command::is_split(payload))
    }
}

/// The content of a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryBody {
    /// The no-op entry with which a new leader starts its term.
    Blank,
    /// A Raft membership, opaque to the store.
    Membership(Bytes),
    /// An encoded command.
    Command(Bytes),
}

/// The result of applying an [`Entry`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The result of a blank or membership entry.
    Blank,
    /// One outcome for each operation or repair.
    Outcomes(Vec<Outcome>),
    /// The result of a system command.
    System(Box<SystemAnswer>),
    /// The result of a split: `true` if this entry performed it, `false` if it was a duplicate.
    Split(bool),
}

/// A shard's metadata as of the last applied entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedState {
    /// Last applied entry.
    pub position: Option<Position>,
    /// The last membership entry and its log position.
    pub membership: Option<(Option<Position>, Bytes)>,
    /// The sequence number of the last change.
    pub seq: Seq,
    /// Writes with a lower revision expire.
    pub horizon: Revision,
    /// Greatest revision of a collected register.
    pub floor: Revision,
    /// Messages for unknown IDs are rejected if they were queued before this time.
    pub register_horizon: TimeMs,
    /// Messages in the quarantine.
    pub quarantine_count: u64,
    /// Bytes of their ids and records.
    pub quarantine_bytes: u64,
    /// Newest dictionary (system shard); 0 before the first.
    pub dictionary: u32,
}
