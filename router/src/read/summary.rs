//! The JSON form of a listing's stored summary, in change events and in `view=summary`.

use std::borrow::Cow;

use platbook_protocol::summary::Summary;
use serde::Serialize;

use super::scan::ScannedRow;

/// A summary without the values that the listing lacks.
#[derive(Serialize)]
pub(crate) struct ListingSummary<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    price: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<&'a str>,
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    property_type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    beds: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    baths: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    area: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lat: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lon: Option<f64>,
}

impl<'a> ListingSummary<'a> {
    pub(crate) fn of(found: Summary<'a>) -> ListingSummary<'a> {
        ListingSummary {
            price: found.price,
            status: found.status,
            property_type: found.property_type,
            beds: found.beds,
            baths: found.baths(),
            area: found.area,
            lat: found.latitude(),
            lon: found.longitude(),
        }
    }
}

#[derive(Serialize)]
struct SummaryRow<'a> {
    id: Cow<'a, str>,
    /// A string, because JavaScript cannot represent every revision as a number.
    revision: String,
    #[serde(flatten)]
    summary: ListingSummary<'a>,
}

/// Appends a row's ID, revision and summary as one object.
pub(crate) fn write(row: &ScannedRow, out: &mut Vec<u8>) {
    let row = SummaryRow {
        id: String::from_utf8_lossy(&row.id),
        revision: row.revision.0.to_string(),
        summary: ListingSummary::of(Summary::decode(&row.summary).unwrap_or_default()),
    };
    serde_json::to_writer(out, &row).expect("serializing strings and numbers cannot fail");
}
