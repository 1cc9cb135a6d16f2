//! Tokens for SASL OAUTHBEARER.
//!
//! librdkafka's own OIDC client needs libcurl, and it has none for Amazon MSK. The bridge accepts
//! the same properties, removes them from the configuration and supplies the tokens itself.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, anyhow, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::{Request, Uri, header};
use platbook_aws::{Identity, Scope};
use platbook_http::{Limits, encode};
use platbook_protocol::loopback::is_loopback;
use platbook_server::Clock;
use rdkafka::client::OAuthToken;
use serde_json::Value;

const PREFIX: &str = "sasl.oauthbearer.";
const LIMITS: Limits = Limits { timeout: Duration::from_secs(10), response_bytes: 1 << 20 };
/// The assumed lifetime of a token whose response omits `expires_in`.
const LIFETIME_DEFAULT_SECONDS: u64 = 300;
/// Longer lifetimes are shortened to this.
const LIFETIME_MAX_SECONDS: u64 = 86_400;
const MSK_LIFETIME: Duration = Duration::from_secs(900);

/// A source of tokens. It has no `Debug`, because it contains the client secret.
pub(super) enum Issuer {
    /// The client credentials grant of OAuth 2.0.
    Oidc { url: Uri, client_id: String, secret: String, scope: Option<String> },
    /// IAM access control of Amazon MSK.
    Msk { region: Option<String> },
}

impl Issuer {
    /// Removes the issuer's properties from `values`. Returns `None` for librdkafka's unsecured
    /// test tokens.
    pub(super) fn take(
        values: &mut BTreeMap<String, String>,
        brokers: &str,
    ) -> Result<Option<Issuer>, String> {
        if values.contains_key("enable.sasl.oauthbearer.unsecure.jwt") {
            return Ok(None);
        }
        let mut take = |name: &str| values.remove(&format!("{PREFIX}{name}"));
        let issuer = match take("method").unwrap_or_default().to_lowercase().as_str() {
            "oidc" => {
                let scope = take("scope");
                let mut require =
                    |name: &str| take(name).ok_or_else(|| format!("{PREFIX}{name} is required"));
                Issuer::Oidc {
                    url: token_url(&require("token.endpoint.url")?)?,
                    client_id: require("client.id")?,
                    secret: require("client.secret")?,
                    scope,
                }
            }
            "aws_msk_iam" => Issuer::Msk { region: region_of(brokers) },
            _ => return Err(format!("set {PREFIX}method to oidc or aws_msk_iam")),
        };
        match values.keys().find(|name| name.starts_with(PREFIX)) {
            Some(name) => Err(format!("{name} is not supported")),
            None => Ok(Some(issuer)),
        }
    }

    /// Obtains a token. This function blocks for a bounded time.
    ///
    /// librdkafka requests tokens from any thread that polls a client, including an async worker
    /// that drops one. The request therefore runs on its own thread and runtime.
    pub(super) fn fetch(&self) -> anyhow::Result<OAuthToken> {
        let fetch = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let token = runtime.block_on(self.request());
            runtime.shutdown_background();
            token
        };
        let token = std::thread::scope(|scope| scope.spawn(fetch).join());
        token.unwrap_or_else(|_| Err(anyhow!("the request panicked"))).context("cannot get a token")
    }

    async fn request(&self) -> anyhow::Result<OAuthToken> {
        let (token, expires_ms) = match self {
            Issuer::Oidc { url, client_id, secret, scope } => {
                request_oidc(url, client_id, secret, scope.as_deref()).await?
            }
            Issuer::Msk { region } => sign_for_msk(region.clone()).await?,
        };
        // librdkafka would quote an invalid token in its error.
        ensure!(token.bytes().all(|byte| byte.is_ascii_graphic()), "the token is malformed");
        let lifetime_ms = i64::try_from(expires_ms)?;
        Ok(OAuthToken { token, principal_name: "platbook".to_string(), lifetime_ms })
    }
}

