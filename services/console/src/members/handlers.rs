//! The routes that manage members, keys and the site's settings.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post, put};
use axum::{Json, Router};
use http::header::SET_COOKIE;
use http::{HeaderMap, Method, StatusCode};
use platbook_api::ApiError;
use platbook_api::params::{Document, Segment};
use platbook_criteria::bad;
use platbook_protocol::problem::Code;
use platbook_runtime::membership::{Role, Rule, is_address, normalize};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tracing::info;

use super::guard::{KEY_PREFIX, bearer};
use super::roster::{Erasure, Key, Purpose, Roster};
use super::store::Accounts;
use super::{Members, new_secret};
use crate::app::App;
use crate::auth::handlers::session_cookie;
use crate::auth::{self, SignIn};
use crate::rents;
use crate::reply::ApiResult;
use crate::settings::{SiteSettings, Streets};

pub(crate) fn routes() -> Router<Arc<App>> {
    Router::new()
        .route("/api/members", get(list))
        .route("/api/members/{email}", put(invite).delete(remove))
        .route("/api/keys", post(create_key))
        .route("/api/keys/{id}", delete(revoke_key))
        .route("/api/settings", get(show_settings).put(change_settings))
        .route("/auth/setup", post(redeem_setup))
        .route("/auth/key", get(describe_key))
}

fn enabled(app: &App) -> ApiResult<(&Members, &SignIn)> {
    let detail = "this console has no members: start it with --members";
    let both = app.members.as_ref().zip(app.sign_in.as_ref());
    both.ok_or_else(|| ApiError::new(Code::NotFound, detail))
}

/// Returns the caller's address. Each change checks the role again, in the roster that it replaces.
async fn administrator<'a>(app: &'a App, headers: &HeaderMap) -> ApiResult<(&'a Members, String)> {
    let (members, _) = enabled(app)?;
    let actor = normalize(&auth::session(app, headers).await?.email.unwrap_or_default());
    members.store.read().await?.check_administrator(&members.settings, &actor)?;
    Ok((members, actor))
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> ApiResult<T> {
    serde_json::from_slice(if body.is_empty() { b"{}" } else { body })
        .map_err(|error| bad(format!("invalid request body: {error}")))
}

/// The audit log must also have a change whose outcome is unknown.
fn may_have_applied(saved: &ApiResult<()>) -> bool {
    saved.as_ref().err().is_none_or(|error| error.code() == Code::OutcomeUnknown)
}

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum Status {
    Active,
    /// A member without an account.
    Invited,
    Removed,
    /// An account that the settings no longer admit.
    Outsider,
}

#[derive(Serialize)]
struct Person<'a> {
    email: &'a str,
    administrator: bool,
    status: Status,
    /// Whether the caller may change or remove this person.
    editable: bool,
}

