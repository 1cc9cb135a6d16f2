//! The commands and RPCs that compare rows with registers. All require
//! [`Level::AGREEMENT`](crate::level::Level::AGREEMENT), and go to a shard's leader.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::row::Row;
use crate::{Digest, Revision, ShardId, Slot, TimeMs, Zip};

/// The most listings in a [`RealignListings`] request.
pub const DOUBTS_MAX: usize = 256;

/// The content of [`Repair::Realign`](crate::repair::Repair::Realign).
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Realignment {
    /// The listing ID.
    pub id: String,
    /// The register's revision before the rows were read, and whether it was unsettled. The command
    /// has no effect if either has changed.
    pub seen: (Revision, bool),
    /// The rows that were found.
    pub rows: Vec<(Zip, Row)>,
    /// The digest, summary and frame of the right row, if that must be written again.
    pub body: Option<(Digest, Vec<u8>, Vec<u8>)>,
    /// Whether the leader is not known to be damaged.
    pub is_intact: bool,
    /// See [`Doubted::deleted_at`].
    pub deleted_at: Option<TimeMs>,
}

/// A position among the rows and registers of all shards, which are ordered by slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct ComparisonCursor {
    /// The slot.
    pub slot: u16,
    /// The next key within it, which is opaque outside the store.
    pub key: Vec<u8>,
}

impl ComparisonCursor {
    /// Returns the start of the slot after `last`, if there is one.
    pub fn after(last: Slot) -> Option<ComparisonCursor> {
        Some(ComparisonCursor { slot: last.0.checked_add(1)?, key: Vec::new() })
    }
}

/// A listing whose rows may not agree with its register.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Doubted {
    /// The listing ID.
    pub id: String,
    /// A ZIP to examine besides those that the register knows.
    pub zip: Option<Zip>,
    /// The send time of a delete that the caller is delivering.
    pub deleted_at: Option<TimeMs>,
}

/// What is done about a listing whose rows and register differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Remedy {
    /// The store has the right state, and removes or renumbers the other rows.
    Corrected,
    /// The right state is lost or unknown, so the rows stay and the listing becomes a suspect.
    Suspect,
}

/// A listing whose rows and register differed.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Difference {
    /// The listing ID.
    pub id: String,
    /// What was done, or would be done.
    pub remedy: Remedy,
}

/// `POST /rpc/realign`: examines and repairs listings, and returns their [`Difference`]s.
#[derive(Clone, Debug, Encode, Decode)]
pub struct RealignListings {
    /// The shard of all the IDs.
    pub shard: ShardId,
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// Whether to change nothing.
    pub is_dry_run: bool,
    /// The listings.
    pub listings: Vec<Doubted>,
}

/// `POST /rpc/compare-rows`: examines and repairs one page, and returns a [`ComparedRows`].
#[derive(Clone, Debug, Encode, Decode)]
pub struct CompareRows {
    /// The shard of the cursor's slot.
    pub shard: ShardId,
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// Whether to change nothing.
    pub is_dry_run: bool,
    /// Where the page begins.
    pub cursor: ComparisonCursor,
}

/// The result of comparing some rows and registers, also in `POST /v1/cluster/compare-rows`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct ComparedRows {
    /// The number of live rows that were compared.
    pub rows: u64,
    /// The listings that differed.
    pub differences: Vec<Difference>,
    /// Where the comparison continues, possibly in another shard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<ComparisonCursor>,
}
