//! The events of a change stream.

use platbook_protocol::late::{LateReport, Origin, Rule};
use platbook_protocol::summary::Summary;
use platbook_protocol::{ListingId, Revision, Seq, ShardId, TimeMs, Zip};
use serde::{Deserialize, Serialize};

use crate::listing::{LazyListing, Listing};

/// One event of a change stream.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Event {
    /// A listing was added to, updated in or removed from a ZIP.
    Change(Box<Change>),
    /// A snapshot of the current state begins, and lasts until [`Event::StateEnd`].
    ///
    /// This happens on the first start and when the next changes are no longer retained. Any
    /// listing that the consumer holds and that the snapshot omits no longer exists.
    StateBegin,
    /// A snapshot of one shard begins, and lasts until [`Event::ShardEnd`]. Any listing of this
    /// shard that the snapshot omits no longer exists. Only group members receive this event.
    ShardBegin {
        /// The shard.
        shard: ShardId,
    },
    /// The snapshot of a shard is complete. It may have been delivered to several members in turn.
    /// Only group members receive this event.
    ShardEnd {
        /// The shard.
        shard: ShardId,
    },
    /// The snapshot is complete, and live changes follow.
    StateEnd {
        /// Whether this stream delivered the entire snapshot, starting at [`Event::StateBegin`]. If
        /// not, an earlier stream delivered the first part.
        is_whole: bool,
    },
    /// All changes up to this time have been delivered.
    Resolved {
        /// The time according to the store's clock.
        at: TimeMs,
    },
    /// All changes in a shard up to this time have been delivered.
    ShardResolved {
        /// The shard.
        shard: ShardId,
        /// The time according to the store's clock.
        at: TimeMs,
    },
    /// The consumer is close to the shard's oldest retained change. If it falls further behind, it
    /// resyncs from the current state or, with [`super::ChangesBuilder::history`], fails.
    TrimmingSoon {
        /// The shard.
        shard: ShardId,
    },
    /// The log no longer retains a range of changes. Their net effect follows as state rows,
    /// including deletes, so a copy stays correct but intermediate versions are lost. The event is
    /// repeated if the stream reconnects before the last of these rows.
    CatchUp {
        /// The shard.
        shard: ShardId,
        /// The first change that is not delivered.
        first: Seq,
        /// The last change that is not delivered.
        last: Seq,
    },
    /// Messages that belong to a listing's history, but not to its present. Only consumers that
    /// ask for them receive this event.
    #[doc(hidden)]
    Late(Box<Late>),
    /// The position has advanced past events that the consumer did not ask for. Only group members
    /// receive this event.
    #[doc(hidden)]
    Skipped,
}

/// A report of late messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Late {
    /// The shard of the listing's ID.
    pub shard: ShardId,
    /// The sequence number within that shard.
    pub seq: Seq,
    /// The listing's ID.
    pub id: ListingId,
    /// The time at which the store made the report.
    pub at: TimeMs,
    /// The store's settings at that time.
    pub rule: Rule,
    /// The messages.
    pub report: LateReport,
    /// The body of the late message, unless it is a delete or a change has the same body.
    pub listing: Option<Listing>,
}

/// A change to a listing within a ZIP.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Change {
    /// The shard of the ZIP.
    pub shard: ShardId,
    /// The sequence number within the shard. Filtered changes and late messages take numbers too.
    pub seq: Seq,
    /// The operation.
    pub what: ChangeOp,
    /// The listing's id.
    pub id: ListingId,
    /// The ZIP.
    pub zip: Zip,
    /// The listing's revision after the change.
    pub revision: Revision,
    /// The time at which the store accepted the change.
    pub at: TimeMs,
    /// The summary before the change. `None` for a new listing and for snapshot rows.
    pub before: Option<ListingSummary>,
    /// The summary after the change. `None` if the listing was removed or the stream selects
    /// fields.
    pub after: Option<ListingSummary>,
    /// The names of the summary fields that changed.
    pub changed: Vec<String>,
    /// The sequence number of the previous change in the same ZIP, or 0 if there is none.
    pub prev: Seq,
    /// The change's effect on the filtered set, or `None` if the stream has no filter.
    pub passage: Option<FilterTransition>,
    /// Whether this is a row of current state rather than a logged change. Such rows, including
    /// deletes, also replace changes that are no longer retained.
    pub is_state: bool,
    /// The message that caused the change, if it is known and the consumer asked for late messages.
    #[doc(hidden)]
    pub origin: Option<Origin>,
}

/// The operation applied to a listing in a ZIP.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChangeOp {
    /// The listing was created or updated. The body is `None` if the stream omits bodies.
    Upsert(Option<Listing>),
    /// The listing was deleted.
    Delete,
    /// The listing moved to another ZIP.
    ///
    /// An upsert with the same revision is delivered for the new ZIP, either before or after this
    /// event. A consumer that keys listings by ID must let an upsert win over a removal with the
    /// same revision, but not over one with a higher revision.
    MovedTo(Zip),
    /// The listing was created or updated, and has not been decompressed. Only a stream made with
    /// [`ChangesBuilder::lazy`](super::ChangesBuilder::lazy) delivers this.
    LazyUpsert(LazyListing),
}

/// A change's effect on the set of listings that match a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum FilterTransition {
    /// It did not match before, and does now.
    Enter,
    /// It matched before, and still does.
    Update,
    /// It no longer matches, and the consumer should treat it as removed.
    Leave,
}

/// The summary fields that are stored alongside a listing. Serializes as in the HTTP API.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ListingSummary {
    /// Price in whole currency units.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub price: Option<u64>,
    /// Status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<String>,
    /// Property type.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub property_type: Option<String>,
    /// Bedrooms.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub beds: Option<u16>,
    /// Bathrooms.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub baths: Option<f64>,
    /// Living area.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub area: Option<u32>,
    /// Latitude in degrees north.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lat: Option<f64>,
    /// Longitude in degrees east.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lon: Option<f64>,
}

impl From<Summary<'_>> for ListingSummary {
    fn from(found: Summary<'_>) -> ListingSummary {
        ListingSummary {
            price: found.price,
            status: found.status.map(str::to_string),
            property_type: found.property_type.map(str::to_string),
            beds: found.beds,
            baths: found.baths(),
            area: found.area,
            lat: found.latitude(),
            lon: found.longitude(),
        }
    }
}
