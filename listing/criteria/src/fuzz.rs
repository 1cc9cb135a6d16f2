//! The fuzz target for criteria parsing.

use http::Uri;
use platbook_api::params;
use platbook_client::changes::ListingSummary;
use platbook_protocol::Zip;

use crate::place::{Area, LEVELS, Place};
use crate::{Filter, MAY_REPEAT};

/// Parses `input` as a query string and as a JSON body, and asserts that the cells covering each
/// area include the area's own points.
pub fn parameters(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    let query = Uri::try_from(format!("/?{text}")).ok();
    let query = query.and_then(|uri| params::query(&uri, &MAY_REPEAT).ok());
    let body = params::object(input, &MAY_REPEAT).ok();
    for mut pairs in [query, body].into_iter().flatten() {
        let Ok(Filter { criteria, .. }) = Filter::take(&mut pairs) else { continue };
        criteria.fits(Zip::Unknown, &ListingSummary::default());
        criteria.areas.iter().for_each(check);
    }
}

fn check(area: &Area) {
    let Some(covering) = area.cells(&LEVELS, 64) else { return };
    let places = match area {
        Area::Bounds(bounds) => vec![
            Place { lat: bounds.south, lon: bounds.west },
            Place { lat: bounds.north, lon: bounds.east },
        ],
        Area::Circle { centre, .. } => vec![*centre],
        Area::Polygon(corners) => corners.clone(),
    };
    for place in places.into_iter().filter(|place| area.contains(*place)) {
        let is_covered = place.cells(LEVELS).into_iter().any(|cell| covering.contains(&cell));
        assert!(is_covered, "{place:?} is in {area:?} and in none of its cells");
    }
}
