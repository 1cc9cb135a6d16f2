//! Finds the markets of a ZIP or a city without loading any market.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use platbook_valuation::{BlockId, Home, Identity, MarketId};
use redb::{ReadableTable, TableDefinition, WriteTransaction};

use super::{Database, ROWS, decode};
use crate::profile::Locality;
use crate::row::{Row, Source, Tenure};

/// The kind of rows that are counted, and the number or hash of their place.
type Place = (u8, u64);

/// The number of rows of each place in each block.
const PLACES: TableDefinition<'_, (Place, i16, i16), i64> = TableDefinition::new("places");

fn of_prices(tenure: Tenure, home: &Home) -> Place {
    (u8::from(tenure == Tenure::Lease), home.details().zip.into())
}

fn of_offers(locality: Locality) -> Place {
    match locality {
        Locality::Zip(zip) => (2, Identity::hash(zip.as_str())),
        Locality::City(hash) => (3, hash),
    }
}

/// Changes to the counts. Those of an edited row usually cancel out.
#[derive(Default)]
pub(super) struct Counts(BTreeMap<(Place, i16, i16), i64>);

impl Counts {
    pub(super) fn add(&mut self, row: &Row, count: i64) {
        let BlockId(north, east) = BlockId::of(&row.sale.home);
        let source = Source::of(&row.sale);
        let dated = row.evidence().filter(|_| source != Source::Offered);
        let prices = dated.map(|sale| of_prices(Tenure::of(source), &sale.home));
        let offers = row.profile.iter().flat_map(|profile| profile.localities(row.zip));
        for place in offers.map(of_offers).chain(prices) {
            *self.0.entry((place, north, east)).or_default() += count;
        }
    }

    pub(super) fn store(self, write: &WriteTransaction) -> Result<()> {
        let mut places = write.open_table(PLACES)?;
        for (key, change) in self.0.into_iter().filter(|(_, change)| *change != 0) {
            let count = places.remove(key)?.map_or(0, |count| count.value()) + change;
            if count > 0 {
                places.insert(key, count)?;
            }
        }
        Ok(())
    }
}

/// Counts the rows of an earlier format.
pub(super) fn build(write: &WriteTransaction) -> Result<()> {
    let mut counts = Counts::default();
    for entry in write.open_table(ROWS)?.iter()? {
        counts.add(&decode(entry?.1.value())?, 1);
    }
    counts.store(write)
}

impl Database {
    /// Returns the market that values a home. Without coordinates, that is where its ZIP has the
    /// most prices.
    pub(crate) fn market_of(&self, tenure: Tenure, home: &Home) -> Result<MarketId> {
        let own = (0, BlockId::of(home));
        let others = if home.is_located() { vec![] } else { self.counts(of_prices(tenure, home))? };
        Ok(MarketId::of(others.into_iter().fold(own, Ord::max).1))
    }

    /// Returns the markets that have public offers in any of the localities.
    pub(crate) fn markets_in(&self, localities: &BTreeSet<Locality>) -> Result<BTreeSet<MarketId>> {
        let mut markets = BTreeSet::new();
        for locality in localities {
            let blocks = self.counts(of_offers(*locality))?;
            markets.extend(blocks.into_iter().map(|(_, block)| MarketId::of(block)));
        }
        Ok(markets)
    }

    fn counts(&self, place: Place) -> Result<Vec<(i64, BlockId)>> {
        self.read(|read| {
            let mut found = Vec::new();
            let keys = (place, i16::MIN, i16::MIN)..=(place, i16::MAX, i16::MAX);
            for entry in read.open_table(PLACES)?.range(keys)? {
                let (key, count) = entry?;
                found.push((count.value(), BlockId(key.value().1, key.value().2)));
            }
            Ok(found)
        })
    }
}
