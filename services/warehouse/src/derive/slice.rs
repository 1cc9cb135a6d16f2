//! Applies the new rows of one ZIP range to all derived tables.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{BooleanArray, RecordBatch};
use arrow_schema::ArrowError;
use arrow_select::filter::filter_record_batch;
use tokio::task::spawn_blocking;

use super::amend::{amend, amend_departures, amend_history};
use super::catalog::{Catalog, listings_month};
use super::correct::Corrections;
use super::index;
use super::partition::Rows;
use super::settling::{Divided, Settling, keys};
use super::tables::Role;
use crate::error::WarehouseError;
use crate::history::{self, Folded, Sequence};
use crate::keys::Keys;
use crate::market::{self, DayChanges, EventChanges, MonthOfDays, Period, Update};
use crate::month::Month;
use crate::scan::ZipRange;
use crate::stored::key;

/// Applies `rows`, `corrections` and the passage of time. Returns the ZIPs for which that was not
/// possible. Their derived rows are then undefined, and the caller must rebuild them. `known` has
/// those listings of the `rows` that have been derived before.
pub(super) async fn apply(
    catalog: &mut Catalog,
    zips: &ZipRange,
    rows: Rows,
    corrections: Corrections,
    known: &Keys,
    settling: &mut Settling,
    period: &Period,
) -> Result<Vec<String>, WarehouseError> {
    let changing: Keys = known.iter().chain(corrections.listings.iter()).collect();
    let stored = catalog.gather(Role::Listings, zips, &changing).await?;
    let corrections = Arc::new(corrections);
    let update = {
        let corrections = corrections.clone();
        let rows = rows.clone();
        let period = period.clone();
        catalog.recall(zips).serve(move |recall| {
            market::update(&stored, recall, &rows, &corrections.lives, &period)
        })
    };
    let (state, Update { stale, mut events, mut days, mut months, revived }) = update.await?;
    catalog.take(Role::SettledListings, listings_month(), revived).await?;
    let state = settling.state(state, period.calendar.day(period.now).0)?;
    // The state comes first, because its parts determine where the other files are cut.
    store(catalog, Role::Listings, listings_month(), zips, state).await?;
    for month in corrections.months.keys() {
        events.entry(*month).or_default();
    }
    for (month, changes) in events {
        let corrected = apply_events(catalog, month, changes).await?;
        if let Some(listings) = corrections.months.get(&month) {
            let old = amend(catalog, Role::ImmutableEvents, month, listings, &corrected).await?;
            market::discount(&old, &mut days);
            months.extend((old.num_rows() > 0).then_some(month));
        }
    }
    let days = Arc::new(days);
    for month in months {
        apply_days(catalog, month, zips, days.clone()).await?;
    }
    drop(days);
    apply_history(catalog, zips, rows, known, settling, period).await?;
    amend_departures(catalog, &corrections.departed).await?;
    // This comes last, because a new month has just inherited the uncorrected intervals.
    amend_history(catalog, &corrections, period).await?;
    Ok(stale)
}

/// Applies `rows` to the `stored` index.
pub(super) async fn apply_index(
    catalog: &mut Catalog,
    zips: &ZipRange,
    stored: Vec<RecordBatch>,
    rows: Rows,
    settling: &Settling,
    period: &Period,
) -> Result<(), WarehouseError> {
    if rows.is_empty() && !settling.is_sweep {
        return Ok(());
    }
    let since = period.since;
    let [index, departures, deletions] =
        spawn_blocking(move || index::update(&stored, &rows, since)).await??;
    store(catalog, Role::Index, listings_month(), zips, settling.index(index)?).await?;
    catalog.append(Role::Deletions, listings_month(), deletions).await?;
    catalog.append(Role::Departures, listings_month(), departures).await
}

/// Replaces the unsettled rows of a ZIP range, and adds those that settle.
async fn store(
    catalog: &mut Catalog,
    role: Role,
    month: Month,
    zips: &ZipRange,
    rows: Divided,
) -> Result<(), WarehouseError> {
    catalog.replace(role, month, zips, rows.unsettled).await?;
    catalog.settle(role.settled(), month, rows.settled).await
}

