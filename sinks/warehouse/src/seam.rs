//! The gap between the end of an archive and the start of following, if the store was never loaded.
//!
//! The store does not report the delete of an ID that it has never seen. If it lacked the listings
//! that an archive left open, the history therefore lacks their deletes from the end of the archive
//! until the [cutover](crate::cutover). A load or a backlog that arrives after the cutover can
//! change that finding, so it is reviewed for as long as the store accepts such messages.

use std::collections::HashMap;

use arrow_array::RecordBatch;
use arrow_array::cast::AsArray;
use arrow_array::types::TimestampMicrosecondType;
use futures_util::TryStreamExt;
use platbook_delta::action::{Action, Domain};
use platbook_delta::scope::Scope;
use platbook_delta::snapshot::Snapshot;
use platbook_program::spill::{PARTITIONS, SpillWriter};
use platbook_protocol::TimeMs;
use serde::{Deserialize, Serialize};

use crate::archive_state::MergeState;
use crate::changes::{self, CHANGED_AT, EFFECTIVE_AT, REASON, Reason};
use crate::column::Column;
use crate::cutover::complete_since;
use crate::error::WarehouseError::{self, Temporary};
use crate::late::{self, Fact, Span};
use crate::month::Month;
use crate::scan;
use crate::table::Table;

/// Domain key for the latest send time in the archives, in milliseconds since 1970.
const END: &str = "platbook.archive-end";
/// Domain key for the [`Finding`].
const FINDING: &str = "platbook.archive-seam";
/// The store's default for the age at which it refuses a message.
const BACKLOG_MS: u64 = 60 * 24 * 60 * 60 * 1_000;
const COLUMNS: [&str; 9] = [
    "zip",
    "id",
    "revision",
    "op",
    "digest",
    "modification_timestamp",
    REASON,
    CHANGED_AT,
    EFFECTIVE_AT,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Finding {
    /// The number of merges that it reflects.
    merges: u64,
    /// The result of [`count_backlog`] at that time.
    backlog: u64,
    is_gap: bool,
}

fn finding(changes: &Snapshot) -> Option<Finding> {
    serde_json::from_str(changes.domains.get(FINDING)?).ok()
}

fn domain(key: &str, configuration: String) -> Action {
    Action::DomainMetadata(Domain { domain: key.to_string(), configuration, removed: false })
}

fn end(changes: &Snapshot) -> Option<TimeMs> {
    changes.domains.get(END)?.parse().ok().map(TimeMs)
}

/// Returns the action that records the send times of newly merged messages.
pub(crate) fn extend(changes: &Snapshot, sent: Span) -> Option<Action> {
    // An archive of later messages, such as those that a restore has lost, closes no earlier gap.
    let is_past = complete_since(changes).is_none_or(|complete| sent.from < complete);
    (is_past && end(changes) < Some(sent.until)).then(|| domain(END, sent.until.0.to_string()))
}

/// Returns the time from the end of the archives until the cutover, if there is any.
fn between(changes: &Snapshot) -> Option<Span> {
    let span = Span { from: end(changes)?, until: complete_since(changes)? };
    (span.from < span.until).then_some(span)
}

/// Returns the period whose deletes may be missing.
pub(crate) fn gap(changes: &Snapshot) -> Option<Span> {
    between(changes).filter(|_| finding(changes).is_some_and(|finding| finding.is_gap))
}

/// Updates the finding after a merge, and after further messages from before the cutover. `header`
/// needs no files.
pub(crate) async fn review(header: &Table) -> Result<(), WarehouseError> {
    let state = MergeState::of(header.snapshot())?;
    let Some(span) = between(header.snapshot()).filter(|_| state.plan.is_none()) else {
        return Ok(());
    };
    let old = finding(header.snapshot());
    let current = old.filter(|old| old.merges == state.number);
    if current.is_some() && header.clock().wall().0 > span.until.0 + BACKLOG_MS {
        return Ok(());
    }
    // A row that arrives between the two scans only causes another review.
    let backlog = count_backlog(header, span.until).await?;
    if current.is_some_and(|old| old.backlog == backlog) {
        return Ok(());
    }
    let mut table = header.sibling(changes::TABLE, Scope::files(|_| true)).await?;
    let is_gap = survey(&table, span).await?.is_gap(span);
    let text = serde_json::to_string(&Finding { merges: state.number, backlog, is_gap });
    let actions = [domain(FINDING, text.expect("numbers serialize"))];
    // The next round repeats an outdated review.
    table.commit("SET SEAM", &actions, |now| state.is_that_of(now) && finding(now) == old).await?;
    Ok(())
}

async fn visit(
    table: &Table,
    names: &[&str],
    mut visitor: impl FnMut(Month, &RecordBatch) -> anyhow::Result<()>,
) -> Result<(), WarehouseError> {
    let columns: Vec<Column> = changes::columns().filter(|it| names.contains(&it.name)).collect();
    for (month, file) in table.files() {
        let batches = scan::rows(table, file, &columns, None, scan::ROWS).await?;
        let mut batches = std::pin::pin!(batches);
        while let Some(batch) = batches.try_next().await? {
            visitor(month.unwrap_or(Month::of(TimeMs(0))), &batch).map_err(Temporary)?;
        }
    }
    Ok(())
}

/// Counts the rows that were sent before the cutover, in its month and later ones.
async fn count_backlog(header: &Table, cutover: TimeMs) -> Result<u64, WarehouseError> {
    let first = format!("month={}", Month::of(cutover));
    let recent = header.sibling(changes::TABLE, Scope::files(move |path| *path >= *first)).await?;
    let mut count = 0;
    let add = |_, batch: &RecordBatch| {
        let times = batch[EFFECTIVE_AT].as_primitive::<TimestampMicrosecondType>().iter();
        count += times.flatten().filter(|us| us / 1_000 < cutover.0.cast_signed()).count() as u64;
        Ok(())
    };
    visit(&recent, &[EFFECTIVE_AT], add).await?;
    Ok(count)
}

/// A row, reduced to what the survey compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Version {
    at: TimeMs,
    revision: u64,
    is_live: bool,
    content: i64,
    is_imported: bool,
}

