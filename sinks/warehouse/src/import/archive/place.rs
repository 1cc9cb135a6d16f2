//! Decides which rows the versions of one listing add to `listing_changes`. This module performs no
//! I/O.
//!
//! The versions are put in the provider's order. Each takes effect when it was sent, unless a later
//! version was sent before it; it then lies between its neighbours, as near to its modification
//! time as they allow. Stored rows never change. A further archive can make a stored deletion or
//! move redundant, but not wrong, because the listing is absent from that ZIP afterwards anyway.

use std::collections::{BTreeMap, HashMap, HashSet};

use platbook_protocol::internal::Sketch;
use platbook_protocol::register::Version;
use platbook_protocol::{Digest, Revision, TimeMs, Zip};

use super::staged::{Item, Message, Stored, StoredOp};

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
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Table,
    Kept,
    Read,
}

#[derive(Debug)]
struct Candidate {
    message: Message,
    source: Source,
    /// The revision of its row. A repeat has none.
    revision: Option<u64>,
}

pub(super) fn place(items: &[Item]) -> Placement {
    let rows = items.iter().filter_map(|item| match item {
        Item::Row(row) if !row.is_inferred => Some(row),
        Item::Row(_) | Item::Read(_) | Item::Kept(..) => None,
    });
    let (imported, live): (Vec<&Stored>, Vec<&Stored>) = rows.partition(|row| row.is_imported);
    let mut versions = in_provider_order(candidates(items, &imported));
    let fragments = drop_fragments(&mut versions);
    assign_revisions(&mut versions);
    versions.sort_by_key(|version| version.revision);
    let (mut rows, written) = missing_rows(&versions, &imported);
    drop_live(&mut rows, &live);
    let kept = versions.into_iter().filter(|version| version.source == Source::Read);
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
    Placement { rows, kept: kept.collect(), fragments }
}

