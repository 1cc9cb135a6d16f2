//! The estimator of one market, as the service and the backtest use it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use bincode::{Decode, Encode};

use crate::calibration::{CALIBRATION_SALES, Calibration, Replay};
use crate::hedonic::Hedonic;
use crate::kriging::{Forecast, Predictor};
use crate::market::Window;
use crate::{Abstention, Basis, Choice, Estimate, Home, Market, Sale, confidence};

/// Fits the models of one market for several dates.
///
/// Most of a fit is spent on the errors that calibrate it. These depend only on earlier sales, so
/// each is computed once. They take at most 16 bytes per sale.
#[derive(Debug, Default)]
pub struct Models {
    market: Market,
    /// The errors on the last sales of each day.
    errors: Mutex<BTreeMap<i32, Vec<Option<f64>>>>,
}

impl Models {
    /// Fits nothing yet.
    pub fn new(market: Market) -> Models {
        Models { market, errors: Mutex::default() }
    }

    /// Returns the models of a market that differs from this one only in sales from `day` on.
    pub fn changed_since(&self, market: Market, day: i32) -> Models {
        let errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        let kept = errors.range(..day).map(|(day, errors)| (*day, errors.clone()));
        Models { market, errors: Mutex::new(kept.collect()) }
    }

    /// Returns the same model as [`Model::from_sales`].
    pub fn before(&self, day: i32) -> Option<Model> {
        let errors = || self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        let mut replay = Replay::new(&self.market);
        for sales in self.market.latest(CALIBRATION_SALES, day).chunk_by(|a, b| a.day == b.day) {
            let known = errors().get(&sales[0].day).cloned().unwrap_or_default();
            if let Some(surplus) = known.len().checked_sub(sales.len()) {
                known[surplus..].iter().for_each(|error| replay.record(*error));
            } else {
                replay.learn(sales[0].day, sales, &BTreeMap::new());
                errors().insert(sales[0].day, replay.latest_errors(sales.len()));
            }
        }
        replay.model(day)
    }
}

/// All that a model has learned from its market. The comps service stores the encoding.
#[derive(Clone, Debug, Decode, Encode)]
pub struct Parameters {
    is_from_asking_prices: bool,
    folds: Vec<(Window, Arc<Hedonic>, Calibration)>,
}

impl Parameters {
    /// Separates the parameters of a model from its sales.
    pub fn of(model: &Model) -> Parameters {
        let folds = model.folds.iter().map(|(Predictor { window, hedonic, .. }, calibration)| {
            (window.clone(), hedonic.clone(), *calibration)
        });
        Parameters { is_from_asking_prices: model.basis == Basis::Asking, folds: folds.collect() }
    }

    /// Returns whether decoded parameters can form a model.
    pub fn is_valid(&self) -> bool {
        !self.folds.is_empty() && self.folds.iter().all(|(_, hedonic, _)| hedonic.is_valid())
    }

    /// Returns a model whose comparables are the sales of `market` before `day`, and at least those
    /// of the fitted period. The valuation date stays that of the fit.
    pub fn model(&self, market: &Market, day: i32) -> Model {
        let basis = if self.is_from_asking_prices { Basis::Asking } else { Basis::Sales };
        let folds = self.folds.iter().map(|(window, hedonic, calibration)| {
            let window = Window { days: window.days.start..window.days.end.max(day), ..*window };
            (Predictor { market: market.clone(), window, hedonic: hedonic.clone() }, *calibration)
        });
        Model { basis, folds: folds.collect() }
    }
}

/// An immutable, calibrated estimator for one market.
#[derive(Debug)]
pub struct Model {
    basis: Basis,
    /// A home uses the fold selected by the hash of its ID.
    folds: Vec<(Predictor, Calibration)>,
}

impl Model {
    /// Fits a model to the sales before `day`. Returns `None` if there are too few.
    pub fn from_sales(market: &Market, day: i32) -> Option<Model> {
        Models::new(market.clone()).before(day)
    }

