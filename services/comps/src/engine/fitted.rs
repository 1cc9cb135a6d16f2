//! A snapshot of a market: a fit, the comparables of one moment, and models for earlier dates.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use platbook_valuation::model::{Models, Parameters};
use platbook_valuation::reach::{ChangedSales, traced};
use platbook_valuation::remarks::suspicion::WordWeights;
use platbook_valuation::repair::after_repair;
use platbook_valuation::{Basis, Block, BlockId, Home, Interval, Market, MarketId, Model, Sale};

use super::Opportunity;
use super::fit::{self, Fit};
use super::memo::{Caller, Memo};
use crate::closings::{Pace, Ratios};
use crate::flag::{Flags, Intervals};
use crate::row::{Key, Prices, Row};
use crate::unbuilt;
use crate::valuation::LikelyClose;
use crate::value::{Asking, Values};

const PAST_MODELS_MAX: usize = 256;
const CURRENT_DAYS: u32 = 60;

/// The parameters for a date, which are fitted by the first request for it. Unlike a model, they
/// keep no replaced block in memory.
type PastFit = (i32, Arc<OnceLock<Option<Parameters>>>);

/// The blocks that a market reads, in the order of [`MarketId::blocks`].
pub(super) type Blocks = Vec<(BlockId, Arc<Block>)>;

/// An immutable snapshot of a market. The default is an empty one.
#[derive(Default)]
pub(crate) struct Fitted {
    pub(crate) fit: Arc<Fit>,
    pub(super) blocks: Blocks,
    market: Market,
    /// Later sales are no comparables yet.
    today: i32,
    pub(crate) model: Option<Arc<Model>>,
    pub(super) memo: Memo,
    models: Models,
    past: Mutex<VecDeque<PastFit>>,
}

impl Fitted {
    /// `models` are those that the fit has left, if it was made from these blocks.
    pub(super) fn new(fit: Arc<Fit>, blocks: Blocks, models: Option<Models>, today: i32) -> Fitted {
        let market = Market::new(blocks.iter().map(|(_, block)| block.clone()));
        let model = fit.parameters.as_ref().map(|it| Arc::new(it.model(&market, today + 1)));
        let models = models.unwrap_or_else(|| Models::new(market.clone()));
        Fitted { fit, blocks, market, today, model, models, ..Fitted::default() }
    }

    /// Returns the snapshot with other blocks, whose comparables differ by `changed`. Also returns
    /// the keys of the offers whose estimates it has had to drop.
    pub(super) fn edited(&self, blocks: Blocks, changed: &[Sale]) -> (Fitted, Vec<Key>) {
        let mut next = Fitted::new(self.fit.clone(), blocks, None, self.today);
        let first_day = changed.iter().map(|sale| sale.day).min().unwrap_or(i32::MAX);
        next.models = self.models.changed_since(next.market.clone(), first_day);
        next.past().extend(self.past().iter().filter(|(day, _)| *day <= first_day).cloned());
        let changed = self.model.as_ref().map(|model| ChangedSales::new(model, changed));
        let (memo, evicted) = self.memo.after(changed.as_ref());
        (Fitted { memo, ..next }, evicted)
    }

    /// Returns the snapshot for another date, and the number of sales that lie between the two.
    pub(super) fn on(&self, today: i32) -> (Fitted, u64) {
        let days = self.today.min(today) + 1..=self.today.max(today);
        let sales = self.blocks.iter().flat_map(|(_, block)| block.sales());
        let between = Vec::from_iter(sales.filter(|sale| days.contains(&sale.day)).copied());
        let next = Fitted::new(self.fit.clone(), self.blocks.clone(), None, today);
        // Only the model of the later date knows these sales. The clock may have gone back.
        let later = if today > self.today { &next.model } else { &self.model };
        let changed = later.as_ref().map(|model| ChangedSales::new(model, &between));
        let memo = self.memo.after(changed.as_ref()).0;
        (Fitted { memo, ..next }, between.len() as u64)
    }

    /// Returns by how much the number of comparables differs from that in the fit.
    pub(super) fn drift(&self) -> u64 {
        let blocks = self.blocks.iter().map(|(_, block)| block);
        fit::count(blocks, self.today).abs_diff(self.fit.comparables)
    }