/// Returns every distinct message, including those that the imported rows stand for.
fn candidates(items: &[Item], imported: &[&Stored]) -> Vec<Candidate> {
    let mut stored: BTreeMap<u64, Message> = BTreeMap::new();
    for row in imported {
        let content = match row.op {
            StoredOp::Upsert(digest) => {
                Some(super::staged::Content { digest, zip: row.zip.clone() })
            }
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
            Item::Read(message) => (message, Source::Read),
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
    let identity = |a: &Candidate, b: &Candidate| {
        let [a, b] = [a, b].map(|one| &one.message);
        (a.sent, a.sequence, &a.content).cmp(&(b.sent, b.sequence, &b.content))
    };
    all.sort_by(|a, b| identity(a, b).then(a.source.cmp(&b.source)));
    all.dedup_by(|next, first| next.source != Source::Table && identity(first, next).is_eq());
    all
}

/// Sorts the messages, which `all` has by send time, as the register ranks them.
fn in_provider_order(mut all: Vec<Candidate>) -> Vec<Candidate> {
    if all.iter().all(|one| one.message.sequence.is_some()) {
        all.sort_by_key(|one| (one.message.sequence, one.message.content.is_none()));
        return all;
    }
    let (mut upserts, mut deletes): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|one| one.message.content.is_some());
    upserts.sort_by_key(|Candidate { message, .. }| {
        message.modified.unwrap_or(message.sent).0.min(message.sent.0 + SKEW_MS)
    });
    // From the end, a delete precedes only the upserts that would all survive it.
    let mut ordered = Vec::with_capacity(upserts.len() + deletes.len());
    for upsert in upserts.into_iter().rev() {
        let survives_before = survives_before(&upsert.message);
        while let Some(delete) = deletes.pop_if(|one| one.message.sent >= survives_before) {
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

#[cfg(test)]
mod tests {
    use super::super::staged::Content;
    use super::*;

    const HOUR_MS: u64 = 60 * 60 * 1_000;
    const DAY_MS: u64 = 24 * HOUR_MS;

    /// Parses words such as `a5@3/2#1`: in ZIP `a`, the body 5, sent on day 3, modified on day 2
    /// and with the sequence number 1. `-@3` is a delete.
    fn read(text: &str) -> Vec<Item> {
        let one = |word: &str| {
            let (word, sequence) = word.split_once('#').unwrap_or((word, ""));
            let (word, modified) = word.split_once('/').unwrap_or((word, ""));
            let (content, sent) = word.split_once('@').unwrap();
            let time = |day: &str| Some(TimeMs(day.parse::<u64>().ok()? * DAY_MS + HOUR_MS));
            let digest = content[1..].parse().ok();
            Item::Read(Message {
                sent: time(sent).unwrap(),
                modified: time(modified),
                is_zoneless: false,
                is_overridden: false,
                sequence: sequence.parse().ok(),
                content: digest.map(|digest| Content { digest, zip: content[..1].to_string() }),
                sketch: None,
            })
        };
        text.split(' ').map(one).collect()
    }

    /// Imports one archive after the other, and describes the rows in the order of their revisions.
    fn imported(archives: &[&str]) -> String {
        let mut known = Vec::new();
        let mut rows = Vec::new();
        for archive in archives {
            let items = [known.clone(), read(archive)].concat();
            let Placement { rows: new, kept, .. } = place(&items);
            known.extend(kept);
            for NewRow { zip, revision, op, .. } in new {
                let at = Revision(revision).time();
                let day = at.0 / DAY_MS;
                let (op, text) = match op {
                    NewOp::Upsert(digest) => (StoredOp::Upsert(digest), format!("{digest}")),
                    NewOp::Delete => (StoredOp::Delete, "-".to_string()),
                    NewOp::MovedTo(next) => (StoredOp::Moved, format!(">{next}")),
                };
                let modified = items.iter().find_map(|item| match item {
                    Item::Read(Message { content: Some(content), modified, .. })
                        if StoredOp::Upsert(content.digest) == op =>
                    {
                        *modified
                    }
                    _ => None,
                });
                rows.push((revision, op != StoredOp::Moved, format!("{zip}{text}@{day}")));
                let (is_imported, has_send_time) = (true, true);
                let row = Stored {
                    zip,
                    revision,
                    at,
                    month: at,
                    op,
                    modified,
                    is_imported,
                    has_send_time,
                    is_hidden: false,
                    is_inferred: false,
                };
                known.push(Item::Row(row));
            }
        }
        rows.sort();
        Vec::from_iter(rows.into_iter().map(|(.., text)| text)).join(" ")
    }

    #[test]
    fn versions_take_their_place_in_the_providers_order() {
        for (archive, expected) in [
            ("a2@5 a1@3 -@7 a1@3 a2@6 -@8", "a1@3 a2@5 a-@7"),
            ("a1@1 b2@2 -@3 a3@4", "a1@1 a>b@2 b2@2 b-@3 a3@4"),
            ("-@1 a1@2", "a1@2"),
            ("a1@2 -@2", "a1@2 a-@2"),
            // Published late: at its modification time, or as near as its neighbours allow.
            ("a1@1/1 a3@5/5 a2@9/3", "a1@1 a2@3 a3@5"),
            ("a1@4/1 a3@5/5 a2@9/3", "a1@4 a2@4 a3@5"),
            // A stale copy neither returns nor undoes a delete.
            ("a1@1/1 a2@2/2 a1@3/1 -@4 a2@6/2", "a1@1 a2@2 a-@4"),
            ("a1@1/1 -@5 a2@9/3", "a1@1 a2@3 a-@5"),
            ("a1@1#1 a3@2#3 a2@7#2 -@2#4", "a1@1 a2@2 a3@2 a-@2"),
        ] {
            assert_eq!(imported(&[archive]), expected, "{archive}");
            assert_eq!(imported(&[archive, archive]), expected, "{archive} twice");
        }
    }

    #[test]
    fn a_further_archive_fills_in_what_the_earlier_ones_lacked() {
        for (archives, expected) in [
            (["-@9", "a1@2"], "a1@2 a-@9"),
            (["a1@1 a1@5", "a2@3"], "a1@1 a2@3 a1@5"),
            (["b2@5/5", "a1@1/1"], "a1@1 a>b@5 b2@5"),
            (["a1@1#1 a3@2#3", "a2@7#2"], "a1@1 a2@2 a3@2"),
            // The deletion in the first ZIP has become redundant.
            (["a1@1 -@9", "b2@3"], "a1@1 a>b@3 b2@3 a-@9 b-@9"),
        ] {
            assert_eq!(imported(&archives), expected, "{archives:?}");
        }
    }
}
