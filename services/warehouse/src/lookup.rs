//! What readers can learn about the tables without scanning them.

use std::collections::{BTreeMap, BTreeSet};

use arrow_array::RecordBatch;
use arrow_array::cast::AsArray;
use futures_util::{StreamExt, TryStreamExt, stream};
use parquet::arrow::ProjectionMask;
use platbook_delta::action::Add;
use platbook_protocol::{Slot, TimeMs, Zip};
use tokio::sync::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::derive::index::Entry;
use crate::derive::{Role, Watermark};
pub use crate::derive::{STATE_TABLE, index_scope};
use crate::error::WarehouseError;
use crate::market::state::records;
use crate::month::Month;
use crate::scan::{self, OpenFile, ZipRange};
use crate::table::{Table, month_of};
use crate::{audit, ranges};

/// How long before a round a change can have happened that the writers had not yet committed. One
/// that took longer is found after the next round.
const LAG_MS: u64 = 15 * 60 * 1_000;
/// The number of files that are searched concurrently.
const READS_MAX: usize = 16;

fn only(zip: &str) -> ZipRange {
    ZipRange { first: zip.to_string(), last: zip.to_string() }
}

/// Returns the files that can have rows of any of the ZIPs. Those of other ranges are not visited.
pub fn files_of_zips<'a>(table: &'a Table, zips: &[String]) -> Vec<(Option<Month>, &'a Add)> {
    files_within(table, zips, |_| true)
}

/// Like [`files_of_zips`], but also passes over the months that are not wanted, if it can tell them
/// from the names of their files.
pub fn files_within<'a>(
    table: &'a Table,
    zips: &[String],
    is_wanted: impl Fn(&str) -> bool,
) -> Vec<(Option<Month>, &'a Add)> {
    let zips: Vec<_> = zips.iter().map(|zip| (Slot::of(zip.as_bytes()), only(zip))).collect();
    let all = &table.snapshot().files;
    let mut found = Vec::new();
    let mut rest = all.range(String::new()..);
    while let Some((path, file)) = rest.next() {
        let label = ranges::label(path);
        let (range, prefix) = label.unwrap_or((ranges::ALL, path));
        let month = label.and_then(|_| path.strip_prefix("month=")?.split('/').next());
        let mut inside = zips.iter().filter(|(slot, _)| range.contains(*slot)).peekable();
        if inside.peek().is_none() || !month.is_none_or(&is_wanted) {
            // The files of one month and range are adjacent.
            rest = all.range(format!("{prefix}{}", char::MAX)..);
        } else if inside.any(|(_, zip)| zip.may_be_in(file)) {
            found.push((month_of(file), file));
        }
    }
    found
}

/// Returns every ZIP in which the index has a listing.
pub(crate) async fn zips_in_index(
    state: &Table,
    id: &str,
) -> Result<BTreeSet<String>, WarehouseError> {
    let mut searches = Vec::new();
    for file in state.snapshot().files.values().filter(|file| Role::is_index(file)) {
        searches.push(zips_in_file(state, file, id));
    }
    let mut searches = stream::iter(searches).buffer_unordered(READS_MAX);
    let mut zips = BTreeSet::new();
    while let Some(found) = searches.try_next().await? {
        zips.extend(found);
    }
    Ok(zips)
}

/// Returns the ZIPs in which a file of a private table has rows of a listing. It reads only the row
/// groups whose Bloom filter has the ID.
pub(crate) async fn zips_in_file(
    table: &Table,
    file: &Add,
    id: &str,
) -> Result<BTreeSet<String>, WarehouseError> {
    let open = OpenFile::new(table, file).await?;
    let builder = open.builder();
    let mut zips = BTreeSet::new();
    if builder.schema().index_of("id").is_err() {
        return Ok(zips);
    }
    let groups = open.groups_with((0..open.groups().len()).map(|at| (at, vec![id])).collect());
    let groups = groups.await?;
    let keys = ProjectionMask::columns(builder.parquet_schema(), ["zip", "id"]);
    let builder = builder.with_row_groups(groups).with_projection(keys);
    let mut batches = builder.with_batch_size(scan::ROWS).build()?;
    while let Some(rows) = batches.try_next().await? {
        let keys = rows["zip"].as_string::<i32>().iter().zip(rows["id"].as_string::<i32>());
        let own = keys.filter(|(_, own)| *own == Some(id));
        zips.extend(own.filter_map(|(zip, _)| zip).map(String::from));
    }
    Ok(zips)
}

/// How the derived tables relate to `listing_changes`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Freshness {
    /// The time of the oldest range's last round, or `None` if a range has had none.
    pub as_of: Option<TimeMs>,
    /// Whether the derived tables reflect every committed change.
    pub is_current: bool,
}

impl Freshness {
    /// Compares `listing_changes` with the [`STATE_TABLE`]. Neither handle needs to list files.
    pub fn of(changes: &Table, state: Option<&Table>) -> Freshness {
        let watermarks = state.and_then(Watermark::all);
        let changed = audit::last_change(changes.snapshot());
        watermarks.map_or_else(Freshness::default, |all| Freshness {
            as_of: all.iter().map(Watermark::time).min(),
            is_current: all.iter().all(|watermark| watermark.version >= changed),
        })
    }
}

