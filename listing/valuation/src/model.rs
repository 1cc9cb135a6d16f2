//! Calibrates predictions with conformal quantiles of the market's recent errors.
//!
//! [`Replay`] predicts each sale from those of earlier days. A [`Model`] replays only the latest
//! sales and a backtest replays all of them, so both produce identical estimates.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::hedonic::{Hedonic, OUTLIER_FACTOR};
use crate::kriging::{Prediction, Predictor};
use crate::market::Window;
use crate::{Abstention, Basis, Choice, Confidence, Estimate, Home, Interval, Market, Sale};

const CALIBRATION_SALES: usize = 2_000;
const ERRORS_MIN: usize = 100;
/// The regression is refitted at the start of each period. Comparables are always current.
const REFIT_DAYS: i32 = 7;

/// The 2%, 10%, 50% and 90% quantiles of the standardized errors.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Calibration([f64; 4]);

impl Calibration {
    fn new(errors: impl Iterator<Item = Option<f64>>) -> Option<Calibration> {
        let mut errors: Vec<f64> = errors.flatten().collect();
        errors.sort_unstable_by(f64::total_cmp);
        let ranks = errors.len() + 1;
        let ranks = [ranks / 50, ranks / 10, ranks.div_ceil(2), (9 * ranks).div_ceil(10)];
        (errors.len() >= ERRORS_MIN).then(|| Calibration(ranks.map(|rank| errors[rank - 1])))
    }

    /// Calibrates without a history, by predicting each sale in the window from the others.
    fn leave_one_out(predictor: &Predictor) -> Option<Calibration> {
        let sales = predictor.market.latest(CALIBRATION_SALES, predictor.window.days.end);
        if sales.len() < ERRORS_MIN {
            return None;
        }
        Calibration::new(sales.iter().map(|sale| error(sale, &test(predictor, sale)?)))
    }

    pub(crate) fn interval(self, prediction: &Prediction) -> Interval {
        let Prediction { log_price, deviation, confidence_max, .. } = *prediction;
        let [p02, p10, estimate, p90] = self.0.map(|error| (log_price + deviation * error).exp());
        let confidence = Confidence::of(p10, p90).min(confidence_max);
        Interval { p02, p10, estimate, p90, deviation, confidence }
    }
}

/// Predicts a known price. A landlord prices the flats of one site together, which would make
/// rents look far more predictable than they are for a home that is not yet let.
pub(crate) fn test(predictor: &Predictor, sale: &Sale) -> Option<Prediction> {
    let other_sites_only = sale.home.details.is_rental;
    predictor.predict(&sale.home, &Choice { other_sites_only, ..Choice::default() })
}

/// Returns the standardized error, unless it is so large that the price is probably wrong.
fn error(sale: &Sale, prediction: &Prediction) -> Option<f64> {
    let error = sale.log_price() - prediction.log_price;
    (error.abs() < OUTLIER_FACTOR.ln()).then(|| error / prediction.deviation)
}

/// Steps through the sales of a market by date.
pub(crate) struct Replay<'a> {
    market: &'a Market,
    hedonic: Option<Arc<Hedonic>>,
    errors: VecDeque<Option<f64>>,
}

impl Replay<'_> {
    pub(crate) fn new(market: &Market) -> Replay<'_> {
        Replay { market, hedonic: None, errors: VecDeque::new() }
    }

    /// Returns a predictor that uses the sales before `day`.
    pub(crate) fn predictor(&mut self, day: i32) -> Option<Predictor> {
        let window = self.market.window(day)?;
        let period = self.market.window(day - day.rem_euclid(REFIT_DAYS));
        let period = period.filter(|period| period.is_full).unwrap_or_else(|| window.clone());
        if self.hedonic.as_ref().is_none_or(|hedonic| hedonic.window != period) {
            self.hedonic = Hedonic::fit(self.market, period).map(Arc::new);
        }
        Some(Predictor { market: self.market.clone(), window, hedonic: self.hedonic.clone()? })
    }

    pub(crate) fn calibration(&self, predictor: &Predictor) -> Option<Calibration> {
        Calibration::new(self.errors.iter().copied())
            .or_else(|| Calibration::leave_one_out(predictor))
    }

    /// Predicts the next sale and records the error.
    pub(crate) fn step(
        &mut self,
        predictor: Option<&Predictor>,
        sale: &Sale,
    ) -> Option<Prediction> {
        let prediction = predictor.and_then(|predictor| test(predictor, sale));
        if self.errors.len() == CALIBRATION_SALES {
            self.errors.pop_front();
        }
        self.errors.push_back(prediction.as_ref().and_then(|prediction| error(sale, prediction)));
        prediction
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
        let mut replay = Replay::new(market);
        for sales in market.latest(CALIBRATION_SALES, day).chunk_by(|a, b| a.day == b.day) {
            let predictor = replay.predictor(sales[0].day);
            for sale in sales {
                replay.step(predictor.as_ref(), sale);
            }
        }
        let predictor = replay.predictor(day)?;
        let calibration = replay.calibration(&predictor)?;
        Some(Model { basis: Basis::Sales, folds: vec![(predictor, calibration)] })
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
        let fold = home.identity.listing % self.folds.len() as u64;
        let (predictor, calibration) = &self.folds[fold as usize];
        let mut prediction = predictor.predict(home, choice).ok_or(Abstention::FewSales)?;
        // A few hand-picked sales can agree closely without making the price any more certain.
        if choice.is_restrictive()
            && let Some(usual) = predictor.predict(home, &Choice::default())
        {
            prediction.deviation = prediction.deviation.max(usual.deviation);
        }
        let interval = calibration.interval(&prediction);
        prediction.comparables.sort_by(|a, b| b.weight.total_cmp(&a.weight));
        Ok(Estimate {
            interval,
            basis: self.basis,
            as_of: (self.basis == Basis::Sales).then_some(predictor.window.as_of),
            recentring: interval.estimate / prediction.log_price.exp(),
            comparables: prediction.comparables,
        })
    }
}
