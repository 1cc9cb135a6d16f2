//! The gap between the end of an archive and the start of the live history.
//!
//! There is none if the feed continues the archive, or if the store begins with the versions that
//! the archive ends with. A load or a backlog that arrives after the [cutover](crate::cutover) can
//! show either, so the new rows are reviewed for as long as the store accepts such messages.

use arrow_array::cast::AsArray;
use arrow_array::types::TimestampMicrosecondType;
use arrow_array::{Array, RecordBatch};
use futures_util::TryStreamExt;
use platbook_delta::action::Action;
use platbook_delta::scope::Scope;
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::TimeMs;
use serde::{Deserialize, Serialize};

use crate::changes::{self, CHANGED_AT, EFFECTIVE_AT, REASON, Reason};
use crate::column::Column;
use crate::cutover::{complete_since, domain};
use crate::error::WarehouseError;
use crate::late::{Ledger, Span};
use crate::month::Month;
use crate::scan;
use crate::table::Table;

/// Domain key for the latest send time in the archives, in milliseconds since 1970.
const END: &str = "platbook.archive-end";
/// Domain key for the [`Start`].
const START: &str = "platbook.archive-seam";
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
/// The store's default for the age at which it refuses a message.
const BACKLOG_MS: u64 = 60 * DAY_MS;
/// How long the first snapshot can take.
const SNAPSHOT_MS: u64 = 31 * DAY_MS;
/// The longest silence of a feed that has not been interrupted. A provider may publish once a day.
const SILENCE_MS: u64 = 2 * DAY_MS;
/// The store's default for the difference between the provider's clock and the queue's.
const SKEW_MS: u64 = 5 * 60 * 1_000;
const MODIFIED: &str = "modification_timestamp";

/// How the live history begins. Times are in milliseconds since 1970. A version is *made* at its
/// modification time, or else when it was sent or stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Start {
    /// The rows that arrived before this time have been reviewed.
    reviewed_until: u64,
    /// The earliest send time.
    first_sent: Option<u64>,
    /// When the oldest version was made.
    oldest: Option<u64>,
    /// When the newest version of the first snapshot was made.
    newest_found: Option<u64>,
    /// The same for the versions from before the cutover that were sent much later, as in a load.
    newest_loaded: Option<u64>,
}

impl Start {
    fn of(changes: &Snapshot) -> Option<Start> {
        serde_json::from_str(changes.domains.get(START)?).ok()
    }

    fn note(&mut self, stored: u64, sent: Option<u64>, modified: Option<u64>, cutover: u64) {
        let made = modified.unwrap_or(u64::MAX).min(sent.unwrap_or(stored));
        self.first_sent = self.first_sent.into_iter().chain(sent).min();
        self.oldest = self.oldest.into_iter().chain([made]).min();
        match sent {
            _ if made > cutover => {}
            None => self.newest_found = self.newest_found.max(Some(made)),
            Some(sent) if made + SILENCE_MS < sent => {
                self.newest_loaded = self.newest_loaded.max(Some(made));
            }
            Some(_) => {}
        }
    }

    /// Returns whether the market can have changed unobserved during `span`.
    fn is_gap(&self, span: Span) -> bool {
        let is_newer = |made: Option<u64>| made > Some(span.from.0 + SKEW_MS);
        let is_late = |at: u64| at > span.from.0 + SILENCE_MS;
        let is_interrupted = is_late(self.first_sent.unwrap_or(u64::MAX).min(span.until.0));
        let resumes = self.oldest.is_some_and(|at| !is_late(at)) && !is_newer(self.newest_loaded);
        is_newer(self.newest_found) || (is_interrupted && !resumes)
    }

    fn note_batch(&mut self, rows: &RecordBatch, cutover: TimeMs) {
        let [stored, sent, modified] = [CHANGED_AT, EFFECTIVE_AT, MODIFIED].map(|name| {
            let column = rows[name].as_primitive::<TimestampMicrosecondType>();
            move |row| column.is_valid(row).then(|| (column.value(row) / 1_000).max(0) as u64)
        });
        for (row, reason) in rows[REASON].as_string::<i32>().iter().enumerate() {
            // A late row has the time of its place, which is not when it was sent.
            if matches!(reason.map(Reason::parse), Some(Reason::Feed | Reason::State)) {
                self.note(stored(row).unwrap_or(0), sent(row), modified(row), cutover.0);
            }
        }
    }
}

fn end(changes: &Snapshot) -> Option<TimeMs> {
    changes.domains.get(END)?.parse().ok().map(TimeMs)
}

/// Returns the action that records the send times of newly merged messages.
pub(crate) fn extend(changes: &Snapshot, sent: Span) -> Option<Action> {
    // An archive of later messages, such as those that a restore has lost, closes no earlier gap.
    let is_past = complete_since(changes).is_none_or(|complete| sent.from < complete);
    let is_later = end(changes) < Some(sent.until);
    (is_past && is_later).then(|| domain(END, Some(sent.until.0.to_string())))
}

