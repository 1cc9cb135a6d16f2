//! Selects comparables, adjusts them to the subject and weights them by ordinary kriging.
//!
//! The covariance of two adjusted prices has terms for the street, the neighbourhood, similar homes
//! and a local error in the scale of the adjustments. Variances are relative to the noise of one
//! sale. `docs/comps.md` describes how the constants were chosen.

use std::sync::Arc;

use crate::cholesky::{Cholesky, dot};
use crate::features::{self, COUNT};
use crate::hedonic::{Effects, Hedonic, median};
use crate::home::Plane;
use crate::market::Window;
use crate::nearest::{Neighbour, Search};
use crate::{Comparable, Home, Market, Sale};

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

/// The number of nearest sales from which the most similar are chosen.
const CANDIDATES: usize = 200;
const COMPARABLES: usize = 40;
/// A comparable loses weight once its error exceeds this many standard deviations.
const DAMPING_THRESHOLD: f64 = 1.5;
/// Candidates of the subject's own type: the number sought, and the number required.
const SAME_TYPE: usize = 20;
const SAME_TYPE_MIN: usize = 5;
/// A floor on the local noise, for neighbourhoods where all prices are equal.
const NOISE_MIN: f64 = 0.01;

/// An estimate before calibration.
pub(crate) struct Prediction {
    pub(crate) log_price: f64,
    /// The standard deviation of `log_price`.
    pub(crate) deviation: f64,
    /// The distance to the fifth-nearest sale of the same type.
    pub(crate) fifth_km: f32,
    pub(crate) comparables: Vec<Comparable>,
}

/// A home relative to the subject, which is the default value.
#[derive(Clone, Copy, Default)]
struct Point {
    km: [f32; 2],
    /// Differences, in units of their length scales.
    traits: [f32; 8],
    /// Zero for the subject's type.
    kind: u8,
    /// The net log adjustment for features.
    adjustment: f32,
}

impl Point {
    fn covariance(&self, other: &Point) -> f32 {
        let squared = |a: &[f32], b: &[f32]| a.iter().zip(b).map(|(a, b)| (a - b) * (a - b)).sum();
        let km_squared: f32 = squared(&self.km, &other.km);
        let km = km_squared.sqrt();
        let difference = km_squared / (SIMILAR_KM * SIMILAR_KM)
            + squared(&self.traits, &other.traits)
            + ((self.adjustment - other.adjustment) / ADJUSTMENT_SCALE).powi(2)
            + f32::from(self.kind != other.kind);
        // The bound avoids subnormal numbers, which are slow.
        STREET_VARIANCE * (-km / STREET_KM).max(-30.0).exp()
            + NEIGHBOURHOOD_VARIANCE * (-km / NEIGHBOURHOOD_KM).exp()
            + SIMILAR_VARIANCE * (-difference.sqrt()).exp()
            + ADJUSTMENT_VARIANCE * self.adjustment * other.adjustment
    }
}

