//! Closes the history of listings that appear only in imports.
//!
//! Once the table has a complete snapshot of the store, an imported listing that the store never
//! delivered is assumed to have been deleted then. The [replay](crate::late) ignores that deletion
//! if a backlog has a message from before the snapshot, in any ZIP, or if the store later gets the
//! imported version itself. After an archive, any version in the store refutes it.

use std::collections::HashMap;

use platbook_delta::action::{Action, Domain};
use platbook_delta::scope::Scope;
use platbook_delta::snapshot::Snapshot;
use platbook_program::spill::{PARTITIONS, Spill, SpillWriter};
use platbook_protocol::TimeMs;

use crate::changes::encode;
use crate::error::WarehouseError;
use crate::listing::Interpreter;
use crate::month::Month;
use crate::resync::Deletion;
use crate::stored::visit;
use crate::table::{Committed, Table};

/// Domain key for the time at which the first snapshot was complete.
const COMPLETE: &str = "platbook.complete";
/// Domain key that exists while an import has not been compared with the store's rows.
const IMPORTED: &str = "platbook.imported";
/// Domain key for the time of the assumed deletions, if there are any.
const ASSUMED: &str = "platbook.assumed-deletions";
/// Domain key for the marker of the last import that has led to assumed deletions.
const ASSUMED_FOR: &str = "platbook.assumed-for";
/// The number of buffered deletions at which a file is written.
const FILE_ROWS: usize = 500_000;

/// Returns the marker that an import commits with its rows. Its value is unique to the import.
pub(crate) fn import_marker() -> Action {
    domain(IMPORTED, Some(format!("{:032x}", rand::random::<u128>())))
}

pub(crate) fn domain(name: &str, text: Option<String>) -> Action {
    let removed = text.is_none();
    let configuration = text.unwrap_or_default();
    Action::DomainMetadata(Domain { domain: name.to_string(), configuration, removed })
}

/// Returns the time at which the first snapshot was complete.
pub(crate) fn complete_since(table: &Snapshot) -> Option<TimeMs> {
    table.domains.get(COMPLETE)?.parse().ok().map(TimeMs)
}

/// Returns the time at which the imported listings that the store lacked are assumed to have ended,
/// or `None` if there were none. `table` is a version of `listing_changes`.
pub fn imports_assumed_until(table: &Snapshot) -> Option<TimeMs> {
    table.domains.get(ASSUMED)?.parse().ok().map(TimeMs)
}

/// Returns whether the table has assumed deletions, or an import that can lead to some.
pub(crate) fn may_assume(table: &Snapshot) -> bool {
    [ASSUMED, IMPORTED].iter().any(|key| table.domains.contains_key(*key))
}

/// Returns a value that changes whenever further deletions are assumed.
pub(crate) fn assumptions(table: &Snapshot) -> &str {
    table.domains.get(ASSUMED_FOR).map_or("", String::as_str)
}

/// Describes the assumed deletions for an operator.
pub(crate) fn describe(at: TimeMs) -> Result<String, jiff::Error> {
    let at = jiff::Timestamp::from_millisecond(at.0.cast_signed())?;
    Ok(format!(
        "imported listings that the store lacked are assumed to have lasted until {at}, unless a \
         message says otherwise; they may have been deleted earlier"
    ))
}

/// Records that the first snapshot is complete.
pub(crate) async fn mark_complete(table: &mut Table) -> Result<(), WarehouseError> {
    let now = table.clock().wall().0.to_string();
    let is_missing = |table: &Snapshot| !table.domains.contains_key(COMPLETE);
    // Only the first process to get here sets the time.
    table.commit("SET COMPLETE", &[domain(COMPLETE, Some(now))], is_missing).await?;
    Ok(())
}

/// Completes the cutover, given a handle without files. Only a pending import needs the files.
pub(crate) async fn finish(header: &Table) -> Result<(), WarehouseError> {
    if !header.snapshot().domains.contains_key(IMPORTED) {
        return Ok(());
    }
    close_imported(&mut header.sibling(header.name(), Scope::all()).await?).await
}

/// Records listings that appear only in imports as deleted at the time of the first snapshot.
pub(crate) async fn close_imported(table: &mut Table) -> Result<(), WarehouseError> {
    loop {
        let is_pending = table.snapshot().domains.contains_key(IMPORTED);
        let complete = complete_since(table.snapshot()).filter(|_| is_pending);
        let Some(at) = complete else { return Ok(()) };
        let mut actions = vec![domain(IMPORTED, None)];
        let rows = spill_rows(table).await?;
        let mut gone = Vec::new();
        for partition in 0..PARTITIONS {
            gone.extend(only_imported(&rows, partition).map_err(WarehouseError::Temporary)?);
            if gone.len() >= FILE_ROWS || (partition + 1 == PARTITIONS && !gone.is_empty()) {
                let gone = std::mem::take(&mut gone);
                let interpreter = Interpreter::of(table)?;
                let encode =
                    move || encode(gone.iter().map(|gone| gone.row(at)).collect(), &interpreter);
                let file = tokio::task::spawn_blocking(encode).await??;
                actions.push(Action::Add(table.write(Month::of(at), file).await?));
            }
            // The consumer runs in the same task.
            tokio::task::yield_now().await;
        }
        if actions.iter().any(|action| matches!(action, Action::Add(_))) {
            actions.push(domain(ASSUMED, Some(at.0.to_string())));
            actions.push(domain(ASSUMED_FOR, table.snapshot().domains.get(IMPORTED).cloned()));
        }
        let scanned = table.snapshot().clone();
        let committed = table.commit("WRITE", &actions, |now| !conflicts(&scanned, now)).await?;
        if committed == Committed::Done {
            return Ok(());
        }
    }
}

