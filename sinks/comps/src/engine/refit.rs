//! Refits markets from the database and rescores their listings. One refit runs at a time.
//!
//! A stale mark is cleared before the rows are read, and a commit sets it after writing them, so a
//! concurrent change is either included or causes another refit.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};

use anyhow::Result;
use platbook_valuation::{Block, BlockId, Market, MarketId, Model};

use super::{Engine, Fitted, Tenure};
use crate::row::{Source, key};

impl Engine {
    /// Queues every market.
    pub(crate) fn invalidate_all(&self) -> Result<()> {
        let stored = self.database.blocks()?;
        let state = &mut *self.state_mut();
        for (source, block) in stored {
            state.layer_mut(Tenure::of(source)).stale_markets.extend(MarketId::reading(block));
        }
        for layer in [&mut state.sales, &mut state.leases] {
            layer.stale_markets.extend(layer.markets.keys());
            layer.stale_blocks.extend(layer.stale_markets.iter().flat_map(|id| id.blocks()));
        }
        Ok(())
    }

    /// Refits each queued market once, ignoring sales after `today`.
    pub(crate) fn refit_pending(&self, today: i32) -> Result<()> {
        for tenure in [Tenure::Sale, Tenure::Lease] {
            let pending = self.state().layer(tenure).stale_markets.clone();
            pending.into_iter().try_for_each(|id| self.refit_queued(tenure, id, today))?;
        }
        self.state_mut().is_ready = true;
        Ok(())
    }

    fn refit_queued(&self, tenure: Tenure, id: MarketId, today: i32) -> Result<()> {
        let mut state = self.state_mut();
        state.layer_mut(tenure).stale_markets.remove(&id);
        state.layer_mut(tenure).refitting = Some(id);
        drop(state);
        let result = self.refit(tenure, id, today);
        let mut state = self.state_mut();
        state.rescored.clear();
        let layer = state.layer_mut(tenure);
        layer.refitting = None;
        if result.is_err() {
            layer.stale_markets.insert(id);
            layer.stale_blocks.extend(id.blocks());
        }
        result
    }

    fn refit(&self, tenure: Tenure, id: MarketId, today: i32) -> Result<()> {
        let fitted = Arc::new(self.fit(tenure, id, today)?);
        let lock = || self.committing.lock().unwrap_or_else(PoisonError::into_inner);
        let flagged_at = {
            let _committing = lock();
            let mut state = self.state_mut();
            let old = state.layer_mut(tenure).markets.insert(id, fitted.clone());
            state.rescored.clear();
            // The flags of a first fit are not news, so they date from their prices.
            if old.is_some_and(|old| old.model.is_some()) { state.resolved_ms } else { 0 }
        };
        if tenure == Tenure::Lease {
            return Ok(());
        }
        let mut own = id.blocks().filter(|block| MarketId::of(*block) == id);
        own.try_for_each(|block| self.rescore(block, &fitted, flagged_at))?;
        let _committing = lock();
        self.save_flag_times()
    }

    fn fit(&self, tenure: Tenure, id: MarketId, today: i32) -> Result<Fitted> {
        let mut blocks = Vec::new();
        for block in id.blocks() {
            if self.state_mut().layer_mut(tenure).stale_blocks.remove(&block) {
                let loaded = self.load(block, tenure.sources())?;
                self.state_mut().layer_mut(tenure).set_block(block, loaded);
            }
            blocks.extend(self.state().layer(tenure).blocks.get(&block).cloned());
        }
        let sales = Market::new(blocks);
        let newest = sales.latest(1, today + 1).first().map(|sale| sale.day);
        let mut model = newest.and_then(|day| Model::from_sales(&sales, day + 1));
        if tenure == Tenure::Sale && model.is_some() {
            self.state_mut().based_on_sales.insert(id);
        } else if tenure == Tenure::Sale {
            self.state_mut().based_on_sales.remove(&id);
            let offers = id.blocks().map(|block| self.load(block, &[Source::Offered]));
            model = Model::from_asking_prices(&Market::new(offers.collect::<Result<Vec<_>>>()?));
        }
        Ok(Fitted::new(sales, newest, model))
    }

    fn load(&self, block: BlockId, sources: &[Source]) -> Result<Arc<Block>> {
        let mut sales = Vec::new();
        for source in sources {
            self.database.scan(source.keys(block), &mut |row| sales.extend(row.evidence()))?;
        }
        Ok(Arc::new(Block::new(sales)))
    }

    fn rescore(&self, block: BlockId, fitted: &Fitted, flagged_at: u64) -> Result<()> {
        let keys = Source::Offered.keys(block);
        let mut results: BTreeMap<_, _> =
            self.state().flagged_at.range(keys.clone()).map(|(key, _)| (*key, None)).collect();
        self.database.scan(keys, &mut |row| {
            results.extend(fitted.assess(&row).map(|found| (key(&row.sale), Some(found))));
        })?;
        let mut state = self.state_mut();
        for (key, opportunity) in results {
            // A commit has scored a newer version of such a row with the same model.
            if !state.rescored.contains(&key) {
                state.set(key, opportunity, flagged_at);
            }
        }
        Ok(())
    }
}