    pub(crate) fn of_sales(predictor: Predictor, calibration: Calibration) -> Model {
        Model { basis: Basis::Sales, folds: vec![(predictor, calibration)] }
    }

    /// Fits a model to [asking prices](Sale::offered). Returns `None` if there are too few.
    ///
    /// The subject is itself part of such a market. To keep its price out of its estimate, each
    /// half of the listings uses the regression and calibration of the other half.
    pub fn from_asking_prices(market: &Market) -> Option<Model> {
        let fit = |fold: u64| {
            let others = market.subset(|sale| sale.home.identity.listing % 2 != fold);
            let predictor = Replay::new(&others).predictor(1)?;
            let calibration = Calibration::leave_one_out(&predictor)?;
            let window = Window { as_of: 0, ..predictor.window };
            Some((Predictor { market: market.clone(), window, ..predictor }, calibration))
        };
        Some(Model { basis: Basis::Asking, folds: vec![fit(0)?, fit(1)?] })
    }

    /// Returns the dates of the ordinary comparables, which are the same in every fold.
    pub(crate) fn days(&self) -> Range<i32> {
        self.folds[0].0.window.days.clone()
    }

    /// Returns the kind of prices that the model was fitted to.
    pub fn basis(&self) -> Basis {
        self.basis
    }

    /// Values a home without the comparables whose [ID hashes](crate::Identity::hash) are excluded.
    ///
    /// # Errors
    ///
    /// Abstains if too few homes of the same type were sold nearby.
    pub fn estimate(&self, home: &Home, excluded: &[u64]) -> Result<Estimate, Abstention> {
        self.estimate_with(home, &Choice { excluded, ..Choice::default() })
    }

    /// Finds the sales with these [ID hashes](crate::Identity::hash) that may value a home: those
    /// in its market before the valuation date, other than its own price.
    pub fn sales(&self, home: &Home, ids: &[u64]) -> Vec<Sale> {
        let Predictor { market, window, .. } = &self.folds[0].0;
        let all = market.blocks.iter().filter(|_| !ids.is_empty()).flat_map(|block| block.sales());
        let wanted = all.filter(|sale| ids.contains(&sale.home.identity.listing));
        let earlier = wanted.filter(|sale| sale.day < window.days.end);
        earlier.filter(|sale| !sale.is_of(home)).copied().collect()
    }

    /// Values a home from an analyst's choice of comparables.
    ///
    /// # Errors
    ///
    /// Abstains if the choice leaves too few comparables.
    pub fn estimate_with(&self, home: &Home, choice: &Choice<'_>) -> Result<Estimate, Abstention> {
        self.assess(home, choice).map(|(estimate, _)| estimate).ok_or(Abstention::FewSales)
    }

    /// Returns the estimate, and the forecast from which it was calibrated.
    pub(crate) fn assess(&self, home: &Home, choice: &Choice<'_>) -> Option<(Estimate, Forecast)> {
        let fold = home.identity.listing % self.folds.len() as u64;
        let (predictor, calibration) = &self.folds[fold as usize];
        let mut prediction = predictor.predict(home, choice)?;
        let mut forecast = prediction.forecast;
        // A few hand-picked sales can agree closely without making the price any more certain.
        if choice.is_restrictive()
            && let Some(usual) = predictor.predict(home, &Choice::default())
        {
            forecast.deviation = forecast.deviation.max(usual.forecast.deviation);
        }
        prediction.comparables.sort_by(|a, b| b.weight.total_cmp(&a.weight));
        let permitted = confidence::permitted(home, &prediction.comparables, prediction.fifth_km);
        let interval = calibration.interval(forecast, permitted);
        let estimate = Estimate {
            interval,
            basis: self.basis,
            as_of: (self.basis == Basis::Sales).then_some(predictor.window.as_of),
            recentring: interval.estimate / forecast.log_price.exp(),
            comparables: prediction.comparables,
        };
        Some((estimate, forecast))
    }
}
