//! One atomic write, which keeps the counts and the catalog in step with the listings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;

use anyhow::Result;
use platbook_valuation::BlockId;

use super::blocks::Place;
use super::catalog::{BlockState, Catalog, Standing};
use super::keys::{self, Entry, UNPLACED};
use super::tables::Batch;
use super::{Database, FORMAT, Position};
use crate::row::{Key, Row, block_of};

#[derive(Default)]
pub(super) struct Edit {
    pub(super) batch: Batch,
    /// The changes to the counts. Those of an edited listing usually cancel out.
    prices: BTreeMap<(Place, BlockId), i64>,
    listings: BTreeMap<BlockId, i64>,
    pub(super) standings: BTreeMap<BlockId, Standing>,
    sightings: BTreeSet<(Place, BlockId)>,
}

impl Edit {
    /// Adds places to the directory, whether or not their block is stored.
    pub(super) fn see(
        &mut self,
        catalog: &Catalog,
        block: BlockId,
        places: impl IntoIterator<Item = Place>,
    ) {
        let pairs = places.into_iter().map(|place| (place, block));
        self.sightings.extend(pairs.filter(|pair| !catalog.directory.contains(pair)));
    }

    pub(super) fn put_entry(&mut self, id: &str, entry: &Entry) {
        self.batch.put(&keys::listing(id), &keys::value(entry));
        self.count_entry(entry, 1);
    }

    pub(super) fn count_entry(&mut self, entry: &Entry, count: i64) {
        if entry.is_live {
            *self.listings.entry(entry.block).or_default() += count;
        }
    }

    pub(super) fn put_row(&mut self, key: Key, row: &Row) {
        self.batch.put(&keys::of_row(keys::ROWS, key), &row.encode());
        self.count_row(key, row, 1);
    }

    pub(super) fn count_row(&mut self, key: Key, row: &Row, count: i64) {
        if let Some(place) = Place::counting(row) {
            *self.prices.entry((place, block_of(key))).or_default() += count;
        }
    }
}

impl Database {
    /// Writes an edit together with `position`, whose count of listings it updates. Returns the
    /// blocks that are new to the catalog.
    pub(super) fn write(&self, edit: Edit, position: &mut Position) -> Result<Vec<BlockId>> {
        let Edit { mut batch, prices, mut listings, standings, sightings } = edit;
        for ((place, block), change) in prices.into_iter().filter(|(_, change)| *change != 0) {
            match self.count(place, block)?.saturating_add_signed(change) {
                0 => batch.delete(&keys::count(place, block)),
                count => batch.put(&keys::count(place, block), &keys::value(&count)),
            }
        }
        sightings.iter().for_each(|(place, block)| batch.put(&keys::sighting(*place, *block), &[]));
        position.format = FORMAT;
        position.listings = position.listings.saturating_add_signed(listings.values().sum());
        batch.put(keys::POSITION, &serde_json::to_vec(position)?);

        listings.remove(&UNPLACED);
        let seen = sightings.iter().map(|(_, block)| block);
        let touched: BTreeSet<_> = listings.keys().chain(standings.keys()).chain(seen).collect();
        let mut changed = Vec::new();
        let mut discovered = Vec::new();
        for block in touched {
            let stored = self.catalog().blocks.get(block).copied();
            let old = stored.unwrap_or_default();
            let new = BlockState {
                standing: standings.get(block).copied().unwrap_or(old.standing),
                listings: old.listings.saturating_add_signed(*listings.get(block).unwrap_or(&0)),
            };
            if stored != Some(new) {
                batch.put(&keys::block(*block), &keys::value(&new));
                changed.push((*block, new));
            }
            discovered.extend(stored.is_none().then_some(*block));
        }
        self.with(|tables| {
            tables.size_cache_for(position.listings);
            tables.write(batch)
        })?;
        let mut catalog = self.catalog.write().unwrap_or_else(PoisonError::into_inner);
        catalog.blocks.extend(changed);
        catalog.directory.extend(sightings);
        Ok(discovered)
    }
}
