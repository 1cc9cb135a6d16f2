//! `platbook warehouse forget`: erases a listing from all tables.
//!
//! An [`Erasure`] is recorded first, in the warehouse and in the named backups. It keeps the erased
//! versions from returning through a restore, a repeated read of the change stream, an import or a
//! later message.

use std::collections::BTreeSet;

use anyhow::Context;
use platbook_delta::action::Add;
use platbook_delta::scope::Scope;
use platbook_program::output;
use platbook_protocol::late::Received;
use platbook_protocol::{Slot, SlotRange};
use platbook_server::Clock;
use platbook_storage::{Erasure, Forgotten, Location, check_backup};
use serde::Serialize;

use crate::changes::{self, Op, Reason, Row, columns, digest};
use crate::derive::{Mode, Watermark, derive, derive_slots, inbox, latest, open_state};
use crate::error::WarehouseError;
use crate::late::{Ledger, modified};
use crate::listing::Interpreter;
use crate::rewrite::remove_rows;
use crate::stored::visit_file;
use crate::table::{Committed, Table};
use crate::{by_zip, lookup, ranges};

/// The copies that this command cannot change.
const NOT_REACHED: [&str; 8] = [
    "the store, unless the listing was deleted there; its log for a day; its quarantine",
    "the tables' replaced files for up to seven days, and any copy of the tables",
    "the versions that an unfinished import has staged, and the times and ZIPs in _archive",
    "the files of backups, until their series expire",
    "the Kafka topic, until the broker compacts it",
    "sent emails, the delivery log and favourites of the alerts service, and its backups",
    "exports, undo files and the provider's queue",
    "your own consumers of the change stream",
];
const NO_BACKUP: &str =
    "restores, which can bring the listing back: pass --backup, or run `platbook backup forget`";

/// Arguments of `platbook warehouse forget`.
#[derive(Debug, clap::Args)]
pub struct ForgetArgs {
    /// Id of the listing. Delete it from the store first, and wait until `verify` passes
    id: String,
    /// Location of the tables
    #[arg(long = "warehouse")]
    #[arg(value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_WAREHOUSE")]
    at: Location,
    /// Location of a backup whose restores must omit the listing; repeatable
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_BACKUP")]
    backup: Vec<Location>,
}

#[derive(Serialize)]
struct Report<'a> {
    files: usize,
    id: &'a str,
    rows: usize,
    /// The path of the erasure, in the warehouse and in each of `backups`.
    record: String,
    backups: Vec<String>,
    not_reached: Vec<&'static str>,
}

/// Returns whether a row from the store is a forgotten version, and must not be stored again.
pub(crate) fn is_forgotten(
    forgotten: &Forgotten,
    row: &Row<'_>,
    interpreter: &Interpreter,
) -> bool {
    let Some(erasure) = forgotten.get(row.id) else { return false };
    // A cluster that was restored without the record has the same body under a new time.
    let is_covered = |body| {
        let message = row.origin.as_ref().map(|origin| &origin.received);
        (row.reason == Reason::State && erasure.digests.contains(&digest(body)))
            || row.effective_at.is_some_and(|sent| sent.0 <= erasure.until)
            || was_modified_by(erasure, message, Some(body), interpreter)
    };
    row.changed_at.0 <= erasure.until || matches!(row.op, Op::Upsert(body) if is_covered(body))
}

/// Returns whether the provider dates a version before an erasure, whenever it has sent it.
pub(crate) fn was_modified_by(
    erasure: &Erasure,
    message: Option<&Received>,
    body: Option<&[u8]>,
    interpreter: &Interpreter,
) -> bool {
    let at = message.and_then(modified).or_else(|| interpreter.modified_at(body?));
    at.is_some_and(|at| at.0 <= erasure.until)
}

/// Rewrites the files that contain the listing, then updates the derived tables.
pub async fn run(args: ForgetArgs) -> anyhow::Result<()> {
    let storage = args.at.open()?;
    let clock = Clock::system();
    let mut header =
        Table::open_scope(storage.clone(), changes::TABLE, clock.clone(), Scope::header()).await?;
    header.check_rewrite(columns())?;
    let (zips, _, table) = locate(&header, &args.id).await?;
    let record = record(&table, &zips, &args).await?;
    // A round that has not seen the erasure must not add late rows from now on. It may just have
    // added some, even in another ZIP.
    header.commit("SET FORGOTTEN", &[inbox::fence(ranges::ALL)], |_| true).await?;

    let (zips, slots, mut table) = locate(&header, &args.id).await?;
    let mut rows = 0;
    let mut files = 0;
    let mut done = BTreeSet::new();
    // Concurrent compaction can move the rows into a new file, so repeat until none is left.
    loop {
        let next = lookup::files_of_zips(&table, &zips)
            .into_iter()
            .map(|(month, file)| (month, file.clone()));
        let next: Vec<_> = next.filter(|(_, file)| !done.contains(&file.path)).collect();
        if next.is_empty() {
            break;
        }
        for (month, file) in next {
            let found = count(&table, &file, &args.id).await?;
            if found > 0 {
                let committed = remove_rows(&mut table, month, &file, |row| row.id == args.id);
                if committed.await? == Committed::Outdated {
                    continue;
                }
                (rows, files) = (rows + found, files + 1);
            }
            done.insert(file.path);
        }
        table.refresh().await?;
    }
    if slots.is_empty() {
        // An interrupted run may have erased the rows, but not yet those derived from them.
        derive(storage, &clock, Mode::Incremental).await?;
    }
    for range in Watermark::ranges(&open_state(&header).await?) {
        if slots.iter().any(|slot| range.contains(slot.first)) {
            derive_slots(&header, range, Mode::Incremental).await?;
        }
    }
    by_zip::erase(&header, &args.id, &slots).await?;
    // This comes last, because a round that reads a move writes a record of its ZIPs.
    Ledger::open(&header).await?.erase(&args.id).await?;
    if rows == 0 {
        tracing::warn!(id = args.id, "the tables have no rows of this listing");
    }
    let backups: Vec<String> = args.backup.iter().map(Location::to_string).collect();
    let mut not_reached = NOT_REACHED.to_vec();
    if backups.is_empty() {
        tracing::warn!("not reached: {NO_BACKUP}");
        not_reached.insert(0, NO_BACKUP);
    }
    let report = Report { files, id: &args.id, rows, record, backups, not_reached };
    output::line(&serde_json::to_string(&report)?)
}

