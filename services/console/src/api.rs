//! The console's routes and the permission that each one requires.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::middleware::{from_fn, from_fn_with_state, map_request, map_response};
use axum::response::Response;
use axum::routing::{any, delete, get, post, put};
use axum::{Json, Router};
use http::{HeaderMap, HeaderValue, Method, header};
use platbook_api::{ApiError, Reader};
use platbook_protocol::problem::Code;
use platbook_server::{DrainedBody, Permission, RequiredAccess};
use serde_json::json;

use crate::app::App;
use crate::auth::{self, handlers};
use crate::members::{self, guard};
use crate::operations::upload::handlers as upload;
use crate::operations::{self, reports};
use crate::reply::{ApiResult, not_found};
use crate::{
    accounts, basemap, body_limit, entries, events, files, gateway, history, listings, market,
    photos, places, report, search, shares, valuations,
};

fn operations_routes(app: Arc<App>) -> Router<Arc<App>> {
    Router::new()
        .route("/api/cluster", get(operations::overview))
        .route("/api/quarantine/{id}/retry", post(operations::retry))
        .route("/api/verify/{copy}", post(operations::verify))
        .route("/reports/{name}", get(reports::get))
        // The server requires a token or certificate by path, so sessions need their own paths.
        .route("/api/operations", get(operations::overview))
        .route("/api/operations/quarantine/{id}/retry", post(operations::retry))
        .route("/api/operations/explain/{id}", get(operations::explain::get))
        .route("/api/operations/sources", get(operations::sources::get))
        .route("/api/operations/upload", get(upload::show).post(upload::act).put(upload::receive))
        .route("/api/operations/upload/rejects", get(upload::rejects))
        .route("/api/operations/verify/{copy}", post(operations::verify))
        .route("/api/operations/reports/{name}", get(reports::get))
        .route_layer(from_fn_with_state(app, operations::authorize))
}

fn account_routes() -> Router<Arc<App>> {
    Router::new()
        .route("/auth/link", post(handlers::send_link))
        .route("/auth/session", post(handlers::redeem_link).delete(handlers::sign_out))
        .route("/auth/oidc", get(handlers::start_oidc))
        .route("/auth/callback", get(handlers::finish_oidc))
        .route("/api/account", delete(accounts::forward))
        .route("/api/account/sessions", delete(accounts::forward))
        .route("/api/account/searches", get(accounts::forward))
        .route("/api/account/searches/{name}", put(accounts::save).delete(accounts::forward))
        .route("/api/account/favourites", get(accounts::list_work))
        .route("/api/account/favourites/{id}", put(accounts::favour).delete(accounts::forward))
        .route("/api/account/entries", get(entries::of_kinds))
        .route("/api/account/entries/{kind}", get(accounts::list_work))
        .route("/api/account/entries/{kind}/{id}", put(accounts::put).delete(accounts::forward))
        .route("/api/account/shares", post(shares::create))
        .route("/api/account/mails", get(accounts::emails))
        .route("/api/alerts/users/{user}", delete(accounts::forward))
        .route("/api/alerts/users/{user}/searches", get(accounts::forward))
        .route(
            "/api/alerts/users/{user}/searches/{name}",
            get(accounts::forward).put(accounts::save).delete(accounts::forward),
        )
        .route("/api/alerts/users/{user}/mails", get(accounts::emails))
        .route("/api/alerts/searches/preview", post(accounts::preview))
}

