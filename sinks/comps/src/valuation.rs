//! The JSON and CSV forms of a valuation. `api/openapi.json` describes the fields.

use std::collections::BTreeMap;

use platbook_listing::{Price, PriceKind};
use platbook_valuation::{Basis, Confidence, Level};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::csv;

pub(crate) const NOTICE: &str =
    "Automated estimate: not an appraisal and not for lending. A flag is a lead to inspect.";

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Valuation {
    pub(crate) id: Option<String>,
    pub(crate) revision: Option<String>,
    pub(crate) zip: Option<String>,
    pub(crate) asking_price: Option<u64>,
    pub(crate) estimate: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) abstained: Option<Abstained>,
    #[serde(flatten)]
    pub(crate) details: Option<Details>,
    pub(crate) distressed: bool,
    pub(crate) price_cut: Option<u64>,
    pub(crate) days_on_market: Option<u32>,
    pub(crate) reasons: Vec<Reason>,
    pub(crate) listing: Option<Map<String, Value>>,
    pub(crate) model: String,
    pub(crate) notice: String,
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Abstained {
    pub(crate) reason: String,
    pub(crate) detail: String,
}

/// The fields that accompany an estimate.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Details {
    pub(crate) p02: u64,
    pub(crate) p10: u64,
    pub(crate) p90: u64,
    pub(crate) confidence: Confidence,
    pub(crate) basis: Basis,
    pub(crate) as_of: Option<String>,
    pub(crate) discount: Option<f64>,
    pub(crate) score: Option<f64>,
    pub(crate) level: Option<Level>,
    pub(crate) comparables: Vec<GridRow>,
    pub(crate) others: Others,
    pub(crate) recentring: f64,
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Reason {
    pub(crate) kind: String,
    pub(crate) text: String,
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct GridRow {
    pub(crate) id: String,
    pub(crate) source: String,
    pub(crate) address: String,
    pub(crate) zip: Option<String>,
    /// Whether the next three values are 0 because they are unknown. They are released as numbers.
    #[serde(default)]
    pub(crate) zip_only: bool,
    pub(crate) latitude: f64,
    pub(crate) longitude: f64,
    pub(crate) distance_km: f64,
    pub(crate) price: u64,
    pub(crate) date: Option<String>,
    pub(crate) area: u16,
    pub(crate) beds: Option<u8>,
    pub(crate) baths: Option<f32>,
    pub(crate) year_built: Option<u16>,
    pub(crate) adjustments: BTreeMap<String, f64>,
    pub(crate) net_adjustment: f64,
    pub(crate) gross_adjustment: f64,
    pub(crate) adjusted_price: f64,
    pub(crate) weight: f64,
}

/// The comparables that are not itemized.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Others {
    pub(crate) count: usize,
    pub(crate) weight: f64,
    pub(crate) log_contribution: f64,
    pub(crate) adjusted_price: Option<f64>,
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct OpportunityPage {
    pub(crate) total: usize,
    pub(crate) opportunities: Vec<Valuation>,
    pub(crate) at: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cursor: Option<String>,
    pub(crate) notice: String,
}

pub(crate) fn money(amount: u64) -> String {
    Price { amount, kind: PriceKind::Asking, is_rent: false, frequency: None }.to_string()
}

pub(crate) fn percent(fraction: f64) -> String {
    format!("{:.1}%", 100.0 * fraction)
}

/// Returns a value as it appears in JSON, without quotes. Null is empty.
pub(crate) fn plain(value: impl Serialize) -> String {
    platbook_program::table::shown(&serde_json::to_value(value).unwrap_or_default())
}

impl Valuation {
    pub(crate) const CSV_HEADER: &str = "id,address,zip,asking_price,estimate,p10,p90,discount,\
        score,level,confidence,basis,as_of,price_cut,days_on_market,distressed,reasons";

    pub(crate) fn address(&self) -> &str {
        let address = self.listing.as_ref().and_then(|listing| listing.get("Address")?.as_str());
        address.unwrap_or_default()
    }

    pub(crate) fn reasons_text(&self) -> String {
        self.reasons.iter().map(|reason| reason.text.as_str()).collect::<Vec<_>>().join("; ")
    }

    pub(crate) fn csv_line(&self) -> String {
        let mut fields = serde_json::to_value(self).unwrap_or_default();
        fields["address"] = self.address().into();
        fields["reasons"] = self.reasons_text().into();
        let cell = |name| fields[name].as_str().map_or_else(|| plain(&fields[name]), csv::text);
        Self::CSV_HEADER.split(',').map(cell).collect::<Vec<_>>().join(",")
    }
}
