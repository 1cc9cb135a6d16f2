//! The routes under `/auth`.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use anyhow::{Context, anyhow, ensure};
use axum::extract::State;
use axum::response::{AppendHeaders, IntoResponse, Redirect, Response};
use axum::{Extension, Json};
use http::header::SET_COOKIE;
use http::{HeaderMap, Method, StatusCode, Uri};
use platbook_api::ApiError;
use platbook_api::params::{self, Document};
use platbook_criteria::bad;
use platbook_http::encode;
use platbook_protocol::problem::Code;
use platbook_server::Peer;
use serde_json::{Value, json};

use super::confirmation::{Confirmation, grants_access};
use super::oidc::{Attempt, Provider};
use super::{Session, SignIn, cookie};
use crate::app::App;
use crate::reply::{ApiResult, configured, not_found};

/// The destination has to fit into a cookie.
const NEXT_BYTES_MAX: usize = 2_000;

type Fields = HashMap<String, String>;

/// Returns the page to open after signing in, which must be on this site.
fn destination(fields: &Fields) -> ApiResult<String> {
    let next = fields.get("next").map_or("/", String::as_str);
    // Browsers treat a backslash as a slash, and ignore tabs and line breaks.
    let is_plain = next.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    let path = next.split('?').next().unwrap_or_default();
    if !is_plain || !path.starts_with('/') || path.contains("//") {
        return Err(bad("next: expected a path on this site"));
    }
    Ok(if next.len() <= NEXT_BYTES_MAX { next } else { "/" }.to_string())
}

fn with_links(app: &App) -> ApiResult<&SignIn> {
    app.sign_in.as_ref().filter(|sign_in| sign_in.sends_links).ok_or_else(not_found)
}

fn with_provider(app: &App) -> ApiResult<(&SignIn, &Provider)> {
    let sign_in = app.sign_in.as_ref().ok_or_else(not_found)?;
    Ok((sign_in, sign_in.provider.as_ref().ok_or_else(not_found)?))
}

async fn check_member(app: &App, address: Option<&str>) -> ApiResult<()> {
    let detail = "this site is for members only: ask an administrator to invite this address";
    if app.admits(address).await? { Ok(()) } else { Err(ApiError::new(Code::Forbidden, detail)) }
}

pub(crate) fn session_cookie(app: &App, sign_in: &SignIn, account: &Value) -> ApiResult<String> {
    let text = |name: &str| account[name].as_str().map(str::to_string);
    let invalid = || ApiError::new(Code::NotReady, "the alerts service returned no account");
    let (sub, generation) = text("user").zip(text("generation")).ok_or_else(invalid)?;
    let session = Session { sub, email: text("email"), generation, jti: cookie::random() };
    Ok(sign_in.cookies.issue(&session, app.unix_seconds()))
}

/// Returns the address that the nearest proxy appended. A client can forge the earlier ones.
fn forwarded_for(headers: &HeaderMap) -> Option<IpAddr> {
    let line = headers.get_all("x-forwarded-for").iter().next_back()?.to_str().ok()?;
    let last = line.rsplit(',').next()?.trim();
    last.parse().or_else(|_| last.parse::<SocketAddr>().map(|address| address.ip())).ok()
}

/// Emails a sign-in link. The token is in the fragment, which browsers never send to a server.
pub(crate) async fn send_link(
    State(app): State<Arc<App>>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
    Document(body): Document,
) -> ApiResult<StatusCode> {
    let sign_in = with_links(&app)?;
    let fields = Fields::from_iter(params::object(&body, &[])?);
    let client = forwarded_for(&headers).filter(|_| sign_in.is_behind_proxy);
    let client = match client.unwrap_or(peer.address.ip()).to_canonical() {
        // An IPv6 subscriber has a whole /64.
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    };
    let email = fields.get("email").ok_or_else(|| bad("missing field `email`"))?.trim();
    check_member(&app, Some(email)).await?;
    let request = json!({
        "email": email,
        "url": sign_in.link_url(),
        "next": destination(&fields)?,
        "client": client.to_string(),
    });
    let alerts = configured(app.alerts.as_ref(), "alerts")?;
    alerts.submit(Method::POST, "/v1/sign-in-links", &request).await?;
    Ok(StatusCode::ACCEPTED)
}

