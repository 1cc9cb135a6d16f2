//! Calibrates predictions with conformal quantiles of the market's recent errors.
//!
//! [`Replay`] predicts each sale from those of earlier days. The service replays only the latest
//! sales and a backtest replays all of them, but both take their models from [`Replay::model`].

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bincode::{Decode, Encode};

use crate::hedonic::{Hedonic, OUTLIER_FACTOR};
use crate::kriging::{Forecast, Predictor};
use crate::{Choice, Confidence, Interval, Market, Model, Sale};

pub(crate) const CALIBRATION_SALES: usize = 2_000;
const ERRORS_MIN: usize = 100;
/// The regression is refitted at the start of each period. Comparables are always current.
const REFIT_DAYS: i32 = 7;
/// The sales of one day are a batch if they are at least this many, and a tenth of the earlier
/// sales that calibrate the market.
const BATCH_SALES_MIN: usize = 20;
const BATCH_DIVISOR: usize = 10;

/// The 2%, 10%, 50% and 90% quantiles of the standardized errors.
#[derive(Clone, Copy, Debug, Decode, Encode)]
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
    pub(crate) fn leave_one_out(predictor: &Predictor) -> Option<Calibration> {
        let sales = predictor.market.latest(CALIBRATION_SALES, predictor.window.days.end);
        if sales.len() < ERRORS_MIN {
            return None;
        }
        Calibration::new(sales.iter().map(|sale| error(sale, forecast(predictor, sale)?)))
    }

    pub(crate) fn interval(self, forecast: Forecast, confidence_max: Confidence) -> Interval {
        let Forecast { log_price, deviation } = forecast;
        let [p02, p10, estimate, p90] = self.0.map(|error| (log_price + deviation * error).exp());
        let confidence = Confidence::of(p10, p90).min(confidence_max);
        Interval { p02, p10, estimate, p90, deviation, confidence }
    }
}

fn forecast(predictor: &Predictor, sale: &Sale) -> Option<Forecast> {
    Some(predictor.predict(&sale.home, &Choice::for_known_price(sale))?.forecast)
}

/// Returns the standardized error, unless it is so large that the price is probably wrong.
fn error(sale: &Sale, forecast: Forecast) -> Option<f64> {
    let error = sale.log_price() - forecast.log_price;
    (error.abs() < OUTLIER_FACTOR.ln()).then(|| error / forecast.deviation)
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

    /// Returns whether the sales of a day change the evidence abruptly, as those of a first load
    /// or an export do.
    fn is_batch(&self, day: i32) -> bool {
        let earlier = self.market.count(i32::MIN..day).min(CALIBRATION_SALES);
        self.market.count(day..day + 1) >= BATCH_SALES_MIN.max(earlier / BATCH_DIVISOR)
    }

    /// Returns a predictor that uses the sales before `day`.
    pub(crate) fn predictor(&mut self, day: i32) -> Option<Predictor> {
        let window = self.market.window(day)?;
        let start = day - day.rem_euclid(REFIT_DAYS);
        // A regression that has not seen a batch would misprice it, so a batch ends the period.
        let start = (start..day).rfind(|day| self.is_batch(*day)).map_or(start, |day| day + 1);
        let period = self.market.window(start);
        let period = period.filter(|period| period.is_full).unwrap_or_else(|| window.clone());
        if self.hedonic.as_ref().is_none_or(|hedonic| hedonic.window != period) {
            self.hedonic = Hedonic::fit(self.market, period).map(Arc::new);
        }
        Some(Predictor { market: self.market.clone(), window, hedonic: self.hedonic.clone()? })
    }

    /// Returns the model of the sales before `day`, all of which have been learned.
    pub(crate) fn model(&mut self, day: i32) -> Option<Model> {
        let predictor = self.predictor(day)?;
        let calibration = Calibration::new(self.errors.iter().copied())
            .or_else(|| Calibration::leave_one_out(&predictor))?;
        Some(Model::of_sales(predictor, calibration))
    }

    /// Records the errors on the sales of one day. `known` has any forecasts that the model of that
    /// day has already made, by ID hash.
    pub(crate) fn learn(&mut self, day: i32, sales: &[&Sale], known: &BTreeMap<u64, Forecast>) {
        // What earlier days got wrong about a batch is corrected as soon as it supplies
        // comparables. Those errors would correct it a second time, so its sales are predicted
        // from each other instead.
        let is_batch = self.is_batch(day);
        let predictor = self.predictor(day + i32::from(is_batch));
        for sale in &sales[sales.len().saturating_sub(CALIBRATION_SALES)..] {
            let known = known.get(&sale.home.identity.listing).filter(|_| !is_batch);
            let found = known.copied().or_else(|| forecast(predictor.as_ref()?, sale));
            self.record(found.and_then(|found| error(sale, found)));
        }
    }

    /// Records the error on the next sale.
    pub(crate) fn record(&mut self, error: Option<f64>) {
        if self.errors.len() == CALIBRATION_SALES {
            self.errors.pop_front();
        }
        self.errors.push_back(error);
    }

    /// Returns the errors on the latest `count` sales.
    pub(crate) fn latest_errors(&self, count: usize) -> Vec<Option<f64>> {
        self.errors.range(self.errors.len() - count..).copied().collect()
    }
}
