//! A ridge regression of log price on features and a monthly price index.
//!
//! Each 1 km cell has a random intercept, so coefficients come mainly from differences between
//! neighbours and do not absorb the price of a location.

use bincode::{Decode, Encode};
use platbook_listing::statistics::upper_median;

use crate::features::{self, AREA, CONDITION, COUNT, Values};
use crate::market::Window;
use crate::normal::NormalEquations;
use crate::{Market, Sale};

const RIDGE: f64 = 1.0;
const TREND_RIDGE: f64 = 10.0;
/// The penalty on the change of the index from one month to the next.
const MONTH_RIDGE: f64 = 300.0;
/// The penalty on a cell's intercept. It lets sparse markets learn from cells with one sale.
const CELL_RIDGE: f64 = 0.1;
/// The slopes towards which small markets are shrunk: the elasticity of price to living area, and
/// the log value of one grade of condition.
const PRIORS: [(usize, f64); 2] = [(AREA, 0.5), (CONDITION, 0.07)];
/// The further penalty that keeps a handful of sales from deciding the value of a renovation.
const CONDITION_RIDGE: f64 = 10.0;
const MONTH_DAYS: i32 = 30;
/// Longer windows use steps of several months.
const STEPS_MAX: i32 = 60;
/// How far the trend is extrapolated beyond the last sale.
const TREND_DAYS: i32 = 45;
/// A price that is off by this factor is taken to be an error in the data.
pub(crate) const OUTLIER_FACTOR: f64 = 3.0;
/// The share of sales that must lack a feature for "unknown" to have a reliable price.
const UNKNOWN_SHARE_MIN: f64 = 0.05;

/// The log effect of each feature, followed by that of time.
pub(crate) type Effects = [f64; COUNT + 1];

/// The columns of the price index: a linear trend and one level per step.
#[derive(Debug, Decode, Encode)]
struct Calendar {
    trend_column: usize,
    first_day: i32,
    last_day: i32,
    step_days: i32,
    steps: usize,
}

impl Calendar {
    fn expand(&self, day: i32) -> [(usize, f64); 3] {
        // Nothing is known about the prices before the window, so the index is flat there.
        let age = f64::from((self.last_day - day.max(self.first_day)).max(-TREND_DAYS));
        let position = (age / f64::from(self.step_days)).clamp(0.0, self.steps as f64);
        let step = (position as usize).min(self.steps - 1);
        let share = position - step as f64;
        let level = self.trend_column + 1 + step;
        [(self.trend_column, age / 365.0), (level, 1.0 - share), (level + 1, share)]
    }

    fn columns(&self) -> usize {
        self.trend_column + self.steps + 2
    }
}

/// A fitted regression.
#[derive(Debug, Decode, Encode)]
pub(crate) struct Hedonic {
    pub(crate) window: Window,
    calendar: Calendar,
    coefficients: Vec<f64>,
    /// For each feature, whether the effect of an unknown value was learned from enough sales.
    pub(crate) prices_unknown: [bool; COUNT],
}

impl Hedonic {
    pub(crate) fn fit(market: &Market, window: Window) -> Option<Hedonic> {
        let last_day = market.latest(1, window.days.end).first()?.day.min(window.as_of);
        let first_day = window.days.start;
        let span = last_day - first_day;
        let step_days = MONTH_DAYS.max(span / STEPS_MAX);
        let steps = (span / step_days + 1) as usize;
        let trend_column = features::columns();
        let calendar = Calendar { trend_column, first_day, last_day, step_days, steps };
        let mut equations = Equations::new(&calendar);
        for cell in market.blocks.iter().flat_map(|block| block.cells(window.days.clone())) {
            equations.add_cell(&without_outliers(cell));
        }
        let prices_unknown =
            equations.unknown.map(|count| count >= UNKNOWN_SHARE_MIN * equations.sales);
        let coefficients = equations.solve()?;
        Some(Hedonic { window, calendar, coefficients, prices_unknown })
    }

    /// Returns whether a decoded regression has a coefficient for each column.
    pub(crate) fn is_valid(&self) -> bool {
        let Calendar { trend_column, steps, .. } = self.calendar;
        trend_column == features::columns()
            && (1..self.coefficients.len()).contains(&steps)
            && self.coefficients.len() == self.calendar.columns()
    }

