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
use crate::backup::withdrawals::Withdrawal;
use crate::database::accounts::Account;
use crate::users::entry::Entry;
use crate::users::roster::{self, BYTES_MAX, version};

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
    let text = app.database.roster().await?;
    Ok(Json(Roster { version: version(&text), text }))
}

/// Only a change that ends access depends on the backup, so that an administrator can still be
/// invited to repair it.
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
    let old = app.database.roster().await?;
    let withdrawal = roster::left_after(&old, &text).map(Withdrawal::Roster);
    let entry = Entry::roster(text.clone(), app.clock.wall().0);
    if version(&old) != replaces || !app.database.replace_roster(replaces, entry).await? {
        let detail = "the roster has changed; read it again and repeat the change";
        return Err(ApiError::new(Code::PreconditionFailed, detail));
    }
    if let Some(withdrawal) = withdrawal {
        withdrawal.record(&app).await?;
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
