//! Finds the blocks of a ZIP or a city without reading any row.

use std::collections::BTreeSet;

use anyhow::Result;
use bincode::{Decode, Encode};
use platbook_protocol::{Zip, codec};
use platbook_valuation::{BlockId, Home, Identity, MarketId};

use super::{Database, keys};
use crate::profile::Locality;
use crate::row::{Row, Source, Tenure};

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
