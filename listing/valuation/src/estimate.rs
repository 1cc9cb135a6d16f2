//! The outputs of the estimator, and the rule that flags an asking price.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::Sale;
use crate::features::FEATURES;
use crate::hedonic::Effects;

/// The smallest discount that is flagged.
const DISCOUNT_MIN: f64 = 0.1;
/// A larger discount is more likely a typo, a rent or a fractional share than a bargain.
const DISCOUNT_MAX: f64 = 0.5;

/// The reason why a home has no estimate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Abstention {
    /// A rental, land, commercial property, a fractional share or an unknown subtype.
    UnsupportedType,
    /// The coordinates are missing.
    NoLocation,
    /// The living area is missing or implausible.
    NoArea,
    /// The market or the neighbourhood has too few sales.
    FewSales,
}

impl Abstention {
    /// Returns a stable identifier.
    pub fn name(self) -> &'static str {
        match self {
            Abstention::UnsupportedType => "unsupported_type",
            Abstention::NoLocation => "no_location",
            Abstention::NoArea => "no_area",
            Abstention::FewSales => "few_sales",
        }
    }

    /// Returns an explanation for users.
    pub fn detail(self) -> &'static str {
        match self {
            Abstention::UnsupportedType => {
                "only whole homes for sale of a known subtype are valued"
            }
            Abstention::NoLocation => {
                "the listing has no valid latitude and longitude, and its ZIP has too few sales"
            }
            Abstention::NoArea => "the listing has no living area between 200 and 20,000 sq ft",
            Abstention::FewSales => {
                "an estimate needs 100 earlier sales in the market and 5 of this type within 25 km"
            }
        }
    }
}

/// The prices from which an estimate is derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Basis {
    /// Closing prices.
    Sales,
    /// The asking prices of other listings.
    Asking,
}

/// How precise an estimate is.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize, Decode, Encode,
)]
#[serde(rename_all = "snake_case")]
pub enum Confidence {
    /// The 80% interval is wider than ±30%, or the fifth-nearest sale is over 2 km away.
    Low,
    /// Between the other two.
    Medium,
    /// The 80% interval is within ±15%, most comparables are close matches, and the home is not
    /// known to need repair.
    High,
}

impl Confidence {
    pub(crate) fn of(p10: f64, p90: f64) -> Confidence {
        match (p90 / p10).ln() / 2.0 {
            ..=0.15 => Confidence::High,
            ..=0.3 => Confidence::Medium,
            _ => Confidence::Low,
        }
    }
}

/// How unusual a low asking price is.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize, Decode, Encode,
)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Below half of the estimate, and probably an error.
    Suspect,
    /// Below the 10% quantile.
    Possible,
    /// Below the 2% quantile.
    Strong,
}

/// The predicted distribution of a price.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Interval {
    /// The 2% quantile.
    pub p02: f64,
    /// The lower end of the 80% interval.
    pub p10: f64,
    /// The median.
    pub estimate: f64,
    /// The upper end of the 80% interval.
    pub p90: f64,
    /// The local standard deviation of the log price.
    pub deviation: f64,
    /// The precision.
    pub confidence: Confidence,
}

impl Interval {
    /// Returns the fraction by which a price is below the estimate.
    pub fn discount(&self, price: f64) -> f64 {
        1.0 - price / self.estimate
    }

    /// Returns the discount in local standard deviations.
    pub fn score(&self, price: f64) -> f64 {
        (self.estimate / price).ln() / self.deviation
    }

    /// Flags an asking price. An estimate of low confidence flags nothing.
    pub fn level(&self, price: f64) -> Option<Level> {
        let discount = self.discount(price);
        if self.confidence == Confidence::Low || discount < DISCOUNT_MIN {
            None
        } else if discount > DISCOUNT_MAX {
            Some(Level::Suspect)
        } else if price < self.p02 {
            Some(Level::Strong)
        } else {
            (price < self.p10).then_some(Level::Possible)
        }
    }
}

/// How a comparable is related to the subject.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Relation {
    /// Another home in the area.
    #[default]
    Nearby,
    /// Another flat in the subject's building.
    SameBuilding,
    /// An earlier sale of the subject itself.
    PreviousSale,
}

/// One row of the adjustment grid.
#[derive(Clone, Debug, PartialEq)]
pub struct Comparable {
    /// The sale.
    pub sale: Sale,
    /// The distance from the subject.
    pub km: f32,
    /// The weight, which may be slightly negative. All weights sum to 1.
    pub weight: f64,
    /// The relation to the subject.
    pub relation: Relation,
    /// Whether the distance is unknown, because the subject was valued from its ZIP.
    pub is_zip_only: bool,
    /// Whether an analyst has added the sale.
    pub is_added: bool,
    pub(crate) effects: Effects,
}

impl Comparable {
    /// Returns the nonzero adjustments as fractions of the price. They compound.
    pub fn adjustments(&self) -> impl Iterator<Item = (&'static str, f64)> {
        let names = FEATURES.iter().map(|(name, _)| *name).chain(["time"]);
        names.zip(self.effects.map(f64::exp_m1)).filter(|(_, fraction)| fraction.abs() > 1e-10)
    }

    /// Returns the natural logarithm of the price after all adjustments.
    pub fn log_adjusted_price(&self) -> f64 {
        self.sale.log_price() + self.effects.iter().sum::<f64>()
    }
}

/// The weighted geometric mean of the adjusted prices, multiplied by `recentring`.
#[derive(Clone, Debug, PartialEq)]
pub struct Estimate {
    /// The estimate and its quantiles.
    pub interval: Interval,
    /// The kind of prices used.
    pub basis: Basis,
    /// The valuation date in days since 1970. Asking prices have none.
    pub as_of: Option<i32>,
    /// The factor that corrects the market's recent bias.
    pub recentring: f64,
    /// The grid, by descending weight.
    pub comparables: Vec<Comparable>,
}
