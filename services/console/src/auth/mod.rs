//! Sign-in and sessions.
//!
//! An email link or an OpenID Connect provider establishes who the visitor is, and the alerts
//! service stores the account. The session is a signed cookie that includes the account's
//! generation. Deleting the account or signing out everywhere changes the generation, which
//! revokes every session. Signing out records the ID of one session in the alerts service. The
//! console itself has no state.

mod confirmation;
mod cookie;
pub(crate) mod handlers;
mod id_token;
mod oidc;
mod settings;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use http::{HeaderMap, Method, header};
use platbook_api::ApiError;
use platbook_http::encode;
use platbook_protocol::problem::Code;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::cookie::{Cookie, Signer};
pub(crate) use self::settings::{SignInArgs, origin};
use crate::app::App;
use crate::reply::{ApiResult, configured};

/// How long [`viewer`] waits for the alerts service. The operations page has two seconds in all.
const VIEWER_TIMEOUT: Duration = Duration::from_millis(300);

/// The settings of a console that has accounts.
pub(crate) struct SignIn {
    pub(crate) origin: String,
    cookies: Signer,
    pub(crate) sends_links: bool,
    provider: Option<oidc::Provider>,
    pub(crate) administrators: Vec<String>,
    is_behind_proxy: bool,
}

impl SignIn {
    pub(crate) fn is_administrator(&self, session: &Session) -> bool {
        let Some(email) = &session.email else { return false };
        self.administrators.iter().any(|listed| listed.trim().eq_ignore_ascii_case(email))
    }

    /// Returns the URL of an emailed link, with a placeholder that the alerts service fills.
    pub(crate) fn link_url(&self) -> String {
        format!("{}/sign-in#{{token}}", self.origin)
    }

    /// Returns the origin, and whether a proxy serves it.
    pub(crate) fn site(&self) -> (&str, bool) {
        (&self.origin, self.is_behind_proxy)
    }

    pub(crate) fn describe(&self) -> Value {
        json!({"email": self.sends_links, "oidc": self.provider.is_some(), "origin": self.origin})
    }
}

/// A signed-in user.
#[derive(Deserialize, Serialize)]
pub(crate) struct Session {
    pub(crate) sub: String,
    /// Present only if it is verified.
    pub(crate) email: Option<String>,
    generation: String,
    /// Cookies of releases up to 0.5.0 have no ID, so those of one user end together.
    #[serde(default = "shared_id")]
    jti: String,
}

fn shared_id() -> String {
    "0".into()
}

impl Cookie for Session {
    const NAME: &'static str = "platbook-session";
    const LIFETIME_SECONDS: u64 = 7 * 24 * 3_600;
}

impl Session {
    /// Verifies the cookie, but does not check whether the session was revoked.
    pub(crate) fn read(app: &App, headers: &HeaderMap) -> ApiResult<Session> {
        let sign_in = app.sign_in.as_ref().ok_or_else(signed_out)?;
        sign_in.cookies.read(headers, app.unix_seconds()).ok_or_else(signed_out)
    }

    /// Ends this session, and thereby every copy of its cookie.
    async fn revoke(&self, app: &App) -> ApiResult<()> {
        let expires = (app.unix_seconds() + Session::LIFETIME_SECONDS) * 1_000;
        let (user, id) = (encode(&self.sub), encode(&self.jti));
        let path = format!("/v1/users/{user}/sessions/{id}?expires={expires}");
        let alerts = configured(app.alerts.as_ref(), "alerts")?;
        alerts.submit(Method::DELETE, &path, &Value::Null).await.map(drop)
    }

    async fn is_revoked(&self, app: &App) -> ApiResult<bool> {
        let path = format!("/v1/users/{}/account?session={}", encode(&self.sub), encode(&self.jti));
        match configured(app.alerts.as_ref(), "alerts")?.json(&path).await {
            Ok(account) => Ok(account["generation"] != self.generation),
            Err(error) if error.code() == Code::NotFound => Ok(true),
            Err(error) => Err(error),
        }
    }
}

pub(crate) fn signed_out() -> ApiError {
    ApiError::new(Code::Unauthorized, "sign in to continue")
}

/// Returns the request's session after confirming that it has not been revoked.
pub(crate) async fn session(app: &App, headers: &HeaderMap) -> ApiResult<Session> {
    let session = Session::read(app, headers)?;
    if session.is_revoked(app).await? { Err(signed_out()) } else { Ok(session) }
}

/// Like [`session`], but trusts the cookie while the alerts service is unavailable, so that an
/// administrator can see that outage. It must not authorize writes or access to an account.
pub(crate) async fn viewer(app: &App, headers: &HeaderMap) -> ApiResult<Session> {
    let session = Session::read(app, headers)?;
    let is_revoked = tokio::time::timeout(VIEWER_TIMEOUT, session.is_revoked(app)).await;
    if matches!(is_revoked, Ok(Ok(true))) { Err(signed_out()) } else { Ok(session) }
}

/// Rejects writes from pages of other origins, including sibling subdomains and other ports.
pub(crate) async fn reject_cross_site(
    State(app): State<Arc<App>>,
    request: Request,
    next: Next,
) -> ApiResult<Response> {
    let headers = request.headers();
    let is_foreign = match (headers.get("sec-fetch-site"), headers.get(header::ORIGIN)) {
        (Some(site), _) => site != "same-origin" && site != "none",
        (None, Some(origin)) => app.sign_in.as_ref().is_some_and(|own| *origin != own.origin),
        (None, None) => false,
    };
    if is_foreign && !request.method().is_safe() {
        return Err(ApiError::new(Code::Forbidden, "cross-site requests cannot change data"));
    }
    Ok(next.run(request).await)
}
