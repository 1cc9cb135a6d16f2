//! Handlers for a user's account and favourites.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use http::{StatusCode, Uri};
use platbook_api::params::{self, Document, Segments};
use platbook_api::{ApiError, Reader};
use platbook_criteria::bad;
use platbook_protocol::problem::Code;
use serde::Deserialize;
use serde_json::{Value, json};

use super::homes::with_listings;
use super::suppressions::only_parameter;
use super::{ApiResult, BackEnd, User, parse_body};
use crate::app::App;
use crate::database::accounts::{Account, FAVOURITES_MAX, SignInLink, ended_session};
use crate::homes;
use crate::users::address;
use crate::users::saved::check_name;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AccountRequest {
    email: Option<String>,
}

/// Requires a back end, because the account's address is trusted without confirmation.
pub(super) async fn save(
    State(app): State<Arc<App>>,
    _: BackEnd,
    User(user): User,
    Document(body): Document,
) -> ApiResult<Json<Account>> {
    check_name("user", &user)?;
    let AccountRequest { email } = parse_body(&body)?;
    let email = email.as_deref().map(address::parse).transpose().map_err(bad)?;
    let now = app.clock.wall().0;
    Ok(Json(app.database.save_account(user, email, now).await?))
}

/// With `session`, fails if that session has been ended.
pub(super) async fn show(
    State(app): State<Arc<App>>,
    User(user): User,
    uri: Uri,
) -> ApiResult<Json<Account>> {
    if let Some(id) = params::raw_value(&uri, "session").map(params::decode).transpose()?
        && app.database.has_link(user.clone(), ended_session(&id)).await?
    {
        return Err(ApiError::new(Code::NotFound, "the session has ended"));
    }
    let found = app.database.account(user).await?;
    found.map(Json).ok_or_else(|| ApiError::new(Code::NotFound, "no such account"))
}

pub(super) async fn revoke_sessions(
    State(app): State<Arc<App>>,
    User(user): User,
) -> ApiResult<StatusCode> {
    app.database.revoke_sessions(user).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Ends one session, and remembers that until it would have expired. No session survives a restore,
/// so the backup needs no record of it.
pub(super) async fn end_session(
    State(app): State<Arc<App>>,
    _: BackEnd,
    User(user): User,
    Segments(_, id): Segments,
    uri: Uri,
) -> ApiResult<StatusCode> {
    check_name("user", &user)?;
    check_name("id", &id)?;
    let expires = only_parameter(&uri, "expires")?.parse::<u64>().ok();
    let expires = expires.filter(|time| i64::try_from(*time).is_ok());
    let expires = expires.ok_or_else(|| bad("expires: expected a time in Unix milliseconds"))?;
    let end = SignInLink { email: String::new(), next: None, expires };
    app.database.add_link(user, ended_session(&id), end).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn favourites(
    State(app): State<Arc<App>>,
    User(user): User,
    reader: Reader,
    uri: Uri,
) -> ApiResult<Json<Value>> {
    let found = app.database.favourites(user).await?;
    let found = with_listings(&app, &reader, &uri, found, |favourite| Some(&favourite.id)).await?;
    Ok(Json(json!({"favourites": found})))
}

pub(super) async fn add_favourite(
    State(app): State<Arc<App>>,
    User(user): User,
    Segments(_, id): Segments,
) -> ApiResult<StatusCode> {
    check_name("user", &user)?;
    params::listing_id(&id)?;
    let now = app.clock.wall().0;
    if app.database.add_favourite(user, id.clone(), now).await? {
        homes::follow_promptly(app, id).await;
        return Ok(StatusCode::NO_CONTENT);
    }
    let detail = format!("a user can have at most {FAVOURITES_MAX} favourites; remove one first");
    Err(ApiError::new(Code::GroupFull, detail))
}

pub(super) async fn remove_favourite(
    State(app): State<Arc<App>>,
    User(user): User,
    Segments(_, id): Segments,
) -> ApiResult<StatusCode> {
    app.database.remove_favourite(user, id).await?;
    Ok(StatusCode::NO_CONTENT)
}