    pub(crate) fn effects(&self, values: &Values, day: i32) -> Effects {
        let mut effects = [0.0; COUNT + 1];
        priors(values).for_each(|(feature, effect)| effects[feature] = effect);
        features::expand(values, |feature, column, value| {
            effects[feature] += self.coefficients[column] * value;
        });
        for (column, value) in self.calendar.expand(day) {
            effects[COUNT] += self.coefficients[column] * value;
        }
        effects
    }
}

pub(crate) fn priors(values: &Values) -> impl Iterator<Item = (usize, f64)> {
    PRIORS.iter().map(|(at, slope)| (*at, slope * f64::from(values[*at].unwrap_or(0.0))))
}

/// Returns the upper median of a nonempty slice.
pub(crate) fn median(values: &mut [f64]) -> f64 {
    upper_median(values).expect("the slice is not empty")
}

pub(crate) fn without_outliers<'a>(cell: impl Iterator<Item = &'a Sale>) -> Vec<&'a Sale> {
    let unit_price = |sale: &&Sale| f64::from(sale.price) / f64::from(sale.home.area);
    let mut sales: Vec<_> = cell.filter(|sale| !sale.predates_house()).collect();
    if !sales.is_empty() {
        let typical = median(&mut sales.iter().map(unit_price).collect::<Vec<_>>());
        let plausible = typical / OUTLIER_FACTOR..typical * OUTLIER_FACTOR;
        sales.retain(|sale| plausible.contains(&unit_price(sale)));
    }
    sales
}

/// The normal equations.
struct Equations<'a> {
    calendar: &'a Calendar,
    normal: NormalEquations,
    sales: f64,
    unknown: [f64; COUNT],
}

impl Equations<'_> {
    fn new(calendar: &Calendar) -> Equations<'_> {
        let normal = NormalEquations::new(calendar.columns());
        Equations { calendar, normal, sales: 0.0, unknown: [0.0; COUNT] }
    }

    fn add_cell(&mut self, sales: &[&Sale]) {
        let mut sums = vec![0.0; self.calendar.columns()];
        let mut target_sum = 0.0;
        let mut row = Vec::with_capacity(sums.len());
        for sale in sales {
            let day = sale.day.min(self.calendar.last_day);
            let values = features::values(&sale.home, day);
            let target = sale.log_price() - priors(&values).map(|(_, effect)| effect).sum::<f64>();
            features::expand(&values, |_, column, value| row.push((column, value)));
            row.extend(self.calendar.expand(day));
            self.normal.add_row(&row, target, 1.0);
            row.drain(..).for_each(|(column, value)| sums[column] += value);
            target_sum += target;
            for (count, value) in self.unknown.iter_mut().zip(values) {
                *count += f64::from(value.is_none());
            }
        }
        self.sales += sales.len() as f64;
        // Eliminating the cell's intercept subtracts the outer product of its sums.
        row.extend(sums.into_iter().enumerate().filter(|(_, sum)| *sum != 0.0));
        self.normal.add_row(&row, target_sum, -1.0 / (sales.len() as f64 + CELL_RIDGE));
    }

    fn solve(mut self) -> Option<Vec<f64>> {
        let Calendar { trend_column, step_days, .. } = *self.calendar;
        let size = self.calendar.columns();
        for column in 0..trend_column {
            self.normal.add_row(&[(column, 1.0)], 0.0, RIDGE);
        }
        for column in features::slope_columns(CONDITION) {
            self.normal.add_row(&[(column, 1.0)], 0.0, CONDITION_RIDGE);
        }
        self.normal.add_row(&[(trend_column, 1.0)], 0.0, TREND_RIDGE);
        let penalty = MONTH_RIDGE * f64::from(MONTH_DAYS) / f64::from(step_days);
        for level in trend_column + 1..size - 1 {
            self.normal.add_row(&[(level, 1.0), (level + 1, -1.0)], 0.0, penalty);
        }
        Some(self.normal.solve()?.0)
    }
}
