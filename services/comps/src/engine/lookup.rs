//! Reads rows wherever they are stored: those of single listings, the blocks that a fit needs, and
//! every offer of a market with its estimates.
//!
//! A request goes to a holder of its subject's market, but may need another one: a home without
//! coordinates or without nearby prices is valued where its ZIP has the most. Such reads are rare,
//! and go to a replica that stores the block.

use std::collections::{BTreeMap, HashMap};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result};
use platbook_criteria::strategy::activity::Activity;
use platbook_valuation::pricing::bidding::{CONTESTS_MAX, Contest};
use platbook_valuation::remarks::suspicion::WordCounts;
use platbook_valuation::repeats::{quick_resales, repeat_sales};
use platbook_valuation::{Basis, Block, BlockId, Home, MarketId};

use super::fit::{Evidence, Fit, Stamp};
use super::memo::Caller;
use super::{Engine, Fitted, Tenure, own_blocks};
use crate::closings::{Closings, contest};
use crate::costs::CostSamples;
use crate::database::{Place, RowPage};
use crate::flag::Intervals;
use crate::relisting::{Spell, Unsold};
use crate::row::{Exposure, Key, Prices, Row, Source, block_of, buckets, key, unsold_keys};

/// A market with rows from other replicas learns of no change, so it is kept only for this many
/// times the duration of its load.
const GUEST_LIFETIME_FITS: u32 = 20;

/// The other replicas. Calls block, and fail if no replica that stores the block answers.
pub(crate) trait Holders: Send + Sync {
    /// Returns the first rows in a range of keys within one block.
    fn page(&self, first: Key, last: Key) -> Result<RowPage>;

    fn count(&self, place: Place, block: BlockId) -> Result<u64>;

    /// Returns the stored form of the newest fit of a market.
    fn fit(&self, tenure: Tenure, id: MarketId) -> Result<Vec<u8>>;
}

/// The models that one request has needed. Finding that of a ZIP reads the database.
pub(crate) struct Markets<'a> {
    engine: &'a Engine,
    tenure: Tenure,
    today: i32,
    known: BTreeMap<(BlockId, u32), Arc<Fitted>>,
}

impl<'a> Markets<'a> {
    pub(crate) fn new(engine: &'a Engine, tenure: Tenure, today: i32) -> Markets<'a> {
        Markets { engine, tenure, today, known: BTreeMap::new() }
    }

    pub(crate) fn of(&mut self, home: &Home) -> Result<Arc<Fitted>> {
        let place = (BlockId::of(home), home.details().zip);
        if let Some(fitted) = self.known.get(&place) {
            return Ok(fitted.clone());
        }
        let fitted = self.engine.market(self.tenure, home, self.today)?;
        self.known.insert(place, fitted.clone());
        Ok(fitted)
    }

    /// Estimates a home from its neighbours, or else from its ZIP.
    pub(crate) fn estimate(&mut self, home: &Home) -> Result<Option<(Intervals, Basis)>> {
        let by = |market: Arc<Fitted>, home: &Home| {
            Some((market.estimates(home, Caller::Request)?, market.model.as_ref()?.basis()))
        };
        if let found @ Some(_) = by(self.of(home)?, home) {
            return Ok(found);
        }
        let Some(home) = home.without_coordinates() else { return Ok(None) };
        Ok(by(self.of(&home)?, &home))
    }
}

impl Engine {
    /// Returns the replicas to ask, or `None` if the block is stored here.
    pub(super) fn holders_of(&self, block: BlockId) -> Result<Option<&dyn Holders>> {
        if self.database.catalog().has(block) {
            return Ok(None);
        }
        self.holders.as_deref().context("the market is still being loaded").map(Some)
    }

    /// Returns the blocks that may have prices of the home's ZIP, if the home has no coordinates.
    pub(super) fn candidates(&self, tenure: Tenure, home: &Home) -> Vec<BlockId> {
        if home.is_located() {
            return Vec::new();
        }
        self.database.catalog().blocks_of(Place::of_prices(tenure, home)).collect()
    }

    /// Returns the market that values a home. Without coordinates, that is where its ZIP has the
    /// most prices.
    pub(crate) fn market_of(&self, tenure: Tenure, home: &Home) -> Result<MarketId> {
        let place = Place::of_prices(tenure, home);
        let mut best = (0, BlockId::of(home));
        for block in self.candidates(tenure, home) {
            let count = match self.holders_of(block)? {
                Some(holders) => holders.count(place, block)?,
                None => self.database.count(place, block)?,
            };
            if count > 0 {
                best = best.max((count, block));
            }
        }
        Ok(MarketId::of(best.1))
    }

