//! Handlers for a user's saved searches.
//!
//! A caller with a ZIP limit can save only searches that name permitted ZIPs. The limit is applied
//! again to every email, because it may be narrowed later.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use http::{HeaderMap, StatusCode};
use platbook_api::params::{self, Document, Segments};
use platbook_api::{ApiError, Reader};
use platbook_criteria::bad;
use platbook_protocol::problem::Code;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::{ApiResult, User};
use crate::app::App;
use crate::backup::withdrawals::Withdrawal;
use crate::database::accounts;
use crate::database::searches::{self, SaveOutcome, SaveRequest, UserSearch};
use crate::model::schedule;
use crate::users::saved::{EventKind, Frequency, SavedSearch};

/// How long saving a search waits for the first position in the change stream.
const START_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn save(
    State(app): State<Arc<App>>,
    User(user): User,
    reader: Reader,
    Segments(_, name): Segments,
    headers: HeaderMap,
    Document(body): Document,
) -> ApiResult<Json<Value>> {
    let mut saved = SavedSearch::parse(&user, &name, &body)?;
    let filter = saved.filter()?;
    reader.check(&filter.criteria.zips)?;
    let is_create_only = is_create_only(&headers)?;
    if saved.refinements.strategy.is_some() && app.comps.is_none() {
        return Err(bad("`strategy` requires starting the service with --comps"));
    }
    wait_for_position(&app.has_position, "the store").await?;
    if saved.events.contains(&EventKind::Opportunity) {
        if app.comps.is_none() {
            return Err(bad("events: `opportunity` requires starting the service with --comps"));
        }
        wait_for_position(&app.has_comps_cursor, "the comps service").await?;
    }
    let now = app.clock.wall().0;
    saved.created = now;
    saved.link = accounts::random_secret();
    saved.is_zip_limited = reader.is_limited();
    saved.is_confirmed = !app.must_confirm || is_verified(&app, &saved).await?;
    // Replacing a search in place would reveal the emails that it sent about other ZIPs.
    let may_inherit = Box::new(move |old: &SavedSearch| is_permitted(&reader, old));
    let request = SaveRequest { saved, is_create_only, may_inherit };
    let saved = match app.database.save_search(request).await? {
        SaveOutcome::Stored(saved) => saved,
        SaveOutcome::Exists => {
            let detail = "a saved search with this name already exists; choose another name";
            return Err(ApiError::new(Code::PreconditionFailed, detail));
        }
        SaveOutcome::Full => {
            let limit = searches::PER_USER_MAX;
            let detail =
                format!("a user can have at most {limit} saved searches; delete one first");
            return Err(ApiError::new(Code::GroupFull, detail));
        }
    };
    if !saved.is_confirmed {
        let email = app.composer.confirmation(&saved);
        let email = email.map_err(|error| ApiError::new(Code::Internal, error.to_string()))?;
        app.database.queue_email(email, now).await?;
    }
    app.count_searches().await;
    if saved.refinements.paused {
        Withdrawal::pause(&user, &name).record(&app).await?;
    }
    Ok(Json(saved.to_json()))
}

fn is_create_only(headers: &HeaderMap) -> ApiResult<bool> {
    match params::text(headers, "if-none-match")? {
        None => Ok(false),
        Some("*") => Ok(true),
        Some(_) => Err(ApiError::new(Code::BadHeader, "If-None-Match: only `*` is supported")),
    }
}

/// Returns whether the user has proved to own the search's address by signing in.
async fn is_verified(app: &App, saved: &SavedSearch) -> ApiResult<bool> {
    let account = app.database.account(saved.user.clone()).await?;
    Ok(account.and_then(|account| account.email).as_ref() == Some(&saved.email))
}

/// Waits until a position in `source` is committed, so that a new search misses no later change.
async fn wait_for_position(has_position: &watch::Sender<bool>, source: &str) -> ApiResult<()> {
    let mut has_position = has_position.subscribe();
    match tokio::time::timeout(START_TIMEOUT, has_position.wait_for(|has| *has)).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(ApiError::new(
            Code::NotReady,
            format!("not yet connected to {source}; retry later"),
        )),
    }
}

pub(super) fn is_permitted(reader: &Reader, saved: &SavedSearch) -> bool {
    !reader.is_limited()
        || saved.filter().is_ok_and(|filter| reader.check(&filter.criteria.zips).is_ok())
}

pub(super) async fn list(State(app): State<Arc<App>>, User(user): User) -> ApiResult<Json<Value>> {
    Ok(Json(json!({"searches": load(&app, user).await?})))
}

pub(super) async fn show(
    State(app): State<Arc<App>>,
    User(user): User,
    Segments(_, name): Segments,
) -> ApiResult<Json<Value>> {
    let found = load(&app, user).await?.into_iter().find(|search| search["name"] == *name);
    found.map(Json).ok_or_else(not_found)
}

/// Returns the API representation of all searches of a user.
async fn load(app: &App, user: String) -> ApiResult<Vec<Value>> {
    let found = app.database.user_searches(user).await?;
    let searches = found.into_iter().map(|UserSearch { saved, suppression, schedule }| {
        let mut search = saved.to_json();
        if saved.is_active() && saved.when != Frequency::Instant {
            let next =
                || schedule::due(&saved, &schedule.sent, app.clock.wall().0, app.database.timing());
            search["next_digest"] = schedule.due.unwrap_or_else(next).into();
        }
        if let Some(reason) = suppression {
            search["undeliverable"] = reason.into();
        }
        search
    });
    Ok(searches.collect())
}

pub(super) async fn remove_search(
    State(app): State<Arc<App>>,
    User(user): User,
    Segments(_, name): Segments,
) -> ApiResult<StatusCode> {
    match remove(&app, user, Some(name)).await? {
        0 => Err(not_found()),
        _ => Ok(StatusCode::NO_CONTENT),
    }
}

pub(super) async fn remove_user(
    State(app): State<Arc<App>>,
    User(user): User,
) -> ApiResult<StatusCode> {
    remove(&app, user, None).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove(app: &App, user: String, name: Option<String>) -> ApiResult<usize> {
    let withdrawal = match &name {
        Some(name) => Withdrawal::search(&user, name),
        None => Withdrawal::user(&user),
    };
    let count = app.database.delete(user, name).await?;
    app.count_searches().await;
    // Even if nothing was found, because this may repeat a request that missed the backup.
    withdrawal.record(app).await?;
    Ok(count)
}

fn not_found() -> ApiError {
    ApiError::new(Code::NotFound, "no such saved search")
}
