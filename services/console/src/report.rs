//! Gathers everything in a report, so that the reader of a shared link needs no other access.
//! That reader receives only the sections which the link's author chose.

use std::sync::{Arc, LazyLock};

use axum::extract::State;
use axum::{Extension, Json};
use http::Uri;
use platbook_api::Reader;
use platbook_api::params::Segment;
use platbook_http::encode;
use platbook_listing::{HomeIdentity, Listing, Mapping};
use serde::Serialize;
use serde_json::Value;

use crate::app::App;
use crate::card::{Card, abridge};
use crate::listings::read_cards;
use crate::reply::{ApiResult, not_found};
use crate::search;
use crate::settings::Streets;
use crate::shares::{Guest, Sections};
use crate::valuations::{self, Presented};

const COMPETITORS_MAX: usize = 6;
/// A search returns a limited page in no order of distance, so the circle starts small.
const RADII_KM: [f64; 3] = [0.5, 1.6, 4.8];
/// The living area of a competitor differs by at most this fraction.
const AREA_DIFFERENCE_MAX: f64 = 0.25;
const ON_MARKET: &str = "market=sale&status=Active&status=ActiveUnderContract&status=Pending";

#[derive(Serialize)]
pub(crate) struct Report {
    home: Card,
    valuation: Presented,
    /// The cards of the comparables, for their photos and listing offices.
    sales: Vec<Card>,
    /// Similar homes on the market, nearest first, or `None` if they cannot be searched for.
    competitors: Option<Vec<Card>>,
    /// For a guest, whom `/api/about` does not tell about the map.
    #[serde(skip_serializing_if = "Option::is_none")]
    streets: Option<Streets>,
}

/// Handles `GET /api/report/{id}`, which takes the parameters of a valuation.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    reader: Reader,
    guest: Option<Extension<Guest>>,
    Segment(id): Segment,
    uri: Uri,
) -> ApiResult<Json<Report>> {
    let chosen: Option<Sections> = match guest {
        Some(Extension(Guest::Report(sections))) => Some(sections),
        Some(Extension(Guest::Valuation)) => return Err(not_found()),
        None => None,
    };
    let Json(mut valuation) =
        valuations::estimate(State(app.clone()), reader.clone(), Segment(id.clone()), uri).await?;
    if let Some(sections) = chosen {
        valuation.restrict_to(sections);
    }
    let stored = valuation.comparables().iter().filter(|sale| sale.source == "store");
    let mut ids: Vec<String> = stored.map(|sale| sale.id.clone()).collect();
    ids.push(id);
    let mut cards = read_cards(&app, &reader, &ids).await?;
    let home = cards.pop().flatten().ok_or_else(not_found)?;
    let competitors = if chosen.is_none_or(|sections| sections.has_competitors) {
        competitors(&app, &reader, &home).await
    } else {
        Some(Vec::new())
    };
    let sales = cards.into_iter().flatten().map(abridge).collect();
    let streets =
        app.settings().streets.filter(|_| chosen.is_some_and(|sections| sections.has_map));
    let mut report = Report { home, valuation, sales, competitors, streets };
    if let Some(sections) = chosen {
        let Report { home, valuation, sales, competitors, streets: _ } = &mut report;
        let others = sales.iter_mut().chain(competitors.iter_mut().flatten());
        others.chain([home, &mut valuation.card]).for_each(|card| restrict(card, sections));
    }
    Ok(Json(report))
}

/// Removes the parts of a card that a report with these sections does not display.
fn restrict(card: &mut Card, sections: Sections) {
    card.listing.remove("PublicRemarks");
    if !sections.has_photos {
        card.listing.insert("Pictures".into(), Value::Array(Vec::new()));
    }
}

