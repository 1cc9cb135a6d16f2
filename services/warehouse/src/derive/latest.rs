//! Reads the latest row of every listing in some slots: from the index, and from the files that
//! were added since. Only a range without a usable index has its history scanned.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::TryStreamExt;
use object_store::ObjectStoreExt;
use platbook_delta::action::Add;
use platbook_protocol::{SlotRange, TimeMs};

use super::index::Entry;
use super::tables::{Role, STATE_TABLE};
use super::watermark::Watermark;
use crate::calendar::Calendar;
use crate::changes::Reason;
use crate::error::WarehouseError;
use crate::keys::Keys;
use crate::market::state::records;
use crate::month::Month;
use crate::stored::{StoredRow, visit_file};
use crate::table::{Table, month_of, optional};
use crate::{ranges, scan};

/// A file of the index or of `listing_changes`.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    table: Arc<Table>,
    file: Add,
}

impl Source {
    /// Returns the ID of each of the listings in this file, with the start of its first partition.
    pub(super) async fn first_partitions(
        &self,
        listings: &Arc<Keys>,
    ) -> Result<Vec<(String, TimeMs)>, WarehouseError> {
        let rows = scan::listings(&self.table, &self.file, Role::Index.schema(), listings).await?;
        let own = month_of(&self.file).map_or(TimeMs(0), Month::start);
        let is_index = self.table.name() == STATE_TABLE;
        let found = records(&rows).map(|(_, id, value)| {
            let since = if is_index { Entry::decode(value)?.first_partition() } else { own };
            Ok((id.to_string(), since))
        });
        found.collect()
    }

    /// Calls `visitor` for every row. Those of the index have no time and no stream position.
    pub(crate) async fn visit(
        &self,
        mut visitor: impl FnMut(StoredRow<'_>),
    ) -> Result<(), WarehouseError> {
        if self.table.name() != STATE_TABLE {
            return visit_file(&self.table, &self.file, visitor).await;
        }
        let batches =
            scan::rows_as(&self.table, &self.file, Role::Index.schema(), None, scan::ROWS);
        let mut batches = std::pin::pin!(batches.await?);
        while let Some(batch) = batches.try_next().await? {
            for (zip, id, value) in records(&[batch]) {
                let latest = Entry::decode(value)?.latest;
                let reason = latest.map_or(Reason::Import, |_| Reason::State).name();
                let (revision, is_live, digest) = latest.unwrap_or_default();
                let changed_at = TimeMs(0);
                visitor(StoredRow {
                    zip,
                    id,
                    revision,
                    changed_at,
                    is_live,
                    reason,
                    shard: None,
                    seq: None,
                    digest,
                });
            }
        }
        Ok(())
    }
}

/// Returns files, by path, that have the latest row of every listing in `slots`, among others.
pub(crate) async fn sources(
    changes: &Table,
    slots: &[SlotRange],
) -> Result<BTreeMap<String, Source>, WarehouseError> {
    let state = optional(changes.sibling(STATE_TABLE, super::index_scope()).await)?.map(Arc::new);
    // Read after the state, so that no watermark is ahead.
    let changes = Arc::new(changes.header_of(changes.name()).await?);
    let mut sources = Vec::new();
    let mut unindexed = Vec::new();
    for range in state.as_deref().map_or(vec![ranges::ALL], Watermark::ranges) {
        if !slots.iter().any(|wanted| ranges::overlap(*wanted, range)) {
            continue;
        }
        match indexed(&changes, state.as_ref(), range).await {
            Ok(Some(found)) => sources.extend(found),
            Err(error) if !error.is_data_loss() => return Err(error),
            Ok(None) | Err(_) => unindexed.push(range),
        }
    }
    if !unindexed.is_empty() {
        let table = changes.sibling(changes.name(), ranges::scope(&unindexed)).await?;
        sources.extend(
            table.files().map(|(_, file)| Source { table: changes.clone(), file: file.clone() }),
        );
    }
    Ok(sources.into_iter().map(|source| (source.file.path.clone(), source)).collect())
}

async fn indexed(
    changes: &Arc<Table>,
    state: Option<&Arc<Table>>,
    range: SlotRange,
) -> Result<Option<Vec<Source>>, WarehouseError> {
    let Some(state) = state else { return Ok(None) };
    let Some(watermark) = Watermark::of(state, range).filter(|found| found.has_index) else {
        return Ok(None);
    };
    let next = Watermark::next(changes, &Calendar::of(changes)?, Some(&watermark));
    let increment = watermark.increment(changes, &next, range).await?;
    let Some(increment) = increment.filter(|found| found.stale.is_empty()) else { return Ok(None) };
    let index = state
        .snapshot()
        .files
        .values()
        .filter(|file| Role::is_index(file) && ranges::of(&file.path) == range);
    let index = index.map(|file| Source { table: state.clone(), file: file.clone() });
    let recent =
        increment.files.into_iter().map(|(_, file)| Source { table: changes.clone(), file });
    let sources: Vec<Source> = index.chain(recent).collect();
    // Vacuum may have deleted a compacted file, and no round repairs that while the writer waits.
    for Source { table, file } in &sources {
        table.storage().head(&table.path_of(file)).await?;
    }
    Ok(Some(sources))
}