async fn list(State(app): State<Arc<App>>, headers: HeaderMap) -> ApiResult {
    let (Members { settings, store }, actor) = administrator(&app, &headers).await?;
    let Accounts { accounts, more } = store.accounts().await?;
    let roster = store.snapshot().roster;
    let registered: BTreeSet<String> =
        accounts.iter().filter_map(|account| account.email.as_deref().map(normalize)).collect();
    let mut addresses: BTreeSet<&String> = registered.iter().chain(&roster.removed).collect();
    addresses.extend(roster.members.keys().chain(&settings.administrators));
    let mut domains = Vec::new();
    for rule in &settings.rules {
        match rule {
            Rule::Address(address) => addresses.extend([address]),
            Rule::Domain(domain) => domains.push(domain),
            Rule::Invited => {}
        }
    }
    let people = addresses.into_iter().map(|email| {
        let role = roster.role(settings, email);
        let status = match role {
            Some(_) if registered.contains(email) => Status::Active,
            Some(_) => Status::Invited,
            None if roster.removed.contains(email) => Status::Removed,
            None => Status::Outsider,
        };
        let editable = roster.check_change(settings, &actor, email).is_ok();
        Person { email, administrator: role == Some(Role::Administrator), status, editable }
    });
    let people: Vec<Person<'_>> = people.collect();
    let mut keys: Vec<&Key> = roster.keys.values().collect();
    keys.sort_by_key(|key| key.created);
    Ok(Json(json!({"members": people, "more": more, "domains": domains, "keys": keys})))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Invitation {
    administrator: Option<bool>,
}

/// Adds a member or changes a role. Someone without an account is emailed a link.
async fn invite(
    State(app): State<Arc<App>>,
    Segment(email): Segment,
    headers: HeaderMap,
    Document(body): Document,
) -> ApiResult {
    let (Members { settings, store }, actor) = administrator(&app, &headers).await?;
    let email = normalize(&email);
    let role = parse::<Invitation>(&body)?.administrator;
    let role = role.map(|is_one| if is_one { Role::Administrator } else { Role::Member });
    // After an interrupted removal, the old sessions and links would otherwise work again.
    store.erase(&email).await?;
    let is_new = store.users_of(&email).await?.is_empty();
    let change = |roster: &mut Roster| {
        roster.check_change(settings, &actor, &email)?;
        roster.invite(&email, role)
    };
    let saved = if role == Some(Role::Member) {
        store.withdraw(change).await
    } else {
        store.update(change).await
    };
    if may_have_applied(&saved) {
        info!(target: "audit", actor, email, ?role, is_confirmed = saved.is_ok(), "member invited");
    }
    saved?;
    let (_, sign_in) = enabled(&app)?;
    let link = json!({"email": email, "url": sign_in.link_url(), "invited_by": actor});
    let emailed = is_new
        && sign_in.sends_links
        && store.alerts.submit(Method::POST, "/v1/sign-in-links", &link).await.is_ok();
    Ok(Json(json!({"emailed": emailed})))
}

async fn remove(
    State(app): State<Arc<App>>,
    Segment(email): Segment,
    headers: HeaderMap,
) -> ApiResult<StatusCode> {
    let (Members { settings, store }, actor) = administrator(&app, &headers).await?;
    let email = normalize(&email);
    let erasure = Erasure { since: app.clock.wall().0, users: store.users_of(&email).await? };
    let change = |roster: &mut Roster| {
        roster.check_change(settings, &actor, &email)?;
        let is_member = is_address(&email) && roster.role(settings, &email).is_some();
        if !is_member && erasure.users.is_empty() && !roster.removed.contains(&email) {
            return Err(ApiError::new(Code::NotFound, "no member or account has this address"));
        }
        roster.remove(&email, erasure.clone());
        Ok(())
    };
    let saved = store.withdraw(change).await;
    if may_have_applied(&saved) {
        info!(target: "audit", actor, email, is_confirmed = saved.is_ok(), "member removed");
    }
    saved?;
    store.erase(&email).await.map_err(|error| {
        let detail = format!(
            "the member's access has ended, and the console will finish deleting the account ({})",
            error.detail()
        );
        ApiError::new(Code::OutcomeUnknown, detail)
    })?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyRequest {
    name: String,
    purpose: Purpose,
    owner: Option<String>,
    #[serde(default)]
    private: bool,
}

async fn create_key(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
    Document(body): Document,
) -> ApiResult {
    let (Members { settings, store }, actor) = administrator(&app, &headers).await?;
    let KeyRequest { name, purpose, owner, private } = parse(&body)?;
    let key = Key {
        id: format!("{:016x}", rand::random::<u64>()),
        name: name.trim().to_string(),
        purpose,
        owner: normalize(owner.as_ref().unwrap_or(&actor)),
        creator: actor.clone(),
        created: app.clock.wall().0,
        is_private: private,
    };
    let secret = new_secret(KEY_PREFIX);
    store.update(|roster| roster.add_key(settings, &secret, key.clone())).await?;
    info!(target: "audit", actor, id = key.id, key = key.name, ?purpose, private, "key created");
    Ok(Json(json!({"id": key.id, "secret": secret})))
}

async fn revoke_key(
    State(app): State<Arc<App>>,
    Segment(id): Segment,
    headers: HeaderMap,
) -> ApiResult<StatusCode> {
    let (Members { settings, store }, actor) = administrator(&app, &headers).await?;
    let change = |roster: &mut Roster| {
        roster.check_administrator(settings, &actor)?;
        Ok(roster.keys.extract_if(.., |_, key| key.id == id).count() > 0)
    };
    // The key is also absent after an attempt that did not reach the backup, which this completes.
    let detail = "no key has this ID; if it was revoked earlier, that revocation is complete";
    let saved = store.withdraw(change).await.and_then(|was_found| {
        was_found.then_some(()).ok_or_else(|| ApiError::new(Code::NotFound, detail))
    });
    if may_have_applied(&saved) {
        info!(target: "audit", actor, id, is_confirmed = saved.is_ok(), "key revoked");
    }
    saved.map(|()| StatusCode::NO_CONTENT)
}

#[derive(Serialize)]
struct SettingsPage {
    #[serde(flatten)]
    chosen: SiteSettings,
    rent_table: String,
    /// The flags that take precedence over a setting.
    fixed_by: Vec<&'static str>,
}

async fn show_settings(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
) -> ApiResult<Json<SettingsPage>> {
    let (members, _) = administrator(&app, &headers).await?;
    let flags = [("--tiles", app.basemap.has_streets()), ("--pictures", app.with_pictures)];
    let fixed_by = flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect();
    Ok(Json(SettingsPage {
        chosen: members.site_settings(),
        rent_table: members.rent_table(),
        fixed_by,
    }))
}

/// Unlike the stored form, a request with a misspelt field must not turn a setting off.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SettingsRequest {
    streets: Option<Streets>,
    photos: bool,
    /// If it is absent, the table stays as it is.
    rent_table: Option<String>,
}

async fn change_settings(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
    Document(body): Document,
) -> ApiResult<StatusCode> {
    let (Members { settings, store }, actor) = administrator(&app, &headers).await?;
    let SettingsRequest { streets, photos, rent_table } = parse(&body)?;
    rent_table.as_deref().map_or(Ok(()), rents::check)?;
    if let Some(streets) = &streets {
        streets.check(enabled(&app)?.1.site().0)?;
    }
    // The rest of the URL may contain the firm's key.
    let tiles = streets.as_ref().and_then(Streets::origin);
    let change = |roster: &mut Roster| {
        roster.check_administrator(settings, &actor)?;
        let before = roster.site.take().unwrap_or_default();
        let last_streets = before.streets.or(before.last_streets).filter(|_| streets.is_none());
        roster.site = Some(SiteSettings { streets: streets.clone(), last_streets, photos });
        if let Some(table) = &rent_table {
            roster.rent_table.clone_from(table);
        }
        Ok(())
    };
    store.update(change).await?;
    info!(target: "audit", actor, tiles, photos, rent_table, "settings changed");
    Ok(StatusCode::NO_CONTENT)
}

/// Tells the holder of a key what it is for. The SQL server checks passwords in this way.
async fn describe_key(State(app): State<Arc<App>>, headers: HeaderMap) -> ApiResult {
    let key = enabled(&app)?.0.key(bearer(&headers)?).await?;
    let Key { name, purpose, owner, is_private, .. } = key;
    Ok(Json(json!({"name": name, "purpose": purpose, "owner": owner, "private": is_private})))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Setup {
    token: String,
    email: String,
}

/// Makes the holder of the terminal's link an administrator. It sends no email, because the relay
/// may be what the administrator has to repair.
async fn redeem_setup(
    State(app): State<Arc<App>>,
    Document(body): Document,
) -> ApiResult<Response> {
    let (Members { store, .. }, sign_in) = enabled(&app)?;
    let Setup { token, email } = parse(&body)?;
    let email = normalize(&email);
    let redeem = |roster: &mut Roster| roster.redeem_setup(&token, &email, app.clock.wall().0);
    // The link is checked first but used up later, so that it survives a refused address.
    redeem(&mut Roster::clone(&*store.read().await?))?;
    store.erase(&email).await?;
    let request = json!({"email": email, "url": sign_in.link_url(), "send": false});
    let link = store.alerts.submit(Method::POST, "/v1/sign-in-links", &request).await?;
    store.update(redeem).await?;
    info!(target: "audit", email, "administrator added with a setup link");
    let request = json!({"token": link["token"]});
    let account = store.alerts.submit(Method::POST, "/v1/sign-ins", &request).await?;
    let cookie = session_cookie(&app, sign_in, &account)?;
    Ok(([(SET_COOKIE, cookie)], Json(json!({"next": "/"}))).into_response())
}
