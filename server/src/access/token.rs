//! Validates bearer tokens: JWTs (RFC 7519) that follow the best practices of RFC 8725.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::KeyAlgorithm;
use jsonwebtoken::{Algorithm, Validation};
use platbook_tls::SCOPE_PREFIX;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::keys::Key;
use super::permission::Permissions;
use super::refusal::Reason;
use super::revocation::RevocationId;

/// The maximum size of a token.
const TOKEN_BYTES_MAX: usize = 8 << 10;
/// The tolerated clock skew between the issuer and this server.
const SKEW_SECONDS: f64 = 60.0;
/// The maximum time between a token's issuance and its expiry.
const LIFETIME_SECONDS_MAX: f64 = 24.0 * 3_600.0;
/// Entra ID backdates `iat` by five minutes, and its managed identity tokens last 24 hours.
const ENTRA_BACKDATING_SECONDS: f64 = 300.0;
/// The prefix of permissions in Cognito, which names scopes `RESOURCE_SERVER/NAME`.
const COGNITO_SCOPE_PREFIX: &str = "platbook/";

/// The conventions that an issuer follows for the audience and the permissions.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Provider {
    /// `aud` and `scope`, as in RFC 9068.
    #[default]
    Standard,
    /// Amazon Cognito, whose access tokens name the app client in `client_id` and may lack `aud`.
    Cognito,
    /// Microsoft Entra ID, which puts delegated permissions in `scp` and application permissions in
    /// `roles`.
    Entra,
}

/// The JWT header fields that affect validation.
#[derive(Debug, Deserialize)]
struct Head {
    alg: String,
    kid: Option<String>,
    crit: Option<IgnoredAny>,
    /// A key supplied by the token itself proves nothing, so such tokens are rejected.
    jwk: Option<IgnoredAny>,
    jku: Option<IgnoredAny>,
    x5u: Option<IgnoredAny>,
}

/// The claims of a token. A duplicate claim is an error.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Claims {
    #[serde(default)]
    pub(crate) iss: String,
    #[serde(default)]
    pub(crate) sub: String,
    #[serde(default)]
    aud: OneOrMany,
    exp: Option<f64>,
    nbf: Option<f64>,
    iat: Option<f64>,
    #[serde(default)]
    scope: OneOrMany,
    /// This and the following claims are read only for one provider. Other issuers may give them
    /// any type.
    #[serde(default)]
    client_id: Value,
    #[serde(default)]
    token_use: Value,
    #[serde(default)]
    scp: Value,
    #[serde(default)]
    roles: Value,
}

/// A string or a list of strings.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged, expecting = "expected a string or a list of strings")]
pub(super) enum OneOrMany {
    One(String),
    Many(Vec<String>),
}

impl Default for OneOrMany {
    fn default() -> OneOrMany {
        OneOrMany::Many(Vec::new())
    }
}

impl OneOrMany {
    pub(super) fn as_slice(&self) -> &[String] {
        match self {
            OneOrMany::One(one) => std::slice::from_ref(one),
            OneOrMany::Many(many) => many,
        }
    }
}

/// A token whose signature has not been verified yet.
#[derive(Debug)]
pub(crate) struct Unverified<'t> {
    token: &'t str,
    algorithm: Algorithm,
    /// The `kid` header field.
    pub(crate) key_id: Option<String>,
    /// The unverified `iss` claim.
    pub(crate) issuer: String,
}

/// The claims retained from a verified token.
#[derive(Clone, Debug, Default)]
pub(crate) struct Verified {
    pub(crate) issuer: String,
    pub(crate) subject: String,
    pub(crate) scope: Permissions,
    /// The expiry time in Unix seconds.
    pub(crate) ends: u64,
    /// The version of the issuer's keys.
    pub(crate) keys: u64,
    pub(crate) id: RevocationId,
}