/// Interprets a card. It has no coordinates if the address is withheld.
fn read<T>(card: &Card, take: impl FnOnce(&Listing<'_>) -> T) -> T {
    // A card has standard names, so the configured mapping does not apply.
    static STANDARD: LazyLock<Mapping> = LazyLock::new(Mapping::default);
    let body = serde_json::to_vec(&card.listing).expect("the keys of its map are strings");
    take(&Listing::new(&STANDARD, &body))
}

/// Returns the distance between nearby homes in millionths of a degree of latitude.
fn distance((lat, lon): (f64, f64), card: &Card) -> Option<u64> {
    let other = read(card, |listing| listing.coordinates())?;
    Some((1e6 * (other.0 - lat).hypot((other.1 - lon) * lat.to_radians().cos())) as u64)
}

/// Returns the searches for similar homes, from the narrowest to the widest.
fn searches(home: &Listing<'_>) -> Vec<String> {
    let mut path = format!("/?limit=100&{ON_MARKET}");
    path.extend(home.sub_type().map(|name| format!("&subtype={}", encode(&name))));
    if let Some(area) = home.living_area().map(f64::from) {
        let spread = area * AREA_DIFFERENCE_MAX;
        path += &format!("&min_area={:.0}&max_area={:.0}", area - spread, area + spread);
    }
    match home.coordinates() {
        Some((lat, lon)) => RADII_KM.map(|km| format!("{path}&near={lat},{lon}&km={km}")).into(),
        None => vec![format!("{path}&zip={}", home.zip())],
    }
}

/// Returns whether two cards show one home, however they spell its address or state its area.
fn is_same(one: &Card, other: &Card) -> bool {
    let home = |card| HomeIdentity { area: 1, ..read(card, |listing| listing.home()) };
    one.id == other.id
        || one.street.is_some() && one.address == other.address
        || one.zip == other.zip && home(one).is_same(&home(other)) == Some(true)
}

/// Without an address that identifies a home, only its public facts can tell it from another.
fn may_be_same(one: &Card, other: &Card) -> bool {
    let facts = ["LivingArea", "BedroomsTotal", "YearBuilt"];
    is_same(one, other)
        || one.zip == other.zip
            && facts.iter().all(|name| one.listing.get(*name) == other.listing.get(*name))
            && [one, other].iter().any(|card| read(card, |it| it.home_address().is_none()))
}

async fn competitors(app: &Arc<App>, reader: &Reader, home: &Card) -> Option<Vec<Card>> {
    let centre = read(home, |listing| listing.coordinates());
    let mut found = Vec::new();
    for path in read(home, searches) {
        let page = search::search(State(app.clone()), reader.clone(), path.parse().ok()?).await;
        let mut hits = page.ok()?.0.hits;
        hits.sort_by_cached_key(|hit| distance(centre?, hit));
        found.clear();
        for hit in hits {
            // A home with several listings competes once, and never with itself.
            if !may_be_same(&hit, home) && !found.iter().any(|other| is_same(&hit, other)) {
                found.push(hit);
            }
            if found.len() == COMPETITORS_MAX {
                break;
            }
        }
        if found.len() >= COMPETITORS_MAX {
            break;
        }
    }
    Some(found.into_iter().map(abridge).collect())
}

#[cfg(test)]
mod tests {
    use platbook_listing::Date;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_home_is_recognized_under_another_id_and_spelling() {
        let card = |id, address: &str, area: u32| {
            let body = json!({"Address": address, "City": "Kent", "Zip": "20001", "SqFt": area});
            abridge(
                crate::card::build(
                    id,
                    platbook_listing::read(body.to_string().as_bytes()),
                    None,
                    Date(0),
                    |_| true,
                )
                .unwrap(),
            )
        };
        let home = card("old", "1546 3rd St NW", 1_384);
        for (address, area, expected) in [
            ("1546 3rd Street Northwest", 1_500, true),
            ("1548 3rd St NW", 1_384, false),
            ("1546 3rd St NW #2", 1_384, false),
            ("", 1_384, true),
            ("", 1_500, false),
        ] {
            assert_eq!(may_be_same(&card("new", address, area), &home), expected, "{address}");
        }
    }
}