    pub(crate) fn row(&self, key: Key) -> Result<Option<Row>> {
        match self.holders_of(block_of(key))? {
            Some(holders) => Ok(holders.page(key, key)?.0.pop()),
            None => self.database.row(key),
        }
    }

    /// Returns the market of a home. One that is not in memory is loaded for the occasion.
    pub(crate) fn market(&self, tenure: Tenure, home: &Home, today: i32) -> Result<Arc<Fitted>> {
        self.market_by_id(tenure, self.market_of(tenure, home)?, today)
    }

    pub(super) fn market_by_id(
        &self,
        tenure: Tenure,
        id: MarketId,
        today: i32,
    ) -> Result<Arc<Fitted>> {
        let state = self.state();
        let loaded = state.layer(tenure).markets.get(&id).cloned();
        if loaded.is_some() || !state.known.contains(&id) {
            return Ok(loaded.unwrap_or_default());
        }
        drop(state);
        let mut state = self.state_mut();
        if state.held.contains_key(&id) {
            state.unscored.entry(id).or_default();
        }
        let guest = state.layer_mut(tenure).guest(id);
        drop(state);
        guest.get_or_fit(|| {
            let started = Instant::now();
            let is_local = self.database.catalog().has_market(id);
            let fitted = match self.stored_fit(tenure, id)?.or_else(|| self.holder_fit(tenure, id))
            {
                Some((_, fit)) => self.restore(id, fit, today)?,
                None => self.fit(tenure, id, today)?,
            };
            if !is_local {
                guest.expire_at(started + started.elapsed() * GUEST_LIFETIME_FITS);
            }
            Ok(Arc::new(fitted))
        })
    }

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

    /// Visits the public offers that a market values, until `visit` returns false.
    pub(crate) fn offers(
        &self,
        id: MarketId,
        visit: &mut dyn FnMut(Row) -> Result<bool>,
    ) -> Result<()> {
        let sources = |block| [Source::Offered, Source::Unmeasured].map(|it| it.keys(block));
        let keys = own_blocks(id).flat_map(sources);
        self.visit(keys, &mut |row| if row.profile.is_some() { visit(row) } else { Ok(true) })
    }

    /// Returns the unsold listings of a market, for the activity of all its offers.
    pub(crate) fn unsold(&self, id: MarketId) -> Result<Unsold> {
        self.unsold_in(own_blocks(id).map(|block| Source::Unsold.keys(block)))
    }

    /// Returns the activity of one home across its listings.
    pub(crate) fn activity(&self, own: &Spell) -> Result<Activity> {
        let keys = buckets(own.home).map(|bucket| unsold_keys(own.block, bucket));
        Ok(self.unsold_in(keys)?.activity(own))
    }

    fn unsold_in(&self, ranges: impl Iterator<Item = RangeInclusive<Key>>) -> Result<Unsold> {
        let mut unsold = Unsold::default();
        self.visit(ranges, &mut |row| {
            if let Exposure::Ended { on, .. } = row.exposure {
                unsold.add(Spell::of(&row, on));
            }
            Ok(true)
        })?;
        Ok(unsold)
    }

    /// Visits rows until `visit` returns false. Each range lies within one block.
    pub(super) fn visit(
        &self,
        ranges: impl Iterator<Item = RangeInclusive<Key>>,
        visit: &mut dyn FnMut(Row) -> Result<bool>,
    ) -> Result<()> {
        for keys in ranges {
            let block = block_of(*keys.start());
            let holders = self.holders_of(block)?;
            let mut next = Some(*keys.start());
            while let Some(first) = next {
                let rows;
                (rows, next) = match holders {
                    Some(holders) => holders.page(first, *keys.end())?,
                    None => self.database.page(first..=*keys.end())?,
                };
                for row in rows {
                    if !visit(row)? {
                        return Ok(());
                    }
                }
            }
            let is_whole = holders.is_some() || self.database.catalog().has(block);
            anyhow::ensure!(is_whole, "the market has moved to other replicas");
        }
        Ok(())
    }

    /// Estimates every offer with a new model. Rankings use the previous one meanwhile.
    pub(super) fn prepare(&self, id: MarketId, fitted: &Fitted) -> Result<()> {
        if fitted.model.is_none() {
            return Ok(());
        }
        self.visit(own_blocks(id).map(|block| Source::Offered.keys(block)), &mut |row| {
            if row.profile.is_some() {
                fitted.intervals(&row.sale.home);
            }
            Ok(true)
        })
    }
}

fn usable(id: MarketId, fit: Result<(Stamp, Fit)>) -> Option<(Stamp, Fit)> {
    let report = |error: &anyhow::Error| {
        tracing::warn!(market = ?id.edges(), error = format!("{error:#}"), "cannot reuse a fit");
    };
    fit.inspect_err(report).ok()
}
