//! Decides which rows the versions of one listing add to `listing_changes`. This module performs no
//! I/O.
//!
//! The versions are put in the provider's order. Each takes effect when it was sent, unless a later
//! version was sent before it; it then lies between its neighbours, as near to its modification
//! time as they allow. Stored rows never change. A further archive can make a stored deletion or
//! move redundant, but not wrong, because the listing is absent from that ZIP afterwards anyway.

use std::collections::{BTreeMap, HashMap, HashSet};

use platbook_protocol::register::Version;
use platbook_protocol::vetting::sketch::Sketch;
use platbook_protocol::{Digest, Revision, TimeMs, Zip};

use super::staged::{Content, Item, Message, Position, Stored, StoredOp};
use super::ties::{self, Directions};
use crate::late::Span;

/// The store's default for the difference between the provider's clock and the queue's.
const SKEW_MS: u64 = 5 * 60 * 1_000;
/// The distance between the revisions of one millisecond, which leaves room for further archives.
/// An assumed deletion takes the revision directly after its version.
const REVISION_GAP: u64 = 16;
/// The position of the first revision within its millisecond. A snapshot's rows are at 0.
const REVISION_OFFSET: u64 = 1 << 12;

/// A row to write. Its time is that of its revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NewRow {
    pub(super) zip: String,
    pub(super) revision: u64,
    pub(super) op: NewOp,
    /// The provider's sequence number, by which the row is joined with the live history.
    pub(super) sequence: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NewOp {
    /// An upsert with this digest.
    Upsert(i64),
    Delete,
    MovedTo(String),
}

#[derive(Debug, Default)]
pub(super) struct Placement {
    pub(super) rows: Vec<NewRow>,
    /// The records that a further archive will need, because the rows do not describe them.
    pub(super) kept: Vec<Item>,
    /// The number of fragments that are left out because they would end an opt-out.
    pub(super) fragments: usize,
    /// For each tie whose order is a guess, its time and that of the next version, or else now.
    pub(super) unordered: Vec<Span>,
    /// The number of new versions that the history omits until the store has a later one.
    pub(super) ahead: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Table,
    Kept,
    Read(Position),
}

#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub(super) message: Message,
    pub(super) source: Source,
    /// The revision of its row. A repeat has none.
    pub(super) revision: Option<u64>,
}

impl Candidate {
    /// Returns what the copies of a message have in common.
    pub(super) fn identity(&self) -> (TimeMs, Option<u64>, Option<&Content>) {
        (self.message.sent, self.message.sequence, self.message.content.as_ref())
    }

    pub(super) fn position(&self) -> Option<Position> {
        if let Source::Read(position) = self.source { Some(position) } else { None }
    }
}

pub(super) fn place(items: &[Item], files: &Directions, now: TimeMs) -> Placement {
    let rows = items.iter().filter_map(|item| match item {
        Item::Row(row) if !row.is_inferred => Some(row),
        Item::Row(_) | Item::Read(..) | Item::Kept(..) => None,
    });
    let (imported, live): (Vec<&Stored>, Vec<&Stored>) = rows.partition(|row| row.is_imported);
    let (versions, guessed) = ties::settle(candidates(items, &imported), files);
    let until_next = |from| {
        let next = versions.get(versions.partition_point(|one| one.message.sent <= from));
        Span { from, until: next.map_or(now.max(from), |one| one.message.sent) }
    };
    let unordered = guessed.into_iter().map(until_next).collect();
    let mut versions = in_provider_order(versions);
    let fragments = drop_fragments(&mut versions);
    assign_revisions(&mut versions);
    versions.sort_by_key(|version| version.revision);
    let (mut rows, written) = missing_rows(&versions, &imported);
    drop_live(&mut rows, &live);
    let ahead = count_ahead(&versions, &rows, items);
    let kept = versions.into_iter().filter(|version| version.position().is_some());
    let kept = kept.filter_map(|Candidate { message, revision, .. }| {
        let revision = revision.filter(|revision| written.contains(revision));
        let is_needed = match revision.map(Revision) {
            Some(revision) => {
                message.sequence.is_some()
                    || message.is_overridden
                    || message.sent != revision.time()
                    || message.sketch.is_some_and(|it| Sketch::from_bytes(it).denied != 0)
            }
            // A repeat of a dated version always directly follows its original.
            None => message.content.is_none() || message.modified.is_none(),
        };
        is_needed.then_some(Item::Kept(message, revision))
    });
    Placement { rows, kept: kept.collect(), fragments, unordered, ahead }
}

