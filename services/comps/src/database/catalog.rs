//! The blocks of the whole country, which of them this replica stores, and the places in them.
//!
//! The catalog is a copy in memory of two small tables. Every replica reads every change, so its
//! directory of places is complete even for the blocks that it does not store. The directory only
//! grows: a place that has left a block costs one needless lookup.
//!
//! A block is stored from its first listing on. After that it can go through this cycle:
//! `Stored`, `Dropping`, `Absent`, `Loading`, and `Stored` or, if the load fails, `Dropping`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use bincode::{Decode, Encode};
use platbook_protocol::{Zip, codec};
use platbook_valuation::{BlockId, MarketId};

use super::blocks::Place;
use super::keys;
use super::tables::Tables;

/// What this replica has of a block. The encoding is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub(crate) enum Standing {
    /// All its listings, which is also true of a block that has had none.
    #[default]
    Stored,
    /// Outdated listings, which are being deleted.
    Dropping,
    Absent,
    /// Its changes, while its other listings are read from the store.
    Loading,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Decode, Encode)]
pub(super) struct BlockState {
    pub(super) standing: Standing,
    /// The number of live entries.
    pub(super) listings: u64,
}

#[derive(Default)]
pub(crate) struct Catalog {
    pub(super) blocks: BTreeMap<BlockId, BlockState>,
    pub(super) directory: BTreeSet<(Place, BlockId)>,
}

impl Catalog {
    pub(super) fn read(tables: &Tables) -> Result<Catalog> {
        let mut catalog = Catalog::default();
        tables.scan((&[keys::BLOCKS], &[keys::BLOCKS + 1]), usize::MAX, &mut |key, value| {
            let mut state: BlockState = codec::decode_borrowed(value)?;
            // An interrupted load may have stored listings whose deletes it never read.
            if state.standing == Standing::Loading {
                state.standing = Standing::Dropping;
            }
            catalog.blocks.insert(codec::decode_borrowed(&key[1..])?, state);
            Ok(())
        })?;
        tables.scan((&[keys::DIRECTORY], &[keys::DIRECTORY + 1]), usize::MAX, &mut |key, _| {
            catalog.directory.insert(codec::decode_borrowed(&key[1..])?);
            Ok(())
        })?;
        Ok(catalog)
    }

    pub(crate) fn standing(&self, block: BlockId) -> Standing {
        self.blocks.get(&block).map_or(Standing::Stored, |state| state.standing)
    }

    pub(crate) fn has(&self, block: BlockId) -> bool {
        self.standing(block) == Standing::Stored
    }

    /// Returns whether all blocks that a market reads are stored.
    pub(crate) fn has_market(&self, market: MarketId) -> bool {
        market.blocks().all(|block| self.has(block))
    }

    pub(crate) fn listings_read_by(&self, market: MarketId) -> u64 {
        market.blocks().filter_map(|block| self.blocks.get(&block)).map(|it| it.listings).sum()
    }

    pub(crate) fn has_everything(&self) -> bool {
        self.blocks.values().all(|state| state.standing == Standing::Stored)
    }

    /// Returns the blocks that have had a listing, if their standing is accepted.
    pub(crate) fn blocks(&self, accepts: impl Fn(Standing) -> bool) -> BTreeSet<BlockId> {
        self.blocks.iter().filter(|(_, state)| accepts(state.standing)).map(|(id, _)| *id).collect()
    }

    pub(crate) fn blocks_of(&self, place: Place) -> impl Iterator<Item = BlockId> + use<'_> {
        let all = (place, BlockId(i16::MIN, i16::MIN))..=(place, BlockId(i16::MAX, i16::MAX));
        self.directory.range(all).map(|(_, block)| *block)
    }

    /// Returns the ZIPs that have had listings in any of the blocks.
    pub(crate) fn zips_in(&self, blocks: &BTreeSet<BlockId>) -> BTreeSet<Zip> {
        let zips = self.directory.iter().filter_map(|(place, block)| match place {
            Place::Listings(zip) if blocks.contains(block) => Some(*zip),
            _ => None,
        });
        zips.collect()
    }

    /// Counts the listings in each market's own square, if all of them are stored.
    pub(crate) fn listings(&self) -> Vec<(MarketId, u64)> {
        let mut markets = BTreeMap::new();
        for (block, state) in &self.blocks {
            let count = markets.entry(MarketId::of(*block)).or_insert(Some(0));
            let is_stored = state.standing == Standing::Stored;
            *count = count.filter(|_| is_stored).map(|count| count + state.listings);
        }
        markets.into_iter().filter_map(|(market, count)| Some((market, count?))).collect()
    }
}
