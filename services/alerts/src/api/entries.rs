//! Handlers for a user's notes, dismissals, saved valuations and visits.

use std::sync::Arc;

use axum::Json;
use axum::extract::{FromRequestParts, Path, State};
use http::request::Parts;
use http::{StatusCode, Uri};
use platbook_api::params::{self, Document};
use platbook_api::{ApiError, Reader};
use platbook_protocol::problem::Code;
use serde::{Deserialize, Serialize};

use super::homes::{Work, with_listings};
use super::{ApiResult, User, parse_body};
use crate::app::App;
use crate::backup::withdrawals::Withdrawal;
use crate::homes;
use crate::users::entry::{ENTRIES_MAX, Entry, EntryKind};
use crate::users::saved::check_name;

#[derive(Deserialize)]
pub(super) struct EntryPath {
    kind: EntryKind,
    #[serde(default)]
    id: String,
}

impl<S: Send + Sync> FromRequestParts<S> for EntryPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> ApiResult<EntryPath> {
        let path = Path::from_request_parts(parts, state).await;
        path.map(|Path(path)| path).map_err(|error| ApiError::new(Code::BadId, error.body_text()))
    }
}

#[derive(Serialize)]
pub(super) struct Entries {
    entries: Vec<Work<Entry>>,
}

pub(super) async fn list(
    State(app): State<Arc<App>>,
    User(user): User,
    reader: Reader,
    uri: Uri,
    EntryPath { kind, .. }: EntryPath,
) -> ApiResult<Json<Entries>> {
    let entries = app.database.entries(user, kind).await?;
    Ok(Json(Entries {
        entries: with_listings(&app, &reader, &uri, entries, Entry::listing).await?,
    }))
}

pub(super) async fn save(
    State(app): State<Arc<App>>,
    User(user): User,
    EntryPath { kind, id }: EntryPath,
    Document(body): Document,
) -> ApiResult<StatusCode> {
    check_name("user", &user)?;
    params::listing_id(&id)?;
    let entry = Entry::new(kind, id, parse_body(&body)?, app.clock.wall().0)?;
    let listing = entry.listing().cloned();
    if app.database.save_entry(user, entry).await? {
        if let Some(id) = listing {
            homes::follow_promptly(app, id).await;
        }
        return Ok(StatusCode::NO_CONTENT);
    }
    let detail = format!("a user can have at most {ENTRIES_MAX} {}; remove one first", kind.name());
    Err(ApiError::new(Code::GroupFull, detail))
}

pub(super) async fn remove(
    State(app): State<Arc<App>>,
    User(user): User,
    EntryPath { kind, id }: EntryPath,
) -> ApiResult<StatusCode> {
    let withdrawal = kind.is_shared_link(&id).then(|| Withdrawal::shared_link(&user, &id));
    app.database.remove_entry(user, kind, id).await?;
    if let Some(withdrawal) = withdrawal {
        withdrawal.record(&app).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}
