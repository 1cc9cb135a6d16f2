//! The base URL and credentials of a service.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Method, Request, Uri, header, request};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::error::{Error, ErrorKind};
use crate::secret::{has_valid_port, redact};

/// All characters except the unreserved ones of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Percent-encodes `text` for use as one path segment or query value.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// The base URL of a service. `Display` and `Debug` omit the credentials.
#[derive(Clone)]
pub struct Endpoint {
    base: String,
    /// `USER:PASSWORD` exactly as it appeared in the URL.
    user_info: Option<String>,
}

impl Endpoint {
    /// Parses `http[s]://[USER:PASSWORD@]HOST[:PORT][/PREFIX]`.
    ///
    /// The credentials are percent-decoded and sent with Basic authentication. They extend to the
    /// last `@`, so `%` is the only character that a password has to escape.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::Invalid`] if `url` has any other form.
    pub fn parse(url: &str) -> Result<Endpoint, Error> {
        let invalid = || {
            let expected = "expected http://HOST[:PORT] or https://HOST[:PORT]";
            Error::new(ErrorKind::Invalid, format!("invalid URL `{}`: {expected}", redact(url)))
        };
        let (scheme, rest) = url.trim_end_matches('/').split_once("://").ok_or_else(invalid)?;
        let (user_info, location) = match rest.rsplit_once('@') {
            Some((user_info, location)) => (Some(user_info.to_string()), location),
            None => (None, rest),
        };
        let base = format!("{scheme}://{location}");
        let uri: Uri = base.parse().map_err(|_| invalid())?;
        let is_valid = matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.host().is_some_and(|host| !host.is_empty())
            && has_valid_port(location)
            && !location.contains(['?', '#']);
        if is_valid { Ok(Endpoint { base, user_info }) } else { Err(invalid()) }
    }

    /// Starts a request for `path`, which begins with `/` and may include a query.
    pub fn request(&self, method: Method, path: &str) -> request::Builder {
        let request = Request::builder().method(method).uri(format!("{}{path}", self.base));
        let Some(user_info) = &self.user_info else { return request };
        let mut credentials: Vec<u8> = percent_decode_str(user_info).collect();
        if !user_info.contains(':') {
            credentials.push(b':');
        }
        let value = format!("Basic {}", STANDARD.encode(credentials));
        let mut value = HeaderValue::try_from(value).expect("Base64 is a valid header value");
        value.set_sensitive(true);
        request.header(header::AUTHORIZATION, value)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.base)
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Endpoint").field(&self.base).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credentials(endpoint: &Endpoint) -> String {
        let request = endpoint.request(Method::GET, "/a").body(()).unwrap();
        assert_eq!(request.uri(), "http://host:1/prefix/a");
        let printed = format!("{endpoint} {endpoint:?} {request:?}");
        assert!(!printed.contains("admin") && !printed.contains("Basic"), "{printed}");
        let value = request.headers()[header::AUTHORIZATION].to_str().unwrap();
        String::from_utf8(STANDARD.decode(&value["Basic ".len()..]).unwrap()).unwrap()
    }

    #[test]
    fn credentials_are_decoded_and_never_printed() {
        let encoded = Endpoint::parse("http://admin:a%2Fb@host:1/prefix/").unwrap();
        assert_eq!(credentials(&encoded), "admin:a/b");
        let plain = Endpoint::parse("http://admin:a/@#?%@host:1/prefix").unwrap();
        assert_eq!(credentials(&plain), "admin:a/@#?%");
    }

    #[test]
    fn invalid_urls_are_rejected_without_their_credentials() {
        let urls = ["ftp://a:secret@h", "a:secret@h", "http://a:secret", "http://a:secret@"];
        for url in urls.into_iter().chain(["http://a:secret@h h", "http://h?key=secret", ""]) {
            let error = Endpoint::parse(url).unwrap_err();
            assert!(!format!("{error} {error:?}").contains("secret"), "{error}");
        }
    }
}
