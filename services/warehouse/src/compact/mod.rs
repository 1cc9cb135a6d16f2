//! Compaction: turns the files of each month and slot range into large files of few ZIPs.
//!
//! Small files are merged with others of similar size, so a row is rewritten at most once per size
//! tier. Large files are then clustered once, and a finished month is sorted as a whole. A merge
//! commits only if its inputs are still in the table.

mod plan;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{RecordBatch, UInt32Array};
use arrow_select::take::take_record_batch;
use futures_util::{StreamExt, TryStreamExt, stream};
use platbook_delta::action::{Action, Add, Remove};
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::{Slot, SlotRange};
use serde_json::Value;
use tokio::task::spawn_blocking;

use self::plan::Step;
pub(crate) use self::plan::{Plan, Selection};
use crate::archive_state::MergeState;
use crate::changes::{CHANGED_AT, columns};
use crate::column::Column;
use crate::error::WarehouseError;
use crate::file::{Effort, FileWriter};
use crate::merge::Merge;
use crate::metrics::Metrics;
use crate::month::Month;
use crate::ranges::{self, Layout};
use crate::scan;
use crate::table::{Committed, Table};

/// Rows buffered per input, about 2 MB including listing bodies.
const INPUT_ROWS: usize = 512;

/// Performs one merge if any is due, and updates the backlog in `metrics`. Returns the numbers of
/// input and output files, which are zero if another process has replaced an input.
pub(crate) async fn merge_next(
    table: &mut Table,
    plan: &Plan,
    metrics: &Metrics,
) -> Result<Option<(usize, usize)>, WarehouseError> {
    table.check_rewrite(columns())?;
    let layout = Layout::of(table);
    let now = table.clock().wall();
    let mut groups = plan.groups(table.files(), &layout, now);
    if MergeState::is_active(table.snapshot()) {
        // An import is still adding to the past months, which should be sorted only once.
        groups
            .retain(|group| group.month.next().next() > Month::of(now) && group.step != Step::Sort);
    }
    let backlog = || groups.iter().flat_map(|group| &group.files);
    metrics.backlog_files.set(backlog().count() as i64);
    metrics.backlog_bytes.set(backlog().map(|file| file.size).sum());
    // New rows come first, and dividing comes last, so reorganising the history delays no writer.
    let next = groups.into_iter().max_by_key(|group| {
        (group.month, group.files.len().ilog2().min(3), group.step, group.files.len())
    });
    let Some(group) = next else { return Ok(None) };
    let plan::Group { step, month, range, .. } = group;
    let count = group.files.len();
    let inputs = plan.inputs(group);
    let files = inputs.concat();
    let is_sorted = step == Step::Sort && files.len() == count;
    let bytes: i64 = files.iter().map(|file| file.size).sum();
    let is_last = plan.selection == Selection::Small && bytes >= plan.file_bytes / 2;
    let is_kept = is_sorted
        || step == Step::Cluster
        || (step == Step::Merge && (is_last || month < Month::of(now)));
    let rows = files.iter().map(rows_of).sum::<Option<usize>>();
    let output = Output {
        month,
        ranges: if step == Step::Divide { layout.divide(range) } else { vec![range] },
        is_clustered: matches!(step, Step::Cluster | Step::Sort),
        is_sorted,
        effort: if is_kept { Effort::High } else { Effort::Fast },
        // The writer overestimates its size, so an exact limit could yield small files for ever.
        bytes_max: (plan.file_bytes as usize).max(32 << 20),
        rows_max: rows
            .filter(|_| step == Step::Cluster)
            .map_or(usize::MAX, |rows| rows.div_ceil(files.len()).max(1)),
    };
    let merged = merge(table, inputs, &output).await?;
    let found = merged.iter().filter_map(rows_of).sum();
    if let Some(expected) = rows.filter(|expected| *expected != found) {
        return Err(WarehouseError::Rows { expected, found });
    }
    let is_same = |table: &Snapshot| files.iter().all(|f| table.files.contains_key(&f.path));
    let now = table.clock().wall().0 as i64;
    let removed = files.iter().map(|file| removed(file, now, false));
    let actions: Vec<Action> = removed.chain(merged.iter().cloned().map(Action::Add)).collect();
    if table.commit("OPTIMIZE", &actions, is_same).await? == Committed::Outdated {
        return Ok(Some((0, 0)));
    }
    metrics.compacted_files.add(files.len() as u64);
    Ok(Some((files.len(), merged.len())))
}

