//! Values a home that need not be listed, from its facts and its position.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use http::Uri;
use platbook_api::{Reader, params};
use platbook_criteria::strategy::terms::Terms;
use platbook_criteria::{bad, value};
use platbook_http::encode;
use platbook_protocol::Zip;
use platbook_server::Caller;
use serde_json::{Value, json};

use crate::app::App;
use crate::listings::card;
use crate::rents;
use crate::reply::{ApiResult, configured};
use crate::valuations::{Presented, present};

const ADDRESS_BYTES_MAX: usize = 200;

struct Subject {
    zip: Zip,
    /// It has no status and no date, so it is valued today.
    listing: Value,
    /// The parameters for the comps service. It refuses a correction that is out of range, whereas
    /// it would ignore such a field of a listing.
    edits: Vec<String>,
}

impl Subject {
    fn parse(uri: &Uri) -> ApiResult<Subject> {
        let mut zip = None;
        let mut address = None;
        let mut at = None;
        let mut area: Option<u32> = None;
        let all = params::query(uri, &["exclude"])?;
        let mut facts = all.clone();
        Terms::take(&mut facts)?;
        let names = BTreeSet::from_iter(facts.into_iter().map(|(name, _)| name));
        let is_term = |name: &str| !names.contains(name);
        let mut edits = Vec::new();
        for (name, text) in all {
            if name == "set_area" {
                area = Some(value(&name, &text)?);
            }
            match name.as_str() {
                "zip" => zip = Some(params::zip(&text)?),
                "at" => at = Some(position(&text)?),
                "address" if text.len() <= ADDRESS_BYTES_MAX => address = Some(text),
                "address" => {
                    return Err(bad(format!("address: the limit is {ADDRESS_BYTES_MAX} bytes")));
                }
                _ if name == "exclude" || name.starts_with("set_") || is_term(&name) => {
                    edits.push(format!("{}={}", encode(&name), encode(&text)));
                }
                _ => return Err(bad(format!("unknown parameter `{name}`"))),
            }
        }
        let (zip, area) = zip.zip(area).ok_or_else(|| bad("`zip` and `set_area` are required"))?;
        let (latitude, longitude) = at.unzip();
        let listing = json!({
            "PostalCode": zip.as_str(), "UnparsedAddress": address, "LivingArea": area,
            "Latitude": latitude, "Longitude": longitude, "PropertyType": "Residential",
        });
        Ok(Subject { zip, listing, edits })
    }
}

fn position(text: &str) -> ApiResult<(f64, f64)> {
    let degrees = |text: &str, max: f64| {
        // Feeds write zero for an unknown position, so it would be read as none.
        text.trim().parse().ok().filter(|degrees: &f64| degrees.abs() < max && *degrees != 0.0)
    };
    let pair =
        text.split_once(',').and_then(|(lat, lon)| degrees(lat, 85.0).zip(degrees(lon, 180.0)));
    pair.ok_or_else(|| bad("expected a latitude and a longitude, such as `47.672, -122.348`"))
}

/// Handles `GET /api/home`.
pub(crate) async fn estimate(
    State(app): State<Arc<App>>,
    reader: Reader,
    uri: Uri,
) -> ApiResult<Json<Presented>> {
    let Subject { zip, listing, mut edits } = Subject::parse(&uri)?;
    reader.check(&[zip])?;
    // The comps service sees the console's identity, and would let edits probe other ZIPs.
    if let Some(prefixes) = reader.caller().and_then(Caller::zip_prefixes) {
        edits.push(format!("visible_zips={}", encode(&prefixes.join(","))));
    }
    let path = format!("/v1/estimates?{}", rents::complete(&edits.join("&"), &app.rent_table()));
    let comps = configured(app.comps.as_ref(), "comps")?;
    let valuation = comps.post(&path, &listing).await?;
    let card = card(&app, "", listing.to_string().as_bytes(), None);
    let card = card.ok_or_else(|| bad("the field mapping hides a home that has no listing"))?;
    Ok(Json(present(valuation, card, &reader)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> ApiResult<Subject> {
        Subject::parse(&format!("/?zip=98103&{query}").parse().unwrap())
    }

    #[test]
    fn only_facts_and_terms_reach_comps_and_a_doubtful_position_is_refused() {
        let subject = parse("set_area=900&at=47.6,+-122.3&set_beds=2%26view%3Dfull").unwrap();
        assert_eq!(subject.edits, ["set_area=900", "set_beds=2%26view%3Dfull"]);
        assert_eq!(subject.listing["Longitude"], -122.3);
        assert_eq!(parse("set_area=9&plan=home&tax=5").unwrap().edits[1..], ["plan=home", "tax=5"]);
        assert!(parse("set_area=9&plan=home&view=full").is_err());
        assert!(parse("set_beds=2").is_err());
        for wrong in ["view=full", "at=-122.3,47.6", "at=47,6,-122,3", "at=NaN,1", "at=0,0"] {
            assert!(parse(&format!("set_area=900&{wrong}")).is_err(), "{wrong}");
        }
    }
}