/// Saves the erasure while the rows that it describes still exist, and returns its path.
async fn record(table: &Table, zips: &[String], args: &ForgetArgs) -> anyhow::Result<String> {
    let mut erasure = Erasure::new(&args.id, table.clock().wall().0);
    for (_, file) in lookup::files_of_zips(table, zips) {
        visit_file(table, file, |row| {
            if row.id == args.id {
                // The store's clock may be ahead of this host's.
                erasure.until = erasure.until.max(row.changed_at.0);
                erasure.digests.extend(row.is_live.then_some(row.digest));
            }
        })
        .await?;
    }
    for location in &args.backup {
        let save = async {
            let backup = location.open()?;
            check_backup(&*backup).await?;
            anyhow::Ok(erasure.save(&*backup).await?)
        };
        save.await
            .with_context(|| format!("nothing was erased: cannot use --backup {location}"))?;
    }
    Ok(erasure.save(&**table.storage()).await?)
}

/// Returns every ZIP in which the listing has rows, their slots, and the table with their files.
async fn locate(
    changes: &Table,
    id: &str,
) -> Result<(Vec<String>, Vec<SlotRange>, Table), WarehouseError> {
    let mut zips = BTreeSet::new();
    for source in latest::sources(changes, &[ranges::ALL]).await?.values() {
        source.visit(|row| zips.extend((row.id == id).then(|| row.zip.to_string()))).await?;
    }
    let slots = zips.iter().map(|zip| Slot::of(zip.as_bytes()));
    let slots: Vec<SlotRange> = slots.map(|slot| SlotRange { first: slot, last: slot }).collect();
    let table = changes.sibling(changes::TABLE, ranges::scope(&slots)).await?;
    Ok((zips.into_iter().collect(), slots, table))
}

/// Counts the listing's rows in a file.
async fn count(table: &Table, file: &Add, id: &str) -> Result<usize, WarehouseError> {
    let mut found = 0;
    visit_file(table, file, |row| found += usize::from(row.id == id)).await?;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calendar::Calendar;
    use crate::fixtures::row;

    #[test]
    fn erased_versions_are_not_stored_again_but_a_new_listing_is() {
        let mut forgotten = Forgotten::default();
        let mut erasure = Erasure::new("a", 50);
        erasure.digests.insert(digest(b"old"));
        forgotten.add(erasure);
        let interpreter = Interpreter::new(Calendar::default());
        for (id, ms, reason, body, expected) in [
            ("a", 50, Reason::Feed, b"any", true),
            ("a", 90, Reason::State, b"old", true),
            ("a", 90, Reason::State, b"new", false),
            ("a", 90, Reason::Feed, b"old", false),
            ("b", 10, Reason::State, b"old", false),
        ] {
            let changed_at = platbook_protocol::TimeMs(ms);
            let row = Row { op: Op::Upsert(body), changed_at, ..row(id, ms, reason, Some(1)) };
            assert_eq!(
                is_forgotten(&forgotten, &row, &interpreter),
                expected,
                "{id} {ms} {reason:?}"
            );
        }
        // Only its send time dates a numbered version without a modification time.
        let sent = Some(platbook_protocol::TimeMs(50));
        let backlog = Row { effective_at: sent, ..row("a", 90, Reason::Feed, Some(1)) };
        assert!(is_forgotten(&forgotten, &backlog, &interpreter));
        let noon = 1_778_068_800_000;
        forgotten.add(Erasure::new("c", noon));
        for (time, expected) in [("12:00:00", true), ("12:00:01", false)] {
            let body = format!(r#"{{"ModificationTimestamp":"2026-05-06T{time}Z"}}"#);
            let (op, changed_at) =
                (Op::Upsert(body.as_bytes()), platbook_protocol::TimeMs(2 * noon));
            let row = Row { op, changed_at, ..row("c", 1, Reason::Feed, Some(1)) };
            assert_eq!(is_forgotten(&forgotten, &row, &interpreter), expected, "{time}");
        }
    }
}