/// Writes each row to temporary files: its ZIP and id, whether it is imported, whether it is live,
/// and its revision.
async fn spill_rows(table: &Table) -> Result<Spill<10>, WarehouseError> {
    let mut rows = SpillWriter::create(&std::env::temp_dir()).map_err(WarehouseError::Temporary)?;
    let mut result = Ok(());
    visit(table, |row| {
        let mut value = [0; 10];
        value[0] = u8::from(row.is_imported());
        value[1] = u8::from(row.is_live);
        value[2..].copy_from_slice(&row.revision.to_le_bytes());
        if result.is_ok() && !row.is_late() {
            result = rows.push(&format!("{}/{}", row.zip, row.id), value);
        }
    })
    .await?;
    result.and_then(|()| rows.finish()).map_err(WarehouseError::Temporary)
}

/// Returns a deletion for each live listing of a partition that has only imported rows.
fn only_imported(rows: &Spill<10>, partition: usize) -> anyhow::Result<Vec<Deletion>> {
    let mut last: HashMap<String, Option<(u64, bool)>> = HashMap::new();
    rows.read(partition, |key, [is_imported, is_live, revision @ ..]| {
        let known = last.entry(key).or_insert(Some((0, false)));
        let version = (u64::from_le_bytes(revision), is_live != 0);
        *known = known.filter(|_| is_imported != 0).map(|known| known.max(version));
    })?;
    let gone = last.into_iter().filter_map(|(key, known)| {
        let (revision, _) = known.filter(|(_, is_live)| *is_live)?;
        let (zip, id) = key.split_once('/')?;
        Some(Deletion { position: None, zip: zip.to_string(), id: id.to_string(), revision })
    });
    Ok(gone.collect())
}

/// Returns whether the commits since `scanned` invalidate the scan: another import, another process
/// that closed the same listings, or a removal of rows.
///
/// Changes from the store do not conflict. They are later than the deletions written here,
/// and they arrive continuously, so a scan that restarted for them might never finish.
fn conflicts(scanned: &Snapshot, now: &Snapshot) -> bool {
    let mut removals = now.removed.values().filter(|file| file.data_change);
    scanned.domains.get(IMPORTED) != now.domains.get(IMPORTED)
        || removals.any(|file| !scanned.removed.contains_key(&file.path))
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;
    use object_store::ObjectStoreExt;

    use super::*;
    use crate::changes::Reason;
    use crate::fixtures::{append, row, rows, table};

    async fn import(table: &mut Table, id: &str) {
        append(table, vec![row(id, 1, Reason::Import, None)]).await;
        table.commit("WRITE", &[import_marker()], |_| true).await.unwrap();
        mark_complete(table).await.unwrap();
    }

    #[tokio::test]
    async fn a_concurrent_append_does_not_restart_the_scan() {
        let mut table = table().await;
        import(&mut table, "a").await;
        append(&mut table.clone(), vec![row("b", 2, Reason::Feed, Some(1))]).await;
        close_imported(&mut table).await.unwrap();
        assert_eq!(rows(&table).await, ["a import", "a resync", "b feed"]);
        // A second attempt would have left the file of the first one behind.
        let files = table.storage().list(None).collect::<Vec<_>>().await;
        let files = files.iter().flatten().filter(|f| f.location.extension() == Some("parquet"));
        assert_eq!(files.count(), 3);
    }

    #[tokio::test]
    async fn assumed_deletions_match_their_stored_sample() {
        let sample = include_str!("../tests/stored/assumed-deletions-1.ndjson");
        let at = TimeMs(1_797_490_048_537);
        let mut stored = Snapshot::default();
        stored.apply(serde_json::from_str(sample).unwrap());
        assert_eq!(imports_assumed_until(&stored), Some(at));

        let mut table = table().await;
        let complete = [domain(COMPLETE, Some(at.0.to_string()))];
        table.commit("SET COMPLETE", &complete, |_| true).await.unwrap();
        import(&mut table, "a").await;
        close_imported(&mut table).await.unwrap();
        let path = format!("{}/_delta_log/{:020}.json", table.name(), table.snapshot().version);
        let commit = table.storage().get(&path.into()).await.unwrap().bytes().await.unwrap();
        let commit = String::from_utf8_lossy(&commit);
        assert!(commit.lines().any(|line| line == sample.trim_end()), "{commit}");
    }

    #[tokio::test]
    async fn nothing_is_assumed_if_the_store_has_every_imported_listing() {
        let mut table = table().await;
        append(&mut table, vec![row("a", 2, Reason::State, Some(1))]).await;
        import(&mut table, "a").await;
        close_imported(&mut table).await.unwrap();
        assert_eq!(imports_assumed_until(table.snapshot()), None);
    }

    #[tokio::test]
    async fn a_concurrent_import_restarts_the_scan() {
        let mut table = table().await;
        import(&mut table, "a").await;
        let mut other = table.clone();
        import(&mut other, "b").await;
        close_imported(&mut table).await.unwrap();
        close_imported(&mut other).await.unwrap();
        assert_eq!(rows(&other).await, ["a import", "a resync", "b import", "b resync"]);
    }
}
