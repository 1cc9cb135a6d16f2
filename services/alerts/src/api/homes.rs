//! Adds the listings of each home to a user's entries and favourites.

use http::Uri;
use platbook_api::{Reader, params};
use platbook_protocol::Zip;
use serde::Serialize;

use super::ApiResult;
use crate::app::App;
use crate::homes;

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
    Ok(work.collect())
}