/// Parses enough of a token to look up its key.
pub(crate) fn read(token: &str) -> Result<Unverified<'_>, Reason> {
    let parts: Vec<&str> = token.split('.').take(4).collect();
    let &[head, claims, _] = parts.as_slice() else { return Err(Reason::Malformed) };
    if token.len() > TOKEN_BYTES_MAX {
        return Err(Reason::Malformed);
    }
    let decode = |part| URL_SAFE_NO_PAD.decode(part).map_err(|_| Reason::Malformed);
    let head: Head = serde_json::from_slice(&decode(head)?).map_err(|_| Reason::Malformed)?;
    let claims: Claims = serde_json::from_slice(&decode(claims)?).map_err(|_| Reason::Malformed)?;
    if head.crit.is_some() {
        return Err(Reason::Malformed);
    }
    let algorithm: Algorithm = head.alg.parse().map_err(|_| Reason::Algorithm)?;
    if head.jwk.is_some() || head.jku.is_some() || head.x5u.is_some() {
        return Err(Reason::Key);
    }
    Ok(Unverified { token, algorithm, key_id: head.kid, issuer: claims.iss })
}

impl Unverified<'_> {
    /// Checks the signature.
    pub(crate) fn verify(&self, key: &Key) -> Result<Claims, Reason> {
        if key.algorithm.is_some_and(|only| only != KeyAlgorithm::from(self.algorithm)) {
            return Err(Reason::Algorithm);
        }
        // `Claims::check` validates the audience and the times, using this process's `Clock`.
        let mut validation = Validation::new(self.algorithm);
        validation.required_spec_claims.clear();
        validation.validate_exp = false;
        validation.validate_aud = false;
        let decoded = jsonwebtoken::decode::<Claims>(self.token, &key.key, &validation);
        decoded.map(|token| token.claims).map_err(|error| match error.kind() {
            ErrorKind::InvalidSignature => Reason::Signature,
            ErrorKind::InvalidAlgorithm | ErrorKind::UnsupportedAlgorithm => Reason::Algorithm,
            _ => Reason::Malformed,
        })
    }
}

impl Claims {
    /// Validates the time and audience claims. `now` is in Unix seconds.
    pub(crate) fn check(
        self,
        now: f64,
        audiences: &[String],
        provider: Provider,
    ) -> Result<Verified, Reason> {
        let Some(ends) = self.exp else { return Err(Reason::Lifetime) };
        if ends + SKEW_SECONDS <= now {
            return Err(Reason::Expired);
        }
        let is_early = |at: Option<f64>| at.is_some_and(|at| at > now + SKEW_SECONDS);
        if is_early(self.nbf) || is_early(self.iat) {
            return Err(Reason::Early);
        }
        let backdating = if provider == Provider::Entra { ENTRA_BACKDATING_SECONDS } else { 0.0 };
        if ends - self.iat.unwrap_or(now) > LIFETIME_SECONDS_MAX + backdating {
            return Err(Reason::Lifetime);
        }
        if !audiences.iter().any(|audience| self.is_for(audience, provider)) {
            return Err(Reason::Audience);
        }
        Ok(Verified {
            scope: self.permissions(provider),
            issuer: self.iss,
            subject: self.sub,
            ends: ends as u64,
            keys: 0,
            id: RevocationId::default(),
        })
    }

    fn is_for(&self, audience: &str, provider: Provider) -> bool {
        let named = self.aud.as_slice();
        let is_named = named.iter().any(|name| name == audience);
        match provider {
            Provider::Standard | Provider::Entra => is_named,
            // An ID token names the app client in `aud`, but is not meant for APIs. An access token
            // with `aud` is bound to that resource.
            Provider::Cognito => {
                self.token_use == "access"
                    && (is_named || (named.is_empty() && self.client_id == audience))
            }
        }
    }

    fn permissions(&self, provider: Provider) -> Permissions {
        let mut lists: Vec<&str> = self.scope.as_slice().iter().map(String::as_str).collect();
        if provider == Provider::Entra {
            let roles = self.roles.as_array().into_iter().flatten();
            lists.extend(roles.chain([&self.scp]).filter_map(Value::as_str));
        }
        let prefix =
            if provider == Provider::Cognito { COGNITO_SCOPE_PREFIX } else { SCOPE_PREFIX };
        Permissions::of_scope(lists, prefix)
    }
}

/// Returns whether a credential has expired, allowing for clock skew. Both times are in Unix
/// seconds.
pub(crate) fn has_expired(ends: u64, now: f64) -> bool {
    ends as f64 + SKEW_SECONDS <= now
}
