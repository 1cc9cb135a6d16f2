//! Forwards queries to the search service, restricted to the caller's ZIPs.
//!
//! The restriction is part of the query, not a filter on the hits, so that totals, facets and map
//! clusters respect it too. The index itself omits hidden listings and hidden addresses.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use http::Uri;
use platbook_api::{Reader, params};
use platbook_criteria::bad;
use platbook_criteria::catalog::lists;
use platbook_protocol::Zip;
use platbook_protocol::problem::Code;
use platbook_server::Caller;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::app::App;
use crate::card::Card;
use crate::listings::{Body, read_cards, to_cards};
use crate::reply::{ApiResult, configured};

/// The maximum number of ZIPs added to a query. A caller with a wider limit has to name its ZIPs.
const IMPLIED_ZIPS_MAX: usize = 1_000;
const ZIP_DIGITS: usize = 5;

/// A hit of the search service. Its listing is left to the listing model, which reads only the
/// fields that it knows.
#[derive(Deserialize)]
struct Hit<'a> {
    id: String,
    #[serde(borrow)]
    listing: Option<&'a RawValue>,
    #[serde(default)]
    highlights: Vec<String>,
}

/// A response of the search service, with cards as its hits.
#[derive(Serialize)]
pub(crate) struct Page {
    pub(crate) hits: Vec<Card>,
    #[serde(flatten)]
    others: BTreeMap<String, Box<RawValue>>,
}

pub(crate) async fn search(
    State(app): State<Arc<App>>,
    reader: Reader,
    uri: Uri,
) -> ApiResult<Json<Page>> {
    // A card has figures that the public view lacks, such as the number of price cuts. It is the
    // card that applies the display flags.
    let path = format!("/v1/search?view=full&{}", restricted_query(&reader, &uri)?);
    let search = configured(app.search.as_ref(), "search")?;
    let mut others: BTreeMap<String, Box<RawValue>> = search.get(&path).await?;
    let hits = others.remove("hits");
    let hits: Vec<Hit<'_>> = serde_json::from_str(hits.as_deref().map_or("[]", RawValue::get))
        .map_err(|error| search.unavailable(Code::NotReady, &error))?;
    let ids: Vec<_> = hits.iter().map(|hit| hit.id.clone()).collect();
    let cards = if reader.is_limited() {
        // A listing may have moved to another ZIP since it was indexed.
        read_cards(&app, &reader, &ids).await?
    } else {
        let bodies = hits.iter().map(|hit| hit.listing.map(|it| Body::Read(it.get().as_bytes())));
        to_cards(&app, &reader, &ids, bodies.map(|it| it.unwrap_or(Body::Missing)).collect())
            .await?
    };
    let highlight = |(card, hit): (Option<Card>, Hit<'_>)| {
        Some(Card { highlights: Some(hit.highlights), ..card? })
    };
    Ok(Json(Page { hits: cards.into_iter().zip(hits).filter_map(highlight).collect(), others }))
}

/// The search service's completions of what a user has typed.
#[derive(Deserialize, Serialize)]
pub(crate) struct Suggestions {
    suggestions: Vec<Suggestion>,
    at: u64,
}

#[derive(Deserialize, Serialize)]
struct Suggestion {
    kind: PlaceKind,
    text: String,
    /// The number of listings in this place.
    listings: u64,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
enum PlaceKind {
    City,
    Street,
    Zip,
}

impl Suggestion {
    /// Returns the ZIP that has all the listings which this suggestion counts, if there is one.
    fn zip(&self) -> Option<Zip> {
        match self.kind {
            PlaceKind::Zip => Zip::try_parse(&self.text),
            // Cities and streets are counted across all ZIPs.
            PlaceKind::City | PlaceKind::Street => None,
        }
    }
}

pub(crate) async fn suggest(
    State(app): State<Arc<App>>,
    reader: Reader,
    uri: Uri,
) -> ApiResult<Json<Suggestions>> {
    let path = format!("/v1/suggest?{}", uri.query().unwrap_or_default());
    let mut page: Suggestions = configured(app.search.as_ref(), "search")?.get(&path).await?;
    if reader.is_limited() {
        page.suggestions.retain(|one| one.zip().is_some_and(|zip| reader.may_read(&zip)));
    }
    Ok(Json(page))
}

pub(crate) async fn clusters(State(app): State<Arc<App>>, reader: Reader, uri: Uri) -> ApiResult {
    let path = format!("/v1/clusters?{}", restricted_query(&reader, &uri)?);
    Ok(Json(configured(app.search.as_ref(), "search")?.json(&path).await?))
}

/// Parses the values of all `zip` parameters.
pub(crate) fn named_zips(pairs: &[(String, String)]) -> ApiResult<Vec<Zip>> {
    pairs.iter().filter(|(name, _)| name == "zip").map(|(_, zip)| params::zip(zip)).collect()
}

/// Returns the query, unless it selects a view or format that would bypass the console's checks.
pub(crate) fn public_query(uri: &Uri) -> ApiResult<&str> {
    let query = uri.query().unwrap_or_default();
    for (name, _) in form_urlencoded::parse(query.as_bytes()) {
        if name == "view" || name == "format" {
            return Err(bad(format!("unknown parameter `{name}`")));
        }
    }
    Ok(query)
}

/// Returns the query to forward. If a limited caller names no ZIP, all of its ZIPs are added.
pub(crate) fn restricted_query(reader: &Reader, uri: &Uri) -> ApiResult<String> {
    let mut query = public_query(uri)?.to_string();
    let Some(prefixes) = reader.caller().and_then(Caller::zip_prefixes) else { return Ok(query) };
    let lists = [&lists()[..], &["caveat", "without_caveat"]].concat();
    let mut zips = named_zips(&params::query(uri, &lists)?)?;
    if zips.is_empty() {
        zips = expand(prefixes).unwrap_or_default();
        query.extend(zips.iter().map(|zip| format!("&zip={zip}")));
    }
    // This also rejects an empty list, which would match every ZIP.
    reader.check(&zips)?;
    Ok(query)
}

/// Lists the ZIPs that start with one of `prefixes`, or returns `None` if there are too many.
fn expand(prefixes: &[String]) -> Option<Vec<Zip>> {
    let zips = prefixes.iter().flat_map(|prefix| {
        let width = ZIP_DIGITS.saturating_sub(prefix.len());
        (0..10_u32.pow(width as u32)).filter_map(move |suffix| match width {
            0 => Zip::try_parse(prefix),
            _ => Zip::try_parse(&format!("{prefix}{suffix:0width$}")),
        })
    });
    let zips: Vec<Zip> = zips.take(IMPLIED_ZIPS_MAX + 1).collect();
    (zips.len() <= IMPLIED_ZIPS_MAX).then_some(zips)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_expand_to_a_bounded_list_of_zips() {
        let zips = expand(&["021", "98103", "unknown"].map(String::from)).unwrap();
        assert_eq!(zips.len(), 102);
        let samples = [0, 99, 100, 101].map(|index| zips[index].to_string());
        assert_eq!(samples, ["02100", "02199", "98103", "unknown"]);
        assert_eq!(expand(&["98".to_string()]).unwrap().len(), IMPLIED_ZIPS_MAX);
        assert_eq!(expand(&["98", "10001"].map(String::from)), None);
    }
}
