//! The HTTP routes and their access rules.
//!
//! The server authenticates a request according to [`needs`]. Checks that depend on the request,
//! such as whose data it addresses, are extractors ([`User`] and [`BackEnd`]), so they run before
//! the body is read and see the same decoded path as the handler.

mod accounts;
mod backup;
mod delivery_log;
mod entries;
mod hold;
mod homes;
mod links;
mod notices;
mod present;
mod preview;
mod roster;
mod sign_in;
mod suppressions;
mod users;

use std::collections::HashMap;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{FromRequestParts, Path};
use axum::middleware::{map_request, map_response};
use axum::response::Response;
use axum::routing::{delete, get, post, put};
use http::Method;
use http::request::Parts;
use platbook_api::{ApiError, Reader};
use platbook_criteria::catalog::{Values, with_filters};
use platbook_protocol::problem::Code;
use platbook_server::{Administrative, DrainedBody, Permission, RequiredAccess};
use serde::de::DeserializeOwned;

use crate::app::App;
use crate::database::StateError;

type ApiResult<T> = Result<T, ApiError>;

/// Returns all routes except the probes and metrics.
pub(crate) fn routes(app: Arc<App>) -> Router {
    Router::new()
        .route("/v1/users/{user}", delete(users::remove_user))
        .route("/v1/users/{user}/searches", get(users::list))
        .route(
            "/v1/users/{user}/searches/{name}",
            put(users::save).get(users::show).delete(users::remove_search),
        )
        .route("/v1/users/{user}/mails", get(delivery_log::show))
        .route("/v1/users/{user}/account", get(accounts::show).put(accounts::save))
        .route("/v1/users/{user}/sessions", delete(accounts::revoke_sessions))
        .route("/v1/users/{user}/sessions/{id}", delete(accounts::end_session))
        .route("/v1/users/{user}/favourites", get(accounts::favourites))
        .route(
            "/v1/users/{user}/favourites/{id}",
            put(accounts::add_favourite).delete(accounts::remove_favourite),
        )
        .route("/v1/users/{user}/entries/{kind}", get(entries::list))
        .route("/v1/users/{user}/entries/{kind}/{id}", put(entries::save).delete(entries::remove))
        .route("/v1/accounts", get(roster::accounts))
        .route("/v1/roster", get(roster::show).put(roster::replace))
        .route("/v1/sign-in-links", post(sign_in::issue))
        .route("/v1/sign-ins", post(sign_in::consume))
        .route("/v1/backup", get(backup::download))
        .route("/v1/openapi.json", get(openapi))
        .route("/v1/searches/preview", post(preview::preview))
        .route("/v1/notices", post(notices::send))
        .route("/v1/hold", put(hold::renew).delete(hold::release))
        .route("/v1/bounces", post(suppressions::report_bounce))
        .route("/b/{secret}", post(suppressions::report_bounce_with_secret))
        .route("/v1/suppressions", get(suppressions::list).delete(suppressions::lift_by_reason))
        .route("/v1/suppressions/{address}", delete(suppressions::lift))
        .route("/u/{link}", get(links::unsubscribe_form).post(links::unsubscribe))
        .route("/c/{link}", get(links::confirm_form).post(links::confirm))
        .fallback(async || ApiError::new(Code::NotFound, "no such path"))
        .method_not_allowed_fallback(async || {
            ApiError::new(Code::MethodNotAllowed, "this path does not support the method")
        })
        .layer(map_request(async |request: http::Request<Body>| {
            DrainedBody::of(request).map(Body::new)
        }))
        .layer(map_response(audit))
        .with_state(app)
}

/// Returns the credentials that a request requires. Links from emails, and the URL for bounce
/// notifications, carry their own secret.
pub(crate) fn needs(method: &Method, path: &str) -> RequiredAccess {
    let segments: Vec<&str> = path.split('/').skip(1).take(4).collect();
    match segments[..] {
        ["u" | "c" | "b", ..] | ["healthz" | "readyz"] => RequiredAccess::Nothing,
        ["metrics"] if matches!(*method, Method::GET | Method::HEAD) => RequiredAccess::Identity,
        ["v1", "users", _, ..] | ["v1", "openapi.json"] => RequiredAccess::Identity,
        ["v1", "searches", "preview"] => RequiredAccess::Permission(Permission::Browse),
        // `users` is no permission for a class of routes, so `BackEnd` checks it.
        ["v1", "accounts" | "roster" | "hold"] => RequiredAccess::Identity,
        _ if is_for_back_ends(path) => RequiredAccess::Identity,
        _ => RequiredAccess::Permission(Permission::Operate),
    }
}

fn is_for_back_ends(path: &str) -> bool {
    matches!(path, "/v1/bounces" | "/v1/sign-in-links" | "/v1/sign-ins" | "/v1/suppressions")
        || path.starts_with("/v1/suppressions/")
        || path == "/v1/notices"
}

/// Marks the requests of back ends for the audit log.
async fn audit(method: Method, uri: http::Uri, mut response: Response) -> Response {
    // Every console reads the roster every few seconds.
    if is_for_back_ends(uri.path()) || (uri.path() == "/v1/roster" && method == Method::PUT) {
        response.extensions_mut().insert(Administrative);
    }
    response
}

async fn openapi() -> axum::Json<serde_json::Value> {
    axum::Json(with_filters(include_str!("api/openapi.json"), Values::Stored))
}

/// Parses a JSON request body. An empty body is an empty object.
fn parse_body<T: DeserializeOwned>(body: &[u8]) -> ApiResult<T> {
    serde_json::from_slice(if body.is_empty() { b"{}" } else { body })
        .map_err(|error| ApiError::new(Code::BadQuery, format!("invalid request body: {error}")))
}

/// The `{user}` of the path. Extraction fails unless the caller may act for that user.
struct User(String);

impl<S: Send + Sync> FromRequestParts<S> for User {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> ApiResult<User> {
        let Path(mut segments) = Path::<HashMap<String, String>>::from_request_parts(parts, state)
            .await
            .map_err(|rejection| ApiError::new(Code::BadId, rejection.body_text()))?;
        let user = segments.remove("user").expect("the route has a {user} segment");
        let Ok(reader) = Reader::from_request_parts(parts, state).await;
        reader.check_user(&user)?;
        if user == crate::users::roster::HOLDER {
            return Err(ApiError::new(Code::NotFound, "no such user"));
        }
        Ok(User(user))
    }
}

/// Proof that the caller may act for all users.
struct BackEnd;

impl<S: Send + Sync> FromRequestParts<S> for BackEnd {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> ApiResult<BackEnd> {
        let Ok(reader) = Reader::from_request_parts(parts, state).await;
        reader.check_back_end().map(|()| BackEnd)
    }
}

impl From<StateError> for ApiError {
    fn from(error: StateError) -> ApiError {
        let (code, detail) = match error {
            StateError::Unavailable(_) => {
                (Code::NotReady, "the alerts database is unavailable; retry later")
            }
            StateError::OutcomeUnknown(_) => {
                (Code::OutcomeUnknown, "the alerts database did not confirm the change")
            }
            _ => (Code::Internal, "cannot access the alerts database; see the service log"),
        };
        let is_transient = error.is_transient();
        let error = format!("{:#}", anyhow::Error::new(error));
        if is_transient {
            tracing::warn!(error, "request failed");
        } else {
            tracing::error!(error, "request failed");
        }
        ApiError::new(code, detail)
    }
}
