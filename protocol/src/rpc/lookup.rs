//! Point reads for administrators.

use bincode::{Decode, Encode};

use crate::register::{SuspectReason, Upsert};
use crate::{Revision, ShardId, TimeMs};

/// `POST /rpc/explain` returns the [`Winners`] of a listing ID, and `POST /rpc/quarantined` the
/// optional [`QuarantineRecord`](super::QuarantineRecord) of a message ID.
#[derive(Clone, Debug, Encode, Decode)]
pub struct LookUp {
    /// The shard of the key.
    pub shard: ShardId,
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// The listing ID or message ID.
    pub key: String,
}

/// The messages that decide the state of a listing. The default represents an unknown ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Winners {
    /// The greatest upsert.
    pub upsert: Option<Upsert>,
    /// The greatest delete.
    pub delete: Option<TimeMs>,
    /// Whether the upsert wins.
    pub alive: bool,
    /// The revision of the last decision, or `None` if the listing has never been live.
    pub revision: Option<Revision>,
    /// Why and since when the ID is a suspect.
    pub suspect: Option<(SuspectReason, TimeMs)>,
}
