//! Aggregates listings by map cell, so that a map can show clusters instead of individual pins.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use platbook_criteria::Measure;
use platbook_criteria::place::{Bounds, Place};
use serde::Serialize;
use tantivy::collector::{Collector, SegmentCollector};
use tantivy::columnar::Column;
use tantivy::{DocId, Score, SegmentOrdinal, SegmentReader};

use crate::condition::Condition;
use crate::find::{place_of, query};
use crate::index::Index;

/// Zoom levels between a tile and a cell. A cell covers 64 by 64 pixels of a 256-pixel tile.
const FINER: u8 = 2;
const ZOOM_MAX: u8 = 20;
/// Maximum number of cells in a response. Larger areas use coarser cells.
const CELLS_MAX: u64 = 4_096;

/// A summary of the listings in one cell.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Cluster {
    /// The centroid of the listings.
    pub(crate) lat: f64,
    pub(crate) lon: f64,
    /// The bounding box as south, west, north and east.
    pub(crate) bounds: [f64; 4],
    pub(crate) listings: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) min_price: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) max_price: Option<u64>,
}

/// Clusters the matching listings for a map with the given bounds and zoom level.
pub(crate) fn clusters(
    index: &Index,
    condition: &Condition,
    bounds: &Bounds,
    zoom: u8,
) -> tantivy::Result<Vec<Cluster>> {
    let cells = Cells(level(bounds, zoom));
    let found = index.searcher().search(&query(&index.fields, condition), &cells)?;
    let mut found: Vec<_> = found.into_iter().collect();
    found.sort_unstable_by_key(|(cell, _)| *cell);
    Ok(found.into_iter().map(|(_, sums)| sums.cluster()).collect())
}

/// Returns the zoom level whose tiles serve as cells.
pub(crate) fn level(bounds: &Bounds, zoom: u8) -> u8 {
    let finest = zoom.min(ZOOM_MAX) + FINER;
    let level = (0..=finest).rev().find(|level| bounds.count_cells(*level) <= CELLS_MAX);
    level.unwrap_or_default()
}

/// A collector that groups matches by their tile at one zoom level.
struct Cells(u8);

/// Running totals keyed by tile coordinates.
type CellSums = HashMap<(u32, u32), Sums>;

struct Sums {
    lat: f64,
    lon: f64,
    bounds: [f64; 4],
    listings: u64,
    min_price: Option<u64>,
    max_price: Option<u64>,
}

impl Sums {
    fn add(&mut self, other: Sums) {
        self.lat += other.lat;
        self.lon += other.lon;
        for (side, (own, other)) in self.bounds.iter_mut().zip(other.bounds).enumerate() {
            *own = if side < 2 { own.min(other) } else { own.max(other) };
        }
        self.listings += other.listings;
        self.min_price = self.min_price.into_iter().chain(other.min_price).min();
        self.max_price = self.max_price.max(other.max_price);
    }

    fn cluster(self) -> Cluster {
        let Sums { lat, lon, bounds, listings, min_price, max_price } = self;
        let mean = |sum: f64| (sum / listings as f64 * 1e6).round() / 1e6;
        Cluster { lat: mean(lat), lon: mean(lon), bounds, listings, min_price, max_price }
    }
}

fn add(found: &mut CellSums, cell: (u32, u32), sums: Sums) {
    match found.entry(cell) {
        Entry::Occupied(mut known) => known.get_mut().add(sums),
        Entry::Vacant(place) => drop(place.insert(sums)),
    }
}

impl Collector for Cells {
    type Fruit = CellSums;
    type Child = SegmentState;

    fn for_segment(
        &self,
        _: SegmentOrdinal,
        segment: &SegmentReader,
    ) -> tantivy::Result<SegmentState> {
        Ok(SegmentState {
            level: self.0,
            place: Box::new(place_of(segment)?),
            price: segment.fast_fields().column_opt(Measure::Price.name())?,
            found: CellSums::new(),
        })
    }

    fn requires_scoring(&self) -> bool {
        false
    }

    fn merge_fruits(&self, segments: Vec<CellSums>) -> tantivy::Result<CellSums> {
        let mut all = CellSums::new();
        for (cell, sums) in segments.into_iter().flatten() {
            add(&mut all, cell, sums);
        }
        Ok(all)
    }
}

struct SegmentState {
    level: u8,
    place: Box<dyn Fn(DocId) -> Option<Place> + Send + Sync>,
    price: Option<Column<u64>>,
    found: CellSums,
}

impl SegmentCollector for SegmentState {
    type Fruit = CellSums;

    fn collect(&mut self, document: DocId, _: Score) {
        let Some(place) = (self.place)(document) else { return };
        let price = self.price.as_ref().and_then(|price| price.first(document));
        let Place { lat, lon } = place;
        let bounds = [lat, lon, lat, lon];
        let one = Sums { lat, lon, bounds, listings: 1, min_price: price, max_price: price };
        add(&mut self.found, place.tile(self.level), one);
    }

    fn harvest(self) -> CellSums {
        self.found
    }
}
