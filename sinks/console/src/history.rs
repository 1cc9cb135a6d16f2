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
use serde_json::json;

use crate::api::{ApiResult, read_store};
use crate::app::App;
use crate::contact::Contact;
use crate::timeline::{self, Snapshot};
use crate::warehouse::Version;

/// Handles `GET /api/history/{id}`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    reader: Reader,
    Segment(id): Segment,
) -> ApiResult {
    let id = params::listing_id(&id)?;
    let empty = Json(json!([]));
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
    let mut rows: Vec<_> = versions.into_iter().map(Version::into_json).collect();
    // The response is a list, so its last version names the gaps of all.
    if let Some(last) = rows.last_mut().filter(|_| !gaps.is_empty()) {
        last["gaps"] = json!(gaps);
    }
    Ok(Json(rows.into()))
}

/// Handles `GET /api/timeline/{id}`. It ends with the store's version, so it includes a change that
/// the warehouse does not have yet. Without the warehouse, it has the events of that version alone.
pub(crate) async fn timeline(
    State(app): State<Arc<App>>,
    reader: Reader,
    Segment(id): Segment,
) -> ApiResult {
    let id = params::listing_id(&id)?;
    let current = read_store(&app, app.client.get(id.as_str())).await?;
    let current = current.filter(|current| reader.may_read(&current.zip));
    let contact = current.as_ref().map(|found| Contact::read(found.body(), app.with_agents));
    let stored_at = current.as_ref().map(|found| found.revision.time());
    let Some((zip, mut current)) = current
        .and_then(|found| Some((found.zip, Snapshot::of(&read(found.listing.body()), None)?)))
    else {
        return Ok(Json(json!({"events": [], "incomplete": false})));
    };
    let earlier = match &app.warehouse {
        Some(warehouse) => warehouse.snapshots(&id, zip).await,
        None => Ok(Vec::new()),
    };
    let mut is_incomplete = earlier.is_err();
    let visible = earlier.into_iter().flatten().filter(|(zip, _)| reader.may_read(zip));
    let (mut zips, mut versions): (BTreeSet<_>, Vec<Snapshot>) = visible.unzip();
    if !versions.is_empty() {
        current.modified_on.get_or_insert(app.today());
    }
    zips.insert(zip);
    current.stored_on = stored_at.map(Date::of);
    versions.push(current);
    let events = timeline::events(&versions);
    let mut page = json!({"events": events, "contact": contact, "stored_at": stored_at});
    if let Some(warehouse) = app.warehouse.as_ref().filter(|_| !is_incomplete) {
        match warehouse.gaps(zips, versions[0].first_day()).await {
            Ok(gaps) => {
                // A restore leaves a gap, and gives every listing a revision of that time.
                let is_genuine = |at: &_| !gaps.iter().any(|gap| gap.contains(*at));
                page["stored_at"] = json!(stored_at.filter(is_genuine));
                page["gaps"] = json!(gaps);
            }
            Err(_) => is_incomplete = true,
        }
    }
    page["incomplete"] = is_incomplete.into();
    Ok(Json(page))
}
