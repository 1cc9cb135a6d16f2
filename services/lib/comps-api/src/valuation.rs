//! The JSON and CSV forms of a valuation. The OpenAPI document of comps describes the fields.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use platbook_criteria::strategy::activity::Activity;
use platbook_criteria::strategy::inputs::Inputs;
use platbook_criteria::strategy::outcome::Outcome;
use platbook_listing::{Price, PriceKind};
use platbook_program::csv;
use platbook_valuation::{Basis, Caveat, Confidence, Facts, Level, Relation};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

pub const NOTICE: &str =
    "Automated estimate: not an appraisal and not for lending. A flag is a lead to inspect.";

#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Valuation {
    pub id: Option<String>,
    pub revision: Option<String>,
    pub zip: Option<String>,
    pub asking_price: Option<u64>,
    pub value: Option<MarketValue>,
    pub estimate: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub abstained: Option<Abstained>,
    #[serde(flatten)]
    pub details: Option<Details>,
    pub distressed: bool,
    pub price_cut: Option<u64>,
    pub days_on_market: Option<u32>,
    pub days_at_price: Option<u32>,
    pub kind: Option<Kind>,
    pub flagged_at: Option<u64>,
    #[serde(default)]
    pub caveats: Vec<Caveat>,
    #[serde(default)]
    pub suspect_words: Vec<String>,
    pub reasons: Vec<Reason>,
    pub facts: Option<HomeFacts>,
    pub after_repair: Option<AfterRepair>,
    /// The value after a renovation of a flagged home that states no need of work.
    pub renovated: Option<MarketValue>,
    pub likely_close: Option<LikelyClose>,
    pub rent: Option<Rent>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rent_abstained: Option<Abstained>,
    pub activity: Option<Activity>,
    /// What a strategy needs. The console withholds it from a shared report.
    pub inputs: Option<Inputs>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offer: Option<Outcome>,
    pub overrides: Option<AppliedOverrides>,
    pub listing: Option<Map<String, Value>>,
    pub model: String,
    pub notice: String,
}

/// The kind of an opportunity. Its encoding is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, Decode, Encode)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// Cheap for its condition, and not known to need repair.
    Bargain,
    /// In need of repair.
    Renovation,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct Abstained {
    pub reason: String,
    pub detail: String,
}

impl Abstained {
    pub fn new(reason: &str, detail: &str) -> Abstained {
        Abstained { reason: reason.into(), detail: detail.into() }
    }
}

/// The fields that accompany an estimate.
#[derive(Debug, Deserialize, Serialize)]
pub struct Details {
    pub p02: u64,
    pub p10: u64,
    pub p90: u64,
    pub confidence: Confidence,
    #[serde(default)]
    pub confidence_reason: String,
    pub basis: Basis,
    pub as_of: Option<String>,
    pub discount: Option<f64>,
    pub score: Option<f64>,
    pub level: Option<Level>,
    #[serde(flatten)]
    pub grid: Grid,
}

/// The numbers from which an estimate can be recomputed.
#[derive(Debug, Deserialize, Serialize)]
pub struct Grid {
    pub comparables: Vec<GridRow>,
    pub others: Others,
    pub recentring: f64,
}

