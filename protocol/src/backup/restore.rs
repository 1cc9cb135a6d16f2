//! The rule that rebuilds a register from a backup, and the messages of a restore.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{SavedMessage, SavedRegister, json};
use crate::map::ShardMap;
use crate::register::{Upsert, Version};
use crate::{Digest, Revision, TimeMs};

/// The messages that rebuild a register. The delete is delivered first, so that the upsert of a
/// deleted listing needs no body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replay {
    /// The greatest delete.
    pub delete: Option<TimeMs>,
    /// The greatest upsert.
    #[serde(default, with = "json::upsert")]
    pub upsert: Option<Upsert>,
    /// Whether the listing is known to be the body of `upsert`.
    #[serde(default)]
    pub has_own_body: bool,
}

impl SavedRegister {
    /// Returns the messages to replay, given the revision of the latest row if that row is live.
    /// The row is restored only if the register is alive.
    pub fn replay(&self, row: Option<Revision>) -> Replay {
        // A creation without a row was never acknowledged. Its redelivery must create the listing.
        let upsert = self.upsert.filter(|_| !self.alive || row.is_some());
        Replay { delete: self.delete, upsert, has_own_body: row == Some(self.revision) }
    }
}

impl Replay {
    /// Returns the upsert under which a listing is restored. `parsed` is derived from its body.
    ///
    /// If the backup was cut between a decision and its row, the body belongs to another version.
    /// It then gets the lowest digest: older messages still lose, and the redelivery of the
    /// interrupted write replaces it.
    pub fn upsert_for(&self, parsed: Upsert) -> Upsert {
        let Some(saved) = self.upsert else { return parsed };
        if self.has_own_body || saved.version.digest == parsed.version.digest {
            return saved;
        }
        Upsert { version: Version { digest: Digest::default(), ..saved.version }, zip: parsed.zip }
    }
}

/// A listing or a tombstone to restore.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RestoredListing {
    /// The listing ID.
    pub id: String,
    /// The ordering state.
    pub replay: Replay,
    /// The send time or sequence number of a listing whose `replay` has no upsert.
    #[serde(default)]
    pub sent: TimeMs,
    /// The body, or `None` if the listing is deleted.
    pub listing: Option<Box<RawValue>>,
}

/// The request body of `POST /v1/restore/batch`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RestoreBatch {
    /// Listings and tombstones.
    #[serde(deserialize_with = "json::bounded")]
    pub listings: Vec<RestoredListing>,
    /// Quarantined messages with their IDs.
    #[serde(deserialize_with = "json::bounded")]
    pub quarantine: Vec<(String, SavedMessage)>,
}

impl RestoreBatch {
    /// The maximum number of listings, and of messages, in a batch.
    pub const RECORDS_MAX: usize = 1_000;

    /// Returns the number of listings and messages.
    pub fn records(&self) -> usize {
        self.listings.len() + self.quarantine.len()
    }
}

/// A record of a batch that the cluster cannot store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Rejection {
    /// The record's position in the batch, counting listings first.
    pub index: usize,
    /// The reason.
    pub detail: String,
}

/// The state of a cluster with respect to restores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreState {
    /// The cluster has no listings and has not been restored.
    Empty,
    /// A restore has begun and has not finished.
    Restoring,
    /// The cluster has listings or has been restored.
    Serving,
}

/// The response to `GET /v1/restore`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RestoreStatus {
    /// The state.
    pub state: RestoreState,
    /// Whether the cluster has any listings.
    pub has_listings: bool,
    /// Whether the cluster orders messages by sequence number.
    pub sequenced: bool,
    /// The resume token at the end of the restore, if this cluster was restored.
    pub token: Option<String>,
}

/// `POST /rpc/restore-point`: returns the current map and the resume token at the end of the last
/// restore, as `(ShardMap, Option<String>)`. Sent to the system shard's leader.
#[derive(Clone, Debug, Encode, Decode)]
pub struct RestorePoint {
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// A token to store first.
    pub put: Option<String>,
}

impl ShardMap {
    /// Returns whether a restore is in progress. Incarnations start at 1, and a restore increments
    /// the incarnation both when it begins and when it finishes.
    pub fn is_restoring(&self) -> bool {
        self.incarnation.is_multiple_of(2)
    }
}
