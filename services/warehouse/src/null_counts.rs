//! Adds `nullCount` to the statistics of files that an earlier release has written.
//!
//! Trino and Spark ignore the bounds of a column that has no such count. A file is added to the log
//! again with its new statistics, as a commit that changes no data. No data file is rewritten.

use futures_util::TryStreamExt;
use platbook_delta::action::{Action, Add};
use platbook_delta::scope::Scope;

use crate::changes::{self, CHANGED_AT};
use crate::column::{Column, Kind};
use crate::corrections::CORRECTIONS_TABLE;
use crate::error::WarehouseError;
use crate::file::Statistics;
use crate::history::{VALID_FROM, VALID_TO};
use crate::table::{Committed, Table, optional};
use crate::{history, market, scan};

/// The tables that other engines read.
const TABLES: [&str; 6] = [
    changes::TABLE,
    history::TABLE,
    market::EVENTS_TABLE,
    market::ALL_MARKETS_TABLE,
    market::TABLE,
    CORRECTIONS_TABLE,
];
/// The columns for which Platbook records bounds.
const BOUNDED: [Column; 4] = [
    Column::new("zip", Kind::Text),
    Column::new(CHANGED_AT, Kind::Time),
    Column::new(VALID_FROM, Kind::Time),
    Column::new(VALID_TO, Kind::Time),
];
/// The number of files in one commit.
const COMMIT_FILES: usize = 1_000;

/// Completes the statistics of all public tables, and returns the number of files that lacked a
/// count.
pub(crate) async fn add_all(changes: &Table, is_dry_run: bool) -> Result<usize, WarehouseError> {
    let mut total = 0;
    for name in TABLES {
        let Some(mut table) = optional(changes.sibling(name, Scope::files(|_| true)).await)? else {
            continue;
        };
        let files = table.snapshot().files.values();
        let files = files.filter(|file| incomplete(file).is_some());
        let paths: Vec<String> = files.map(|file| file.path.clone()).collect();
        total += paths.len();
        if !is_dry_run {
            for paths in paths.chunks(COMMIT_FILES) {
                add(&mut table, paths).await?;
            }
        }
    }
    Ok(total)
}

/// Returns a file's statistics and the columns that have a bound but no count, if there are any.
fn incomplete(file: &Add) -> Option<(Statistics, Vec<Column>)> {
    let stats: Statistics = serde_json::from_str(file.stats.as_deref()?).ok()?;
    let mut columns = BOUNDED.to_vec();
    columns.retain(|column| stats.has_bound(column.name));
    columns.retain(|column| !stats.null_count.contains_key(column.name));
    (!columns.is_empty()).then_some((stats, columns))
}

async fn add(table: &mut Table, paths: &[String]) -> Result<(), WarehouseError> {
    let mut files = Vec::new();
    for path in paths {
        let Some(file) = table.snapshot().files.get(path) else { continue };
        let Some((mut stats, columns)) = incomplete(file) else { continue };
        let mut counts = vec![0; columns.len()];
        let mut batches =
            std::pin::pin!(scan::rows(table, file, &columns, None, scan::ROWS).await?);
        while let Some(rows) = batches.try_next().await? {
            for (count, column) in counts.iter_mut().zip(rows.columns()) {
                *count += column.null_count();
            }
        }
        for (column, count) in columns.iter().zip(counts) {
            stats.null_count.insert(column.name.to_string(), count.into());
        }
        files.push(Add { stats: Some(stats.to_json()), data_change: false, ..file.clone() });
    }
    while !files.is_empty() {
        let actions: Vec<Action> = files.iter().cloned().map(Action::Add).collect();
        // Adding a file that a compaction or `forget` has just removed would bring its rows back.
        let committed = table.commit("COMPUTE STATS", &actions, |table| {
            files.iter().all(|file| table.files.contains_key(&file.path))
        });
        if committed.await? == Committed::Done {
            break;
        }
        files.retain(|file| table.snapshot().files.contains_key(&file.path));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changes::Reason;
    use crate::compact::removed;
    use crate::fixtures::{append, row, rows, table};

    /// Appends a file, and then removes its counts. Returns the file as it was written.
    async fn append_without_counts(table: &mut Table, id: &str) -> Add {
        let before = table.snapshot().files.clone();
        append(table, vec![row(id, 10, Reason::Feed, Some(1))]).await;
        let mut files = table.snapshot().files.values();
        let file = files.find(|file| !before.contains_key(&file.path)).unwrap().clone();
        let counts = r#","nullCount":{"changed_at":0,"zip":0}"#;
        let stats = file.stats.as_ref().map(|stats| stats.replace(counts, ""));
        let earlier = Action::Add(Add { stats, ..file.clone() });
        table.commit("WRITE", &[earlier], |_| true).await.unwrap();
        file
    }

    #[tokio::test]
    async fn repaired_statistics_equal_those_of_a_new_file() {
        let mut table = table().await;
        let written = append_without_counts(&mut table, "a").await;
        for (is_dry_run, files) in [(true, 1), (false, 1), (false, 0)] {
            assert_eq!(add_all(&table, is_dry_run).await.unwrap(), files);
        }
        table.refresh().await.unwrap();
        assert_eq!(table.snapshot().files[&written.path], Add { data_change: false, ..written });
    }

    #[tokio::test]
    async fn a_file_that_is_removed_meanwhile_stays_removed() {
        let mut table = table().await;
        let gone = append_without_counts(&mut table, "a").await;
        let kept = append_without_counts(&mut table, "b").await;
        table.clone().commit("DELETE", &[removed(&gone, 0, true)], |_| true).await.unwrap();
        add(&mut table, &[gone.path, kept.path.clone()]).await.unwrap();
        assert_eq!(rows(&table).await, ["b feed"]);
        assert_eq!(table.snapshot().files[&kept.path].stats, kept.stats);
    }
}
