//! What the replay needs to know about a row of `listing_changes`.

use std::collections::BTreeMap;

use arrow_array::cast::AsArray;
use arrow_array::types::{Int64Type, TimestampMicrosecondType};
use arrow_array::{Array, RecordBatch};
use platbook_protocol::TimeMs;
use platbook_protocol::late::Origin;

use super::record::Record;
use crate::changes::{CHANGED_AT, EFFECTIVE_AT, ORIGIN, REASON, Reason, digest};
use crate::listing::{HIDDEN, street_address, visibility};
use crate::month::Month;
use crate::origin;

/// An operation on a listing in one ZIP, without its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action<'a> {
    Upsert,
    Delete,
    MovedTo(&'a str),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Fact<'a> {
    /// The index of the batch, and of the row in it.
    pub(crate) place: (usize, usize),
    pub(crate) zip: &'a str,
    pub(crate) id: &'a str,
    pub(crate) revision: u64,
    pub(crate) month: Month,
    pub(crate) action: Action<'a>,
    pub(crate) reason: Reason,
    /// When the row takes effect, unless another message contradicts it.
    pub(crate) at: TimeMs,
    pub(crate) has_send_time: bool,
    pub(crate) origin: Option<Origin>,
    /// The provider's sequence number. An archived row can have one, although it has no origin.
    pub(crate) sequence: Option<u64>,
    /// Whether the first snapshot of a replacing cluster has contradicted the tables with this row.
    pub(crate) is_restored: bool,
    /// The hash of the body, from the column `digest`.
    pub(crate) content: i64,
    pub(crate) modified: Option<TimeMs>,
    pub(crate) terms: Terms,
}

/// The values of a version that cause events, and that tell a fragment from a whole listing.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Terms {
    price: Option<i64>,
    /// The hash of the status.
    status: Option<i64>,
    /// 0 if the version is public, 1 if its address is withheld, and 2 if it is hidden.
    restriction: u8,
    has_address: bool,
    /// Whether the body states no status. A row does not show that, because a price implies one.
    omits_status: bool,
}

impl Terms {
    fn new(price: Option<i64>, [status, visibility, address]: [Option<&str>; 3]) -> Terms {
        let restriction = match visibility {
            None | Some("public") => 0,
            Some(HIDDEN) => 2,
            Some(_) => 1,
        };
        let status = status.map(|name| digest(name.as_bytes()));
        Terms { price, status, restriction, has_address: address.is_some(), omits_status: false }
    }

    pub(super) fn of(body: &[u8]) -> Terms {
        let listing = platbook_listing::read(body);
        let price = listing.list_price().and_then(|price| price.try_into().ok());
        let address = street_address(&listing);
        let texts = [listing.status_name(), Some(visibility(&listing)), address.as_deref()];
        Terms { omits_status: listing.stated_status().is_none(), ..Terms::new(price, texts) }
    }

    pub(super) fn is_restricted(self) -> bool {
        self.restriction > 0
    }

    /// Returns whether one version could replace the other without an event.
    pub(super) fn is_like(self, other: Terms) -> bool {
        (self.price, self.status, self.restriction)
            == (other.price, other.status, other.restriction)
    }

    /// Returns whether this is a fragment that would end a restriction. The store rejects such a
    /// version only if it arrives in order.
    pub(super) fn lifts(self, previous: Terms) -> bool {
        let is_partial = self.omits_status
            || (self.price.is_none() && previous.price.is_some())
            || (!self.has_address && previous.has_address);
        is_partial && self.restriction < previous.restriction
    }
}