fn token_url(text: &str) -> Result<Uri, String> {
    let is_secure = |url: &Uri| match url.scheme_str() {
        Some("https") => true,
        Some("http") => url.host().is_some_and(is_loopback),
        _ => false,
    };
    let url = text.parse().ok().filter(is_secure);
    url.ok_or_else(|| format!("{PREFIX}token.endpoint.url must be an https URL"))
}

/// Extracts the region from a name such as `b-1.x.kafka.us-west-2.amazonaws.com:9098`.
fn region_of(brokers: &str) -> Option<String> {
    let (host, _) = brokers.split_once(".amazonaws.com")?;
    let mut labels = host.rsplit('.');
    let region = labels.next()?;
    labels.next()?.starts_with("kafka").then(|| region.to_string())
}

/// Returns an access token and its expiry in milliseconds since 1970.
async fn request_oidc(
    url: &Uri,
    client_id: &str,
    secret: &str,
    scope: Option<&str>,
) -> anyhow::Result<(String, u64)> {
    let credentials = STANDARD.encode(format!("{}:{}", encode(client_id), encode(secret)));
    let request = Request::post(url)
        .header(header::AUTHORIZATION, format!("Basic {credentials}"))
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
        .header(header::ACCEPT, "application/json");
    let scope = scope.map(|scope| format!("&scope={}", encode(scope))).unwrap_or_default();
    let form = format!("grant_type=client_credentials{scope}");
    let requested = Clock::system().wall();
    let response = platbook_http::Client::with_system_proxy().send(request, form, LIMITS).await?;
    let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    // Only the error code is reported, because a description can repeat the request.
    let is_code = |code: &&str| code.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    let code = body["error"].as_str().filter(is_code).unwrap_or("no error code");
    let status = response.status();
    ensure!(status.is_success(), "the token endpoint returned {status} ({code})");
    let token = body["access_token"].as_str().filter(|token| !token.is_empty());
    let token = token.context("the token endpoint returned no access_token")?;
    // Some issuers send the number as a string.
    let seconds = body["expires_in"].as_u64().or_else(|| body["expires_in"].as_str()?.parse().ok());
    let seconds = seconds.unwrap_or(LIFETIME_DEFAULT_SECONDS).min(LIFETIME_MAX_SECONDS);
    Ok((token.to_string(), requested.0 + seconds * 1_000))
}

/// Returns an MSK token, which is an encoded presigned URL, and its expiry.
async fn sign_for_msk(region: Option<String>) -> anyhow::Result<(String, u64)> {
    let identity = Identity::from_environment();
    let region = match region {
        Some(region) => region,
        None => identity.region().await.context("the AWS region is unknown; set AWS_REGION")?,
    };
    let mut expires = Duration::from_millis(Clock::system().wall().0) + MSK_LIFETIME;
    if let Some(expiry) = identity.credentials().await?.expiry() {
        expires = expires.min(expiry.duration_since(UNIX_EPOCH)?);
    }
    let url = format!("https://kafka.{region}.amazonaws.com/?Action=kafka-cluster%3AConnect");
    let scope = Scope { service: "kafka-cluster", region: &region };
    let signed = identity.presign(scope, &url, MSK_LIFETIME).await?;
    // MSK expects this parameter outside the signature.
    let signed = format!("{signed}&User-Agent=platbook%2F{}", env!("CARGO_PKG_VERSION"));
    Ok((URL_SAFE_NO_PAD.encode(signed), u64::try_from(expires.as_millis())?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_region_comes_from_the_names_of_msk_brokers() {
        for (brokers, expected) in [
            ("b-1.a.b.c2.kafka.us-west-2.amazonaws.com:9098,b-2:9098", Some("us-west-2")),
            ("boot-a.c1.kafka-serverless.eu-west-1.amazonaws.com:9098", Some("eu-west-1")),
            ("a.us-east-1.elb.amazonaws.com:9098", None),
            ("kafka.internal:9098", None),
        ] {
            assert_eq!(region_of(brokers).as_deref(), expected);
        }
    }
}