/// Returns the time from the end of the archives until the cutover, if there is any.
fn between(changes: &Snapshot) -> Option<Span> {
    let span = Span { from: end(changes)?, until: complete_since(changes)? };
    (span.from < span.until).then_some(span)
}

/// Returns the period whose changes may be missing.
pub(crate) fn gap(changes: &Snapshot) -> Option<Span> {
    between(changes).filter(|span| Start::of(changes).is_some_and(|start| start.is_gap(*span)))
}

/// Reviews the rows that have arrived since the last review. `header` needs no files.
pub(crate) async fn review(header: &Table) -> Result<(), WarehouseError> {
    let Some(span) = between(header.snapshot()) else { return Ok(()) };
    let (old, last) = (Start::of(header.snapshot()), TimeMs(span.until.0 + BACKLOG_MS));
    let mut start = old.unwrap_or_default();
    if start.reviewed_until > last.0 {
        return Ok(());
    }
    // The table is opened afterwards, so that it has every row up to this time.
    let caught_up_at = Ledger::open(header).await?.caught_up_at().unwrap_or(TimeMs(0));
    let since = TimeMs(start.reviewed_until);
    let first = since.max(span.from.min(TimeMs(span.until.0.saturating_sub(SNAPSHOT_MS))));
    let [first, next] = [Month::of(first), Month::of(last).next()].map(|it| format!("month={it}"));
    let scope = Scope::files(move |path| *first <= *path && *path < *next);
    let mut table = header.sibling(changes::TABLE, scope).await?;
    let is_needed = |name| [REASON, CHANGED_AT, EFFECTIVE_AT, MODIFIED].contains(&name);
    let columns: Vec<Column> = changes::columns().filter(|it| is_needed(it.name)).collect();
    let mut has_read = false;
    for (_, file) in table.files().filter(|(_, file)| changes::may_span(file, since, last)) {
        let batches = scan::rows(&table, file, &columns, None, scan::ROWS).await?;
        let mut batches = std::pin::pin!(batches);
        while let Some(batch) = batches.try_next().await? {
            start.note_batch(&batch, span.until);
        }
        has_read = true;
    }
    start.reviewed_until = since.0.max(caught_up_at.0.saturating_sub(SKEW_MS));
    let is_useful = has_read || old.is_none() || start.reviewed_until > last.0;
    if is_useful && old != Some(start) {
        let text = serde_json::to_string(&start).expect("numbers serialize");
        // The next round repeats an outdated review.
        table.commit("SET SEAM", &[domain(START, Some(text))], |now| Start::of(now) == old).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_needs_an_interruption_or_a_change_that_nothing_has_observed() {
        // The archive ends on day 10, and the cutover is on day 30. The pairs are the days on which
        // a version was sent, unless it is from the snapshot, and modified.
        let span = Span { from: TimeMs(10 * DAY_MS), until: TimeMs(30 * DAY_MS) };
        for (case, rows, expected) in [
            ("an empty store", &[][..], true),
            ("a feed that continues", &[(Some(11), Some(11)), (Some(25), Some(20))], false),
            ("an undated feed that overlaps", &[(Some(8), None)], false),
            ("a later feed", &[(Some(20), Some(20))], true),
            ("a load of the archive's end", &[(Some(31), Some(9)), (Some(32), Some(32))], false),
            ("a later export", &[(Some(31), Some(9)), (Some(31), Some(20))], true),
            ("a snapshot of the archive's end", &[(None, Some(9))], false),
            ("a snapshot with a change", &[(None, Some(9)), (None, Some(11))], true),
            ("an undated snapshot", &[(None, None), (Some(11), None)], true),
        ] {
            let mut start = Start::default();
            for (sent, modified) in rows {
                let [sent, modified] = [sent, modified].map(|day| day.map(|day: u64| day * DAY_MS));
                let stored = if sent.is_some() { 33 } else { 29 };
                start.note(stored * DAY_MS, sent, modified, span.until.0);
            }
            assert_eq!(start.is_gap(span), expected, "{case}");
        }
    }

    #[test]
    fn the_domains_match_their_stored_sample_and_a_later_archive_closes_no_gap() {
        let mut table = Snapshot::default();
        for line in include_str!("../tests/stored/seam-1.ndjson").lines() {
            table.apply(serde_json::from_str(line).unwrap());
        }
        let span = |from, until| Span { from: TimeMs(from), until: TimeMs(until) };
        let stored = gap(&table).unwrap();
        assert_eq!(serde_json::to_string(&Start::of(&table)).unwrap(), table.domains[START]);
        let cutover = stored.until.0;
        assert!(extend(&table, span(cutover + 1, cutover + 3)).is_none());
        table.apply(extend(&table, span(4, cutover + 3)).unwrap());
        assert_eq!((gap(&table), &table.domains[END]), (None, &(cutover + 3).to_string()));
    }
}
