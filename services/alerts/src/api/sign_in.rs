//! Issues and consumes sign-in links on behalf of a back end such as the console.
//!
//! The email bypasses the outbox and the delivery log, which would store the token in plain text.
//! It is attempted once: the user is waiting, and can request another link.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use http::StatusCode;
use platbook_api::ApiError;
use platbook_api::params::Document;
use platbook_criteria::bad;
use platbook_protocol::problem::Code;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{ApiResult, BackEnd, parse_body};
use crate::app::App;
use crate::database::accounts::{self, SignInLink};
use crate::database::outbox::Outcome;
use crate::users::address;

const LIFETIME_MINUTES: u64 = 15;
const INVITATION_DAYS: u64 = 7;
const URL_BYTES_MAX: usize = 8_192;
/// How long the response waits for the relay. A slower attempt continues in the background.
const RELAY_WAIT: Duration = Duration::from_secs(5);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LinkRequest {
    email: String,
    url: String,
    next: Option<String>,
    client: Option<String>,
    send: Option<bool>,
    invited_by: Option<String>,
}

impl LinkRequest {
    fn validate(&self) -> ApiResult<()> {
        if self.url.len().max(self.next.as_ref().map_or(0, String::len)) > URL_BYTES_MAX {
            return Err(bad(format!("`url` and `next` are limited to {URL_BYTES_MAX} bytes")));
        }
        let is_valid = url::Url::parse(&self.url)
            .is_ok_and(|url| matches!(url.scheme(), "http" | "https"))
            && self.url.contains("{token}")
            && !self.url.contains(char::is_whitespace);
        is_valid.then_some(()).ok_or_else(|| bad("url: expected an HTTP URL containing `{token}`"))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SignIn {
    token: String,
}

/// A token is the hash of the address, a hyphen and a secret. The first part names the user.
fn user_of(token: &str) -> String {
    format!("email-{}", token.split('-').next().unwrap_or_default())
}

pub(super) async fn issue(
    State(app): State<Arc<App>>,
    _: BackEnd,
    Document(body): Document,
) -> ApiResult<(StatusCode, Json<Value>)> {
    let request: LinkRequest = parse_body(&body)?;
    request.validate()?;
    // Phones capitalize the first letter. The link goes to the address that names the account.
    let email = address::parse(&request.email).map_err(bad)?.to_ascii_lowercase();
    let inviter = request.invited_by.as_deref().map(address::parse).transpose().map_err(bad)?;
    let now = app.clock.wall().0;
    let client = request.client.as_deref();
    if !app.database.admit_sign_in(&email, client, now).await? {
        let detail = "too many sign-in requests; use an earlier link or retry in 15 minutes";
        return Err(ApiError::new(Code::Overloaded, detail).with_retry_after_ms(15 * 60_000));
    }
    let hash = blake3::hash(email.as_bytes()).to_hex();
    let token = format!("{}-{}", &hash[..32], accounts::random_secret());
    let minutes = if inviter.is_some() { INVITATION_DAYS * 24 * 60 } else { LIFETIME_MINUTES };
    let expires = now + minutes * 60_000;
    let link = SignInLink { email: email.clone(), next: request.next, expires };
    app.database.add_link(user_of(&token), token.clone(), link).await?;
    let mut response = json!({"expires": expires});
    if request.send == Some(false) {
        response["token"] = token.into();
    } else {
        send(app, &email, &request.url.replace("{token}", &token), inviter).await?;
    }
    Ok((StatusCode::ACCEPTED, Json(response)))
}

async fn send(app: Arc<App>, to: &str, url: &str, inviter: Option<String>) -> ApiResult<()> {
    let unavailable = || ApiError::new(Code::NotReady, "cannot send the email; retry later");
    let email = match inviter {
        Some(inviter) => app.composer.invitation(to, url, &inviter, INVITATION_DAYS),
        None => app.composer.sign_in(to, url, LIFETIME_MINUTES),
    };
    let email = email.map_err(|error| ApiError::new(Code::Internal, error.to_string()))?;
    let permit = app.sign_in_connections.clone().try_acquire_owned().map_err(|_| unavailable())?;
    let attempt = tokio::spawn(async move {
        let _permit = permit;
        app.pacer.count();
        app.delivery.started(app.clock.wall().0);
        let result = app.transport.send(&email, &app.composer.from.email).await;
        let now = app.clock.wall().0;
        let Err(failure) = result else {
            app.delivery.sent(now);
            return true;
        };
        if failure.is_throttled {
            app.pacer.throttled();
        }
        tracing::warn!(error = failure.reason, "cannot send a sign-in link");
        app.delivery.failed(&failure, &Outcome::Expired(failure.reason.clone()), now);
        failure.is_in_doubt
    });
    match tokio::time::timeout(RELAY_WAIT, attempt).await {
        Ok(Ok(true)) | Err(_) => Ok(()),
        Ok(_) => Err(unavailable()),
    }
}

pub(super) async fn consume(
    State(app): State<Arc<App>>,
    _: BackEnd,
    Document(body): Document,
) -> ApiResult<Json<Value>> {
    let SignIn { token } = parse_body(&body)?;
    let detail = "the sign-in link is invalid, used or expired; request a new one";
    let invalid = ApiError::new(Code::NotFound, detail);
    let found = app.database.sign_in(user_of(&token), token, app.clock.wall().0).await?;
    let (account, next) = found.ok_or(invalid)?;
    let mut response = json!(account);
    response["next"] = next.into();
    Ok(Json(response))
}
