//! Reads and writes the private entries that the alerts service stores for each user.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use futures_util::future::try_join_all;
use http::{Method, Uri};
use platbook_api::{Reader, params};
use platbook_criteria::bad;
use platbook_http::encode;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::accounts::{UserPath, limit_query};
use crate::app::App;
use crate::reply::{ApiResult, configured};
use crate::service::Service;

const KINDS: [&str; 4] = ["notes", "dismissals", "valuations", "visits"];

#[derive(Deserialize, Serialize)]
pub(crate) struct Entry {
    kind: String,
    pub(crate) id: String,
    pub(crate) text: String,
    price: Option<u64>,
    /// In Unix milliseconds.
    updated: u64,
    /// All listings of the home, if it has several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    listings: Vec<String>,
}

#[derive(Deserialize, Serialize)]
pub(crate) struct Entries {
    entries: Vec<Entry>,
}

fn path(user: &str, kind: &str) -> String {
    format!("/v1/users/{}/entries/{kind}", encode(user))
}

pub(crate) async fn list(alerts: &Service, user: &str, kind: &str) -> ApiResult<Vec<Entry>> {
    Ok(alerts.get::<Entries>(&path(user, kind)).await?.entries)
}

pub(crate) async fn save(
    alerts: &Service,
    user: &str,
    kind: &str,
    id: &str,
    text: &str,
) -> ApiResult<()> {
    let path = format!("{}/{}", path(user, kind), encode(id));
    alerts.submit(Method::PUT, &path, &json!({"text": text})).await.map(drop)
}

/// Handles `GET /api/account/entries?kinds=a,b`. A browser opens six connections to a host, so with
/// a request for each kind, a hung alerts service would hold up the rest of the page.
pub(crate) async fn of_kinds(
    State(app): State<Arc<App>>,
    UserPath { user, .. }: UserPath,
    reader: Reader,
    uri: Uri,
) -> ApiResult<Json<Entries>> {
    let named = params::decode(params::raw_value(&uri, "kinds").unwrap_or_default())?;
    let kinds: BTreeSet<&str> = named.split(',').collect();
    if !kinds.iter().all(|kind| KINDS.contains(kind)) {
        return Err(bad(format!("kinds: expected some of {}", KINDS.join(","))));
    }
    let alerts = configured(app.alerts.as_ref(), "alerts")?;
    let paths: Vec<_> =
        kinds.iter().map(|kind| path(&user, kind) + &limit_query(&reader)).collect();
    let lists = try_join_all(paths.iter().map(|path| alerts.get::<Entries>(path))).await?;
    Ok(Json(Entries { entries: lists.into_iter().flat_map(|list| list.entries).collect() }))
}
