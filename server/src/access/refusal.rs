//! Denial reasons, with their HTTP responses and metrics.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, Response};
use http_body_util::Full;
use platbook_protocol::problem::{Code, Problem};

use super::permission::{Grant, Permission};
use crate::metrics::{Counter, Page};
use crate::status::FullResponse;

macro_rules! reasons {
    ($($name:ident = $text:literal, $code:ident, $detail:literal;)*) => {
        /// The reason for denying a request.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Reason {
            $($name,)*
        }

        impl Reason {
            const ALL: &[Reason] = &[$(Reason::$name,)*];

            /// Returns the name used in responses, metrics and the audit log.
            pub(crate) const fn as_str(self) -> &'static str {
                match self { $(Reason::$name => $text,)* }
            }

            const fn code(self) -> Code {
                match self { $(Reason::$name => Code::$code,)* }
            }

            /// Returns the default error message.
            const fn detail(self) -> &'static str {
                match self { $(Reason::$name => $detail,)* }
            }
        }
    };
}

reasons! {
    Missing = "missing", Unauthorized, "send `Authorization: Bearer TOKEN` or a client certificate";
    Malformed = "malformed", Unauthorized, "the credentials are not one well-formed JWT";
    Algorithm = "algorithm", Unauthorized, "the token's algorithm is not accepted for its key";
    Key = "key", Unauthorized, "the token's issuer has no such key, or the key is too short";
    Signature = "signature", Unauthorized, "the token's signature is invalid";
    Expired = "expired", Unauthorized, "the token has expired";
    Early = "early", Unauthorized, "the token is not valid yet; check both clocks";
    Lifetime = "lifetime", Unauthorized, "the token must expire within 24 hours of being issued";
    Audience = "audience", Unauthorized, "the token's audience does not include this service";
    Issuer = "issuer", Unauthorized, "the token's issuer is not in the access file";
    Revoked = "revoked", Unauthorized, "these credentials are revoked";
    Forbidden = "forbidden", Forbidden, "these credentials do not allow this request";
    Page = "page", Forbidden, "cross-site browser requests are not allowed";
    Rate = "rate", Overloaded, "the rate limit in the access file was exceeded; retry later";
    Busy = "busy", Overloaded, "too many new tokens to verify; retry later";
    NoKeys = "no_keys", NotReady, "the keys of the token's issuer cannot be fetched";
    TlsRequired = "tls_required", TlsRequired, "this port requires TLS; use https";
}

/// A refused request.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) reason: Reason,
    detail: Option<String>,
}

impl From<Reason> for Refusal {
    fn from(reason: Reason) -> Refusal {
        Refusal { reason, detail: None }
    }
}

impl Refusal {
    /// Creates a denial with a custom error message.
    pub(crate) fn new(reason: Reason, detail: String) -> Refusal {
        Refusal { reason, detail: Some(detail) }
    }

    /// Creates a denial that names the least permission that would admit the request.
    pub(crate) fn lacking(permission: Permission) -> Refusal {
        let least = if permission == Permission::Write { Grant::Ingest } else { permission.into() };
        let detail = format!(
            "these credentials do not allow this request: it requires the `{}` permission",
            least.as_str()
        );
        Refusal::new(Reason::Forbidden, detail)
    }

    /// Returns the human-readable error message.
    pub(crate) fn detail(&self) -> &str {
        self.detail.as_deref().unwrap_or(self.reason.detail())
    }

    pub(crate) fn into_response(self) -> FullResponse {
        let code = self.reason.code();
        let mut problem = Problem::new(code, self.detail()).to_value();
        if code == Code::Unauthorized {
            problem["reason"] = self.reason.as_str().into();
        }
        let mut response = Response::builder()
            .status(code.status())
            .header(CONTENT_TYPE, Problem::MEDIA_TYPE)
            .body(Full::new(Bytes::from(problem.to_string())))
            .expect("status and header are valid");
        let headers = response.headers_mut();
        match code {
            Code::Unauthorized => {
                let challenge = match self.reason {
                    Reason::Missing => "Bearer realm=\"platbook\"",
                    _ => "Bearer realm=\"platbook\", error=\"invalid_token\"",
                };
                headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
            }
            Code::Overloaded | Code::NotReady => {
                headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
            }
            _ => {}
        }
        response
    }
}

/// Refused requests, by reason.
#[derive(Debug)]
pub(crate) struct Refusals(Vec<Counter>);

impl Default for Refusals {
    fn default() -> Refusals {
        Refusals(Reason::ALL.iter().map(|_| Counter::default()).collect())
    }
}

impl Refusals {
    pub(crate) fn count(&self, reason: Reason) {
        self.0[reason as usize].add(1);
    }

    pub(crate) fn write(&self, page: &mut Page) {
        for (reason, count) in Reason::ALL.iter().zip(&self.0) {
            let labels = [("reason", reason.as_str())];
            page.put_labelled("platbook_access_refused_total", &labels, count);
        }
    }
}
