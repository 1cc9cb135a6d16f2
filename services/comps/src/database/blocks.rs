//! Starts and stops storing blocks, deletes the listings that are no longer needed, and finds the
//! blocks of a ZIP or a city without reading any row.

use std::collections::BTreeSet;

use anyhow::Result;
use bincode::{Decode, Encode};
use platbook_protocol::{Zip, codec};
use platbook_valuation::{BlockId, Home, Identity, MarketId};

use super::catalog::Standing;
use super::edit::Edit;
use super::keys::Entry;
use super::{Database, Position, keys};
use crate::profile::Locality;
use crate::row::{Row, Source, Tenure, key};

/// The entries that one step of a sweep inspects, during which commits wait.
const SWEEP_ENTRIES: usize = 2_000;

/// A catalog as of a position in the stream or later, from which a new replica can start.
#[derive(Decode, Encode)]
pub(crate) struct Directory {
    token: String,
    sightings: Vec<(Place, BlockId)>,
}

/// What the directory lists the blocks of. The encoding is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
pub(crate) enum Place {
    /// All listings of a ZIP in the store.
    Listings(Zip),
    /// The dated prices of a ZIP, by its number.
    Sales(u32),
    Leases(u32),
    /// The public offers of a ZIP or a city, by its hash.
    ZipOffers(u64),
    CityOffers(u64),
}

impl Place {
    pub(crate) fn of_prices(tenure: Tenure, home: &Home) -> Place {
        match tenure {
            Tenure::Sale => Place::Sales(home.details().zip),
            Tenure::Lease => Place::Leases(home.details().zip),
        }
    }

    fn of_offers(locality: Locality) -> Place {
        match locality {
            Locality::Zip(zip) => Place::ZipOffers(Identity::hash(zip.as_str())),
            Locality::City(hash) => Place::CityOffers(hash),
        }
    }

    /// Returns the place in which a row is counted, if it is a dated price.
    pub(super) fn counting(row: &Row) -> Option<Place> {
        let source = Source::of(&row.sale);
        let dated = row.evidence().filter(|_| source != Source::Offered);
        dated.map(|sale| Place::of_prices(Tenure::of(source), &sale.home))
    }

    pub(super) fn all_of(row: &Row) -> impl Iterator<Item = Place> {
        let offers = row.profile.iter().flat_map(|profile| profile.localities(row.zip));
        offers.map(Place::of_offers).chain(Place::counting(row))
    }
}

impl Database {
    /// The rows up to `token` must have been committed.
    pub(crate) fn directory(&self, token: String) -> Directory {
        Directory { token, sightings: self.catalog().directory.iter().copied().collect() }
    }

    /// Starts a database that has read no listing at the directory's position, with no block.
    pub(crate) fn adopt(&self, directory: Directory) -> Result<()> {
        let mut edit = Edit::default();
        for (place, block) in directory.sightings {
            edit.see(&self.catalog(), block, [place]);
            edit.standings.insert(block, Standing::Absent);
        }
        let mut position = self.position()?;
        position.begin_snapshot();
        position.token = Some(directory.token);
        position.is_complete = true;
        self.write(edit, &mut position).map(drop)
    }

    pub(crate) fn set_standing(&self, blocks: &BTreeSet<BlockId>, to: Standing) -> Result<()> {
        let mut edit = Edit::default();
        edit.standings = blocks.iter().map(|block| (*block, to)).collect();
        if to == Standing::Dropping {
            // The ledger may still list a market whose flags are about to be deleted.
            edit.batch.delete(keys::LEDGER);
        }
        self.write(edit, &mut self.position()?).map(drop)
    }

    /// Deletes the listings of `blocks` among the next entries from the ID `first`. Returns the ID
    /// at which to continue.
    pub(crate) fn sweep(&self, blocks: &BTreeSet<BlockId>, first: &str) -> Result<Option<String>> {
        self.remove(first, &mut self.position()?, |entry| blocks.contains(&entry.block))
    }

    /// Deletes the listings that the latest snapshot has omitted.
    pub(super) fn remove_earlier_epochs(&self, position: &mut Position) -> Result<()> {
        let epoch = position.epoch;
        let mut next = Some(String::new());
        while let Some(first) = next {
            next = self.remove(&first, position, |entry| entry.epoch != epoch)?;
        }
        position.has_leftovers = false;
        self.write(Edit::default(), position).map(drop)
    }

    fn remove(
        &self,
        first: &str,
        position: &mut Position,
        is_obsolete: impl Fn(&Entry) -> bool,
    ) -> Result<Option<String>> {
        let mut obsolete = Vec::new();
        let next = self.entries(first, SWEEP_ENTRIES, &mut |id, entry| {
            obsolete.extend(is_obsolete(&entry).then(|| (keys::listing(id), entry)));
            Ok(())
        })?;
        if obsolete.is_empty() {
            return Ok(next);
        }
        let mut edit = Edit::default();
        for (id, entry) in obsolete {
            edit.batch.delete(&id);
            edit.count_entry(&entry, -1);
            let Some(key) = entry.row else { continue };
            edit.batch.delete(&keys::of_row(keys::ROWS, key));
            let Some(row) = self.row(key)? else { continue };
            edit.count_row(key, &row, -1);
            if row.profile.is_some() {
                edit.batch.delete(&keys::of_row(keys::FLAGS, key));
            }
        }
        self.write(edit, position).map(|_| next)
    }

    /// Takes over the ages of asking prices from another replica's copies of the rows.
    pub(crate) fn inherit_ages(&self, copies: &[Row]) -> Result<()> {
        let mut edit = Edit::default();
        for copy in copies {
            let key = key(&copy.sale);
            let Some(mut row) = self.row(key)? else { continue };
            let written_at = |row: &Row| row.price_age.map(|age| age.written_at);
            let own = (row.price_age, row.history);
            // A copy with a later time has seen a change that this replica has yet to read.
            if row.sale.price == copy.sale.price && written_at(copy) <= written_at(&row) {
                row.inherit(copy);
            }
            if (row.price_age, row.history) != own {
                edit.put_row(key, &row);
            }
        }
        self.write(edit, &mut self.position()?).map(drop)
    }

    /// Frees the space of deleted listings. Reads and writes continue meanwhile.
    pub(crate) fn compact(&self) -> Result<()> {
        self.with(|tables| {
            tables.compact();
            Ok(())
        })
    }

    /// Returns the markets that have had public offers in any of the localities.
    pub(crate) fn markets_in(&self, localities: &BTreeSet<Locality>) -> BTreeSet<MarketId> {
        let catalog = self.catalog();
        let blocks = localities.iter().flat_map(|one| catalog.blocks_of(Place::of_offers(*one)));
        blocks.map(MarketId::of).collect()
    }

    /// Returns the number of stored prices of a place in a block.
    pub(crate) fn count(&self, place: Place, block: BlockId) -> Result<u64> {
        let key = keys::count(place, block);
        let count =
            self.with(|tables| tables.get(&key, |bytes| Ok(codec::decode_borrowed(bytes)?)))?;
        Ok(count.unwrap_or(0))
    }
}
