//! Selects comparables, adjusts them to the subject and weights them by ordinary kriging.
//!
//! The covariance of two adjusted prices has terms for the building, the street, the neighbourhood,
//! similar homes and a local error in the scale of the adjustments. Variances are relative to the
//! noise of one sale. `docs/reference/model-card.md` describes how the constants were chosen.

use std::sync::Arc;

use crate::candidates::Candidates;
use crate::cholesky::{Cholesky, dot};
use crate::features::{self, COUNT};
use crate::hedonic::{Effects, Hedonic, median};
use crate::home::Plane;
use crate::market::Window;
use crate::nearest::Neighbour;
use crate::reach::Trace;
use crate::{Choice, Comparable, Home, Market, Relation, Sale, weights};

const BUILDING_VARIANCE: f32 = 0.5;

const STREET_VARIANCE: f32 = 0.5;
const STREET_KM: f32 = 0.15;
const NEIGHBOURHOOD_VARIANCE: f32 = 1.0;
const NEIGHBOURHOOD_KM: f32 = 1.3;
const SIMILAR_VARIANCE: f32 = 1.5;
const SIMILAR_KM: f32 = 1.7;
const ADJUSTMENT_VARIANCE: f32 = 3.0;

// Length scales: the difference in one trait that divides the similarity term by e. Areas and
// adjustments are logarithms.
const AREA_SCALE: f32 = 0.85;
const LOT_SCALE: f32 = 1.5;
const ADJUSTMENT_SCALE: f32 = 0.6;
const BUILT_SCALE_YEARS: f32 = 30.0;
const DATE_SCALE_DAYS: f32 = 3_500.0;
const AMENITY_SCALE: f32 = 1.5;
const STORIES_SCALE_HALVES: f32 = 4.0;
const BASEMENT_SCALE_PERCENT: f32 = 50.0;
/// The assumed difference, in length scales, in a trait that a comparable omits.
const UNKNOWN_DIFFERENCE: f32 = 0.3;

const COMPARABLES: usize = 40;
/// A comparable loses weight once its error exceeds this many standard deviations.
const DAMPING_THRESHOLD: f64 = 1.5;
/// The sales that show the prices at the time of an old sale closed this near to it.
const CONTEMPORARY_DAYS: i32 = 182;
/// A floor on the local noise, for neighbourhoods where all prices are equal.
const NOISE_MIN: f64 = 0.01;

/// A price before calibration.
#[derive(Clone, Copy, Debug)]
pub struct Forecast {
    /// The natural logarithm of the price.
    pub log_price: f64,
    /// The standard deviation of `log_price`.
    pub deviation: f64,
}

/// A forecast and its evidence.
pub(crate) struct Prediction {
    pub(crate) forecast: Forecast,
    /// The distance to the fifth-nearest sale of the subject's type.
    pub(crate) fifth_km: f32,
    pub(crate) comparables: Vec<Comparable>,
}

/// A home relative to the subject.
#[derive(Clone, Copy, Default)]
struct Point {
    km: [f32; 2],
    /// Differences, in units of their length scales.
    traits: [f32; 9],
    /// Zero for the subject's type.
    kind: u8,
    /// Zero unless the home is a flat.
    building: u16,
    /// The net log adjustment for features.
    adjustment: f32,
}

impl Point {
    fn subject(home: &Home) -> Point {
        Point { building: home.details.building, ..Point::default() }
    }

    fn covariance(&self, other: &Point) -> f32 {
        let squared = |a: &[f32], b: &[f32]| a.iter().zip(b).map(|(a, b)| (a - b) * (a - b)).sum();
        let km_squared: f32 = squared(&self.km, &other.km);
        let km = km_squared.sqrt();
        let difference = km_squared / (SIMILAR_KM * SIMILAR_KM)
            + squared(&self.traits, &other.traits)
            + ((self.adjustment - other.adjustment) / ADJUSTMENT_SCALE).powi(2)
            + f32::from(self.kind != other.kind);
        let shares_building = self.building != 0 && self.building == other.building;
        // The bound avoids subnormal numbers, which are slow.
        (STREET_VARIANCE + if shares_building { BUILDING_VARIANCE } else { 0.0 })
            * (-km / STREET_KM).max(-30.0).exp()
            + NEIGHBOURHOOD_VARIANCE * (-km / NEIGHBOURHOOD_KM).exp()
            + SIMILAR_VARIANCE * (-difference.sqrt()).exp()
            + ADJUSTMENT_VARIANCE * self.adjustment * other.adjustment
    }
}

fn traits(home: &Home, day: i32) -> [Option<f32>; 9] {
    [
        Some(features::log_area(home) / AREA_SCALE),
        features::log_lot(home).map(|lot| lot / LOT_SCALE),
        home.built.map(|year| f32::from(year) / BUILT_SCALE_YEARS),
        Some(day as f32 / DATE_SCALE_DAYS),
        Some(f32::from(home.has_waterfront) / AMENITY_SCALE),
        Some(f32::from(home.has_view) / AMENITY_SCALE),
        home.half_stories.map(|halves| f32::from(halves) / STORIES_SCALE_HALVES),
        Some(f32::from(home.basement_percent) / BASEMENT_SCALE_PERCENT),
        Some(f32::from(home.is_on_leased_land())),
    ]
}

