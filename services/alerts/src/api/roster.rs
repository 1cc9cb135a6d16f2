//! What a console for members needs: its roster, and the accounts that have an address.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use http::Uri;
use platbook_api::ApiError;
use platbook_api::params::Document;
use platbook_protocol::problem::Code;
use serde::{Deserialize, Serialize};

use super::suppressions::only_parameter;
use super::{ApiResult, BackEnd, parse_body};
use crate::app::App;
use crate::database::accounts::Account;
use crate::users::entry::{Entry, EntryKind};
use crate::users::roster::{BYTES_MAX, HOLDER, version};

const ACCOUNTS_MAX: usize = 2_000;

#[derive(Serialize)]
pub(super) struct Roster {
    version: String,
    text: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Replacement {
    replaces: String,
    text: String,
}

#[derive(Serialize)]
pub(super) struct Accounts {
    accounts: Vec<Account>,
    more: bool,
}

pub(super) async fn show(State(app): State<Arc<App>>, _: BackEnd) -> ApiResult<Json<Roster>> {
    let entry = app.database.entries(HOLDER.to_string(), EntryKind::Roster).await?.pop();
    let text = entry.map(|entry| entry.text).unwrap_or_default();
    Ok(Json(Roster { version: version(&text), text }))
}

pub(super) async fn replace(
    State(app): State<Arc<App>>,
    _: BackEnd,
    Document(body): Document,
) -> ApiResult<Json<Roster>> {
    let Replacement { replaces, text } = parse_body(&body)?;
    if text.len() > BYTES_MAX {
        let detail = format!("the roster exceeds the limit of {BYTES_MAX} bytes");
        return Err(ApiError::new(Code::BodyTooLarge, detail));
    }
    let entry = Entry::roster(text.clone(), app.clock.wall().0);
    if !app.database.replace_roster(replaces, entry).await? {
        let detail = "the roster has changed; read it again and repeat the change";
        return Err(ApiError::new(Code::PreconditionFailed, detail));
    }
    Ok(Json(Roster { version: version(&text), text }))
}

pub(super) async fn accounts(
    State(app): State<Arc<App>>,
    _: BackEnd,
    uri: Uri,
) -> ApiResult<Json<Accounts>> {
    let email = Some(only_parameter(&uri, "email")?).filter(|email| !email.is_empty());
    let mut accounts = app.database.accounts(email, ACCOUNTS_MAX + 1).await?;
    let more = accounts.len() > ACCOUNTS_MAX;
    accounts.truncate(ACCOUNTS_MAX);
    Ok(Json(Accounts { accounts, more }))
}
