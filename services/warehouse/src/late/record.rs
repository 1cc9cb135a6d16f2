//! The values in the ledger. Changing their encoding requires a new format level.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use platbook_client::internal::Late;
use platbook_protocol::TimeMs;
use platbook_protocol::late::{LateReport, Received, Rule};
use platbook_storage::Forgotten;

use super::fact::Fact;
use super::forgotten::was_modified_by;
use crate::changes::digest;
use crate::listing::Interpreter;
use crate::origin::effective_at;

/// A late report that waits in the inbox.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) struct Report {
    pub(crate) id: String,
    /// When the store received the message, by the store's clock.
    pub(crate) at: TimeMs,
    /// When the writer received the report, by its own clock.
    pub(crate) read_at: TimeMs,
    pub(crate) rule: Rule,
    pub(crate) messages: LateReport,
    pub(crate) body: Option<Vec<u8>>,
}

impl Report {
    pub(crate) fn of(late: &Late, read_at: TimeMs) -> Report {
        Report {
            id: late.id.as_str().to_string(),
            at: late.at,
            read_at,
            rule: late.rule,
            messages: late.report.clone(),
            body: late.listing.as_ref().map(|listing| listing.body().to_vec()),
        }
    }

    pub(crate) fn zips(&self) -> impl Iterator<Item = String> {
        let upsert = self.messages.late.and_then(|late| late.upsert());
        let zips = self.messages.zips.iter().copied().chain(upsert.map(|upsert| upsert.zip));
        zips.map(|zip| zip.as_str().to_string())
    }

    /// Removes the messages that `forget` would have erased if they had been prompt.
    pub(crate) fn without_forgotten(
        mut self,
        forgotten: &Forgotten,
        interpreter: &Interpreter,
    ) -> Option<Report> {
        let Some(erasure) = forgotten.get(&self.id) else { return Some(self) };
        let is_kept = |message: &Received, body: Option<&[u8]>| {
            message.sent.min(self.at).0 > erasure.until
                && !was_modified_by(erasure, Some(message), body, interpreter)
        };
        let is_erased = self.body.as_ref().is_some_and(|b| erasure.digests.contains(&digest(b)));
        self.messages.withheld.retain(|message| is_kept(message, None));
        self.messages.late =
            self.messages.late.filter(|late| is_kept(late, self.body.as_deref()) && !is_erased);
        self.body = self.body.filter(|_| self.messages.late.is_some());
        (!self.is_empty()).then_some(self)
    }

    /// Removes the late message of a forgotten listing if only a sequence number dates it, and no
    /// row that was stored since has a lower one. It may then precede the erasure.
    pub(crate) fn drop_undated(&mut self, stored: &[Fact<'_>], interpreter: &Interpreter) {
        let Some(own) = self.messages.late.and_then(|late| late.sequence()) else { return };
        let mut numbers = stored.iter().filter_map(|fact| fact.origin?.received.sequence());
        let is_dated = self.body.as_ref().is_some_and(|it| interpreter.modified_at(it).is_some());
        if !is_dated && numbers.all(|other| other > own) {
            (self.messages.late, self.body) = (None, None);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.messages.late.is_none() && self.messages.withheld.is_empty()
    }
}

/// How a message reached the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) struct Delivery {
    pub(super) at: TimeMs,
    pub(super) rule: Rule,
    /// The hash of the body, if a report has had it.
    pub(super) content: Option<i64>,
}

/// What a listing's rows in one ZIP do not say about its history. Each of its ZIPs has a copy, and
/// copies can be merged in any order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Record {
    pub(crate) zips: BTreeSet<String>,
    /// The start of the first partition that has a row of the listing.
    pub(crate) since: Option<TimeMs>,
    /// The rows up to this revision are replayed with `messages`. Later ones arrived in order.
    pub(crate) through: Option<u64>,
    /// The reported messages that did not cause a change in the store.
    pub(super) messages: BTreeMap<Received, Delivery>,
}

impl Record {
    pub(crate) fn merge(&mut self, other: Record) {
        self.zips.extend(other.zips);
        self.begin_by(other.since);
        self.through = self.through.max(other.through);
        other.messages.into_iter().for_each(|(message, delivery)| self.add(message, delivery));
    }

    /// Notes that the listing has rows in the partition that starts at `since`.
    pub(crate) fn begin_by(&mut self, since: Option<TimeMs>) {
        self.since = self.since.into_iter().chain(since).min();
    }

    pub(super) fn add(&mut self, message: Received, delivery: Delivery) {
        let known = self.messages.entry(message).or_insert(delivery);
        let first = if delivery.at < known.at { delivery } else { *known };
        *known = Delivery { content: known.content.or(delivery.content), ..first };
    }

    /// Returns the time at which each delete would take effect, and its sequence number.
    pub(crate) fn deletes(&self) -> impl Iterator<Item = (TimeMs, Option<u64>)> {
        let deletes = self.messages.iter().filter(|(message, _)| message.upsert().is_none());
        deletes.map(|(one, delivery)| (effective_at(one.sent, delivery.at), one.sequence()))
    }

    /// Returns the time at which each message would take effect.
    pub(crate) fn times(&self) -> impl Iterator<Item = TimeMs> {
        self.messages.iter().map(|(message, delivery)| effective_at(message.sent, delivery.at))
    }
}
