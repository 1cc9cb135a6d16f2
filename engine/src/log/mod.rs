//! The shared log, a segmented write-ahead log for the entries and votes of all Raft groups on a
//! node.
//!
//! # Design
//!
//! A log per group would need an fsync per group. Instead, a single writer performs group commit:
//! it writes all queued records as one *round*, calls fdatasync once and then notifies the
//! submitters. The log is independent of Raft; groups are identified by replica ID, and payloads
//! are opaque.
//!
//! Each segment starts with a checkpoint of every group's metadata, so older segments can be
//! deleted. A sealed segment ends with a footer that indexes its records, so recovery scans only
//! the last segment. Each group has an in-memory index of its entries and a cache of the newest
//! ones, called the tail.
//!
//! The cost of sharing is that an idle group can pin an old segment. Garbage collection therefore
//! re-appends the few remaining entries of a mostly unused segment.
//!
//! # Invariants
//!
//! - After a crash, the log holds a prefix of the submitted work that includes everything reported
//!   as synced.
//! - A round is written only after the previous one is synced, so only the last round can be torn.
//!   Recovery discards a torn round and reports earlier corruption as an error.
//! - A failed write or sync poisons the log. It is never retried, because the disk contents are
//!   then unknown.
//! - Segments are removed oldest first, and only when the synced state has no live entry in them.
//!
//! # Reading order
//!
//! 1. [`config`], [`error`], [`files`], [`direct`]: settings, errors and file I/O.
//! 2. [`layout`], [`event`], [`index`]: the record format, footers and the per-group index.
//! 3. [`group`], [`tail`], [`read`]: the per-group handle, cache and read path.
//! 4. [`queue`], [`writer`], [`segment`], [`spare`]: the write path.
//! 5. [`scan`], [`recover`], [`mark`]: recovery.
//! 6. [`shared`], [`collect`], [`metrics`]: the top-level handle, garbage collection and metrics.
//! 7. [`inspect`](fn@inspect): offline inspection.
//! 8. [`faults`]: fault injection for tests and simulation.
//!
//! The byte layout is described in `docs/internals/on-disk.md`.

mod collect;
pub mod config;
mod direct;
pub mod error;
mod event;
pub mod faults;
pub mod files;
pub mod fuzz;
mod group;
mod index;
mod inspect;
mod layout;
mod mark;
mod metrics;
mod queue;
mod read;
mod read_only;
mod recover;
mod scan;
mod scrub;
mod segment;
mod shared;
mod spare;
mod tail;
#[cfg(test)]
mod tests;
mod writer;

pub use collect::{Collected, HeldBack};
pub use config::{LogConfig, WriterKind};
pub use error::LogError;
pub use files::{File, Files, OsFiles};
pub use group::{EntryId, Flushed, GroupLog, GroupState, Record};
pub use inspect::{InspectedLog, InspectedRecord, LogEnd, inspect};
pub use metrics::LogCounters;
pub use read_only::ReadOnlyFiles;
pub use recover::Recovery;
pub use shared::SharedLog;