/// Returns every message, including those that the imported rows stand for.
fn candidates(items: &[Item], imported: &[&Stored]) -> Vec<Candidate> {
    let mut stored: BTreeMap<u64, Message> = BTreeMap::new();
    for row in imported {
        let content = match row.op {
            StoredOp::Upsert(digest) => Some(Content { digest, zip: row.zip.clone() }),
            StoredOp::Delete => None,
            StoredOp::Moved => continue,
        };
        // A snapshot keeps no sketch, but its rows show that a listing is hidden.
        let essentials = if row.zip == Zip::Unknown.as_str() { 0 } else { Sketch::ZIP };
        let hidden =
            Sketch { denied: Sketch::LISTING, essentials, filled: u8::MAX, ..Sketch::default() };
        let message = Message {
            sent: row.at,
            modified: row.modified,
            is_zoneless: true,
            is_overridden: false,
            sequence: None,
            content,
            sketch: row.is_hidden.then(|| hidden.to_bytes()),
        };
        stored.insert(row.revision, message);
    }
    let mut all = Vec::new();
    for item in items {
        let (message, source) = match item {
            Item::Row(_) => continue,
            Item::Read(message, position) => (message, Source::Read(*position)),
            Item::Kept(message, revision) => {
                let row = revision.and_then(|revision| stored.get_mut(&revision));
                if let Some(row) = row.filter(|row| row.content == message.content) {
                    row.clone_from(message);
                    continue;
                }
                (message, Source::Kept)
            }
        };
        all.push(Candidate { message: message.clone(), source, revision: None });
    }
    for (revision, message) in stored {
        all.push(Candidate { message, source: Source::Table, revision: Some(revision) });
    }
    all
}

/// Sorts the messages, which `all` has by send time, as the register ranks them. Ties keep their
/// order.
fn in_provider_order(all: Vec<Candidate>) -> Vec<Candidate> {
    let mut all = by_rank(all.into_iter().enumerate().collect());
    // The register puts a delete after the upserts that it ties with.
    for tie in all.chunk_by_mut(|a, b| ties::rank(&a.1.message) == ties::rank(&b.1.message)) {
        tie.sort_by_key(|(index, _)| *index);
    }
    all.into_iter().map(|(_, one)| one).collect()
}

fn by_rank(mut all: Vec<(usize, Candidate)>) -> Vec<(usize, Candidate)> {
    if all.iter().all(|(_, one)| one.message.sequence.is_some()) {
        all.sort_by_key(|(_, one)| (one.message.sequence, one.message.content.is_none()));
        return all;
    }
    let (mut upserts, mut deletes): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|(_, one)| one.message.content.is_some());
    upserts.sort_by_key(|(_, Candidate { message, .. })| {
        message.modified.unwrap_or(message.sent).0.min(message.sent.0 + SKEW_MS)
    });
    // From the end, a delete precedes only the upserts that would all survive it.
    let mut ordered = Vec::with_capacity(upserts.len() + deletes.len());
    for upsert in upserts.into_iter().rev() {
        let survives_before = survives_before(&upsert.1.message);
        while let Some(delete) = deletes.pop_if(|(_, one)| one.message.sent >= survives_before) {
            ordered.push(delete);
        }
        ordered.push(upsert);
    }
    ordered.extend(deletes.into_iter().rev());
    ordered.reverse();
    ordered
}

/// Returns the time before which a delete must have been sent for this upsert to undo it.
fn survives_before(upsert: &Message) -> TimeMs {
    let version = Version {
        modified: upsert.modified.unwrap_or(upsert.sent),
        sent: upsert.sent,
        digest: Digest::default(),
        zoneless: upsert.is_zoneless,
    };
    upsert.sent.min(TimeMs(version.modified_latest().0.saturating_add(SKEW_MS + 1)))
}

/// Removes the fragments that would end an opt-out by omitting it, as the store does, and returns
/// their number.
fn drop_fragments(versions: &mut Vec<Candidate>) -> usize {
    let count = versions.len();
    let mut previous: Option<Sketch> = None;
    versions.retain(|version| {
        let own = version.message.sketch.map(Sketch::from_bytes);
        let lifts = previous.zip(own).is_some_and(|(previous, own)| previous.overrules(&own));
        let stays = !lifts || version.source == Source::Table;
        previous = if stays { own } else { previous };
        stays
    });
    count - versions.len()
}

