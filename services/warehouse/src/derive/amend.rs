//! Replaces the derived rows of a few listings, and rewrites only the files in which they differ.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::TimestampMicrosecondType;
use arrow_array::{BooleanArray, RecordBatch, UInt32Array};
use arrow_schema::{ArrowError, SchemaRef};
use arrow_select::concat::concat_batches;
use arrow_select::filter::filter_record_batch;
use arrow_select::take::take_record_batch;
use platbook_protocol::TimeMs;
use tokio::task::spawn_blocking;

use super::catalog::{Catalog, listings_month, sorted};
use super::correct::Corrections;
use super::index::hash;
use super::tables::Role;
use crate::changes::CHANGED_AT;
use crate::column::arrow_schema;
use crate::error::WarehouseError;
use crate::history::{self, Folded, Sequence};
use crate::keys::Keys;
use crate::market::Period;
use crate::market::state::{StateBuilder, records};
use crate::month::Month;

/// Makes `new` the only rows of `listings` in a role and month. Returns their previous rows, which
/// for intervals have only the identifying columns.
pub(super) async fn amend(
    catalog: &mut Catalog,
    role: Role,
    month: Month,
    listings: &Arc<Keys>,
    new: &RecordBatch,
) -> Result<RecordBatch, WarehouseError> {
    let schema = match role {
        // The revision determines the other columns.
        Role::OpenIntervals | Role::ClosedIntervals => arrow_schema(history::HEAD),
        _ => role.schema(),
    };
    let files = catalog.find(role, month, &schema, listings).await?;
    let unsettled = concat_batches(&schema, files.iter().map(|(_, rows)| rows))?;
    let mut settled = Vec::new();
    if role == Role::OpenIntervals {
        // A listing has at most one open interval in a month.
        let others = Arc::new(listings.not_in(std::slice::from_ref(&unsettled)));
        settled = catalog.find(Role::SettledIntervals, month, &schema, &others).await?;
    }
    let old = concat_batches(&schema, files.iter().chain(&settled).map(|(_, rows)| rows))?;
    let wanted: HashSet<u64> = (0..new.num_rows()).map(hasher(new, &schema)).collect();
    let present: HashSet<u64> = (0..old.num_rows()).map(hasher(&old, &schema)).collect();
    let added = without(new, &schema, &present)?;
    let keep = |rows: &RecordBatch| {
        let hash = hasher(rows, &schema);
        let own = listings.mask(rows);
        let mask = (0..rows.num_rows()).map(|row| !own.value(row) || wanted.contains(&hash(row)));
        filter_record_batch(rows, &mask.collect::<Vec<bool>>().into())
    };
    if role == Role::OpenIntervals {
        for (file, rows) in settled {
            if without(&rows, &schema, &wanted)?.num_rows() > 0 {
                catalog.retain_in(Role::SettledIntervals, month, file, &keep).await?;
            }
        }
        // These files cover disjoint ranges, so new rows must go into the existing ones.
        let removed = without(&unsettled, &schema, &wanted)?;
        let zips = [&added, &removed].map(|rows| rows["zip"].as_string::<i32>().iter().flatten());
        for zips in catalog.by_part(&zips.into_iter().flatten().collect()) {
            let mut rows = vec![crate::scan::filter_zips(&added, |zip| zips.contains(zip))?];
            for stored in catalog.read(role, month, &zips).await? {
                rows.push(keep(&stored)?);
            }
            let rows = sorted(&concat_batches(&role.schema(), &rows)?)?;
            catalog.replace(role, month, &zips, rows).await?;
        }
        return Ok(old);
    }
    for (file, rows) in files {
        if without(&rows, &schema, &wanted)?.num_rows() > 0 {
            catalog.retain_in(role, month, file, &keep).await?;
        }
    }
    catalog.append(role, month, added).await?;
    Ok(old)
}

/// Returns a function that hashes the columns of `schema` in a row.
fn hasher<'a>(rows: &'a RecordBatch, schema: &SchemaRef) -> impl Fn(usize) -> u64 + use<'a> {
    let columns: Vec<_> = schema.fields().iter().map(|field| &rows[field.name()]).collect();
    move |row| columns.iter().fold(0, |seed, column| hash(column, row, seed))
}

fn without(
    rows: &RecordBatch,
    schema: &SchemaRef,
    hashes: &HashSet<u64>,
) -> Result<RecordBatch, ArrowError> {
    let all = (0..rows.num_rows()).map(hasher(rows, schema));
    let mask: BooleanArray = all.map(|hash| Some(!hashes.contains(&hash))).collect();
    filter_record_batch(rows, &mask)
}

/// Replaces the intervals of the corrected listings, and their rows in `listing_corrections`.
pub(super) async fn amend_history(
    catalog: &mut Catalog,
    Corrections { listings, lives, months, summary, .. }: &Corrections,
    period: &Period,
) -> Result<(), WarehouseError> {
    let present = Month::of(period.now);
    let times = lives.steps[CHANGED_AT].as_primitive::<TimestampMicrosecondType>();
    let mut steps: BTreeMap<Month, Vec<u32>> = BTreeMap::new();
    for row in listings.mask(&lives.steps).values().set_indices() {
        let month = Month::of(TimeMs(times.value(row) as u64 / 1_000));
        steps.entry(month).or_default().push(row as u32);
    }
    let mut carried = Vec::new();
    for (&month, listings) in months.range(..=present) {
        let rows = UInt32Array::from(steps.remove(&month).unwrap_or_default());
        let changes = [take_record_batch(&lives.steps, &rows)?];
        let until = history::end_of(month, present);
        let fold = move || history::fold(&changes, Sequence::AsGiven, &carried, month, until);
        let Folded { closed, open } = spawn_blocking(fold).await??;
        amend(catalog, Role::ClosedIntervals, month, listings, &closed).await?;
        amend(catalog, Role::OpenIntervals, month, listings, &open).await?;
        carried = vec![open];
    }
    amend(catalog, Role::Corrections, listings_month(), listings, summary).await.map(drop)
}

/// Lists the `departed` listings among the departures, unless an earlier round has done so.
pub(super) async fn amend_departures(
    catalog: &mut Catalog,
    departed: &Arc<Keys>,
) -> Result<(), WarehouseError> {
    let role = Role::Departures;
    let files = catalog.find(role, listings_month(), &role.schema(), departed).await?;
    let batches: Vec<RecordBatch> = files.into_iter().map(|(_, rows)| rows).collect();
    let known: Keys = records(&batches).map(|(zip, id, _)| (zip, id)).collect();
    let mut rows = StateBuilder::default();
    for (zip, id) in departed.iter().filter(|(zip, id)| !known.contains(zip, id)) {
        rows.push_encoded(zip, id, &[]);
    }
    catalog.append(role, listings_month(), rows.finish()?).await
}