fn traits(home: &Home, day: i32) -> [Option<f32>; 8] {
    [
        Some(features::log_area(home) / AREA_SCALE),
        features::log_lot(home).map(|lot| lot / LOT_SCALE),
        home.built.map(|year| f32::from(year) / BUILT_SCALE_YEARS),
        Some(day as f32 / DATE_SCALE_DAYS),
        Some(f32::from(home.has_waterfront) / AMENITY_SCALE),
        Some(f32::from(home.has_view) / AMENITY_SCALE),
        home.half_stories.map(|halves| f32::from(halves) / STORIES_SCALE_HALVES),
        Some(f32::from(home.basement_percent) / BASEMENT_SCALE_PERCENT),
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
    /// Returns `None` if there are too few comparables. `excluded` has hashes of listing IDs.
    pub(crate) fn predict(&self, home: &Home, excluded: &[u64]) -> Option<Prediction> {
        let (candidates, fifth_km) = self.candidates(home, excluded)?;
        let (chosen, mut points) = self.most_similar(home, &candidates);
        let (mut comparables, unknown_variance) = self.adjust(home, &chosen);
        for (point, comparable) in points.iter_mut().zip(&comparables) {
            point.adjustment = comparable.effects[..COUNT].iter().sum::<f64>() as f32;
        }
        let prices: Vec<f64> = comparables.iter().map(Comparable::log_adjusted_price).collect();
        let (weights, variance) = weigh(&points, &prices)?;
        comparables.iter_mut().zip(&weights).for_each(|(one, weight)| one.weight = *weight);
        let deviation = (variance + unknown_variance).sqrt();
        Some(Prediction { log_price: dot(&weights, &prices), deviation, fifth_km, comparables })
    }

    fn candidates(&self, home: &Home, excluded: &[u64]) -> Option<(Vec<Neighbour<'_>>, f32)> {
        let accepts = |sale: &Sale| {
            !sale.predates_house()
                && !home.is_same(&sale.home)
                && !excluded.contains(&sale.home.identity.listing)
        };
        let has_type = |neighbour: &Neighbour<'_>| neighbour.sale.home.kind == home.kind;
        let search = Search { home, days: self.window.days.clone(), kind: None, count: CANDIDATES };
        let mut found = search.run(&self.market.blocks, accepts);
        if found.iter().copied().filter(has_type).count() < SAME_TYPE {
            let search = Search { kind: Some(home.kind), count: SAME_TYPE, ..search };
            found.retain(|neighbour| !has_type(neighbour));
            found.truncate(COMPARABLES - SAME_TYPE);
            found.extend(search.run(&self.market.blocks, accepts));
        }
        let fifth = found.iter().copied().filter(has_type).nth(SAME_TYPE_MIN - 1)?;
        // An unknown distance counts as a long one, which makes the confidence low.
        Some((found, if home.is_located() { fifth.km } else { f32::INFINITY }))
    }

    fn most_similar<'a>(
        &self,
        home: &Home,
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
                km: plane.offset(sale.home.position),
                traits: std::array::from_fn(difference),
                kind: sale.home.kind as u8 ^ home.kind as u8,
                adjustment: 0.0,
            }
        };
        let points: Vec<Point> = candidates.iter().map(locate).collect();
        // The inverted bits of a positive float sort in descending order.
        let ranks = points.iter().map(|point| !point.covariance(&Point::default()).to_bits());
        let mut ranked: Vec<(u32, u32)> = ranks.zip(0..).collect();
        ranked.sort_unstable();
        let best = ranked.into_iter().take(COMPARABLES).map(|(_, index)| index as usize);
        best.map(|index| (candidates[index], points[index])).unzip()
    }

    /// Returns the adjusted sales, and the variance due to features that the subject omits. Such a
    /// feature is assumed to be typical of the comparables.
    fn adjust(&self, home: &Home, chosen: &[Neighbour<'_>]) -> (Vec<Comparable>, f64) {
        let values = features::values(home, self.window.as_of);
        let own = self.hedonic.effects(&values, self.window.as_of);
        let compare = |Neighbour { sale, km }: &Neighbour<'_>| {
            let day = sale.day.min(self.window.as_of);
            let other = self.hedonic.effects(&features::values(&sale.home, day), day);
            let effects: Effects = std::array::from_fn(|index| own[index] - other[index]);
            Comparable { sale: **sale, km: *km, weight: 0.0, effects }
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

/// Returns weights that sum to 1, and the variance of the weighted log price.
fn weigh(points: &[Point], prices: &[f64]) -> Option<(Vec<f64>, f64)> {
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
    let subject = Point::default();
    let target: Vec<f64> = points.iter().map(|point| point.covariance(&subject).into()).collect();
    let ones = factor.solve(vec![1.0; size]);
    let mut weights = factor.solve(target.clone());
    let multiplier = (1.0 - weights.iter().sum::<f64>()) / ones.iter().sum::<f64>();
    weights.iter_mut().zip(&ones).for_each(|(weight, one)| *weight += multiplier * one);
    let variance =
        1.0 + f64::from(subject.covariance(&subject)) - dot(&weights, &target) + multiplier;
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
