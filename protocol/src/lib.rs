//! Platbook's domain types, conflict resolution rules, messages and codecs. This crate performs no
//! I/O.
//!
//! Reading order:
//! 1. [`id`], [`zip`], [`slot`]: identifiers and hash partitioning.
//! 2. [`register`], [`version`], [`row`]: conflict resolution for a listing and its rows.
//! 3. [`command`]: everything that a shard can be asked to do. `command_codec`, [`codec`]: its
//!    bytes. [`op`]: lists of operations.
//! 4. [`coordination`], [`read_by_id`], [`conditional`]: the write and read protocols.
//!    [`vetting`]: the comparison of an upsert with the stored listing.
//!    [`late`]: the reports from which a consumer replays the history of a listing.
//! 5. [`time`], [`future`], [`correction`]: the limits on wrong clocks, and the recovery from them.
//!    [`repair`], [`fences`]: the commands that repair a shard, and those that stop stalled writes.
//!    [`agreement`]: the comparison of rows with their registers.
//! 6. [`map`], [`placement`], [`level`], [`lineage`]: the shard map, placement RPCs, format levels
//!    and split history. [`replication`]: whether every replica votes and is current.
//! 7. [`frame`], [`summary`]: a compressed listing, and the values that filters match.
//! 8. [`token`], [`follow`], [`records`]: resume tokens and the internal and public change stream
//!    formats. [`history`]: how a position is recognised after a rewind.
//! 9. [`group`], [`checkpoint`], [`backup`]: consumer groups, the progress of a feed's programs,
//!    and the export and import of ordering state.
//! 10. [`rpc`], [`bundle`], [`problem`], [`loopback`], [`trace`]: RPC messages, error codes,
//!     loopback detection and trace context. [`status`]: the JSON status of the cluster.
//! 11. [`backoff`]: retry delays.
//! 12. [`oracle`], [`planted`]: a reference model and feature-gated bug injection for tests.

pub mod agreement;
pub mod backoff;
pub mod backup;
pub mod bundle;
pub mod checkpoint;
pub mod codec;
pub mod command;
mod command_codec;
pub mod conditional;
pub mod coordination;
pub mod correction;
pub mod fences;
pub mod follow;
pub mod frame;
pub mod future;
pub mod group;
pub mod history;
pub mod id;
pub mod late;
pub mod level;
pub mod lineage;
pub mod loopback;
pub mod map;
pub mod mapped;
pub mod op;
pub mod oracle;
pub mod ordering;
pub mod placement;
pub mod planted;
pub mod problem;
pub mod read_by_id;
pub mod records;
pub mod register;
pub mod repair;
pub mod replication;
pub mod row;
pub mod rpc;
pub mod slot;
pub mod status;
pub mod summary;
pub mod time;
pub mod token;
pub mod trace;
pub mod version;
pub mod vetting;
pub mod zip;

pub use id::{Digest, ListingId, NodeId, ReplicaId, Revision, Seq, ShardId, TimeMs};
pub use slot::{Slot, SlotRange};
pub use zip::Zip;

/// Largest listing, as sent, in bytes.
pub const LISTING_BYTES_MAX: usize = 1 << 20;