impl Version {
    const BYTES: usize = 26;

    fn encode(fact: &Fact<'_>) -> [u8; Version::BYTES] {
        // A snapshot's row is dated only by its arrival, but the store can have had it for long.
        let is_snapshot = fact.reason != Reason::Import && !fact.has_send_time;
        let at = fact.modified.filter(|_| is_snapshot).map_or(fact.at, |it| it.min(fact.at));
        let numbers = [at.0, fact.revision, fact.content.cast_unsigned()];
        let mut bytes = [0; Version::BYTES];
        bytes[..2].copy_from_slice(&[fact.is_live(), fact.reason == Reason::Import].map(u8::from));
        bytes[2..].copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
        bytes
    }

    fn decode([is_live, is_imported, numbers @ ..]: [u8; Version::BYTES]) -> Version {
        let number = |at: usize| u64::from_le_bytes(numbers.as_chunks().0[at]);
        Version {
            at: TimeMs(number(0)),
            revision: number(1),
            is_live: is_live != 0,
            content: number(2).cast_signed(),
            is_imported: is_imported != 0,
        }
    }
}

/// What became of the listings that the imports left open.
#[derive(Debug, Default)]
struct Survey {
    /// The time of the store's first row.
    live_from: Option<TimeMs>,
    /// The store had the last imported version, or an earlier one.
    loaded: u64,
    /// The store first saw a later version, from between the archive and the cutover.
    resumed: u64,
    /// The store had no version before the cutover.
    absent: u64,
    /// The store first saw a later version, from a time that the archive covers.
    covered: u64,
}

impl Survey {
    fn note(&mut self, imported: Option<Version>, stored: Option<Version>, span: Span) {
        self.live_from = self.live_from.into_iter().chain(stored.map(|it| it.at)).min();
        let Some(last) = imported.filter(|last| last.is_live && last.at <= span.from) else {
            return;
        };
        match stored.filter(|first| first.at < span.until) {
            Some(first) if first.content == last.content || first.at <= last.at => self.loaded += 1,
            Some(first) if first.at <= span.from => self.covered += 1,
            Some(_) => self.resumed += 1,
            None => self.absent += 1,
        }
    }

