//! Forwards requests for saved searches, favourites and sent emails to the alerts service.
//!
//! The alerts service sees the console as a back end that acts for all users, so ownership and ZIP
//! limits are checked here. `/api/account` is the caller's own account, and `/api/alerts/users`
//! names a user.

use std::collections::HashMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{FromRequestParts, Path, State};
use axum::response::Response;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, header};
use platbook_api::params::{self, Document};
use platbook_api::{ApiError, Reader};
use platbook_criteria::bad;
use platbook_http::encode;
use platbook_protocol::problem::Code;
use platbook_server::{Caller, Grant};
use serde_json::{Map, Value, json};

use crate::app::App;
use crate::auth::{self, Session};
use crate::reply::{ApiResult, configured, not_found};
use crate::search::named_zips;
use crate::shares::KEY_HOLDER;

/// The owner of the saved searches when the caller is not an individual user.
const SHARED_USER: &str = "console";

/// Returns the user whose saved searches the pages show.
pub(crate) fn user(reader: &Reader) -> &str {
    match reader.caller() {
        Some(caller) if caller.has(Grant::Account) || !caller.may_act_for_all() => &caller.name,
        _ => SHARED_USER,
    }
}

/// A path on the alerts service. It can be extracted only if the caller may act for its user.
pub(crate) struct UserPath {
    pub(crate) user: String,
    path: String,
    session: Option<Session>,
}

impl FromRequestParts<Arc<App>> for UserPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> ApiResult<UserPath> {
        let Ok(reader) = Reader::from_request_parts(parts, app).await;
        let Path(segments) = Path::<HashMap<String, String>>::from_request_parts(parts, app)
            .await
            .map_err(|rejection| ApiError::new(Code::BadId, rejection.body_text()))?;
        let mut session = None;
        if app.sign_in.is_some() && reader.caller().is_none() {
            session = Some(auth::session(app, &parts.headers).await?);
        }
        let own = session.as_ref().map_or_else(|| user(&reader), |session| &session.sub);
        let named = segments.get("user").map_or(own, String::as_str);
        reader.check_user(named)?;
        if session.is_some() && named != own {
            return Err(ApiError::new(Code::Forbidden, "cannot access another user's data"));
        }
        if named == KEY_HOLDER {
            return Err(not_found());
        }
        // A proxy in front of the alerts service could resolve `..` to another user's path.
        let names = segments.values().map(String::as_str).chain([named]);
        if names.flat_map(|name| name.split('/')).any(|part| part == "..") {
            return Err(not_found());
        }
        let path = match parts.uri.path().strip_prefix("/api/account") {
            Some(rest) => format!("/v1/users/{}{rest}", encode(own)),
            None => parts.uri.path().replacen("/api/alerts", "/v1", 1),
        };
        Ok(UserPath { user: named.to_string(), path, session })
    }
}

/// Forwards a request that has no body.
pub(crate) async fn forward(
    State(app): State<Arc<App>>,
    UserPath { path, .. }: UserPath,
    method: Method,
    headers: HeaderMap,
) -> ApiResult<Response> {
    configured(app.alerts.as_ref(), "alerts")?.forward(method, &path, &headers, Bytes::new()).await
}

/// Returns the query that passes the reader's ZIP limit to the alerts service, which sees only the
/// console's identity.
pub(crate) fn limit_query(reader: &Reader) -> String {
    let prefixes = reader.caller().and_then(Caller::zip_prefixes);
    prefixes.map_or_else(String::new, |prefixes| {
        // No ZIP starts with a space, so an empty list stays a limit.
        let all: Vec<&str> = prefixes.iter().map(String::as_str).chain([" "]).collect();
        format!("?visible_zips={}", encode(&all.join(",")))
    })
}

/// Lists favourites or entries, which name the other listings of their homes.
pub(crate) async fn list_work(
    State(app): State<Arc<App>>,
    UserPath { path, .. }: UserPath,
    reader: Reader,
    headers: HeaderMap,
) -> ApiResult<Response> {
    let alerts = configured(app.alerts.as_ref(), "alerts")?;
    alerts.forward(Method::GET, &(path + &limit_query(&reader)), &headers, Bytes::new()).await
}

/// Forwards a `PUT` with its body.
pub(crate) async fn put(
    State(app): State<Arc<App>>,
    UserPath { path, .. }: UserPath,
    Document(body): Document,
) -> ApiResult<Response> {
    let alerts = configured(app.alerts.as_ref(), "alerts")?;
    alerts.forward(Method::PUT, &path, &HeaderMap::new(), body).await
}