/// Predicts prices from the sales in one window.
#[derive(Clone, Debug)]
pub(crate) struct Predictor {
    pub(crate) market: Market,
    pub(crate) window: Window,
    pub(crate) hedonic: Arc<Hedonic>,
}

impl Predictor {
    /// Returns `None` if there are too few comparables.
    pub(crate) fn predict(&self, home: &Home, choice: &Choice<'_>) -> Option<Prediction> {
        let search = Candidates { market: &self.market, window: &self.window, home, choice };
        let (candidates, fifth_km) = search.find()?;
        let (mut chosen, points) = self.most_similar(home, choice, &candidates);
        chosen.extend(search.previous());
        let (mut comparables, unknown_variance) = self.adjust(home, choice, &chosen);
        let mut previous = comparables.drain(points.len()..).next();
        for added in comparables.iter_mut().filter(|one| one.is_added) {
            added.effects[COUNT] +=
                self.change_before_index(&added.sale, choice.trace).unwrap_or(0.0);
        }
        // Without the prices of its own time, an old sale says nothing about the home.
        previous = previous.and_then(|mut previous| {
            previous.effects[COUNT] += self.change_before_index(&previous.sale, choice.trace)?;
            Some(previous)
        });
        let variance = assign_weights(home, points, &mut comparables)?;
        if let Some(previous) = previous {
            let age_days = self.window.as_of - previous.sale.day;
            weights::add_previous(&mut comparables, previous, age_days);
        }
        weights::favour_added(&mut comparables);
        let deviation = (variance + unknown_variance).sqrt();
        let forecast = Forecast { log_price: weights::mean(&comparables), deviation };
        Some(Prediction { forecast, fifth_km, comparables })
    }

    /// Returns the log change in prices between a sale and the start of the price index, which is
    /// 0 for a later sale. It compares the home's neighbours of that time with the current ones.
    fn change_before_index(&self, sale: &Sale, trace: Option<&Trace>) -> Option<f64> {
        if sale.day >= self.hedonic.window.days.start {
            return Some(0.0);
        }
        let days = sale.day - CONTEMPORARY_DAYS..sale.day + CONTEMPORARY_DAYS;
        let window = Window { days, as_of: sale.day, ..self.window };
        let then = Predictor { window, ..self.clone() };
        Some(self.local_level(sale, trace)? - then.local_level(sale, trace)?)
    }

    /// Returns the part of the log price of a home that its features and the index do not explain,
    /// judged by its neighbours alone.
    fn local_level(&self, sale: &Sale, trace: Option<&Trace>) -> Option<f64> {
        let home = &sale.home;
        let choice = &Choice { trace, ..Choice::for_known_price(sale) };
        let search = Candidates { market: &self.market, window: &self.window, home, choice };
        let (chosen, points) = self.most_similar(home, choice, &search.find()?.0);
        let (mut comparables, _) = self.adjust(home, choice, &chosen);
        assign_weights(home, points, &mut comparables)?;
        let as_of = self.window.as_of;
        let explained = self.hedonic.effects(&features::values(home, as_of), as_of);
        Some(weights::mean(&comparables) - explained.iter().sum::<f64>())
    }

