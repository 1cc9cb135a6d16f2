//! The rankings that comps answers from its own rows, without reading a listing.

use platbook_criteria::strategy::activity::Activity;
use platbook_criteria::strategy::outcome::Outcome;
use serde::{Deserialize, Serialize};

use crate::valuation::MarketValue;

/// A home for sale under a strategy.
#[derive(Debug, Deserialize, Serialize)]
pub struct Offer {
    pub id: String,
    pub address: Option<String>,
    pub zip: Option<String>,
    pub asking_price: u64,
    /// The market value as it is, under every plan.
    pub market_value: Option<MarketValue>,
    pub activity: Activity,
    /// The caveats, and other reasons not to take the figures at face value.
    pub doubts: Vec<String>,
    pub offer: Outcome,
}

#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Counts {
    pub total: usize,
    /// The part of `total` that lacks a cost or has no figures.
    pub incomplete: usize,
    /// The homes that are left out because it is unknown whether they meet a target.
    pub undecided: usize,
    /// The incomplete and undecided homes that have no value or rent for lack of a living area.
    pub without_area: usize,
    /// The part of `total` whose resale leaves the wanted profit.
    #[serde(default)]
    pub meets_margin: usize,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct OfferPage<T = Offer> {
    #[serde(flatten)]
    pub counts: Counts,
    pub offers: Vec<T>,
    pub at: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    pub notice: String,
}

/// What is known about an opportunity without reading its listing.
#[derive(Debug, Deserialize, Serialize)]
pub struct Brief {
    pub id: String,
    /// The latitude and longitude, unless the address is withheld.
    pub at: Option<[f64; 2]>,
    pub price: u64,
    pub discount: f64,
    pub area: Option<u64>,
    pub flagged_at: u64,
    #[serde(flatten)]
    pub worth: Option<Worth>,
}

/// What an opportunity is worth. The prices are those of its valuation.
#[derive(Debug, Deserialize, Serialize)]
pub struct Worth {
    pub value: u64,
    /// Present if the home is flagged against this value.
    pub after_repair: Option<u64>,
    /// Whether the home has suspect words, or a caveat that the caller is not looking for.
    pub doubtful: bool,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct BriefPage {
    pub total: usize,
    pub briefs: Vec<Brief>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}