/// The rows of `listing_changes` that make up a listing's price history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versions {
    /// The listing's present ZIP and those that it has left.
    pub zips: BTreeSet<String>,
    /// The partition and the time of each known change of its price or status.
    pub marks: Vec<(Month, TimeMs)>,
    /// The time from which any row can be such a change.
    pub since: TimeMs,
}

/// The sorted hash of each moved listing's ID, with the ZIP that it has left.
type Departures = Vec<(u64, Zip)>;

/// Finds the versions of listings. It caches the files that list moved listings.
#[derive(Debug, Default)]
pub struct Locator(Mutex<BTreeMap<String, Departures>>);

impl Locator {
    /// Looks up a listing that is now in `zip`. `state` is the [`STATE_TABLE`] with at least its
    /// [`index_scope`]. Returns `None` if the index has not been built yet.
    pub async fn versions(
        &self,
        state: &Table,
        zip: &str,
        id: &str,
    ) -> Result<Option<Versions>, WarehouseError> {
        let mut zips = self.earlier_zips(state, &[id.to_string()]).await?;
        zips.insert(zip.to_string());
        let mut marks = Vec::new();
        let mut since = u64::MAX;
        for zip in &zips {
            let range =
                Watermark::ranges(state).into_iter().find(|range| ranges::has_zip(*range, zip));
            let watermark = range.and_then(|range| Watermark::of(state, range));
            let Some(watermark) = watermark.filter(|found| found.has_index) else {
                return Ok(None);
            };
            since = since.min(watermark.time().0.saturating_sub(LAG_MS));
            for (_, file) in files_of_zips(state, std::slice::from_ref(zip)) {
                if !Role::is_index(file)
                    || ZipRange::of_file(file).is_some_and(|zips| !zips.contains(zip))
                {
                    continue;
                }
                let batches = read(state, file, Some(&only(zip))).await?;
                if let Some((.., value)) = records(&batches).find(|row| row.1 == id && row.0 == zip)
                {
                    let found = Entry::decode(value)?.marks.into_iter();
                    marks.extend(found.map(|(month, at)| (Month::of(TimeMs(month)), TimeMs(at))));
                }
            }
        }
        Ok(Some(Versions { zips, marks, since: TimeMs(since) }))
    }

    pub(crate) async fn earlier_zips(
        &self,
        state: &Table,
        ids: &[String],
    ) -> Result<BTreeSet<String>, WarehouseError> {
        let files = &state.snapshot().files;
        let mut cached = self.0.lock().await;
        cached.retain(|path, _| files.contains_key(path));
        for file in files.values() {
            if Role::of(file) == Some(Role::Departures) && !cached.contains_key(&file.path) {
                let batches = read(state, file, None).await?;
                let mut moved: Departures = records(&batches)
                    .map(|(zip, id, _)| {
                        (xxh3_64(id.as_bytes()), Zip::try_parse(zip).unwrap_or(Zip::Unknown))
                    })
                    .collect();
                moved.sort_by_key(|(hash, _)| *hash);
                cached.insert(file.path.clone(), moved);
            }
        }
        let mut zips = BTreeSet::new();
        for wanted in ids.iter().map(|id| xxh3_64(id.as_bytes())) {
            let found = cached.values().flat_map(|moved| {
                let first = moved.partition_point(|(hash, _)| *hash < wanted);
                moved[first..].iter().take_while(|(hash, _)| *hash == wanted)
            });
            zips.extend(found.map(|(_, zip)| zip.as_str().to_string()));
        }
        Ok(zips)
    }
}

async fn read(
    state: &Table,
    file: &Add,
    zips: Option<&ZipRange>,
) -> Result<Vec<RecordBatch>, WarehouseError> {
    scan::rows_as(state, file, Role::Index.schema(), zips, scan::ROWS).await?.try_collect().await
}

/// Returns the ZIPs from which any of the listings has moved, or `None` if a range has no index
/// yet. `state` is the state table with at least the files of its index.
pub async fn earlier_zips(
    locator: &Locator,
    state: &Table,
    ids: &[String],
) -> Result<Option<BTreeSet<String>>, WarehouseError> {
    if !has_index(state) {
        return Ok(None);
    }
    locator.earlier_zips(state, ids).await.map(Some)
}

/// Returns every ZIP in which the derived tables can have rows of a listing, or `None` if a part of
/// the index is missing. `state` is the state table with at least the files of its index.
pub async fn zips_of_listing(
    state: &Table,
    id: &str,
) -> Result<Option<BTreeSet<String>>, WarehouseError> {
    if !has_index(state) {
        return Ok(None);
    }
    match zips_in_index(state, id).await {
        Err(error) if error.is_data_loss() => Ok(None),
        zips => zips.map(Some),
    }
}

fn has_index(state: &Table) -> bool {
    let has_index = |range| Watermark::of(state, range).is_some_and(|found| found.has_index);
    Watermark::ranges(state).into_iter().all(has_index)
}
