//! The markets of one kind of price. Sales and leases are fitted independently.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use platbook_valuation::{Block, BlockId, MarketId, ZipIndex};

use super::Fitted;
use crate::row::Source;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tenure {
    Sale,
    Lease,
}

impl Tenure {
    pub(super) fn of(source: Source) -> Tenure {
        if source == Source::Leased { Tenure::Lease } else { Tenure::Sale }
    }

    /// Returns the sources of dated prices.
    pub(super) fn sources(self) -> &'static [Source] {
        match self {
            Tenure::Sale => &[Source::Closed, Source::Imported],
            Tenure::Lease => &[Source::Leased],
        }
    }
}

#[derive(Default)]
pub(crate) struct Layer {
    pub(super) markets: BTreeMap<MarketId, Arc<Fitted>>,
    pub(super) blocks: BTreeMap<BlockId, Arc<Block>>,
    pub(super) zips: ZipIndex,
    pub(super) stale_blocks: BTreeSet<BlockId>,
    pub(super) stale_markets: BTreeSet<MarketId>,
    pub(super) refitting: Option<MarketId>,
}

impl Layer {
    pub(super) fn pending_markets(&self) -> usize {
        let running = self.refitting.filter(|market| !self.stale_markets.contains(market));
        self.stale_markets.len() + running.iter().count()
    }

    pub(crate) fn fitted_markets(&self) -> usize {
        self.markets.values().filter(|market| market.model.is_some()).count()
    }

    pub(crate) fn comparables(&self) -> usize {
        self.blocks.values().map(|block| block.sales().len()).sum()
    }

    pub(super) fn set_block(&mut self, id: BlockId, block: Arc<Block>) {
        let old = self.blocks.insert(id, block.clone());
        self.zips.replace(id, old.as_deref(), &block);
    }
}