    fn is_gap(&self, span: Span) -> bool {
        // Even a loaded store lacks the listings that an archive has never closed, and one that was
        // not loaded is sent a few repeats. The majority tells them apart.
        let is_loaded = self.loaded >= self.resumed + self.absent + self.covered;
        let overlaps = self.live_from.is_some_and(|first| first <= span.from);
        !is_loaded && (self.resumed > 0 || (self.absent > 0 && !overlaps))
    }
}

async fn survey(table: &Table, span: Span) -> Result<Survey, WarehouseError> {
    let mut rows = SpillWriter::create(&std::env::temp_dir()).map_err(Temporary)?;
    let add = |month, batch: &RecordBatch| {
        // The store has never had a late version or an inferred deletion.
        late::facts(0, month, batch)
            .filter(|fact| !matches!(fact.reason, Reason::Late | Reason::Resync))
            .try_for_each(|fact| rows.push(fact.id, Version::encode(&fact)))
    };
    visit(table, &COLUMNS, add).await?;
    let rows = rows.finish().map_err(Temporary)?;
    let mut survey = Survey::default();
    for partition in 0..PARTITIONS {
        let mut listings: HashMap<String, [Option<Version>; 2]> = HashMap::new();
        let add = |id, bytes| {
            let [imported, stored] = listings.entry(id).or_default();
            match Version::decode(bytes) {
                row if row.is_imported => *imported = Some(row).max(*imported),
                row => *stored = Some(stored.map_or(row, |first| first.min(row))),
            }
        };
        rows.read(partition, add).map_err(Temporary)?;
        listings.into_values().for_each(|[imported, stored]| survey.note(imported, stored, span));
        // The consumer runs in the same task.
        tokio::task::yield_now().await;
    }
    Ok(survey)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_store_that_was_not_loaded_leaves_a_gap() {
        let span = Span { from: TimeMs(5), until: TimeMs(9) };
        let version = |content, at| Version {
            at: TimeMs(at),
            revision: at,
            is_live: true,
            content,
            is_imported: false,
        };
        // Each listing was archived with the body 1 at the time 2. The pairs are the body and the
        // time of the store's first version.
        for (case, stored, expected) in [
            ("an empty store", &[None][..], true),
            ("a later feed", &[Some((2, 7))], true),
            ("a later feed with a repeat", &[Some((1, 7)), Some((2, 7)), None], true),
            ("a feed that overlaps and continues", &[Some((2, 4)), Some((2, 7))], true),
            ("a feed that the archive covers", &[Some((2, 4)), None], false),
            ("a load", &[Some((1, 6)), Some((1, 6)), Some((2, 6)), None], false),
            ("an earlier load", &[Some((0, 1))], false),
        ] {
            let mut survey = Survey::default();
            for first in stored {
                survey.note(Some(version(1, 2)), first.map(|(body, at)| version(body, at)), span);
            }
            assert_eq!(survey.is_gap(span), expected, "{case}");
        }
    }

    #[test]
    fn the_domains_keep_their_bytes_and_a_later_archive_closes_no_gap() {
        let mut table = Snapshot::default();
        let span = |from, until| Span { from: TimeMs(from), until: TimeMs(until) };
        table.apply(extend(&table, span(1, 5)).unwrap());
        assert_eq!(table.domains["platbook.archive-end"], "5");
        table.apply(domain("platbook.complete", "9".into()));
        let stored = r#"{"merges":1,"backlog":0,"is_gap":true}"#;
        table.apply(domain("platbook.archive-seam", stored.into()));
        assert_eq!(gap(&table), Some(span(5, 9)));
        assert!(extend(&table, span(10, 12)).is_none());
        table.apply(extend(&table, span(4, 12)).unwrap());
        assert_eq!(gap(&table), None);
    }
}
