//! Deletes data files that no retained version of a table needs.
//!
//! A file that was removed from the table is kept for the table's [retention], which starts at its
//! removal, because readers of earlier versions may still open it. A file that the log does not
//! mention is the remainder of a failed commit, or belongs to a rebuild that is still running. It
//! is deleted after a week, and only if it has a name that Platbook generates.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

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

/// How long [`purge`] keeps an uncommitted file, in case the tables do have a writer.
const PURGE_GRACE: Duration = Duration::from_hours(24);

/// A file that the latest version of its table lacks.
struct Unused {
    path: Path,
    /// Whether an earlier version has it. Otherwise it has not been committed.
    is_replaced: bool,
    /// The start of its grace period, in milliseconds since 1970.
    since: i64,
}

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
    let (unused, newest) = list_unused(changes, name, slots).await?;
    // The local clock may be ahead of the storage's, so the newest file bounds the current time.
    let now = newest.max(storage_time).min(changes.clock().wall().0 as i64);
    let retention = retention::of(changes, name);
    let mut deleted = 0;
    for Unused { path, is_replaced, since } in unused {
        if now - since > if is_replaced { retention } else { WEEK }.as_millis() as i64 {
            deleted += usize::from(delete(changes, &path).await?);
        }
    }
    Ok(deleted)
}

/// Deletes the unused files of a table that no service maintains, whatever its retention. Returns
/// the uncommitted files that are too recent to delete.
pub(crate) async fn purge(
    changes: &Table,
    name: &'static str,
) -> Result<Vec<Path>, WarehouseError> {
    let (unused, newest) = list_unused(changes, name, &[ranges::ALL]).await?;
    let now = newest.max(storage_time(changes).await?).min(changes.clock().wall().0 as i64);
    let mut recent = Vec::new();
    for Unused { path, is_replaced, since } in unused {
        if is_replaced || now - since > PURGE_GRACE.as_millis() as i64 {
            delete(changes, &path).await?;
        } else {
            recent.push(path);
        }
    }
    Ok(recent)
}

/// Returns `false` if another process has deleted the file.
async fn delete(changes: &Table, path: &Path) -> Result<bool, WarehouseError> {
    match changes.storage().delete(path).await {
        Ok(()) => Ok(true),
        Err(object_store::Error::NotFound { .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Returns the unused files whose range starts in `slots`, and the time of the table's newest file.
async fn list_unused(
    changes: &Table,
    name: &'static str,
    slots: &[SlotRange],
) -> Result<(Vec<Unused>, i64), WarehouseError> {
    let slots = slots.to_vec();
    let is_own = move |path: &str| ranges::any_contains(&slots, ranges::of(path).first);
    let mut all = changes.storage().list(Some(&Path::from(name)));
    let mut listed: Vec<ObjectMeta> = Vec::new();
    let mut newest = 0;
    while let Some(file) = all.try_next().await? {
        newest = newest.max(file.last_modified.timestamp_millis());
        let path = file.location.as_ref().get(name.len() + 1..).unwrap_or_default();
        if !path.starts_with("_delta_log/") && is_own(path) {
            listed.push(file);
        }
    }
    // Open after listing, so that files committed in the meantime count as live.
    let table = changes.sibling(name, Scope::files(is_own).with_tombstones()).await;
    let Some(table) = optional(table)? else { return Ok((Vec::new(), newest)) };
    let live: BTreeSet<Path> = table.files().map(|(_, file)| table.path_of(file)).collect();
    let tombstones = table.snapshot().removed.values();
    let tombstones: BTreeMap<Path, &Remove> =
        tombstones.map(|file| (table.resolve(&file.path), file)).collect();
    listed.retain(|file| !live.contains(&file.location));
    let unused = listed.into_iter().filter_map(|ObjectMeta { location, last_modified, .. }| {
        let tombstone = tombstones.get(&location).copied();
        let since = unused_since(name, &location, last_modified.timestamp_millis(), tombstone)?;
        Some(Unused { path: location, is_replaced: tombstone.is_some(), since })
    });
    Ok((unused.collect(), newest))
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