/// Exchanges a link's token for a session. This is a POST because email scanners follow links.
pub(crate) async fn redeem_link(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
    Document(body): Document,
) -> ApiResult<Response> {
    let confirmation = Confirmation::read(&app, &headers);
    let sign_in = if confirmation.is_some() { with_provider(&app)?.0 } else { with_links(&app)? };
    let fields = Fields::from_iter(params::object(&body, &[])?);
    let request =
        json!({"token": fields.get("token").ok_or_else(|| bad("missing field `token`"))?});
    let alerts = configured(app.alerts.as_ref(), "alerts")?;
    let mut account = alerts.submit(Method::POST, "/v1/sign-ins", &request).await?;
    // The link may be older than the removal of its recipient.
    check_member(&app, account["email"].as_str()).await?;
    let next = account["next"].as_str().map(|next| ("next".to_string(), next.to_string()));
    let page = json!({"next": destination(&Fields::from_iter(next))?});
    let mut cookies = Vec::new();
    if let Some(confirmation) = confirmation {
        account = confirmation.finish(&app, sign_in, account).await?;
        cookies.push((SET_COOKIE, sign_in.cookies.clear::<Confirmation>()));
    }
    cookies.push((SET_COOKIE, session_cookie(&app, sign_in, &account)?));
    Ok((AppendHeaders(cookies), Json(page)).into_response())
}

pub(crate) async fn sign_out(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
) -> ApiResult<Response> {
    let cookie = app.sign_in.as_ref().ok_or_else(not_found)?.cookies.clear::<Session>();
    let revoked = match super::session(&app, &headers).await {
        Ok(session) => session.revoke(&app).await,
        Err(error) if error.code() == Code::Unauthorized => Ok(()),
        Err(error) => Err(error),
    };
    // The browser may be shared, so it loses the cookie even if the revocation has failed.
    Ok(([(SET_COOKIE, cookie)], revoked.map(|()| StatusCode::NO_CONTENT)).into_response())
}

fn provider_failed(error: anyhow::Error) -> Response {
    tracing::warn!(error = format!("{error:#}"), "OpenID Connect sign-in failed");
    Redirect::to("/sign-in?failed").into_response()
}

pub(crate) async fn start_oidc(State(app): State<Arc<App>>, uri: Uri) -> ApiResult<Response> {
    let (sign_in, provider) = with_provider(&app)?;
    let next = destination(&Fields::from_iter(params::query(&uri, &[])?))?;
    Ok(provider.start(next).await.map_or_else(provider_failed, |(attempt, url)| {
        let cookie = sign_in.cookies.issue(&attempt, app.unix_seconds());
        ([(SET_COOKIE, cookie)], Redirect::to(&url)).into_response()
    }))
}

pub(crate) async fn finish_oidc(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
    uri: Uri,
) -> ApiResult<Response> {
    let (sign_in, provider) = with_provider(&app)?;
    let alerts = configured(app.alerts.as_ref(), "alerts")?;
    let fields = Fields::from_iter(params::query(&uri, &[])?);
    let finish = async {
        let now = app.unix_seconds();
        let attempt: Attempt = sign_in.cookies.read(&headers, now).context("no pending attempt")?;
        ensure!(fields.get("state") == Some(&attempt.state), "the state does not match");
        let code =
            fields.get("code").with_context(|| format!("refused: {:?}", fields.get("error")))?;
        let identity = provider.finish(&attempt, code, now).await?;
        let path = format!("/v1/users/{}/account", encode(&identity.user));
        let email = identity.verified_email;
        if !app.admits(email.as_deref()).await.map_err(|error| anyhow!("{}", error.detail()))? {
            let page = if email.is_some() { "/sign-in?refused" } else { "/sign-in?unconfirmed" };
            return Ok(Redirect::to(page).into_response());
        }
        if let Some(email) = email.clone().filter(|_| !identity.is_email_managed)
            && grants_access(&app, sign_in, &email)
        {
            let confirmation = Confirmation { user: identity.user, email };
            let started = confirmation.start(&app, sign_in, &attempt.next).await;
            return started.map_err(|error| anyhow!("{}", error.detail()));
        }
        let request = email.as_ref().map_or_else(|| json!({}), |email| json!({"email": email}));
        let session = alerts.submit(Method::PUT, &path, &request).await.and_then(|mut account| {
            if email.is_none() {
                // The provider no longer vouches for an address that the account may still have.
                account["email"] = Value::Null;
            }
            session_cookie(&app, sign_in, &account)
        });
        let session = session.map_err(|error| anyhow!("{}", error.detail()))?;
        let cookies = [(SET_COOKIE, session), (SET_COOKIE, sign_in.cookies.clear::<Attempt>())];
        Ok((AppendHeaders(cookies), Redirect::to(&attempt.next)).into_response())
    };
    Ok(finish.await.unwrap_or_else(provider_failed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_destination_on_another_site_is_refused() {
        let accepts = |next: &str| destination(&[("next".into(), next.into())].into()).is_ok();
        assert!(accepts("/") && accepts("/listing/a%2Fb?q=a//b"));
        for next in ["", "a", "https://a", "//a", "/\\a", "/\t/a", "/.//a", " /a", "javascript:1"] {
            assert!(!accepts(next), "{next:?}");
        }
    }
}
