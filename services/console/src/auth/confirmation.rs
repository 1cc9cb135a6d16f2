//! Confirms by email an address that the provider has verified once, but does not manage.
//!
//! The visitor receives an ordinary sign-in link, and a cookie that names the provider's account.
//! Together they open that account. This happens at every sign-in, because the mailbox can be taken
//! away at any time.

use axum::response::{IntoResponse, Redirect, Response};
use http::header::SET_COOKIE;
use http::{HeaderMap, Method};
use platbook_api::ApiError;
use platbook_http::encode;
use platbook_protocol::problem::Code;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::SignIn;
use super::cookie::Cookie;
use crate::app::App;
use crate::reply::{ApiResult, configured};

/// A sign-in through the provider that is waiting for its emailed link.
#[derive(Deserialize, Serialize)]
pub(super) struct Confirmation {
    pub(super) user: String,
    pub(super) email: String,
}

impl Cookie for Confirmation {
    const NAME: &'static str = "platbook-confirmation";
    const LIFETIME_SECONDS: u64 = 15 * 60;
}

/// Returns whether an address makes its holder a member or an administrator. Otherwise it only
/// receives alerts, for which the provider's word is enough.
pub(super) fn grants_access(app: &App, sign_in: &SignIn, email: &str) -> bool {
    let is_same = |listed: &String| listed.trim().eq_ignore_ascii_case(email);
    app.members.is_some() || sign_in.administrators.iter().any(is_same)
}

impl Confirmation {
    pub(super) async fn start(
        self,
        app: &App,
        sign_in: &SignIn,
        next: &str,
    ) -> ApiResult<Response> {
        let request = json!({"email": self.email, "url": sign_in.link_url(), "next": next});
        let alerts = configured(app.alerts.as_ref(), "alerts")?;
        alerts.submit(Method::POST, "/v1/sign-in-links", &request).await?;
        let cookie = sign_in.cookies.issue(&self, app.unix_seconds());
        Ok(([(SET_COOKIE, cookie)], Redirect::to("/sign-in?emailed")).into_response())
    }

    pub(super) fn read(app: &App, headers: &HeaderMap) -> Option<Confirmation> {
        app.sign_in.as_ref()?.cookies.read(headers, app.unix_seconds())
    }

    /// Returns the account to open, given the one of the link that was redeemed.
    pub(super) async fn finish(
        self,
        app: &App,
        sign_in: &SignIn,
        linked: Value,
    ) -> ApiResult<Value> {
        if !linked["email"].as_str().is_some_and(|email| email.eq_ignore_ascii_case(&self.email)) {
            let refusal = ApiError::new(Code::Forbidden, "this link is for another address");
            return sign_in.sends_links.then_some(linked).ok_or(refusal);
        }
        let path = format!("/v1/users/{}/account", encode(&self.user));
        let alerts = configured(app.alerts.as_ref(), "alerts")?;
        alerts.submit(Method::PUT, &path, &json!({"email": self.email})).await
    }
}