#[derive(Debug, Default, Deserialize, Serialize)]
pub struct HomeFacts {
    #[serde(flatten)]
    pub values: Facts,
    pub condition_inferred: bool,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct AfterRepair {
    pub value: Option<MarketValue>,
    pub estimate: u64,
    pub p10: u64,
    pub p90: u64,
    pub confidence: Confidence,
    pub discount: Option<f64>,
    pub score: Option<f64>,
    pub level: Option<Level>,
    /// The comparables from which the estimate was made.
    #[serde(flatten)]
    pub grid: Option<Grid>,
}

/// The likely price of a resale today, given the asking price. The amounts are rounded.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
pub struct MarketValue {
    pub price: u64,
    pub p10: u64,
    pub p90: u64,
    pub asking_weight: f64,
    pub resales: usize,
    pub discount: Option<f64>,
}

/// The closing price that the asking price predicts.
#[derive(Debug, Deserialize, Serialize)]
pub struct LikelyClose {
    pub price: u64,
    pub p10: u64,
    pub p90: u64,
    pub ratio: f64,
    pub sales: usize,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct Rent {
    pub estimate: u64,
    pub p10: u64,
    pub p90: u64,
    pub confidence: Confidence,
    pub as_of: Option<String>,
    pub gross_yield: Option<f64>,
    #[serde(flatten)]
    pub grid: Grid,
}

/// Limits on the comparables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize, clap::Args)]
pub struct Limits {
    /// Use only comparables within this distance
    #[arg(long = "max-km", value_name = "KM")]
    #[serde(rename = "max_km")]
    pub km: Option<f64>,
    /// Use only comparables that sold at most this long before the valuation date
    #[arg(long = "max-age-days", value_name = "DAYS")]
    #[serde(rename = "max_age_days")]
    pub age_days: Option<u16>,
    /// Use only comparables whose living area differs by at most this much, such as 0.2
    #[arg(long = "max-area-difference", value_name = "FRACTION")]
    #[serde(rename = "max_area_difference")]
    pub area_difference: Option<f64>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct AppliedOverrides {
    pub included: Vec<String>,
    pub excluded: Vec<String>,
    /// The number of exclusions that name none of the comparables that the caller may see.
    pub ignored: usize,
    /// The number of added sales that `skip_unavailable` has left out. It is present with that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unavailable: Option<usize>,
    #[serde(flatten)]
    pub limits: Limits,
    pub facts: BTreeMap<String, Correction>,
    pub unedited_estimate: Option<u64>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct Correction {
    pub from: Value,
    pub to: Value,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct Reason {
    pub kind: String,
    pub text: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quote: Option<String>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct GridRow {
    pub id: String,
    pub source: String,
    pub address: String,
    pub zip: Option<String>,
    /// Whether the next three values are 0 because they are unknown. The API never makes them null.
    #[serde(default)]
    pub zip_only: bool,
    pub latitude: f64,
    pub longitude: f64,
    pub distance_km: f64,
    pub price: u64,
    pub date: Option<String>,
    pub area: u16,
    pub beds: Option<u8>,
    pub baths: Option<f32>,
    pub year_built: Option<u16>,
    #[serde(default)]
    pub relation: Relation,
    #[serde(default)]
    pub added: bool,
    #[serde(default)]
    pub facts: HomeFacts,
    pub adjustments: BTreeMap<String, f64>,
    pub net_adjustment: f64,
    pub gross_adjustment: f64,
    #[serde(default)]
    pub weak: bool,
    pub adjusted_price: f64,
    pub weight: f64,
}

/// The comparables that are not itemized.
#[derive(Debug, Deserialize, Serialize)]
pub struct Others {
    pub count: usize,
    pub weight: f64,
    /// `None` if the console has withheld it, together with the price.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_contribution: Option<f64>,
    pub adjusted_price: Option<f64>,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct OpportunityPage<T = Valuation> {
    pub total: usize,
    pub opportunities: Vec<T>,
    pub at: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    pub notice: String,
}

pub fn money(amount: u64) -> String {
    Price { amount, kind: PriceKind::Asking, is_rent: false, frequency: None }.to_string()
}

pub fn percent(fraction: f64) -> String {
    format!("{:.1}%", 100.0 * fraction)
}

/// Returns a value as it appears in JSON, without quotes. Null is empty.
pub fn plain(value: impl Serialize) -> String {
    platbook_program::table::shown(&serde_json::to_value(value).unwrap_or_default())
}

/// Returns the fields of a struct that are not null.
pub fn present_fields(value: impl Serialize) -> Map<String, Value> {
    let Ok(Value::Object(mut fields)) = serde_json::to_value(value) else { return Map::new() };
    fields.retain(|_, value| !value.is_null());
    fields
}

pub fn round(value: f64, decimals: i32) -> f64 {
    (value * 10_f64.powi(decimals)).round() / 10_f64.powi(decimals)
}

impl Valuation {
    pub const CSV_HEADER: &str = "id,address,zip,asking_price,estimate,p10,p90,discount,\
        score,level,confidence,basis,as_of,price_cut,days_on_market,distressed,reasons,\
        kind,caveats,after_repair,after_repair_p10,after_repair_p90,after_repair_discount,\
        after_repair_level,flagged_at,days_at_price,rent,gross_yield,\
        value,value_p10,value_p90,after_repair_value";

    pub fn flagged_at_text(&self) -> Option<String> {
        Some(jiff::Timestamp::from_second((self.flagged_at? / 1_000) as i64).ok()?.to_string())
    }

    /// Returns the asking price, if it is for the whole home.
    pub fn whole_price(&self) -> Option<u64> {
        self.asking_price.filter(|price| *price > 0 && !self.caveats.contains(&Caveat::Fractional))
    }

    pub fn address(&self) -> &str {
        let address = self.listing.as_ref().and_then(|listing| listing.get("Address")?.as_str());
        address.unwrap_or_default()
    }

    pub fn reasons_text(&self) -> String {
        self.reasons.iter().map(|reason| reason.text.as_str()).collect::<Vec<_>>().join("; ")
    }

    pub fn csv_line(&self) -> String {
        let mut fields = serde_json::to_value(self).unwrap_or_default();
        fields["address"] = self.address().into();
        fields["reasons"] = self.reasons_text().into();
        fields["caveats"] = self.caveats.iter().map(plain).collect::<Vec<_>>().join(" ").into();
        for (name, value) in present_fields(&self.after_repair) {
            fields[format!("after_repair_{name}")] = value;
        }
        fields["after_repair"] = self.after_repair.as_ref().map(|value| value.estimate).into();
        fields["value"] = self.value.map(|value| value.price).into();
        fields["value_p10"] = self.value.map(|value| value.p10).into();
        fields["value_p90"] = self.value.map(|value| value.p90).into();
        let repaired = self.after_repair.as_ref().and_then(|repaired| repaired.value);
        fields["after_repair_value"] = repaired.map(|value| value.price).into();
        fields["flagged_at"] = self.flagged_at_text().into();
        fields["rent"] = self.rent.as_ref().map(|rent| rent.estimate).into();
        fields["gross_yield"] = self.rent.as_ref().and_then(|rent| rent.gross_yield).into();
        let cell = |name| fields[name].as_str().map_or_else(|| plain(&fields[name]), csv::text);
        Self::CSV_HEADER.split(',').map(cell).collect::<Vec<_>>().join(",")
    }
}
