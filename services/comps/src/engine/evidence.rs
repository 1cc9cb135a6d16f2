//! Reads the blocks of a market, for a new fit or for one that exists.

use std::collections::HashMap;
use std::sync::Arc;

use anyhow::Result;
use platbook_valuation::pricing::bidding::{CONTESTS_MAX, Contest};
use platbook_valuation::remarks::suspicion::WordCounts;
use platbook_valuation::repeats::{quick_resales, repeat_sales};
use platbook_valuation::{Block, BlockId, MarketId};

use super::fit::{Evidence, Fit, Stamp};
use super::{Engine, Fitted, Tenure};
use crate::closings::{Closings, contest};
use crate::costs::CostSamples;
use crate::row::{Prices, Row, key};

impl Engine {
    fn visit_prices(&self, prices: Prices, id: BlockId, mut visit: impl FnMut(Row)) -> Result<()> {
        self.visit(prices.sources().iter().map(|source| source.keys(id)), &mut |row| {
            if row.evidence().is_some() {
                visit(row);
            }
            Ok(true)
        })
    }

    fn loaded_block(&self, prices: Prices, id: BlockId) -> Option<Arc<Block>> {
        self.state().blocks.get(&(prices, id)).cloned()
    }

    fn block(&self, prices: Prices, id: BlockId) -> Result<Arc<Block>> {
        if let Some(block) = self.loaded_block(prices, id) {
            return Ok(block);
        }
        let mut sales = Vec::new();
        self.visit_prices(prices, id, |row| sales.push(row.sale))?;
        Ok(Arc::new(Block::new(sales)))
    }

    fn evidence(&self, prices: Prices, id: BlockId, today: i32) -> Result<Evidence> {
        let loaded = self.loaded_block(prices, id);
        let mut sales = Vec::new();
        let mut closings = Closings::default();
        let mut contests = Vec::new();
        let mut costs = CostSamples::default();
        let mut words = WordCounts::default();
        let mut offers = HashMap::new();
        self.visit_prices(prices, id, |row| {
            sales.extend(loaded.is_none().then_some(row.sale));
            closings.add(&row);
            contests.extend(contest(&row).filter(|one| one.sale.day <= today));
            if contests.len() >= 2 * CONTESTS_MAX {
                Contest::keep_latest(&mut contests);
            }
            costs.add(&row.sale, row.public_costs());
            offers.insert(key(&row.sale), row.last_offer());
            words.add(row.words, row.sale.home.details().caveats);
        })?;
        let block = loaded.unwrap_or_else(|| Arc::new(Block::new(sales)));
        let mut repeats = repeat_sales(&block);
        for repeat in &mut repeats {
            // A sale of a loaded block may have been removed before its row was read.
            let offer = offers.get(&key(&repeat.first)).copied();
            (repeat.asking_price, repeat.days) = offer.unwrap_or_default();
        }
        Contest::keep_latest(&mut contests);
        let (quick_resales, costs) = (quick_resales(&block), costs.medians());
        Ok(Evidence { id, block, closings, repeats, quick_resales, contests, words, costs })
    }

    /// Fits a market to its rows. One with too few sales is fitted to its asking prices.
    pub(super) fn fit(&self, tenure: Tenure, id: MarketId, today: i32) -> Result<Fitted> {
        let read =
            |prices| id.blocks().map(|it| self.evidence(prices, it, today)).collect::<Result<_>>();
        let blocks = |all: Vec<Evidence>| all.into_iter().map(|it| (it.id, it.block)).collect();
        let evidence: Vec<Evidence> = read(tenure.prices())?;
        let (fit, models) = Fit::new(tenure, id, &evidence, today);
        if tenure == Tenure::Sale && fit.parameters.is_none() {
            let offers: Vec<Evidence> = read(Prices::Offers)?;
            let fit = Arc::new(fit.with_offers(&offers));
            return Ok(Fitted::new(fit, blocks(offers), None, today));
        }
        Ok(Fitted::new(Arc::new(fit), blocks(evidence), Some(models), today))
    }

    /// Combines a fit with the current comparables.
    pub(super) fn restore(&self, id: MarketId, fit: Fit, today: i32) -> Result<Fitted> {
        let blocks = id.blocks().map(|block| Ok((block, self.block(fit.prices, block)?)));
        let blocks = blocks.collect::<Result<_>>()?;
        Ok(Fitted::new(Arc::new(fit), blocks, None, today))
    }

    /// Returns the stored form of a fit. That of a market that is not held may be of any age.
    pub(crate) fn fit_record(&self, tenure: Tenure, id: MarketId) -> Result<Option<Vec<u8>>> {
        let state = self.state();
        let is_current =
            state.held.contains_key(&id) && state.layer(tenure).schedules.contains_key(&id);
        drop(state);
        if is_current { self.database.fit(tenure, id) } else { Ok(None) }
    }

    /// Returns this replica's fit. One that cannot be used is made again.
    pub(super) fn stored_fit(&self, tenure: Tenure, id: MarketId) -> Result<Option<(Stamp, Fit)>> {
        let Some(record) = self.fit_record(tenure, id)? else { return Ok(None) };
        Ok(usable(id, Fit::decode(tenure, &record)))
    }

    /// Returns the newest fit of the other holders, if they have offered one and answer.
    pub(super) fn holder_fit(&self, tenure: Tenure, id: MarketId) -> Option<(Stamp, Fit)> {
        let is_offered = self.state().layer(tenure).offered.contains_key(&id);
        let record = self.holders.as_ref().filter(|_| is_offered)?.fit(tenure, id);
        usable(id, record.and_then(|record| Fit::decode(tenure, &record)))
    }
}

fn usable(id: MarketId, fit: Result<(Stamp, Fit)>) -> Option<(Stamp, Fit)> {
    let report = |error: &anyhow::Error| {
        tracing::warn!(market = ?id.edges(), error = format!("{error:#}"), "cannot reuse a fit");
    };
    fit.inspect_err(report).ok()
}
