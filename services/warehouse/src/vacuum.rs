//! Deletes data files that no retained version of a table needs.
//!
//! A file that was removed from the table is kept for the table's [retention], which starts at its
//! removal, because readers of earlier versions may still open it. A file that the log does not
//! mention is the remainder of a failed commit, or belongs to a rebuild that is still running. It
//! is deleted after a week, and only if it has a name that Platbook generates.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt};
use platbook_delta::action::Remove;
use platbook_delta::scope::Scope;
use platbook_protocol::SlotRange;

use crate::derive::STATE_TABLE;
use crate::error::WarehouseError;
use crate::month::Month;
use crate::retention::{self, WEEK};
use crate::table::{Table, optional};
use crate::{late, ranges};

/// Returns when the storage received its latest commit, in milliseconds since 1970. Even an idle
/// warehouse has one for each round: in the ledger if it follows a store, and else in the state.
pub(crate) async fn storage_time(changes: &Table) -> Result<i64, WarehouseError> {
    let mut newest = 0;
    for name in [late::TABLE, STATE_TABLE, crate::changes::TABLE] {
        let Some(table) = optional(changes.header_of(name).await)? else { continue };
        let commit = table.resolve(&format!("_delta_log/{:020}.json", table.snapshot().version));
        match table.storage().head(&commit).await {
            Ok(commit) => newest = newest.max(commit.last_modified.timestamp_millis()),
            Err(object_store::Error::NotFound { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(newest)
}

/// Deletes the expired files of a table whose range starts in `slots`, and returns their number.
/// The storage's clock has reached at least `storage_time`.
pub(crate) async fn delete_unused(
    changes: &Table,
    name: &'static str,
    slots: &[SlotRange],
    storage_time: i64,
) -> Result<usize, WarehouseError> {
    let slots = slots.to_vec();
    let is_own = move |path: &str| ranges::any_contains(&slots, ranges::of(path).first);
    let mut all = changes.storage().list(Some(&Path::from(name)));
    let mut listed: Vec<ObjectMeta> = Vec::new();
    let mut newest = storage_time;
    while let Some(file) = all.try_next().await? {
        newest = newest.max(file.last_modified.timestamp_millis());
        let path = file.location.as_ref().get(name.len() + 1..).unwrap_or_default();
        if !path.starts_with("_delta_log/") && is_own(path) {
            listed.push(file);
        }
    }
    // Open after listing, so that files committed in the meantime count as live.
    let table = changes.sibling(name, Scope::files(is_own).with_tombstones()).await;
    let Some(table) = optional(table)? else { return Ok(0) };
    // The local clock may be ahead of the storage's, so the newest file bounds the current time.
    let now = newest.min(table.clock().wall().0 as i64);
    let live: BTreeSet<Path> = table.files().map(|(_, file)| table.path_of(file)).collect();
    let tombstones = table.snapshot().removed.values();
    let tombstones: BTreeMap<Path, &Remove> =
        tombstones.map(|file| (table.resolve(&file.path), file)).collect();
    let retention = retention::of(changes, name);
    let mut deleted = 0;
    for ObjectMeta { location, last_modified, .. } in &listed {
        let tombstone = tombstones.get(location).copied();
        let since =
            unused_since(table.name(), location, last_modified.timestamp_millis(), tombstone);
        let grace_ms = if tombstone.is_some() { retention } else { WEEK }.as_millis() as i64;
        if !live.contains(location) && since.is_some_and(|since| now - since > grace_ms) {
            match table.storage().delete(location).await {
                Ok(()) => deleted += 1,
                // Another member has deleted it.
                Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(deleted)
}

/// Returns the start of an unused file's grace period, or `None` if the file must be kept.
fn unused_since(
    table: &str,
    path: &Path,
    modified: i64,
    tombstone: Option<&Remove>,
) -> Option<i64> {
    if let Some(tombstone) = tombstone {
        return Some(tombstone.deletion_timestamp?.max(modified));
    }
    let path = path.as_ref().strip_prefix(table)?.strip_prefix('/')?;
    let (month, name) = path.strip_prefix("month=")?.strip_suffix(".parquet")?.split_once('/')?;
    let name = if ranges::label(path).is_some() { name.rsplit('-').next()? } else { name };
    let is_generated = name.len() == 32 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    (is_generated && month.parse::<Month>().is_ok()).then_some(modified)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_grace_period_starts_at_removal_and_unknown_files_are_kept() {
        let own = Path::from(format!("t/month=2026-12/{:032x}.parquet", 7));
        let foreign = Path::from("t/month=2026-12/export.parquet");
        let removed =
            |at| Remove { path: String::new(), deletion_timestamp: at, data_change: true };
        assert_eq!(unused_since("t", &own, 5, Some(&removed(Some(9)))), Some(9));
        assert_eq!(unused_since("t", &foreign, 5, Some(&removed(Some(9)))), Some(9));
        assert_eq!(unused_since("t", &own, 5, Some(&removed(None))), None);
        assert_eq!(unused_since("t", &own, 5, None), Some(5));
        assert_eq!(unused_since("t", &foreign, 5, None), None);
        let clustered = Path::from(ranges::new_path("t/month=2026-12", ranges::ALL, true));
        assert_eq!(unused_since("t", &clustered, 5, None), Some(5));
    }
}