    fn most_similar<'a>(
        &self,
        home: &Home,
        choice: &Choice<'_>,
        candidates: &[Neighbour<'a>],
    ) -> (Vec<Neighbour<'a>>, Vec<Point>) {
        let plane = Plane::at(home.position);
        let own = traits(home, self.window.as_of);
        let locate = |Neighbour { sale, .. }: &Neighbour<'_>| {
            let other = traits(&sale.home, sale.day.min(self.window.as_of));
            let difference = |index: usize| match (own[index], other[index]) {
                (Some(own), Some(other)) => other - own,
                (Some(_), None) => UNKNOWN_DIFFERENCE,
                (None, _) => 0.0,
            };
            Point {
                km: if home.is_located() { plane.offset(sale.home.position) } else { [0.0; 2] },
                building: sale.home.details.building,
                traits: std::array::from_fn(difference),
                kind: sale.home.kind as u8 ^ home.kind as u8,
                adjustment: 0.0,
            }
        };
        let points: Vec<Point> = candidates.iter().map(locate).collect();
        let subject = Point::subject(home);
        // The inverted bits of a positive float sort in descending order.
        let ranks = points.iter().zip(candidates).map(|(point, one)| {
            if choice.includes(one.sale) { 0 } else { !point.covariance(&subject).to_bits() }
        });
        let mut ranked: Vec<(u32, u32)> = ranks.zip(0..).collect();
        ranked.sort_unstable();
        let best = ranked.into_iter().take(COMPARABLES).map(|(_, index)| index as usize);
        best.map(|index| (candidates[index], points[index])).unzip()
    }

    /// Returns the adjusted sales, and the variance due to features that the subject omits. Such a
    /// feature is assumed to be typical of the comparables.
    fn adjust(
        &self,
        home: &Home,
        choice: &Choice<'_>,
        chosen: &[Neighbour<'_>],
    ) -> (Vec<Comparable>, f64) {
        let values = features::values(home, self.window.as_of);
        let own = self.hedonic.effects(&values, self.window.as_of);
        let compare = |Neighbour { sale, km }: &Neighbour<'_>| {
            let day = sale.day.min(self.window.as_of);
            let other = self.hedonic.effects(&features::values(&sale.home, day), day);
            let effects: Effects = std::array::from_fn(|index| own[index] - other[index]);
            let relation = match &sale.home {
                other if home.is_same(other) => Relation::PreviousSale,
                other if home.shares_building(other) => Relation::SameBuilding,
                _ => Relation::Nearby,
            };
            let (is_zip_only, is_added) = (!home.is_located(), choice.includes(sale));
            let (sale, km) = (**sale, *km);
            Comparable { sale, km, weight: 0.0, relation, is_zip_only, is_added, effects }
        };
        let mut comparables: Vec<Comparable> = chosen.iter().map(compare).collect();
        let mut variance = 0.0;
        let count = chosen.len() as f64;
        for feature in
            (0..COUNT).filter(|f| values[*f].is_none() && !self.hedonic.prices_unknown[*f])
        {
            let mean = comparables.iter().map(|one| one.effects[feature]).sum::<f64>() / count;
            for comparable in &mut comparables {
                variance +=
                    (std::mem::take(&mut comparable.effects[feature]) - mean).powi(2) / count;
            }
        }
        (comparables, variance)
    }
}

/// Weights the comparables at `points`, and returns the variance of their weighted log price.
fn assign_weights(home: &Home, mut points: Vec<Point>, all: &mut [Comparable]) -> Option<f64> {
    for (point, comparable) in points.iter_mut().zip(&*all) {
        point.adjustment = comparable.effects[..COUNT].iter().sum::<f64>() as f32;
    }
    let prices: Vec<f64> = all.iter().map(Comparable::log_adjusted_price).collect();
    let (weights, variance) = weigh(&Point::subject(home), &points, &prices)?;
    all.iter_mut().zip(weights).for_each(|(one, weight)| one.weight = weight);
    Some(variance)
}

/// Returns weights that sum to 1, and the variance of the weighted log price.
fn weigh(subject: &Point, points: &[Point], prices: &[f64]) -> Option<(Vec<f64>, f64)> {
    let size = points.len();
    let mut matrix = vec![0.0; size * size];
    for (index, row) in matrix.chunks_exact_mut(size).enumerate() {
        for (entry, other) in row.iter_mut().zip(&points[..=index]) {
            *entry = points[index].covariance(other).into();
        }
        row[index] += 1.0;
    }
    let errors = leave_one_out(&Cholesky::new(matrix.clone(), size)?, prices);
    // The factors 1.48 and 1.25 convert a median and a mean absolute error to a standard deviation.
    let spread = (1.48 * median(&mut errors.clone())).max(NOISE_MIN);
    let clipped: f64 = errors.iter().map(|error| error.min(3.0 * spread)).sum();
    let noise = (1.25 * clipped / size as f64).max(NOISE_MIN);
    for (index, error) in errors.iter().enumerate() {
        matrix[index * size + index] +=
            (error / (DAMPING_THRESHOLD * spread)).max(1.0).powi(3) - 1.0;
    }
    let factor = Cholesky::new(matrix, size)?;
    let target: Vec<f64> = points.iter().map(|point| point.covariance(subject).into()).collect();
    let ones = factor.solve(vec![1.0; size]);
    let mut weights = factor.solve(target.clone());
    let multiplier = (1.0 - weights.iter().sum::<f64>()) / ones.iter().sum::<f64>();
    weights.iter_mut().zip(&ones).for_each(|(weight, one)| *weight += multiplier * one);
    let variance =
        1.0 + f64::from(subject.covariance(subject)) - dot(&weights, &target) + multiplier;
    Some((weights, noise * noise * variance))
}

/// Returns the standardized absolute error of each price when it is predicted from the others.
fn leave_one_out(factor: &Cholesky, prices: &[f64]) -> Vec<f64> {
    let ones = factor.solve(vec![1.0; prices.len()]);
    let total: f64 = ones.iter().sum();
    let mean = dot(&ones, prices) / total;
    let residuals = factor.solve(prices.iter().map(|price| price - mean).collect());
    let diagonal = factor.inverse_diagonal();
    let error = |i: usize| residuals[i].abs() / (diagonal[i] - ones[i] * ones[i] / total).sqrt();
    (0..prices.len()).map(error).collect()
}
