//! The export and import of ordering state, which is the registers and the quarantine.
//!
//! The change stream carries only rows. A backup reads the ordering state separately, in pages: a
//! scan of each shard, followed by the shard's journal of updates. A register is the maximum of the
//! messages that it has received, so a restore rebuilds it by [replaying](Replay) its greatest
//! delete and upsert through the ordinary write protocol.
//!
//! The JSON form of [`OrderingRecord`] and [`OrderingCursor`] is stored in backups.

mod json;
mod restore;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

pub use self::restore::{
    Rejection, Replay, RestoreBatch, RestorePoint, RestoreState, RestoreStatus, RestoredListing,
};
use crate::register::{Register, Upsert};
use crate::rpc::QuarantineRecord;
use crate::{Revision, ShardId, Slot, TimeMs};

/// The fields of a register that determine its future decisions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct SavedRegister {
    /// The revision of the last decision, which identifies the matching row.
    #[serde(with = "json::revision")]
    pub revision: Revision,
    /// Whether the listing exists.
    pub alive: bool,
    /// The greatest upsert.
    #[serde(with = "json::upsert")]
    pub upsert: Option<Upsert>,
    /// The greatest delete.
    pub delete: Option<TimeMs>,
}

impl SavedRegister {
    /// Returns what a backup keeps of a register.
    pub fn of(register: &Register) -> SavedRegister {
        let Register { revision, alive, upsert, delete, .. } = *register;
        SavedRegister { revision, alive, upsert, delete }
    }
}

/// A quarantined message with a lossless JSON form.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct SavedMessage(#[serde(with = "json::Message")] pub QuarantineRecord);

/// An update of the ordering state. It replaces all earlier records with the same key.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OrderingRecord {
    /// A scan begins. It replaces all earlier records of these slots.
    Reset {
        /// The first slot.
        first: u16,
        /// The last slot, inclusive.
        last: u16,
    },
    /// The new state of a register.
    Register {
        /// The leader's clock, or 0 in a scan.
        at: TimeMs,
        /// The listing ID.
        id: String,
        /// `None` if the register has expired.
        state: Option<SavedRegister>,
    },
    /// The new state of a quarantine entry.
    Quarantine {
        /// The leader's clock, or 0 in a scan.
        at: TimeMs,
        /// The message ID.
        id: String,
        /// `None` if the message was removed.
        message: Option<SavedMessage>,
    },
}

/// A reader's position in the ordering state of a slot range.
///
/// A shard keeps its first slot when it splits, so `first` identifies the shard to read. If that
/// shard owns only a part of the range, it eventually returns a second cursor for the remainder.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct OrderingCursor {
    /// The first slot.
    pub first: u16,
    /// The last slot, inclusive.
    pub last: u16,
    /// The next log index to read from the journal, or `None` to start with a scan.
    pub index: Option<u64>,
    /// The key at which an unfinished scan continues.
    pub scan: Option<Vec<u8>>,
}

impl OrderingCursor {
    /// Returns a cursor that starts with a scan of the slots `first..=last`.
    pub fn start(first: u16, last: u16) -> OrderingCursor {
        OrderingCursor { first, last, index: None, scan: None }
    }

    /// Returns whether `slot` is in the cursor's range.
    pub fn contains(&self, slot: Slot) -> bool {
        (self.first..=self.last).contains(&slot.0)
    }
}

/// The records that follow a cursor.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct OrderingPage {
    /// The records, in order.
    pub records: Vec<OrderingRecord>,
    /// Whether the records come from a scan, which omits intermediate states.
    pub is_scan: bool,
    /// Whether the next page is available immediately.
    pub has_more: bool,
    /// The position after the records.
    pub next: OrderingCursor,
    /// A cursor for the requested slots that `next` no longer covers.
    pub remainder: Option<OrderingCursor>,
}

/// `POST /rpc/ordering-page`: returns an [`OrderingPage`] from a linearizable read.
#[derive(Clone, Debug, Encode, Decode)]
pub struct ReadOrderingPage {
    /// The shard that begins at the cursor's first slot.
    pub shard: ShardId,
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// The position.
    pub cursor: OrderingCursor,
}

/// The response to `POST /v1/backup/ordering`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OrderingExport {
    /// `CLUSTER-INCARNATION`. Cursors are valid only in the cluster that issued them.
    pub cluster: String,
    /// Whether the registers hold sequence numbers instead of times.
    pub sequenced: bool,
    /// The page.
    pub page: OrderingPage,
}
