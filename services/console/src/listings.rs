//! Reads listings from the store and reduces them to cards, which hold only public fields.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::Uri;
use platbook_api::params::{self, Segment};
use platbook_api::{ApiError, Reader};
use platbook_client::Error;
use platbook_client::changes::{ChangeOp, Event, Filter};
use platbook_criteria::bad;
use platbook_listing::Listing;
use platbook_listing::events::needs_storage_time;
use platbook_listing::media::COPIED_PHOTOS;
use platbook_protocol::problem::Code;
use platbook_protocol::{TimeMs, Zip};
use serde::Serialize;

use crate::app::App;
use crate::card::Card;
use crate::reply::ApiResult;
use crate::store::read_store;

/// The maximum number of cards per response.
const ZIP_CARDS_MAX: usize = 500;
/// The maximum number of IDs per request from a ZIP-limited caller. The router limits other
/// callers.
pub(crate) const IDS_MAX: usize = 100;
const CONCURRENT_READS: usize = 16;

/// Returns the card of a listing, or `None` if its display flags hide it.
pub(crate) fn card(app: &App, id: &str, listing: &[u8], stored_at: Option<TimeMs>) -> Option<Card> {
    card_of(app, id, platbook_listing::read(listing), stored_at)
}

fn card_of(app: &App, id: &str, listing: Listing<'_>, stored_at: Option<TimeMs>) -> Option<Card> {
    let with_pictures = app.settings().photos;
    let shows = |url: &str| {
        if url.starts_with(COPIED_PHOTOS) { app.photos.is_some() } else { with_pictures }
    };
    crate::card::build(id, listing, stored_at, app.today(), shows)
}

/// Reads cards in the order of `ids`. Missing, hidden and forbidden listings are all `None`.
pub(crate) async fn read_cards(
    app: &App,
    reader: &Reader,
    ids: &[String],
) -> ApiResult<Vec<Option<Card>>> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    if reader.is_limited() {
        if ids.len() > IDS_MAX {
            let detail = format!("cannot read {} listings: request at most {IDS_MAX}", ids.len());
            return Err(ApiError::new(Code::TooManyIds, detail));
        }
        return to_cards(app, reader, ids, vec![Body::Unread; ids.len()]).await;
    }
    let listings = read_store(app, app.client.compare(ids.iter().map(String::as_str))).await?;
    let bodies =
        listings.iter().map(|one| one.as_ref().map_or(Body::Missing, |it| Body::Read(it.body())));
    to_cards(app, reader, ids, bodies.collect()).await
}

/// What a batch read or a search has returned for one ID.
#[derive(Clone, Copy)]
pub(crate) enum Body<'a> {
    Read(&'a [u8]),
    Missing,
    Unread,
}

/// Returns the cards of `ids`. Only a single read reports the ZIP under which a listing is stored,
/// and when it was stored, so a listing that needs either is read again.
pub(crate) async fn to_cards(
    app: &App,
    reader: &Reader,
    ids: &[String],
    bodies: Vec<Body<'_>>,
) -> ApiResult<Vec<Option<Card>>> {
    let mut cards = vec![None; ids.len()];
    let mut singles = Vec::new();
    for (at, body) in bodies.into_iter().enumerate() {
        let listing = match body {
            Body::Read(body) => Some(platbook_listing::read(body)),
            Body::Missing => continue,
            Body::Unread => None,
        };
        match listing.filter(|listing| !needs_storage_time(listing)) {
            Some(listing) => cards[at] = card_of(app, &ids[at], listing, None),
            None => singles.push(at),
        }
    }
    if singles.is_empty() {
        return Ok(cards);
    }
    let reads: Vec<_> = singles.iter().map(|at| app.client.get(ids[*at].as_str())).collect();
    let found = stream::iter(reads).buffered(CONCURRENT_READS).try_collect::<Vec<_>>();
    for (at, found) in singles.into_iter().zip(read_store(app, found).await?) {
        if let Some(found) = found.filter(|found| reader.may_read(&found.zip)) {
            cards[at] = card(app, &ids[at], found.body(), Some(found.revision.time()));
        }
    }
    Ok(cards)
}

#[derive(Serialize)]
pub(crate) struct Listings<T> {
    pub(crate) listings: Vec<T>,
}

/// Handles `GET /api/listings?ids=a,b`.
pub(crate) async fn by_id(
    State(app): State<Arc<App>>,
    reader: Reader,
    uri: Uri,
) -> ApiResult<Json<Listings<Option<Card>>>> {
    Ok(Json(Listings { listings: read_cards(&app, &reader, &named_ids(&uri)?).await? }))
}

pub(crate) fn named_ids(uri: &Uri) -> ApiResult<Vec<String>> {
    let ids = params::raw_value(uri, "ids").filter(|ids| !ids.is_empty());
    let ids = ids.ok_or_else(|| bad("missing parameter `ids`: pass comma-separated IDs"))?;
    ids.split(',').map(params::decode).collect()
}

#[derive(Serialize)]
pub(crate) struct ZipPage {
    zip: String,
    total: usize,
    hits: Vec<Card>,
    next: Option<String>,
}

/// Handles `GET /api/zips/{zip}`. The next page is `?after=ID`, with the response's `next`.
pub(crate) async fn by_zip(
    State(app): State<Arc<App>>,
    reader: Reader,
    Segment(zip): Segment,
    uri: Uri,
) -> ApiResult<Json<ZipPage>> {
    let zip = params::zip(&zip)?;
    reader.check(&[zip])?;
    let after = params::decode(params::raw_value(&uri, "after").unwrap_or_default())?;
    read_store(&app, read_zip(&app, zip, &after)).await.map(Json)
}

async fn read_zip(app: &App, zip: Zip, after: &str) -> Result<ZipPage, Error> {
    let _slot = app.zip_reads.acquire().await;
    // Unlike a ZIP scan, the change stream reports each ID, whichever field it is stored in.
    let mut changes = app.client.changes().filter(Filter::new().zip(zip)).until_now().follow()?;
    let mut visible = HashSet::new();
    let mut cards = BTreeMap::new();
    while let Some(event) = changes.try_next().await? {
        let Event::Change(change) = event else { continue };
        let id = change.id.to_string();
        if let ChangeOp::Upsert(Some(listing)) = &change.what
            && let Some(card) = card(app, &id, listing.body(), Some(change.revision.time()))
        {
            visible.insert(id.clone());
            if id.as_str() > after {
                cards.insert(id, card);
            }
            if cards.len() > ZIP_CARDS_MAX {
                cards.pop_last();
            }
        } else {
            visible.remove(&id);
            cards.remove(&id);
        }
    }
    let next = cards.keys().next_back().filter(|last| visible.iter().any(|id| id > *last)).cloned();
    let hits = cards.into_values().collect();
    Ok(ZipPage { zip: zip.as_str().to_string(), total: visible.len(), hits, next })
}
