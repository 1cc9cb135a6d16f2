//! Recognizes Redfin and HomeHarvest exports, which have no `ListingKey` column.
//!
//! Each row gets the fields that the store needs to place it, copied from the portal's own columns.
//! All columns are kept, and the listing model interprets the rest.

use super::columns::{Kind, normalise};
use super::header::Column;
use super::number::is_shortened;
use super::rows::{is_total, push_text, rounded_id};
use crate::record::BadRecord;

/// The ID field that portal rows receive. Portals are not detected if another one is configured.
pub(super) const ID_NAME: &str = "ListingKey";

/// The normalised alternatives to `PostalCode`, in order of preference.
pub(super) const ZIP_NAMES: [&str; 3] = ["ziporpostalcode", "zipcode", "zip"];

/// The start of the notice that Redfin places below the header.
pub(super) const NOTICE: &str = "In accordance with local MLS rules";

/// Redfin's ID columns, in order of preference. Sales from public records have no MLS number.
const REDFIN_IDS: [&str; 2] = ["mls#", "url"];
/// HomeHarvest's ID columns. Only the first two are unique across listing services.
const HOMEHARVEST_IDS: [&str; 4] = ["listingid", "propertyid", "mlsid", "propertyurl"];
const NUMBERS: [&str; 13] = [
    "price",
    "beds",
    "baths",
    "squarefeet",
    "lotsize",
    "hoa/month",
    "fullbaths",
    "halfbaths",
    "sqft",
    "lotsqft",
    "soldprice",
    "lastsoldprice",
    "hoafee",
];

/// The positions of the columns that identify and place a portal's listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Portal {
    ids: Vec<usize>,
    pub(super) zip: usize,
    /// The RESO fields to add, with their source columns.
    copies: Vec<(&'static str, usize)>,
}

impl Portal {
    /// Recognizes a portal's header and marks its numeric columns.
    pub(super) fn detect(columns: &mut [Column]) -> Option<Portal> {
        let names: Vec<String> = columns.iter().map(|column| plain(&column.name)).collect();
        let find = |wanted: &str| names.iter().position(|name| name == wanted);
        let zip = ZIP_NAMES.into_iter().find_map(find)?;
        let ids = id_positions(&names)?;
        let copies = [("PostalCode", Some(zip)), ("StateOrProvince", find("state"))].into_iter();
        let copies = copies.filter(|(name, _)| find(&normalise(name)).is_none());
        let copies = copies.filter_map(|(name, source)| Some((name, source?))).collect();
        for (column, name) in columns.iter_mut().zip(&names) {
            if NUMBERS.contains(&name.as_str()) {
                column.kind = Kind::Number { is_degrees: false };
            }
        }
        (!ids.is_empty()).then_some(Portal { ids, zip, copies })
    }

    /// Appends the added fields to the unfinished JSON object of a row.
    pub(super) fn push_fields(
        &self,
        json: &mut Vec<u8>,
        columns: &[Column],
        cells: &[&str],
    ) -> Result<(), BadRecord> {
        let cell = |at: usize| cells.get(at).copied().filter(|text| !is_missing(text));
        let Some((at, id)) = self.ids.iter().find_map(|at| Some((*at, cell(*at)?))) else {
            let name = &columns[self.ids[0]].name;
            return Err(BadRecord::field(format!("the row has no ID: fill in column {name}")));
        };
        if let Some(label) = [cell(0), Some(id)].into_iter().flatten().find(|text| is_total(text)) {
            return Err(BadRecord::field(format!("{label:?} marks a summary row: remove it")));
        }
        if is_shortened(id) {
            return Err(rounded_id(&columns[at].name, id));
        }
        let copies = self.copies.iter().filter_map(|(name, at)| Some((*name, cell(*at)?)));
        let id = listing_id(id);
        for (name, text) in std::iter::once((ID_NAME, id.as_str())).chain(copies) {
            json.push(b',');
            push_text(json, name);
            json.push(b':');
            push_text(json, text);
        }
        Ok(())
    }
}

/// Normalises a name. Redfin appends a disclaimer in parentheses to that of its URL column.
fn plain(name: &str) -> String {
    normalise(name.split('(').next().unwrap_or_default())
}

fn id_positions(names: &[String]) -> Option<Vec<usize>> {
    let find = |wanted: &str| names.iter().position(|name| name == wanted);
    ZIP_NAMES.into_iter().find_map(find)?;
    let ids = if find("mls#").or(find("ziporpostalcode")).is_some() {
        &REDFIN_IDS[..]
    } else {
        find("propertyurl").or(find("mlsid")).or(find("propertyid"))?;
        &HOMEHARVEST_IDS[..]
    };
    Some(ids.iter().copied().filter_map(find).collect())
}

/// Returns the positions of a portal's ID columns among `names`, in order of preference. The
/// result is empty for any other table.
pub fn portal_id_columns<'a>(names: impl Iterator<Item = &'a str>) -> Vec<usize> {
    id_positions(&names.map(plain).collect::<Vec<_>>()).unwrap_or_default()
}

/// Returns the ID that a cell in one of a portal's ID columns gives to its row.
pub fn portal_id(cell: &str) -> Option<String> {
    (!is_missing(cell)).then(|| listing_id(cell))
}

/// Returns whether a cell is a placeholder. As an ID, it would merge unrelated listings.
fn is_missing(text: &str) -> bool {
    let placeholders = ["", "-", "\u{2014}", "0", "n/a", "na", "<na>", "nan", "none", "null"];
    placeholders.iter().any(|placeholder| placeholder.eq_ignore_ascii_case(text))
}

fn listing_id(cell: &str) -> String {
    match cell.trim_end_matches('/').rsplit_once('/') {
        Some((_, home)) if cell.starts_with("http") => format!("home-{home}"),
        // pandas writes integers as floats if their column has gaps.
        _ => cell.strip_suffix(".0").or(cell.strip_suffix(",0")).unwrap_or(cell).to_string(),
    }
}
