//! Chooses the market that values a home from its ZIP alone.

use std::collections::BTreeMap;

use crate::{Block, BlockId, Home, MarketId};

/// The number of sales of each ZIP in each block.
#[derive(Debug, Default)]
pub struct ZipIndex(BTreeMap<(u32, BlockId), usize>);

impl ZipIndex {
    /// Records that a block has replaced `old`.
    pub fn replace(&mut self, id: BlockId, old: Option<&Block>, new: &Block) {
        for (zip, _) in old.into_iter().flat_map(Block::zips) {
            self.0.remove(&(zip, id));
        }
        self.0.extend(new.zips().map(|(zip, sales)| ((zip, id), sales)));
    }

    /// Returns the market that values a home. Without coordinates, that is where its ZIP has the
    /// most sales.
    pub fn market(&self, home: &Home) -> MarketId {
        let [first, last] = [i16::MIN, i16::MAX].map(|at| (home.details.zip, BlockId(at, at)));
        let busiest = || self.0.range(first..=last).max_by_key(|(_, sales)| **sales);
        let block = if home.is_located() { None } else { busiest().map(|(key, _)| key.1) };
        MarketId::of(block.unwrap_or_else(|| BlockId::of(home)))
    }
}
