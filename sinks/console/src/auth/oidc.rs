//! The OpenID Connect authorization code flow with PKCE.
//!
//! The state of an attempt is kept in a signed cookie, so another replica can complete it.

use std::time::Duration;

use anyhow::{Context, ensure};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use http::{Request, header, request};
use platbook_http::{Client, Limits, encode};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::cookie::{Cookie, random};
use super::id_token::{self, Expected};
use super::settings::secure_url;
use crate::cache::Expiring;

const LIMITS: Limits = Limits { timeout: Duration::from_secs(10), response_bytes: 1 << 20 };
const METADATA_AGE_MAX: Duration = Duration::from_secs(300);

/// A sign-in that is waiting for the provider's response.
#[derive(Deserialize, Serialize)]
pub(super) struct Attempt {
    pub(super) state: String,
    nonce: String,
    verifier: String,
    pub(super) next: String,
}

impl Cookie for Attempt {
    const NAME: &'static str = "platbook-oidc";
    const LIFETIME_SECONDS: u64 = 15 * 60;
}

#[derive(Clone, Deserialize)]
struct Metadata {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
}

pub(super) struct Identity {
    /// Derived from the issuer and subject, since addresses can be reassigned.
    pub(super) user: String,
    pub(super) verified_email: Option<String>,
}

pub(super) struct Provider {
    issuer: String,
    client: String,
    secret: Option<String>,
    redirect: String,
    http: Client,
    metadata: Expiring<(), Metadata>,
}

fn sha256(text: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
}

impl Provider {
    pub(super) fn new(
        issuer: String,
        client: String,
        secret: Option<String>,
        origin: &str,
    ) -> Self {
        let redirect = format!("{origin}/auth/callback");
        Provider {
            issuer,
            client,
            secret,
            redirect,
            http: Client::new(),
            metadata: Expiring::expiring(0, |_| 0),
        }
    }

    fn form(&self, pairs: &[(&str, &str)]) -> String {
        let own = [("client_id", self.client.as_str()), ("redirect_uri", self.redirect.as_str())];
        let pairs =
            own.iter().chain(pairs).map(|(name, value)| format!("{name}={}", encode(value)));
        pairs.collect::<Vec<_>>().join("&")
    }

    async fn fetch(&self, request: request::Builder, body: String) -> anyhow::Result<Value> {
        let url = request.uri_ref().map(ToString::to_string).unwrap_or_default();
        secure_url(&url)?;
        let request = request.header(header::ACCEPT, "application/json");
        let response = self.http.send(request, body, LIMITS).await?;
        let status = response.status();
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        ensure!(status.is_success(), "{url} returned {status}: {}", body["error"]);
        Ok(body)
    }

    async fn metadata(&self) -> anyhow::Result<Metadata> {
        let load = async {
            let issuer = self.issuer.trim_end_matches('/');
            let request = Request::get(format!("{issuer}/.well-known/openid-configuration"));
            let metadata: Metadata =
                serde_json::from_value(self.fetch(request, String::new()).await?)?;
            let actual = metadata.issuer.trim_end_matches('/');
            ensure!(actual == issuer, "the provider's issuer is {actual}, not {issuer}");
            secure_url(&metadata.authorization_endpoint)?;
            Ok(metadata)
        };
        let cached = self.metadata.get_or_load((), METADATA_AGE_MAX, load);
        let result = tokio::time::timeout(LIMITS.timeout, cached).await;
        result.context("discovery timed out")?.context("discovery failed")
    }

    /// Returns a new attempt and the URL of the provider's sign-in page.
    pub(super) async fn start(&self, next: String) -> anyhow::Result<(Attempt, String)> {
        let endpoint = self.metadata().await?.authorization_endpoint;
        let attempt = Attempt { state: random(), nonce: random(), verifier: random(), next };
        let query = self.form(&[
            ("response_type", "code"),
            ("scope", "openid email"),
            ("state", &attempt.state),
            ("nonce", &attempt.nonce),
            ("code_challenge", &sha256(&attempt.verifier)),
            ("code_challenge_method", "S256"),
        ]);
        let separator = if endpoint.contains('?') { '&' } else { '?' };
        Ok((attempt, format!("{endpoint}{separator}{query}")))
    }

    /// Redeems an authorization code.
    pub(super) async fn finish(
        &self,
        attempt: &Attempt,
        code: &str,
        now: u64,
    ) -> anyhow::Result<Identity> {
        let metadata = self.metadata().await?;
        let mut request = Request::post(&metadata.token_endpoint)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        if let Some(secret) = &self.secret {
            let pair =
                BASE64_STANDARD.encode([encode(&self.client), encode(secret.trim())].join(":"));
            request = request.header(header::AUTHORIZATION, format!("Basic {pair}"));
        }
        let form = self.form(&[
            ("grant_type", "authorization_code"),
            ("code", code),
            ("code_verifier", &attempt.verifier),
        ]);
        let tokens = self.fetch(request, form).await?;
        // Keys are fetched for each sign-in, so a rotation takes effect immediately.
        let keys = self.fetch(Request::get(&metadata.jwks_uri), String::new()).await?;
        let expected =
            Expected { issuer: &metadata.issuer, client: &self.client, nonce: &attempt.nonce, now };
        let token = tokens["id_token"].as_str().context("the provider returned no ID token")?;
        let mut claims = id_token::verify(token, &keys, &expected).context("invalid ID token")?;
        if claims["email_verified"].is_null()
            && let Some(endpoint) = &metadata.userinfo_endpoint
            && let Some(token) = tokens["access_token"].as_str()
        {
            let request =
                Request::get(endpoint).header(header::AUTHORIZATION, format!("Bearer {token}"));
            let profile = self.fetch(request, String::new()).await?;
            ensure!(profile["sub"] == claims["sub"], "UserInfo describes another subject");
            claims = profile;
        }
        let is_verified = claims["email_verified"] == true || claims["email_verified"] == "true";
        Ok(Identity {
            user: format!("oidc-{}", sha256(&json!([metadata.issuer, claims["sub"]]).to_string())),
            verified_email: claims["email"].as_str().filter(|_| is_verified).map(str::to_string),
        })
    }
}
