//! The second step of an import: turns the staged versions of all parts into rows.
//!
//! | If the process dies after | Then |
//! |---|---|
//! | staging the table's keys | the next attempt stages them again |
//! | writing the files of some buckets | no commit lists them, and vacuum deletes them later |
//! | committing some buckets | the next attempt continues with the others |
//! | committing all buckets | the next attempt deletes the staged files and ends the merge |

use arrow_array::Array;
use arrow_array::cast::AsArray;
use futures_util::TryStreamExt;
use object_store::path::Path;
use platbook_delta::action::Action;
use platbook_delta::scope::Scope;
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::TimeMs;
use platbook_storage::Forgotten;
use serde::Serialize;

use super::area::{Area, Plan};
use super::staged::{BUCKETS, Entry, Item, Objects, Packed, Stored, StoredOp};
use super::{Pace, pass};
use crate::archive_state::{Buckets, MergeState};
use crate::changes::{self, Reason};
use crate::column::Column;
use crate::compact::rows_of;
use crate::derive::inbox;
use crate::import::later;
use crate::late::{self, FACT_COLUMNS, Ledger};
use crate::linked::Linked;
use crate::listing::HIDDEN;
use crate::month::Month;
use crate::table::{Committed, Table};
use crate::{cutover, ranges, scan, seam};

/// The staged bytes that are sorted and committed together, unless one bucket has more.
const PASS_BYTES: u64 = 16 << 30;

/// The totals for the report.
#[derive(Debug, Default, Serialize)]
pub(super) struct MergeCounts {
    pub(super) rows: usize,
    written_bytes: i64,
    #[serde(flatten)]
    pub(super) doubts: pass::Doubts,
}

/// Merges the buckets in `share` of every archive whose parts have all finished. `changes` is a
/// handle without files.
pub(super) async fn merge(
    changes: &mut Table,
    area: &Area,
    share: &Buckets,
) -> anyhow::Result<MergeCounts> {
    let mut counts = MergeCounts::default();
    loop {
        changes.refresh().await?;
        let state = MergeState::of(changes.snapshot())?;
        let Some(path) = &state.plan else {
            if begin(changes, area, &state).await? {
                continue;
            }
            return Ok(counts);
        };
        let plan: Option<Plan> = area.read(&Path::from(path.as_str())).await?;
        let Some(plan) = plan.filter(|_| !state.remaining.is_empty()) else {
            end(changes, area, &state).await?;
            continue;
        };
        let bytes: u64 = plan.staged.iter().map(|objects| objects.bytes).sum();
        let count_max = (PASS_BYTES * u64::from(BUCKETS) / bytes.max(1)).clamp(1, BUCKETS.into());
        let Some(buckets) = state.next(share, count_max as u16) else { return Ok(counts) };
        if let Err(error) = merge_buckets(changes, area, &plan, &buckets, &mut counts).await {
            // A faster process may have merged the same buckets, and deleted the staged files.
            changes.refresh().await?;
            let now = MergeState::of(changes.snapshot())?;
            if now.plan == state.plan && now.without(&buckets).is_some() {
                return Err(error);
            }
        }
    }
}

/// Begins a merge, unless another process does so first. Returns `false` if none is due.
async fn begin(changes: &mut Table, area: &Area, state: &MergeState) -> anyhow::Result<bool> {
    let archives = area.archives().await?.into_values();
    let complete = archives.filter(|archive| archive.missing().is_empty());
    let parts: Vec<Path> = complete.flat_map(|archive| archive.waiting).collect();
    if parts.is_empty() {
        return Ok(false);
    }
    let number = state.number + 1;
    // Read before the table, which then has every row of the store from before that time.
    let now = changes.clock().wall();
    let until = Ledger::open(changes).await?.caught_up_at().map_or(now, |at| at.min(now));
    let table = changes.sibling(changes::TABLE, Scope::files(|_| true)).await?;
    let rows = stage_rows(&table, area, number).await?;
    let mut written: Vec<Path> = rows.paths().collect();
    if let Some(path) = area.write_plan(parts, rows).await? {
        let remaining = Vec::from_iter(Some(0..BUCKETS));
        let next = MergeState { number, plan: Some(path.to_string()), remaining };
        // A snapshot that was imported meanwhile has rows which the plan lacks.
        let snapshots = later::count(table.snapshot());
        let is_alone = |now: &Snapshot| state.is_that_of(now) && later::count(now) == snapshots;
        // The rows of an earlier archive may still be underived, so its time stays.
        let linked = (number == 1).then(|| Linked::action(until, snapshots));
        let actions = Vec::from_iter(linked.into_iter().chain([next.action()]));
        if changes.commit("BEGIN IMPORT", &actions, is_alone).await? == Committed::Done {
            return Ok(true);
        }
        written.push(path);
    }
    area.delete(written).await?;
    Ok(true)
}