/// Returns every route except the probes and metrics.
pub(crate) fn routes(app: Arc<App>) -> Router {
    Router::new()
        .route("/api/about", get(about))
        .route("/api/search", get(search::search))
        .route("/api/suggest", get(search::suggest))
        .route("/api/clusters", get(search::clusters))
        .route("/api/zips/{zip}", get(listings::by_zip))
        .route("/api/listings", get(listings::by_id))
        .route("/api/history/{id}", get(history::get))
        .route("/api/live", get(events::subscribe))
        .route("/api/timeline/{id}", get(history::timeline))
        .route("/api/markets/{zip}", get(market::get))
        .route("/api/trends/{zip}", get(market::trends))
        .route("/api/reductions/{zip}", get(market::reductions))
        .route("/api/opportunities", get(valuations::opportunities))
        .route("/api/estimates/{id}", get(valuations::estimate))
        .route("/api/estimates", get(valuations::estimates))
        .route("/api/shares/{token}", get(shares::read))
        .route("/api/offers", get(valuations::offers))
        .route("/api/report/{id}", get(report::get))
        .route("/api/leads", get(valuations::leads))
        .route("/api/rankings", get(market::rankings))
        .route("/api/related/{id}", get(market::related))
        .route("/api/home", get(crate::home::estimate))
        .route("/api/places", get(places::get))
        .route("/api/map/land/{tile}", get(basemap::land))
        .route("/api/map/outlines", get(basemap::outlines))
        .route("/api/map/tiles.pmtiles", get(basemap::archive))
        .route("/photos/{source}/{name}/{id}", get(photos::get))
        .merge(gateway::routes())
        .merge(account_routes())
        .merge(members::handlers::routes())
        .merge(operations_routes(app.clone()))
        .method_not_allowed_fallback(async || {
            ApiError::new(Code::MethodNotAllowed, "this path does not support the method")
        })
        .route("/api/{*path}", any(async || not_found()))
        .route_layer(from_fn_with_state(app.clone(), auth::reject_cross_site))
        .route_layer(map_response(forbid_caching))
        .fallback(get(files::get))
        .layer(from_fn(body_limit::enforce))
        // A route must be added above this layer, which would not protect it otherwise.
        .layer(from_fn_with_state(app.clone(), guard::require_member))
        .layer(map_request(async |request: http::Request<Body>| {
            DrainedBody::of(request).map(Body::new)
        }))
        .with_state(app)
}

/// Returns the access that the server requires before a request reaches its handler.
pub(crate) fn needs(_: &Method, path: &str) -> RequiredAccess {
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    match segments.as_slice() {
        // The handlers in `accounts` check that the caller may act for the user.
        ["metrics"] | ["api", "account", ..] | ["api", "alerts", "users", ..] => {
            RequiredAccess::Identity
        }
        ["api", "operations" | "cluster" | "quarantine" | "verify", ..] | ["reports", _, ..] => {
            RequiredAccess::Permission(Permission::Operate)
        }
        // These routes show only the public view.
        ["api", _, ..] | ["photos", _, ..] => RequiredAccess::Permission(Permission::Browse),
        _ => RequiredAccess::Nothing,
    }
}

/// Like [`needs`], for a console with sign-in. Browsing is left to the [`guard`], and the handlers
/// of `/api/account` and `/api/operations` require a session.
pub(crate) fn needs_with_sign_in(method: &Method, path: &str) -> RequiredAccess {
    match path.strip_prefix("/api/").and_then(|path| path.split('/').next()) {
        None if path.starts_with("/photos/") => RequiredAccess::Nothing,
        Some("alerts" | "cluster" | "quarantine" | "verify") | None => needs(method, path),
        Some(_) => RequiredAccess::Nothing,
    }
}

/// Responses depend on the caller, so a cache must not serve them to another one.
async fn forbid_caching(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

async fn about(State(app): State<Arc<App>>, reader: Reader, headers: HeaderMap) -> ApiResult {
    let session = members::viewer(&app, &headers).await?;
    let is_stranger = app.members.is_some() && session.is_none();
    let (user, is_administrator) = match (&app.sign_in, &session) {
        (Some(_), Some(session)) => (Some(&*session.sub), app.is_administrator(session)),
        (Some(_), None) => (None, false),
        (None, _) => {
            let may_operate = reader.caller().is_none_or(|caller| caller.has(Permission::Operate));
            (Some(accounts::user(&reader)), may_operate && !reader.is_limited())
        }
    };
    let settings = app.settings();
    Ok(Json(json!({
        "search": app.search.is_some(),
        "alerts": app.alerts.is_some(),
        "warehouse": app.warehouse.is_some(),
        "operate": app.may_operate,
        "comps": app.comps.is_some(),
        // The URL of the tiles may contain the firm's key.
        "map": if is_stranger { json!({}) } else { app.basemap.describe(settings.streets) },
        "photos": settings.photos || app.photos.is_some(),
        "rent_table": if is_stranger { String::new() } else { app.rent_table() },
        "members": app.members.is_some(),
        "disclaimer": app.disclaimer,
        "notice": app.notice,
        "updated": if is_stranger { None } else { crate::updated::time(&app).await },
        "sign_in": app.sign_in.as_ref().map(auth::SignIn::describe),
        "user": user,
        "email": session.as_ref().map(|session| &session.email),
        "administrator": is_administrator,
        "version": env!("CARGO_PKG_VERSION"),
    })))
}