    /// Returns the number of dated prices in the market's own square.
    pub(super) fn own_sales(&self, id: MarketId) -> usize {
        if self.fit.prices == Prices::Offers {
            // Any change to the sales of such a market causes a fit.
            return self.fit.own_sales as usize;
        }
        let own = self.blocks.iter().filter(|(block, _)| MarketId::of(*block) == id);
        own.map(|(_, block)| block.sales().len()).sum()
    }

    fn ratios(&self, home: &Home, asking: Asking) -> Option<Ratios> {
        self.fit.ratios.get(BlockId::of(home), Pace::of(asking.days))
    }

    /// `estimate` is that of the home as it is listed.
    pub(crate) fn likely_close(
        &self,
        home: &Home,
        asking: Asking,
        estimate: f64,
    ) -> Option<LikelyClose> {
        let premiums = asking.premiums(&self.fit.pricing, estimate);
        Some(self.ratios(home, asking)?.bid_up(premiums).likely_close(asking.price))
    }

    /// Combines the estimates of a home with its asking price, if it is on the market.
    pub(crate) fn values(
        &self,
        home: &Home,
        intervals: &Intervals,
        asking: Option<Asking>,
    ) -> Values {
        let ratios = asking.and_then(|asking| self.ratios(home, asking));
        let values = Values::of(home, intervals, asking, &self.fit.pricing, ratios);
        // Nobody renovates a new home, however cheap it is.
        let is_new = |built| unbuilt::is_new(built, unbuilt::year(self.today));
        let renovated = values.renovated.filter(|_| !home.facts().year_built.is_some_and(is_new));
        Values { renovated, ..values }
    }

    /// Returns whether a sale on `day` is a fair test of the model, unlike a load of past sales.
    pub(super) fn is_current_on(&self, day: i32) -> bool {
        self.fit.newest.is_some_and(|newest| newest.abs_diff(day) <= CURRENT_DAYS)
    }

    /// Returns the current model, or that of the sales before a date, which may require a fit.
    pub(crate) fn model_before(&self, closed_on: Option<i32>) -> Option<Arc<Model>> {
        let current = self.model.clone()?;
        let Some(day) = closed_on.filter(|_| current.basis() == Basis::Sales) else {
            return Some(current);
        };
        let fit = || self.models.before(day).map(|model| Parameters::of(&model));
        Some(Arc::new(self.past_fit(day).get_or_init(fit).as_ref()?.model(&self.market, day)))
    }

    fn past(&self) -> MutexGuard<'_, VecDeque<PastFit>> {
        self.past.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn past_fit(&self, day: i32) -> Arc<OnceLock<Option<Parameters>>> {
        let mut past = self.past();
        if let Some((_, fit)) = past.iter().find(|(known, _)| *known == day) {
            return fit.clone();
        }
        past.push_front((day, Arc::default()));
        past.truncate(PAST_MODELS_MAX);
        past[0].1.clone()
    }

    pub(crate) fn interval(&self, home: &Home) -> Option<Interval> {
        Some(self.model.as_ref()?.estimate(home, &[]).ok()?.interval)
    }

    /// Returns the estimates that can flag a home.
    pub(crate) fn intervals(&self, home: &Home) -> Option<Intervals> {
        home.is_located().then(|| self.estimates(home, Caller::Request))?
    }

    /// Returns the estimates of an offer, which are made again only after a sale near it.
    pub(super) fn estimates(&self, home: &Home, caller: Caller) -> Option<Intervals> {
        let model = self.model.as_ref()?;
        self.memo.get_or(home, caller, || {
            traced(model, home, |choice| {
                let as_is = model.estimate_with(home, choice).ok()?.interval;
                Some(Intervals { as_is, after_repair: after_repair(model, home, choice) })
            })
        })
    }

    pub(super) fn is_based_on_sales(&self) -> bool {
        self.model.as_ref().is_some_and(|model| model.basis() == Basis::Sales)
    }

    pub(super) fn assess(&self, row: &Row) -> Option<Opportunity> {
        let home = row.profile.as_ref().map(|_| &row.sale.home).filter(|it| it.is_located())?;
        let intervals = self.estimates(home, Caller::Scoring)?;
        let flags = Flags::of(home, &intervals, row.sale.price.into())?;
        let suspects = |weights: &WordWeights| weights.suspects(row.words, flags.caveats);
        Opportunity::new(row, flags, self.fit.words.as_ref().is_some_and(suspects))
    }
}