/// Gives a revision to each new message that differs from its predecessor.
fn assign_revisions(versions: &mut [Candidate]) {
    let is_change = |at: usize| {
        let before = at.checked_sub(1).and_then(|at| versions[at].message.content.as_ref());
        versions[at].source != Source::Table && versions[at].message.content.as_ref() != before
    };
    // Going backwards finds the latest time and revision that the successors leave to each.
    let mut wanted = vec![None; versions.len()];
    let mut first_sent = TimeMs(u64::MAX);
    let mut ceiling = u64::MAX;
    for (at, Candidate { message, revision, .. }) in versions.iter().enumerate().rev() {
        if is_change(at) {
            ceiling = ceiling.saturating_sub(REVISION_GAP);
            wanted[at] = Some((first_sent, ceiling));
        }
        ceiling = ceiling.min(revision.unwrap_or(u64::MAX));
        first_sent = first_sent.min(message.sent);
    }
    let mut previous = 0;
    for (version, wanted) in versions.iter_mut().zip(wanted) {
        if let Some((first_sent, ceiling)) = wanted {
            let Message { mut sent, modified, .. } = version.message;
            if sent > first_sent {
                let after_previous = TimeMs(Revision(previous).time().0 + 1);
                sent = modified.unwrap_or(sent).max(after_previous).min(first_sent);
            }
            let revision = Revision::at(sent).0 + REVISION_OFFSET;
            let revision = revision.max(previous + REVISION_GAP).min(ceiling);
            version.revision = Some(revision.max(previous + 2));
        }
        previous = previous.max(version.revision.unwrap_or(0));
    }
}

/// Returns the rows that the table lacks, and the revisions of all versions that have a row.
fn missing_rows(versions: &[Candidate], imported: &[&Stored]) -> (Vec<NewRow>, HashSet<u64>) {
    let stored: HashSet<(u64, &str)> = imported.iter().map(|it| (it.revision, &*it.zip)).collect();
    let mut rows = Vec::new();
    let mut written = HashSet::new();
    let mut current: Option<&str> = None;
    for Candidate { message, revision, .. } in versions {
        let Some(revision) = *revision else { continue };
        let mut add = |zip: &str, op: NewOp| {
            written.insert(revision);
            if !stored.contains(&(revision, zip)) {
                rows.push(NewRow {
                    zip: zip.to_string(),
                    revision,
                    op,
                    sequence: message.sequence,
                });
            }
        };
        let next = message.content.as_ref().map(|content| &*content.zip);
        if let Some(zip) = current.filter(|zip| Some(*zip) != next) {
            add(zip, next.map_or(NewOp::Delete, |next| NewOp::MovedTo(next.to_string())));
        }
        if let Some(content) = &message.content {
            add(&content.zip, NewOp::Upsert(content.digest));
        }
        current = next;
    }
    (rows, written)
}

/// Removes the rows that the feed has already stored. The [join](crate::late) would ignore them.
fn drop_live(rows: &mut Vec<NewRow>, live: &[&Stored]) {
    let Some(first) = live.iter().map(|row| row.at).min() else { return };
    let mut timed = HashSet::new();
    let mut dated = HashMap::new();
    for row in live.iter().filter(|row| row.has_send_time) {
        let digest = if let StoredOp::Upsert(digest) = row.op { Some(digest) } else { None };
        timed.insert((&*row.zip, digest, row.at));
        dated.extend(digest.filter(|_| row.modified.is_some()).map(|digest| (digest, &*row.zip)));
    }
    rows.retain(|row| {
        let at = Revision(row.revision).time();
        let digest = if let NewOp::Upsert(digest) = row.op { Some(digest) } else { None };
        let is_dated_copy = digest.and_then(|digest| dated.get(&digest)) == Some(&&*row.zip);
        !(timed.contains(&(&*row.zip, digest, at)) || (is_dated_copy && at >= first))
    });
}

/// Counts the versions with new `rows` that are newer than the store's latest, and differ from it.
fn count_ahead(versions: &[Candidate], rows: &[NewRow], items: &[Item]) -> usize {
    let stored = || items.iter().filter_map(Item::row);
    let imported: HashSet<u64> =
        stored().filter(|it| it.is_imported).map(|it| it.revision).collect();
    let is_assumed =
        |row: &Stored| row.is_inferred && imported.contains(&row.revision.wrapping_sub(1));
    let live = stored().filter(|row| !row.is_imported && !is_assumed(row));
    let is_alone = live.clone().count() == 1;
    let Some(latest) = live.max_by_key(|row| (row.at, row.op != StoredOp::Moved)) else { return 0 };
    let new: HashSet<u64> = rows.iter().map(|row| row.revision).collect();
    let is_ahead = |Candidate { message, revision, .. }: &&Candidate| {
        let op = message.content.as_ref().map(|content| StoredOp::Upsert(content.digest));
        // A later snapshot can be that of a restored store, and follows the versions it has lost.
        let dated =
            message.modified.zip(latest.modified).filter(|_| latest.has_send_time || is_alone);
        let (own, other) = dated.unwrap_or((message.sent, latest.at));
        revision.is_some_and(|revision| new.contains(&revision))
            && op.unwrap_or(StoredOp::Delete) != latest.op
            && own > other
    };
    versions.iter().filter(is_ahead).count()
}

#[cfg(test)]
mod tests;
