//! The current model of a market, and models for the closing dates of earlier sales.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use platbook_valuation::internal::{WordCounts, WordWeights, after_repair};
use platbook_valuation::{Basis, Block, BlockId, Choice, Home, Interval, Market, Model};

use super::Opportunity;
use crate::closings::Closings;
use crate::flag::{Flags, Intervals};
use crate::row::Row;
use crate::valuation::LikelyClose;

const PAST_MODELS_MAX: usize = 256;
const CURRENT_DAYS: u32 = 60;

/// A model that is fitted lazily, by the first request for its date.
type LazyModel = Arc<OnceLock<Option<Arc<Model>>>>;

/// What a fit needs of the rows of one block.
pub(super) struct Evidence {
    pub(super) block: Arc<Block>,
    pub(super) closings: Closings,
    pub(super) words: WordCounts,
}

fn market(blocks: &[Arc<Evidence>]) -> Market {
    Market::new(blocks.iter().map(|one| one.block.clone()))
}

fn fit_words(blocks: &[Arc<Evidence>]) -> Option<WordWeights> {
    let mut counts = WordCounts::default();
    blocks.iter().for_each(|one| counts.merge(&one.words));
    WordWeights::fit(&counts)
}

/// An immutable snapshot of a market. The default is an empty one.
#[derive(Default)]
pub(crate) struct Fitted {
    sales: Market,
    /// The date of the newest sale that is not in the future.
    newest: Option<i32>,
    pub(crate) model: Option<Arc<Model>>,
    pub(crate) words: Option<WordWeights>,
    closings: Closings,
    past: Mutex<VecDeque<(i32, LazyModel)>>,
}

impl Fitted {
    /// Fits a market to its sales or leases, ignoring those after `today`.
    pub(super) fn new(blocks: &[Arc<Evidence>], today: i32) -> Fitted {
        let sales = market(blocks);
        let newest = sales.latest(1, today + 1).first().map(|sale| sale.day);
        let model = newest.and_then(|day| Model::from_sales(&sales, day + 1)).map(Arc::new);
        let mut closings = Closings::default();
        blocks.iter().for_each(|one| closings.merge(&one.closings));
        Fitted { sales, newest, model, words: fit_words(blocks), closings, past: Mutex::default() }
    }

    /// Replaces the models with those of the homes on the market.
    pub(super) fn with_offers(self, blocks: &[Arc<Evidence>]) -> Fitted {
        let model = Model::from_asking_prices(&market(blocks)).map(Arc::new);
        Fitted { model, words: fit_words(blocks), ..self }
    }

    pub(crate) fn likely_close(&self, home: &Home, asking: u64) -> Option<LikelyClose> {
        self.closings.predict(BlockId::of(home), self.newest?, asking)
    }

    /// Returns whether a sale on `day` is a fair test of the model, unlike a load of past sales.
    pub(super) fn is_current_on(&self, day: i32) -> bool {
        self.newest.is_some_and(|newest| newest.abs_diff(day) <= CURRENT_DAYS)
    }

    /// Returns the current model, or that of the sales before a date, which may require a fit.
    pub(crate) fn model_before(&self, closed_on: Option<i32>) -> Option<Arc<Model>> {
        let current = self.model.clone()?;
        let Some(day) = closed_on.filter(|_| current.basis() == Basis::Sales) else {
            return Some(current);
        };
        let fit = || Model::from_sales(&self.sales, day).map(Arc::new);
        self.past_model(day).get_or_init(fit).clone()
    }

    fn past_model(&self, day: i32) -> LazyModel {
        let mut past = self.past.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, model)) = past.iter().find(|(known, _)| *known == day) {
            return model.clone();
        }
        past.push_front((day, LazyModel::default()));
        past.truncate(PAST_MODELS_MAX);
        past[0].1.clone()
    }

    pub(crate) fn interval(&self, home: &Home) -> Option<Interval> {
        Some(self.model.as_ref()?.estimate(home, &[]).ok()?.interval)
    }

    /// Returns the estimates that can flag a home.
    pub(crate) fn intervals(&self, home: &Home) -> Option<Intervals> {
        let as_is = home.is_located().then(|| self.interval(home))??;
        let after_repair = after_repair(self.model.as_ref()?, home, &Choice::default());
        Some(Intervals { as_is, after_repair })
    }

    pub(super) fn is_based_on_sales(&self) -> bool {
        self.model.as_ref().is_some_and(|model| model.basis() == Basis::Sales)
    }

    pub(super) fn assess(&self, row: &Row) -> Option<Opportunity> {
        let home = row.profile.as_ref().map(|_| &row.sale.home)?;
        let flags = Flags::of(home, &self.intervals(home)?, row.sale.price.into())?;
        let suspects = |weights: &WordWeights| weights.suspects(row.words, flags.caveats);
        Opportunity::new(row, flags, self.words.as_ref().is_some_and(suspects))
    }
}