/// Applies the changes, except for the events of corrected listings, which it returns.
async fn apply_events(
    catalog: &mut Catalog,
    month: Month,
    changes: EventChanges,
) -> Result<RecordBatch, WarehouseError> {
    let EventChanges { removed, revisable, immutable, corrected } = changes;
    if let Some(zips) = ZipRange::around(removed.iter().map(|(zip, ..)| zip.as_str())) {
        let removed: HashSet<(u128, i64)> =
            removed.iter().map(|(zip, id, ordinal)| (key(zip, id), *ordinal)).collect();
        let keep = |rows: &RecordBatch| {
            let ordinals = rows["ordinal"].as_primitive::<Int64Type>().values().iter().copied();
            let mask = keys(rows).zip(ordinals).map(|event| Some(!removed.contains(&event)));
            filter_record_batch(rows, &mask.collect::<BooleanArray>())
        };
        catalog.retain(Role::RevisableEvents, month, &zips, keep).await?;
    }
    catalog.append(Role::RevisableEvents, month, revisable.finish()?).await?;
    catalog.append(Role::ImmutableEvents, month, immutable.finish()?).await?;
    Ok(corrected.finish()?)
}

async fn apply_days(
    catalog: &mut Catalog,
    month: Month,
    zips: &ZipRange,
    changes: Arc<BTreeMap<String, DayChanges>>,
) -> Result<(), WarehouseError> {
    let stored = catalog.read(Role::Cells, month, zips).await?;
    let changed = spawn_blocking(move || market::apply_days(month, &stored, &changes)).await??;
    let Some(MonthOfDays { cells, markets, sales }) = changed else { return Ok(()) };
    catalog.replace(Role::Cells, month, zips, cells).await?;
    catalog.replace(Role::MarketDays, month, zips, markets).await?;
    catalog.replace(Role::ZipDays, month, zips, sales).await
}

/// Folds each month from that of the first new row to the present.
///
/// New rows follow all earlier rows of their listing. A row of a past month can therefore affect
/// later months only through the listing's open interval. The settled intervals have already been
/// carried up to the present.
async fn apply_history(
    catalog: &mut Catalog,
    zips: &ZipRange,
    mut rows: Rows,
    known: &Keys,
    settling: &Settling,
    period: &Period,
) -> Result<(), WarehouseError> {
    let present = Month::of(period.now);
    let last_derived = period.since.map(Month::of);
    let swept = last_derived.filter(|month| *month < present || settling.is_sweep);
    let Some(mut month) = rows.keys().next().copied().into_iter().chain(swept).min() else {
        return Ok(());
    };
    let mut carried: Vec<RecordBatch> = Vec::new();
    // The listings that have new rows in earlier months, and those of them that can be settled.
    let mut changed: HashSet<u128> = HashSet::new();
    let mut changed_known = Keys::default();
    while month <= present {
        let changes = rows.remove(&month).unwrap_or_default();
        let mut open = carried;
        let mut stored = Vec::new();
        if Some(month) <= last_derived {
            stored = catalog.read(Role::OpenIntervals, month, zips).await?;
            open = filter_listings(open, |key| changed.contains(&key))?;
        }
        changed_known.extend(known.found_in(&changes).iter());
        let settled = changed_known.not_in(&stored);
        stored.extend(catalog.take(Role::SettledIntervals, month, settled).await?);
        open.extend(filter_listings(stored, |key| !changed.contains(&key))?);
        if last_derived.is_some() && month < present {
            changed.extend(changes.iter().flat_map(keys));
        }
        let until = history::end_of(month, present);
        let fold = move || history::fold(&changes, Sequence::ByRevision, &open, month, until);
        let Folded { closed, open } = spawn_blocking(fold).await??;
        catalog.append(Role::ClosedIntervals, month, closed).await?;
        store(catalog, Role::OpenIntervals, month, zips, settling.intervals(open.clone())?).await?;
        carried = vec![open];
        month = month.next();
    }
    Ok(())
}

fn filter_listings(
    batches: Vec<RecordBatch>,
    keep: impl Fn(u128) -> bool,
) -> Result<Vec<RecordBatch>, ArrowError> {
    let filter = |rows: RecordBatch| {
        let mask: BooleanArray = keys(&rows).map(|key| Some(keep(key))).collect();
        filter_record_batch(&rows, &mask)
    };
    batches.into_iter().map(filter).collect()
}
