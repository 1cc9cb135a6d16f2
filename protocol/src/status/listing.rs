//! The state of one listing ID in the store and in the services.

use serde::{Deserialize, Serialize};

use super::json::decimal_or_null;
use crate::TimeMs;

/// The response of `GET /v1/explain/{id}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Explanation {
    /// The listing ID.
    pub id: String,
    /// The first that applies of `suspect`, `live`, `deleted`, `quarantined` and `unknown`.
    pub state: String,
    /// Whether an upsert has won. A suspect may be either live or deleted.
    pub live: bool,
    /// The explanation in English. The wording may change between releases.
    pub sentences: Vec<String>,
    /// Whether `modified`, `sent` and `deleted` are sequence numbers instead of times.
    pub sequenced: bool,
    /// The revision of the last change, or `None` if the listing has never been live.
    #[serde(with = "decimal_or_null")]
    pub revision: Option<u64>,
    /// The revision that a read returns. It is older or absent while a write is incomplete.
    #[serde(with = "decimal_or_null")]
    pub readable_revision: Option<u64>,
    /// The provider's modification time of the greatest upsert.
    #[serde(deserialize_with = "Option::deserialize")]
    pub modified: Option<TimeMs>,
    /// When that upsert was sent.
    #[serde(deserialize_with = "Option::deserialize")]
    pub sent: Option<TimeMs>,
    /// When the latest delete was sent.
    #[serde(deserialize_with = "Option::deserialize")]
    pub deleted: Option<TimeMs>,
    /// Why the ID is a suspect, as in `GET /v1/suspects`.
    #[serde(deserialize_with = "Option::deserialize")]
    pub suspect: Option<String>,
    /// Why the listing is hidden from the public, such as `opt_out`.
    #[serde(deserialize_with = "Option::deserialize")]
    pub hidden: Option<String>,
    /// Whether the listing has the status of an offer.
    pub offer: bool,
    /// The IDs of the newest quarantined messages that name the listing, up to ten.
    pub quarantined: Vec<String>,
    /// Whether the whole quarantine could be searched before the deadline.
    pub quarantine_searched: bool,
}

/// The response of `GET /v1/search/revisions/{id}` and `GET /v1/comps/revisions/{id}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldRevision {
    /// The revision of the service's copy, or `None` if it has none.
    #[serde(with = "decimal_or_null")]
    pub revision: Option<u64>,
}