/// Merges until no merge is due. Returns the numbers of input and output files.
pub(crate) async fn merge_all(
    table: &mut Table,
    plan: &Plan,
) -> Result<(usize, usize), WarehouseError> {
    let metrics = Metrics::default();
    let mut totals = (0, 0);
    // Running writers add files for ever, so the work is bounded by the files that exist now.
    let pieces = Layout::of(table).divide(ranges::ALL).len();
    for _ in 0..table.snapshot().files.len() * (pieces + 1) {
        let Some((inputs, outputs)) = merge_next(table, plan, &metrics).await? else { break };
        totals = (totals.0 + inputs, totals.1 + outputs);
    }
    Ok(totals)
}

/// Returns the action that removes a file from the table.
pub(crate) fn removed(file: &Add, now_ms: i64, data_change: bool) -> Action {
    let path = file.path.clone();
    Action::Remove(Remove { path, deletion_timestamp: Some(now_ms), data_change })
}

/// Returns a file's row count according to its statistics.
pub(crate) fn rows_of(file: &Add) -> Option<usize> {
    let stats: Value = serde_json::from_str(file.stats.as_deref()?).ok()?;
    stats["numRecords"].as_u64()?.try_into().ok()
}

/// Distributes rows over adjacent `ranges`, keeping their order. Empty ranges are omitted.
pub(crate) fn distribute(
    rows: RecordBatch,
    ranges: &[SlotRange],
) -> Result<Vec<(SlotRange, RecordBatch)>, WarehouseError> {
    if let [range] = ranges {
        return Ok(vec![(*range, rows)]);
    }
    let mut indices: BTreeMap<usize, Vec<u32>> = BTreeMap::new();
    for (row, zip) in rows["zip"].as_string::<i32>().iter().enumerate() {
        let slot = Slot::of(zip.unwrap_or_default().as_bytes());
        let at = ranges.partition_point(|range| range.first <= slot).saturating_sub(1);
        indices.entry(at).or_default().push(row as u32);
    }
    let piece = |(at, indices): (usize, Vec<u32>)| {
        Ok((ranges[at], take_record_batch(&rows, &UInt32Array::from(indices))?))
    };
    indices.into_iter().map(piece).collect()
}

/// Describes the files that a merge writes.
struct Output {
    month: Month,
    ranges: Vec<SlotRange>,
    is_clustered: bool,
    is_sorted: bool,
    effort: Effort,
    bytes_max: usize,
    rows_max: usize,
}

async fn merge(
    table: &Table,
    inputs: Vec<Vec<Add>>,
    output: &Output,
) -> Result<Vec<Add>, WarehouseError> {
    let shared = Arc::new(table.clone());
    let inputs = inputs.into_iter().map(|files| concatenated(shared.clone(), files));
    let mut merged = Merge::new(inputs.collect()).await?;
    let mut open: HashMap<SlotRange, FileWriter> = HashMap::new();
    let mut written = Vec::new();
    while let Some(batch) = merged.try_next().await? {
        for (range, mut rest) in distribute(batch, &output.ranges)? {
            while rest.num_rows() > 0 {
                let mut writer = match open.remove(&range) {
                    Some(writer) => writer,
                    None => FileWriter::new(rest.schema(), CHANGED_AT, CHANGED_AT, output.effort)?,
                };
                let rows = rest.slice(0, rest.num_rows().min(output.rows_max - writer.rows()));
                rest = rest.slice(rows.num_rows(), rest.num_rows() - rows.num_rows());
                let writer = spawn_blocking(move || writer.write(&rows).map(|()| writer)).await??;
                if writer.bytes() >= output.bytes_max || writer.rows() == output.rows_max {
                    written.push(write(table, output, range, writer).await?);
                } else {
                    open.insert(range, writer);
                }
            }
        }
    }
    for (range, writer) in open {
        written.push(write(table, output, range, writer).await?);
    }
    Ok(written)
}

