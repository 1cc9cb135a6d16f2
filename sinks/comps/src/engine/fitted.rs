//! The current model of a market, and models for the closing dates of earlier sales.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use platbook_valuation::{Abstention, Basis, Estimate, Home, Interval, Market, Model};

use super::{Flag, Opportunity};
use crate::row::Row;

const PAST_MODELS_MAX: usize = 256;
const CURRENT_DAYS: u32 = 60;

/// A model that is fitted lazily, by the first request for its date.
type LazyModel = Arc<OnceLock<Option<Model>>>;

/// An immutable snapshot of a market. The default is an empty one.
#[derive(Default)]
pub(crate) struct Fitted {
    sales: Market,
    /// The date of the newest sale that is not in the future.
    newest: Option<i32>,
    pub(crate) model: Option<Model>,
    past: Mutex<VecDeque<(i32, LazyModel)>>,
}

impl Fitted {
    pub(super) fn new(sales: Market, newest: Option<i32>, model: Option<Model>) -> Fitted {
        Fitted { sales, newest, model, past: Mutex::default() }
    }

    /// Returns whether a sale on `day` is a fair test of the model, unlike a load of past sales.
    pub(super) fn is_current_on(&self, day: i32) -> bool {
        self.newest.is_some_and(|newest| newest.abs_diff(day) <= CURRENT_DAYS)
    }

    /// Values a home now, or from the sales before its closing date, which may require a fit.
    pub(crate) fn estimate(
        &self,
        home: &Home,
        closed_on: Option<i32>,
        excluded: &[u64],
    ) -> Result<Estimate, Abstention> {
        let current = self.model.as_ref().ok_or(Abstention::FewSales)?;
        let Some(day) = closed_on.filter(|_| current.basis() == Basis::Sales) else {
            return current.estimate(home, excluded);
        };
        let past = self.past_model(day);
        let past = past.get_or_init(|| Model::from_sales(&self.sales, day));
        past.as_ref().ok_or(Abstention::FewSales)?.estimate(home, excluded)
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
        Some(self.estimate(home, None, &[]).ok()?.interval)
    }

    pub(super) fn assess(&self, row: &Row) -> Option<Box<Opportunity>> {
        let profile = row.profile.as_deref()?;
        let flag = Flag::of(&self.interval(&row.sale.home)?, row.sale.price.into())?;
        Some(Box::new(Opportunity {
            id: row.id.as_str().into(),
            zip: row.zip,
            price: row.sale.price.into(),
            home: row.sale.home.home_identity(),
            flag,
            allows_valuation: row.allows_valuation,
            is_distressed: row.is_distressed,
            profile: profile.clone(),
        }))
    }
}
