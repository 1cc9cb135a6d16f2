//! Finds the other listings of a home in the store, which has no index of homes.
//!
//! The summaries of a ZIP are cheap to read, and narrow its listings down to a few.

use axum::body::Bytes;
use platbook_client::changes::ListingSummary;
use platbook_client::{Client, Error};
use platbook_listing::Listing;
use platbook_protocol::Zip;

use crate::model::home::HomeListing;

/// The number of listings that are read. Those closest in size come first.
const CANDIDATES_MAX: usize = 100;
/// About 30 m. A listing this close may be the same home after an extension.
const ADJACENT_DEGREES: f64 = 0.000_3;
/// About 1 km, by which two sources can disagree about the position of a rural home.
const NEARBY_DEGREES: f64 = 0.01;

/// Returns the difference in size if a summary may be of the home with this area and position.
fn difference(area: Option<u32>, at: Option<(f64, f64)>, other: &ListingSummary) -> Option<u32> {
    let areas = area.zip(other.area);
    let is_within = |parts: u32| areas.is_none_or(|(a, b)| a.abs_diff(b) <= a.max(b) / parts);
    let is_candidate = match at.zip(other.lat.zip(other.lon)) {
        Some((own, theirs)) => {
            let degrees = (own.0 - theirs.0).hypot(own.1 - theirs.1);
            degrees <= ADJACENT_DEGREES || (degrees <= NEARBY_DEGREES && is_within(50))
        }
        None => is_within(10),
    };
    is_candidate.then(|| areas.map_or(u32::MAX, |(a, b)| a.abs_diff(b)))
}

/// Returns the other public listings of a listing's home whose summary `is_wanted`, with their
/// bodies.
pub(crate) async fn others(
    client: &Client,
    id: &str,
    zip: Zip,
    listing: &Listing<'_>,
    is_wanted: fn(&ListingSummary) -> bool,
) -> Result<Vec<(HomeListing, Bytes)>, Error> {
    let own = HomeListing::new(id, 0, zip, listing);
    if own.keys() == [None; 2] {
        return Ok(Vec::new());
    }
    let area = listing.living_area();
    let position = listing.coordinates();
    let mut candidates = std::collections::BTreeSet::new();
    let mut rows = client.zip(zip).stream_summaries().await?;
    while let Some(row) = rows.try_next().await? {
        if row.id.as_str() != id
            && is_wanted(&row.summary)
            && let Some(difference) = difference(area, position, &row.summary)
        {
            candidates.insert((difference, std::cmp::Reverse(row.revision.0), row.id.to_string()));
            if candidates.len() > CANDIDATES_MAX {
                candidates.pop_last();
            }
        }
    }
    if candidates.is_empty() {
        return Ok(Vec::new());
    }
    let ids: Vec<&str> = candidates.iter().map(|(.., id)| id.as_str()).collect();
    let bodies = client.compare(ids).await?;
    let found = candidates.iter().zip(bodies).filter_map(|((_, revision, id), stored)| {
        let body = stored?.into_body();
        let other = HomeListing::new(id, revision.0, zip, &platbook_listing::read(&body));
        own.is_relative(&other).then_some((other, body))
    });
    Ok(found.collect())
}