/// Streams the rows of one file after the other.
fn concatenated(table: Arc<Table>, files: Vec<Add>) -> crate::merge::Rows {
    let open = move |file: Add| {
        let table = table.clone();
        let columns: Vec<Column> = columns().collect();
        async move { scan::rows(&table, &file, &columns, None, INPUT_ROWS).await }
    };
    stream::iter(files).then(open).try_flatten().boxed()
}

async fn write(
    table: &Table,
    output: &Output,
    range: SlotRange,
    writer: FileWriter,
) -> Result<Add, WarehouseError> {
    let file = spawn_blocking(move || writer.finish()).await??;
    let file = if output.is_sorted {
        table.write_as(output.month, |folder| ranges::new_sorted_path(folder, range), file).await?
    } else {
        table.write_in(output.month, range, output.is_clustered, file).await?
    };
    Ok(Add { data_change: false, ..file })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changes::{Reason, Row};
    use crate::fixtures::{append, row, rows, table};
    use crate::scan::ZipRange;
    use crate::{lookup, stored};

    /// Compacts files that each span all ZIPs. Returns the table and the most files of any ZIP.
    async fn compacted(files: usize, shards: u32) -> (Table, usize) {
        let mut table = table().await;
        let zips: Vec<String> = (0..1_000).map(|at| format!("{:05}", at * 99)).collect();
        for file in 0..files {
            let own = zips.iter().skip(file % 25).step_by(25);
            append(
                &mut table,
                own.map(|zip| Row { zip, ..row(zip, file as u64, Reason::Feed, None) }).collect(),
            )
            .await;
        }
        let before = rows(&table).await;
        Layout::refine(&mut table, &SlotRange::partition(shards)).await.unwrap();
        let file_bytes = table.files().map(|(_, file)| file.size).max().unwrap();
        merge_all(&mut table, &Plan { file_bytes, ..Plan::whole(Selection::Small) }).await.unwrap();
        assert_eq!(rows(&table).await, before);
        let opened = zips.iter().step_by(7).map(|zip| {
            let files = lookup::files_of_zips(&table, std::slice::from_ref(zip));
            files.iter().filter(|(_, file)| ZipRange::of_file(file).unwrap().contains(zip)).count()
        });
        let most = opened.max().unwrap();
        (table, most)
    }

    #[tokio::test]
    async fn a_zip_is_in_at_most_five_percent_of_200_clustered_files() {
        let (table, most) = compacted(200, 1).await;
        assert_eq!(table.files().count(), 200);
        assert!(most <= 10, "{most}");
    }

    #[tokio::test]
    async fn a_finished_month_is_sorted_as_a_whole_and_only_once() {
        let mut table = table().await;
        let month = "2020-01".parse().unwrap();
        let interpreter = crate::listing::Interpreter::of(&table).unwrap();
        // That is more files than one merge takes, and each has a version of every listing.
        for ms in 0..40 {
            let rows =
                ["98004", "98103"].map(|zip| Row { zip, ..row("a", ms, Reason::Feed, None) });
            let file = crate::changes::encode(rows.into(), &interpreter).unwrap();
            let file = table.write_in(month, ranges::ALL, ms % 2 == 0, file).await.unwrap();
            table.commit("WRITE", &[Action::Add(file)], |_| true).await.unwrap();
        }
        let plan = Plan::whole(Selection::Due);
        // Nine files become one, which is then merged with the other 31.
        assert_eq!(merge_all(&mut table, &plan).await.unwrap(), (9 + 32, 2));
        assert_eq!(merge_all(&mut table, &plan).await.unwrap(), (0, 0));
        assert!(table.files().all(|(_, file)| ranges::is_sorted(&file.path)));
        let mut keys = Vec::new();
        stored::visit(&table, |row| keys.push((row.zip.to_string(), row.revision))).await.unwrap();
        assert!(keys.len() == 80 && keys.is_sorted());
    }

    #[tokio::test]
    async fn files_that_span_all_slots_are_divided_into_the_ranges() {
        let (table, most) = compacted(3, 8).await;
        assert!(most <= 2, "{most}");
        for (_, file) in table.files() {
            let range = ranges::of(&file.path);
            assert!(SlotRange::partition(8).contains(&range));
            let check = |row: stored::StoredRow<'_>| assert!(ranges::has_zip(range, row.zip));
            stored::visit_file(&table, file, check).await.unwrap();
        }
    }
}