impl Fact<'_> {
    pub(crate) fn is_live(&self) -> bool {
        self.action == Action::Upsert
    }

    pub(crate) fn is_late(&self) -> bool {
        self.reason == Reason::Late
    }

    /// Returns the position among the rows of the same ZIP and ID, in the store's order.
    pub(crate) fn order(&self) -> (Month, bool, u64, bool) {
        (self.month, self.reason != Reason::Import, self.revision, self.reason != Reason::Feed)
    }

    pub(super) fn is_imported(&self) -> bool {
        self.reason == Reason::Import
    }

    /// If this is a deletion that the [cutover](crate::cutover) has assumed, returns the time of
    /// the imported version that it ends. `facts` are the rows of the listing.
    pub(super) fn assumed_since(&self, facts: &[Fact<'_>]) -> Option<TimeMs> {
        self.assumed_for(facts).map(|fact| fact.at)
    }

    fn assumed_for<'f, 'a>(&self, facts: &'f [Fact<'a>]) -> Option<&'f Fact<'a>> {
        if self.reason != Reason::Resync {
            return None;
        }
        let mut imports = facts.iter().filter(|fact| fact.is_imported() && fact.zip == self.zip);
        imports.find(|fact| fact.revision + 1 == self.revision)
    }

    /// Returns whether this is an assumed deletion, and the feed tells what happened before it, or
    /// begins with the imported version itself.
    pub(super) fn is_refuted(&self, facts: &[Fact<'_>], record: &Record) -> bool {
        let Some(ended) = self.assumed_for(facts) else { return false };
        let mut stored =
            facts.iter().filter(|it| it.is_live() && !it.is_imported() && !it.is_late());
        let first = stored.clone().min_by_key(|it| it.revision);
        first.is_some_and(|it| it.has_body_of(ended) && it.may_precede(Some(self.at)))
            || stored.any(|it| it.at < self.at)
            || record.times().any(|at| ended.at < at && at < self.at)
    }

    pub(super) fn has_body_of(&self, other: &Fact<'_>) -> bool {
        self.is_live() && other.is_live() && (self.zip, self.content) == (other.zip, other.content)
    }
}

/// Reads the batch with the given `index`. It may lack `moved_to`, `origin` and the terms.
pub(crate) fn facts(
    index: usize,
    month: Month,
    batch: &RecordBatch,
) -> impl Iterator<Item = Fact<'_>> {
    let text = |name| {
        let column = batch.column_by_name(name).map(|column| column.as_string::<i32>());
        move |row| column.filter(|column| column.is_valid(row)).map(|column| column.value(row))
    };
    let time = |name: &str| {
        let column = batch[name].as_primitive::<TimestampMicrosecondType>();
        move |row| column.is_valid(row).then(|| TimeMs((column.value(row) / 1_000).max(0) as u64))
    };
    let [zip, id, op, reason, moved_to, origin] =
        ["zip", "id", "op", REASON, "moved_to", ORIGIN].map(text);
    let [status, visibility, address] =
        ["standard_status", "visibility", "unparsed_address"].map(text);
    let prices = batch.column_by_name("list_price").map(|it| it.as_primitive::<Int64Type>());
    let price = move |row| prices.filter(|it| it.is_valid(row)).map(|it| it.value(row));
    let [changed_at, effective_at, modified] =
        [CHANGED_AT, EFFECTIVE_AT, "modification_timestamp"].map(time);
    let [revisions, digests] =
        ["revision", "digest"].map(|name| batch[name].as_primitive::<Int64Type>());
    let start = month.start();
    let last = TimeMs(month.next().start().0.saturating_sub(1)).max(start);
    (0..batch.num_rows()).map(move |row| {
        let sent = effective_at(row);
        let message = origin(row).and_then(origin::decode);
        Fact {
            place: (index, row),
            zip: zip(row).unwrap_or_default(),
            id: id(row).unwrap_or_default(),
            revision: revisions.value(row).max(0) as u64,
            month,
            action: match op(row) {
                Some("upsert") => Action::Upsert,
                Some("moved") => Action::MovedTo(moved_to(row).unwrap_or_default()),
                _ => Action::Delete,
            },
            reason: Reason::parse(reason(row).unwrap_or_default()),
            // A snapshot row can predate its partition.
            at: sent.unwrap_or_else(|| changed_at(row).unwrap_or(start).clamp(start, last)),
            has_send_time: sent.is_some(),
            origin: message,
            sequence: match message {
                Some(message) => message.received.sequence(),
                None => origin(row).and_then(origin::decode_sequence),
            },
            is_restored: origin(row) == Some(origin::RESTORED),
            content: digests.value(row),
            modified: modified(row),
            terms: Terms::new(price(row), [status(row), visibility(row), address(row)]),
        }
    })
}

/// Groups rows by ID. Their order does not depend on how they are divided into files.
pub(crate) fn facts_by_id(batches: &[(Month, RecordBatch)]) -> BTreeMap<&str, Vec<Fact<'_>>> {
    let mut listings: BTreeMap<&str, Vec<Fact<'_>>> = BTreeMap::new();
    for (index, (month, batch)) in batches.iter().enumerate() {
        for fact in facts(index, *month, batch) {
            listings.entry(fact.id).or_default().push(fact);
        }
    }
    for facts in listings.values_mut() {
        facts.sort_by_key(|fact| (fact.zip, fact.order()));
    }
    listings
}
