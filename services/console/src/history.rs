//! Decides which part of a listing's price history a caller may see.
//!
//! The history is empty unless the caller may see the listing's latest version. The store is the
//! authority on that version, because the warehouse lags. A deleted listing has no history, because
//! a delete is also how a provider revokes the right to display one. Earlier versions that were
//! hidden or in a forbidden ZIP are omitted.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use platbook_api::Reader;
use platbook_api::params::{self, Segment};
use platbook_listing::{Date, read};
use platbook_protocol::TimeMs;
use serde::Serialize;

use crate::app::App;
use crate::card::ShownPrice;
use crate::contact::Contact;
use crate::gaps::Gap;
use crate::reply::ApiResult;
use crate::store::read_store;
use crate::timeline::{self, Event, Snapshot};
use crate::warehouse::Version;

/// One version in a history.
#[derive(Serialize)]
pub(crate) struct Row {
    changed_at: Option<String>,
    list_price: Option<u64>,
    standard_status: Option<String>,
    day: Option<String>,
    price: Option<ShownPrice>,
    /// The response is a list, so its last row has the gaps of all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    gaps: Vec<Gap>,
}

impl Row {
    /// Returns `None` for a hidden version.
    fn of(version: Version) -> Option<Row> {
        let Version { snapshot, changed_at, list_price, standard_status, .. } = version;
        let Snapshot { modified_on, price, .. } = snapshot?;
        let (day, price) = (modified_on.map(|day| day.to_string()), price.map(Into::into));
        Some(Row { changed_at, list_price, standard_status, day, price, gaps: Vec::new() })
    }
}

#[derive(Default, Serialize)]
pub(crate) struct Timeline {
    events: Vec<Event>,
    /// Whether the warehouse has failed, so that earlier events or gaps may be missing.
    incomplete: bool,
    /// `None` for a listing that the caller may not see.
    #[serde(flatten)]
    current: Option<Current>,
    /// `None` unless the warehouse has answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    gaps: Option<Vec<Gap>>,
}

/// What the store's version adds to a timeline.
#[derive(Serialize)]
struct Current {
    contact: Contact,
    /// The time of the last change, if it is known.
    stored_at: Option<TimeMs>,
}

/// Handles `GET /api/history/{id}`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    reader: Reader,
    Segment(id): Segment,
) -> ApiResult<Json<Vec<Row>>> {
    let id = params::listing_id(&id)?;
    let empty = Json(Vec::new());
    let Some(warehouse) = &app.warehouse else { return Ok(empty) };
    let current = read_store(&app, app.client.get(id.as_str())).await?;
    let Some(current) = current else { return Ok(empty) };
    if !(reader.may_read(&current.zip) && read(current.listing.body()).is_public()) {
        return Ok(empty);
    }
    let versions = warehouse.versions(&id).await?;
    let is_visible =
        |version: &Version| version.snapshot.is_some() && reader.may_read(&version.zip);
    let versions: Vec<Version> = versions.into_iter().filter(is_visible).collect();
    let zips = versions.iter().map(|version| version.zip).collect();
    let first = versions.first().and_then(|version| version.snapshot.as_ref()?.first_day());
    let gaps = warehouse.gaps(zips, first).await?;
    let mut rows: Vec<Row> = versions.into_iter().filter_map(Row::of).collect();
    if let Some(last) = rows.last_mut() {
        last.gaps = gaps;
    }
    Ok(Json(rows))
}

/// Handles `GET /api/timeline/{id}`. It ends with the store's version, so it includes a change that
/// the warehouse does not have yet. Without the warehouse, it has the events of that version alone.
pub(crate) async fn timeline(
    State(app): State<Arc<App>>,
    reader: Reader,
    Segment(id): Segment,
) -> ApiResult<Json<Timeline>> {
    let id = params::listing_id(&id)?;
    let stored = read_store(&app, app.client.get(id.as_str())).await?;
    let visible = stored.filter(|stored| reader.may_read(&stored.zip)).and_then(|stored| {
        let snapshot = Snapshot::of(&read(stored.listing.body()), None)?;
        Some((stored, snapshot))
    });
    let Some((stored, mut current)) = visible else { return Ok(Json(Timeline::default())) };
    let stored_at = stored.revision.time();
    let earlier = match &app.warehouse {
        Some(warehouse) => warehouse.snapshots(&id, stored.zip).await,
        None => Ok(Vec::new()),
    };
    let has_failed = earlier.is_err();
    let visible = earlier.into_iter().flatten().filter(|(zip, _)| reader.may_read(zip));
    let (mut zips, mut versions): (BTreeSet<_>, Vec<Snapshot>) = visible.unzip();
    if !versions.is_empty() {
        current.modified_on.get_or_insert(app.today());
    }
    zips.insert(stored.zip);
    current.stored_on = Some(Date::of(stored_at));
    versions.push(current);
    let gaps = match app.warehouse.as_ref().filter(|_| !has_failed) {
        Some(warehouse) => warehouse.gaps(zips, versions[0].first_day()).await.ok(),
        None => None,
    };
    // A restore leaves a gap, and gives every listing a revision of that time.
    let is_genuine = !gaps.iter().flatten().any(|gap| gap.contains(stored_at));
    let contact = Contact::read(stored.body(), app.shows_agents(&reader));
    Ok(Json(Timeline {
        events: timeline::events(&versions),
        incomplete: app.warehouse.is_some() && gaps.is_none(),
        current: Some(Current { contact, stored_at: is_genuine.then_some(stored_at) }),
        gaps,
    }))
}
