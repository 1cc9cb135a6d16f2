//! Adds the listings of each home to a user's entries and favourites.

use std::collections::BTreeSet;
use std::time::Duration;

use http::Uri;
use platbook_api::{Reader, params};
use platbook_protocol::Zip;
use serde::Serialize;

use super::ApiResult;
use super::present::{self, Present};
use crate::app::App;
use crate::homes;

/// A user's own work stays readable without the store, so a request waits only briefly for it.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize)]
pub(super) struct Work<T> {
    #[serde(flatten)]
    saved: T,
    /// All listings of the home, starting with the current one. Empty if it has only one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    listings: Vec<String>,
}

/// `listing` returns the ID of the listing that an item is about, if there is one.
pub(super) async fn with_listings<T>(
    app: &App,
    reader: &Reader,
    uri: &Uri,
    all: Vec<T>,
    listing: fn(&T) -> Option<&String>,
) -> ApiResult<Vec<Work<T>>> {
    // A caller that acts for a user passes on that user's limit.
    let limit = params::raw_value(uri, "visible_zips").map(params::decode).transpose()?;
    let is_visible = |zip: Zip| {
        let covers = |prefixes: &str| prefixes.split(',').any(|it| zip.as_str().starts_with(it));
        reader.may_read(&zip) && limit.as_deref().is_none_or(covers)
    };
    let ids = all.iter().filter_map(listing).cloned().collect();
    let homes = homes::of(&app.database, ids).await?;
    let work = all.into_iter().map(|saved| {
        let own = listing(&saved).and_then(|id| homes.get(id));
        let own = own.filter(|own| is_visible(own.zip()));
        Work { listings: own.map(|own| homes.listings(&own.id)).unwrap_or_default(), saved }
    });
    let mut work: Vec<Work<T>> = work.collect();
    // The stored homes lag behind the store, by much after an outage or a restore.
    let related: BTreeSet<String> = work.iter().flat_map(|it| it.listings.clone()).collect();
    let present = present::read(&app.client, related.into_iter().collect(), READ_TIMEOUT).await;
    let present = present.unwrap_or_else(|error| {
        tracing::warn!(error = format!("{error:#}"), "cannot check the listings of homes");
        Present::new()
    });
    for Work { saved, listings } in &mut work {
        if let Some(own) = listing(saved) {
            restrict(listings, own, &present);
        }
    }
    Ok(work)
}

/// Keeps the listings of a home that may be related to the listing `own` today.
fn restrict(listings: &mut Vec<String>, own: &str, present: &Present) {
    // Any other listing of the home would reveal a withheld address.
    let shows_address = |id: &str| present.get(id).map(|it| it.allows_address);
    listings.retain(|id| id == own || shows_address(id) == Some(true));
    if listings.len() == 1 || shows_address(own) == Some(false) {
        listings.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::present::Permitted;

    #[test]
    fn a_home_names_only_listings_whose_address_is_public_today() {
        let permitted = |id: &str, shows: bool| {
            let body = format!(r#"{{"InternetAddressDisplayYN":{shows}}}"#);
            (id.to_string(), Permitted::of(id, body.as_bytes()).unwrap())
        };
        let present = Present::from([permitted("public", true), permitted("withheld", false)]);
        for (own, expected) in [("gone", "public gone"), ("public", ""), ("withheld", "")] {
            let mut listings = ["public", "withheld", "gone"].map(String::from).to_vec();
            restrict(&mut listings, own, &present);
            assert_eq!(listings.join(" "), expected, "{own}");
        }
    }
}
