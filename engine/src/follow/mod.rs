//! Reads a shard's change stream.
//!
//! # Design
//!
//! The stream is not stored separately. When the store applies a log entry, it writes a small
//! *effects* record in the same atomic batch, which lists the rows that changed. The listing bodies
//! stay in the Raft log. [`RetainedChanges::plan`] decides whether a position can be served, and
//! `events` joins the effects with their log entries.
//!
//! The engine keeps no state for individual consumers, and they do not delay log purging. Only a
//! consumer group extends retention, within the limits of its lease (see [`held_from`]).
//!
//! # Invariants
//!
//! - Sequence numbers are consecutive within a shard. They are assigned deterministically when
//!   entries are applied, so a consumer can resume on any replica that retains its position.
//! - Only committed and applied changes are visible.
//! - A read never skips a change. If the next change has been purged, even during the read, the
//!   consumer receives `Gone`.

mod backlog;
pub mod events;
mod plan;
#[cfg(test)]
mod tests;

use std::ops::Range;

use bytes::Bytes;
use platbook_protocol::{Seq, ShardId, TimeMs};

pub use self::backlog::{Backlog, backlog, held_from};
pub use self::plan::{CatchUpPlan, RetainedChanges};
use crate::error::StoreError;
use crate::log::{GroupLog, LogError, Record};
use crate::store::{Change, ShardStore};

/// The view of a shard's log that the change stream needs.
pub trait Entries {
    /// The first index that was not purged.
    fn first(&self) -> u64;

    /// Reads the retained records in `range`, up to `bytes_max` bytes of payload. Returns at least
    /// one record if any exists.
    fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Record>, LogError>;
}

impl Entries for GroupLog {
    fn first(&self) -> u64 {
        self.state().purged.map_or(0, |(_, index)| index + 1)
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Record>, LogError> {
        GroupLog::read(self, range, bytes_max)
    }
}

/// A change joined with the data from its log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Followed {
    /// The proposer's clock.
    pub clock: TimeMs,
    /// The change.
    pub change: Change,
    /// The new row body, or `None` if the listing was deleted or moved out of the ZIP.
    pub body: Option<FollowedBody>,
}

/// A row body. Its fields are slices of the log entry and keep that entry in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowedBody {
    /// Encoded summary.
    pub summary: Bytes,
    /// Compressed listing.
    pub frame: Bytes,
}

/// An error from reading the change stream.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The log failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A log entry does not match its effects record.
    #[error("entry {index} of shard {shard} does not match its effects record")]
    Mismatch {
        /// The shard.
        shard: ShardId,
        /// Log index.
        index: u64,
    },
}

/// Returns the range of changes that this replica retains.
pub fn retained_changes(
    store: &ShardStore,
    entries: &impl Entries,
) -> Result<RetainedChanges, StoreError> {
    // Read this first, so that the effects read below include every change up to `newest`.
    let newest = store.applied().seq;
    let oldest = store.first_change(entries.first())?;
    Ok(RetainedChanges { oldest: oldest.unwrap_or(Seq(newest.0 + 1)), newest })
}
