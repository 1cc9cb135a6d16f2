//! Cookies that contain an HS256 JWT. Every replica with the same key accepts them.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use http::{HeaderMap, header};
use ring::hmac;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The header is signed but never interpreted, so a token cannot choose its algorithm.
const HEADER: &str = r#"{"alg":"HS256","typ":"JWT"}"#;

/// The content of one kind of cookie.
pub(super) trait Cookie: Serialize + DeserializeOwned {
    /// The cookie's name and the token's audience.
    const NAME: &'static str;
    const LIFETIME_SECONDS: u64;
}

#[derive(Deserialize, Serialize)]
struct Claims<T> {
    aud: String,
    exp: u64,
    #[serde(flatten)]
    content: T,
}

/// Issues and verifies cookies. Times are in Unix seconds.
pub(super) struct Signer {
    key: hmac::Key,
    is_https: bool,
}

impl Signer {
    pub(super) fn new(secret: &str, is_https: bool) -> Signer {
        Signer { key: hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), is_https }
    }

    /// Browsers do not let a sibling subdomain set a cookie with the `__Host-` prefix.
    fn prefix<T: Cookie>(&self) -> String {
        format!("{}{}=", if self.is_https { "__Host-" } else { "" }, T::NAME)
    }

    fn header<T: Cookie>(&self, value: &str, seconds: u64) -> String {
        let prefix = self.prefix::<T>();
        let secure = if self.is_https { "; Secure" } else { "" };
        format!("{prefix}{value}; Max-Age={seconds}; Path=/; HttpOnly; SameSite=Lax{secure}")
    }

    /// Returns the value of a `Set-Cookie` header.
    pub(super) fn issue<T: Cookie>(&self, content: &T, now: u64) -> String {
        let claims = Claims { aud: T::NAME.to_string(), exp: now + T::LIFETIME_SECONDS, content };
        let claims = serde_json::to_vec(&claims).expect("claims are a JSON object");
        let message = format!("{}.{}", BASE64.encode(HEADER), BASE64.encode(claims));
        let signature = BASE64.encode(hmac::sign(&self.key, message.as_bytes()));
        self.header::<T>(&format!("{message}.{signature}"), T::LIFETIME_SECONDS)
    }

    pub(super) fn clear<T: Cookie>(&self) -> String {
        self.header::<T>("", 0)
    }

    pub(super) fn read<T: Cookie>(&self, headers: &HeaderMap, now: u64) -> Option<T> {
        let prefix = self.prefix::<T>();
        // Cookies of other applications on the same host need not be ASCII.
        let lines = headers.get_all(header::COOKIE).iter();
        lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';')).find_map(|cookie| {
            self.verify(str::from_utf8(cookie).ok()?.trim().strip_prefix(&prefix)?, now)
        })
    }

    fn verify<T: Cookie>(&self, token: &str, now: u64) -> Option<T> {
        let (message, signature) = token.rsplit_once('.')?;
        hmac::verify(&self.key, message.as_bytes(), &BASE64.decode(signature).ok()?).ok()?;
        let claims: Claims<T> = decode(message.split_once('.')?.1)?;
        (claims.aud == T::NAME && now < claims.exp).then_some(claims.content)
    }
}

/// Decodes the header or the claims of a JWT.
pub(super) fn decode<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&BASE64.decode(part).ok()?).ok()
}

/// Returns 256 random bits as URL-safe text.
pub(super) fn random() -> String {
    BASE64.encode(rand::random::<[u8; 32]>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::Session;

    #[test]
    fn only_an_unmodified_unexpired_cookie_with_the_same_key_is_accepted() {
        let session =
            Session { sub: "ada".into(), email: None, generation: "1".into(), jti: "2".into() };
        let issued = Signer::new("key", true).issue(&session, 0);
        assert!(
            issued.starts_with("__Host-") && issued.ends_with("HttpOnly; SameSite=Lax; Secure")
        );
        let cookie = issued.split(';').next().unwrap();
        let accepts = |key, cookie: &str, now| {
            let line = format!("other=é; {cookie}").into_bytes().try_into().unwrap();
            let headers = HeaderMap::from_iter([(header::COOKIE, line)]);
            Signer::new(key, true).read::<Session>(&headers, now).is_some()
        };
        assert!(accepts("key", cookie, 1));
        assert!(!accepts("other", cookie, 1) && !accepts("key", cookie, Session::LIFETIME_SECONDS));
        for at in 0..cookie.len() {
            let other = if &cookie[at..=at] == "A" { "B" } else { "A" };
            let changed = format!("{}{other}{}", &cookie[..at], &cookie[at + 1..]);
            assert!(!accepts("key", &changed, 1) && !accepts("key", &cookie[..at], 1), "{at}");
        }
    }
}
