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
const GOOGLE: &str = "https://accounts.google.com";
const GMAIL_DOMAINS: [&str; 2] = ["gmail.com", "googlemail.com"];
/// The Entra ID tenant of all personal Microsoft accounts.
const PERSONAL_TENANT: &str = "9188040d-6c67-4c5b-b112-36a304b66dad";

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
    /// Whether the account ends when its holder loses the address.
    pub(super) is_email_managed: bool,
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

/// Returns whether the provider vouches for the `email` in `claims`, or `None` if it does not say.
///
/// Microsoft Entra ID has no `email_verified`. Its optional claim `xms_edov` states that the owner
/// of the address's domain is verified. Without that, a tenant can give a user any address.
fn is_email_verified(claims: &Value) -> Option<bool> {
    let candidates = [&claims["email_verified"], &claims["xms_edov"]];
    let claim = candidates.into_iter().find(|claim| !claim.is_null())?;
    // Entra ID sends its claim as a boolean or as the text "1".
    let is_true = |text: &str| text == "1" || text.eq_ignore_ascii_case("true");
    Some(claim.as_bool() == Some(true) || claim.as_str().is_some_and(is_true))
}

/// Returns whether the owner of the address's domain manages the account of an ID token.
///
/// Anyone can register a personal Google or Microsoft account with a work address, and it stays
/// verified after they have left. Other providers are taken to be the firm's own directory.
fn is_email_managed(claims: &Value) -> bool {
    let text = |name: &str| claims[name].as_str().unwrap_or_default();
    if text("iss") == GOOGLE {
        let domain = text("email").rsplit('@').next().unwrap_or_default().to_ascii_lowercase();
        return !text("hd").is_empty() || GMAIL_DOMAINS.contains(&domain.as_str());
    }
    // Only in Entra ID does `idp` mark a guest. Okta sets it for everyone.
    let is_entra = !claims["xms_edov"].is_null();
    let is_foreign = !text("idp").is_empty() && text("idp") != text("iss");
    let is_guest = is_foreign || claims["acct"] == 1 || claims["acct"] == "1";
    !(is_entra && (is_guest || text("iss").contains(PERSONAL_TENANT)))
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
            http: Client::with_system_proxy(),
            metadata: Expiring::expiring(0, |_| 0),
        }
    }

    fn form(&self, pairs: &[(&str, &str)]) -> String {
        let own = [("redirect_uri", self.redirect.as_str())];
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
            ("client_id", self.client.as_str()),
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

    /// Returns the request and the form that redeem `code`. The client is identified in only one of
    /// them, because Okta rejects `client_id` together with Basic authentication.
    fn token_request(&self, url: &str, code: &str, verifier: &str) -> (request::Builder, String) {
        let mut request =
            Request::post(url).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut fields =
            vec![("grant_type", "authorization_code"), ("code", code), ("code_verifier", verifier)];
        if let Some(secret) = &self.secret {
            let pair =
                BASE64_STANDARD.encode([encode(&self.client), encode(secret.trim())].join(":"));
            request = request.header(header::AUTHORIZATION, format!("Basic {pair}"));
        } else {
            fields.push(("client_id", self.client.as_str()));
        }
        (request, self.form(&fields))
    }

    /// Redeems an authorization code.
    pub(super) async fn finish(
        &self,
        attempt: &Attempt,
        code: &str,
        now: u64,
    ) -> anyhow::Result<Identity> {
        let metadata = self.metadata().await?;
        let (request, form) = self.token_request(&metadata.token_endpoint, code, &attempt.verifier);
        let tokens = self.fetch(request, form).await?;
        // Keys are fetched for each sign-in, so a rotation takes effect immediately.
        let keys = self.fetch(Request::get(&metadata.jwks_uri), String::new()).await?;
        let expected =
            Expected { issuer: &metadata.issuer, client: &self.client, nonce: &attempt.nonce, now };
        let token = tokens["id_token"].as_str().context("the provider returned no ID token")?;
        let mut claims = id_token::verify(token, &keys, &expected).context("invalid ID token")?;
        let mut is_managed = is_email_managed(&claims);
        if is_email_verified(&claims).is_none()
            && let Some(endpoint) = &metadata.userinfo_endpoint
            && let Some(token) = tokens["access_token"].as_str()
        {
            let request =
                Request::get(endpoint).header(header::AUTHORIZATION, format!("Bearer {token}"));
            let profile = self.fetch(request, String::new()).await?;
            ensure!(profile["sub"] == claims["sub"], "UserInfo describes another subject");
            is_managed &= is_email_managed(&profile);
            claims = profile;
        }
        let is_verified = is_email_verified(&claims) == Some(true);
        Ok(Identity {
            user: format!("oidc-{}", sha256(&json!([metadata.issuer, claims["sub"]]).to_string())),
            verified_email: claims["email"].as_str().filter(|_| is_verified).map(str::to_string),
            is_email_managed: is_managed,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_verified_only_if_the_provider_says_so() {
        for (claims, expected) in [
            (json!({"email": "a@example.com", "preferred_username": "a@example.com"}), None),
            (json!({"email_verified": true}), Some(true)),
            (json!({"email_verified": "true"}), Some(true)),
            (json!({"xms_edov": true}), Some(true)),
            (json!({"xms_edov": "1"}), Some(true)),
            (json!({"xms_edov": "0"}), Some(false)),
            (json!({"xms_edov": false}), Some(false)),
            (json!({"xms_edov": "false"}), Some(false)),
            (json!({"email_verified": false, "xms_edov": true}), Some(false)),
        ] {
            assert_eq!(is_email_verified(&claims), expected, "{claims}");
        }
    }

    #[test]
    fn a_token_request_identifies_the_client_once() {
        for secret in [None, Some("secret")] {
            let provider = Provider::new(String::new(), "app".into(), secret.map(String::from), "");
            let (request, form) = provider.token_request("/token", "code", "verifier");
            let has_basic = request.headers_ref().unwrap().contains_key(header::AUTHORIZATION);
            assert_eq!(has_basic, secret.is_some());
            assert_eq!(form.contains("client_id=app"), secret.is_none(), "{form}");
        }
    }

    #[test]
    fn personal_accounts_and_guests_do_not_prove_a_work_address() {
        let tenant = "https://login.microsoftonline.com/firm/v2.0";
        for (claims, expected) in [
            (json!({"iss": GOOGLE, "email": "a@example.com"}), false),
            (json!({"iss": GOOGLE, "email": "a@notgmail.com", "hd": ""}), false),
            (json!({"iss": GOOGLE, "email": "a@example.com", "hd": "example.com"}), true),
            (json!({"iss": GOOGLE, "email": "a@Gmail.com"}), true),
            (json!({"iss": tenant, "xms_edov": true, "acct": 0, "idp": tenant}), true),
            (json!({"iss": tenant, "xms_edov": true}), true),
            (json!({"iss": tenant, "xms_edov": true, "acct": 1}), false),
            (json!({"iss": tenant, "xms_edov": "1", "idp": "live.com"}), false),
            (json!({"iss": tenant.replace("firm", PERSONAL_TENANT), "xms_edov": true}), false),
            (json!({"iss": "https://id.example.com", "idp": "00o1"}), true),
        ] {
            assert_eq!(is_email_managed(&claims), expected, "{claims}");
        }
    }
}