/// Adds a favourite. A signed-in user also gets the search that reports its changes.
pub(crate) async fn favour(
    State(app): State<Arc<App>>,
    UserPath { path, session, .. }: UserPath,
) -> ApiResult<Response> {
    let alerts = configured(app.alerts.as_ref(), "alerts")?;
    if let Some(Session { sub, email: Some(email), .. }) = session {
        let path = format!("/v1/users/{}/searches/Favourites", encode(&sub));
        let search =
            json!({"email": email, "favourites": true, "events": ["price", "status"]}).to_string();
        // An existing search may be paused or unsubscribed, and must stay so. Any other refusal
        // is no reason to lose the favourite; the saved page then offers the emails.
        let create_only = [(header::IF_NONE_MATCH, HeaderValue::from_static("*"))];
        alerts
            .forward(Method::PUT, &path, &create_only.into_iter().collect(), search.into())
            .await?;
    }
    alerts.forward(Method::PUT, &path, &HeaderMap::new(), Bytes::new()).await
}

/// Saves a search. A signed-in user's emails can go only to the address of the account.
pub(crate) async fn save(
    State(app): State<Arc<App>>,
    UserPath { path, session, .. }: UserPath,
    reader: Reader,
    headers: HeaderMap,
    Document(mut body): Document,
) -> ApiResult<Response> {
    check_zips(&reader, &body)?;
    if reader.is_limited()
        && let Some(events) = object(&body)?.get("events")
        && events.to_string().to_ascii_lowercase().contains("opportunity")
    {
        // These emails quote comparable sales, which may be in other ZIPs.
        let detail = "cannot save an opportunity alert with ZIP-limited credentials";
        return Err(ApiError::new(Code::Forbidden, detail));
    }
    if let Some(session) = session {
        let detail = "verify your email address with your identity provider, then sign in again; \
                      with Microsoft Entra ID, ask an administrator to add the claims `email` and \
                      `xms_edov` to the ID token";
        let email = session.email.ok_or_else(|| ApiError::new(Code::Forbidden, detail))?;
        let mut fields = object(&body)?;
        fields.insert("email".to_string(), email.into());
        body = Value::Object(fields).to_string().into();
    }
    configured(app.alerts.as_ref(), "alerts")?.forward(Method::PUT, &path, &headers, body).await
}

pub(crate) async fn preview(
    State(app): State<Arc<App>>,
    reader: Reader,
    Document(body): Document,
) -> ApiResult<Response> {
    check_zips(&reader, &body)?;
    let alerts = configured(app.alerts.as_ref(), "alerts")?;
    alerts.forward(Method::POST, "/v1/searches/preview", &HeaderMap::new(), body).await
}

/// Returns the delivery log, restricted as the alerts service restricts it for direct callers.
pub(crate) async fn emails(
    State(app): State<Arc<App>>,
    UserPath { path, session, .. }: UserPath,
    reader: Reader,
) -> ApiResult {
    let alerts = configured(app.alerts.as_ref(), "alerts")?;
    let mut page = alerts.json(&path).await?;
    let mut emails = take_array(&mut page, "mails");
    if reader.is_limited() {
        let path = format!("{}searches", path.trim_end_matches("mails"));
        let mut searches = take_array(&mut alerts.json(&path).await?, "searches");
        searches.retain(|search| check_zips(&reader, search.to_string().as_bytes()).is_ok());
        emails.retain(|email| searches.iter().any(|search| was_sent_for(email, search)));
    }
    if session.is_some() || reader.check_back_end().is_err() {
        // An email without listings is a confirmation. With its link, a user could subscribe an
        // address that belongs to someone else.
        let confirmations = emails.iter_mut().filter(|email| email["listings"][0].is_null());
        for text in confirmations.filter_map(|email| email.get_mut("text")) {
            *text = "".into();
        }
    }
    page["mails"] = emails.into();
    Ok(Json(page))
}

fn object(body: &[u8]) -> ApiResult<Map<String, Value>> {
    serde_json::from_slice(body)
        .map_err(|error| bad(format!("the request body is not a JSON object: {error}")))
}

/// An email that predates the search belongs to an earlier search with the same name.
fn was_sent_for(email: &Value, search: &Value) -> bool {
    email["search"] == search["name"] && email["at"].as_u64() >= search["created"].as_u64()
}

/// Checks the `zip` field of a saved search. The alerts service validates the other fields.
fn check_zips(reader: &Reader, body: &[u8]) -> ApiResult<()> {
    if !reader.is_limited() {
        return Ok(());
    }
    let mut fields = object(body)?;
    fields.retain(|name, _| name == "zip");
    let pairs = params::object(Value::Object(fields).to_string().as_bytes(), &["zip"])?;
    reader.check(&named_zips(&pairs)?)
}

/// Moves an array out of a service's response.
fn take_array(page: &mut Value, field: &str) -> Vec<Value> {
    page.get_mut(field).and_then(Value::as_array_mut).map(std::mem::take).unwrap_or_default()
}