/// Stages the keys of the table's rows, so that no process of the merge has to scan the table.
async fn stage_rows(table: &Table, area: &Area, number: u64) -> anyhow::Result<Objects> {
    let mut writer = area.merge_writer(number);
    let mut pace = Pace::new();
    let columns = changes::columns().filter(|column| FACT_COLUMNS.contains(&column.name));
    let columns: Vec<Column> = columns.filter(|column| column.name != changes::ORIGIN).collect();
    for (done, (month, file)) in table.files().enumerate() {
        let month = month.unwrap_or(Month::of(TimeMs(0)));
        let mut batches =
            std::pin::pin!(scan::rows(table, file, &columns, None, scan::ROWS).await?);
        while let Some(batch) = batches.try_next().await? {
            let visibility = batch["visibility"].as_string::<i32>();
            for fact in late::facts(0, month, &batch) {
                let row = fact.place.1;
                let item = Item::Row(Stored {
                    zip: fact.zip.to_string(),
                    revision: fact.revision,
                    at: fact.at,
                    month: month.start(),
                    op: match fact.action {
                        late::Action::Upsert => StoredOp::Upsert(fact.content),
                        late::Action::Delete => StoredOp::Delete,
                        late::Action::MovedTo(_) => StoredOp::Moved,
                    },
                    modified: fact.modified,
                    is_imported: fact.reason == Reason::Import,
                    has_send_time: fact.has_send_time,
                    is_hidden: visibility.is_valid(row) && visibility.value(row) == HIDDEN,
                    is_inferred: matches!(fact.reason, Reason::Resync | Reason::Late),
                });
                writer.push(&Entry { id: fact.id, item, body: Packed::default() }).await?;
                if pace.step().await {
                    let files = table.snapshot().files.len();
                    tracing::info!("reading the stored keys: {done} of {files} files");
                }
            }
        }
    }
    writer.finish().await
}

/// Writes and commits the rows of some buckets, unless that must be done again or has been done.
async fn merge_buckets(
    changes: &mut Table,
    area: &Area,
    plan: &Plan,
    buckets: &Buckets,
    counts: &mut MergeCounts,
) -> anyhow::Result<()> {
    tracing::info!("merging buckets {} to {} of {BUCKETS}", buckets.start + 1, buckets.end);
    let own = MergeState::of(changes.snapshot())?.plan;
    let mut forgotten = Forgotten::default();
    let erasures = forgotten.load(&*area.storage).await?;
    let (files, findings) = pass::run(changes, area, plan, buckets, &forgotten).await?;
    loop {
        changes.refresh().await?;
        let state = MergeState::of(changes.snapshot())?;
        // `forget` saves its record, then changes the fence, and then looks for rows.
        let fences = inbox::fences(changes.snapshot(), &[ranges::ALL]);
        let is_allowed = forgotten.load(&*area.storage).await? == erasures && state.plan == own;
        let Some(next) = state.without(buckets).filter(|_| is_allowed) else {
            return area.delete(files.iter().map(|file| changes.path_of(file))).await;
        };
        let mut actions: Vec<_> =
            files.iter().cloned().map(Action::Add).chain([next.action()]).collect();
        // Every commit of a merge changes its state, so no other can have changed these domains.
        actions.extend(late::record_unordered(changes.snapshot(), &findings.unordered));
        actions.extend(findings.sent.and_then(|sent| seam::extend(changes.snapshot(), sent)));
        let is_same =
            |now: &Snapshot| state.is_that_of(now) && inbox::fences(now, &[ranges::ALL]) == fences;
        if changes.commit("WRITE", &actions, is_same).await? == Committed::Done {
            counts.rows += files.iter().filter_map(rows_of).sum::<usize>();
            counts.doubts.unordered_ties += findings.doubts.unordered_ties;
            counts.doubts.ahead_of_store += findings.doubts.ahead_of_store;
            counts.written_bytes += files.iter().map(|file| file.size).sum::<i64>();
            return Ok(());
        }
    }
}

/// Deletes the staged files, and lets the cutover close the listings that the store lacks.
async fn end(changes: &mut Table, area: &Area, state: &MergeState) -> anyhow::Result<()> {
    let path = Path::from(state.plan.as_deref().unwrap_or_default());
    if let Some(plan) = area.read::<Plan>(&path).await? {
        let leftovers = area.leftovers(state.number, &plan).await?;
        // If the merge has ended meanwhile, those files may belong to a later import.
        changes.refresh().await?;
        if !state.is_that_of(changes.snapshot()) {
            return Ok(());
        }
        area.mark_merged(&plan).await?;
        area.clear(leftovers, path.clone()).await?;
    }
    let actions = [MergeState { number: state.number, ..MergeState::default() }.action()];
    let actions = [&actions[..], &[cutover::import_marker()]].concat();
    let committed = changes.commit("END IMPORT", &actions, |now| state.is_that_of(now)).await?;
    if committed == Committed::Done {
        if !state.remaining.is_empty() {
            tracing::warn!("{path} was deleted, so an earlier import stays incomplete");
        }
        if cutover::complete_since(changes.snapshot()).is_some() {
            cutover::finish(changes).await?;
            seam::review(changes).await?;
        }
    }
    Ok(())
}
