//! Keeps the credentials in a URL out of messages.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

const MASK: &str = "***";

/// Masks the user name, password, query and fragment of a URL of any scheme.
///
/// Malformed URLs are the ones most likely to be printed, so this function does not use a URL
/// parser. It accepts any text and masks every part that might be a credential.
///
/// ```
/// assert_eq!(platbook_http::redact("smtps://me:p/w@relay:465"), "smtps://***@relay:465");
/// ```
pub fn redact(url: &str) -> String {
    let is_scheme = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || c == '+');
    let (scheme, rest) = match url.find("://") {
        Some(end) if is_scheme(&url[..end]) => url.split_at(end + 3),
        _ => ("", url),
    };
    // Text without a scheme may be a `key=value` connection string.
    let parameters = rest.find(|c| c == '?' || c == '#' || (c == '=' && scheme.is_empty()));
    let (rest, parameters) = rest.split_at(parameters.unwrap_or(rest.len()));
    let (user, location) = match rest.rsplit_once('@') {
        Some((_, location)) => (format!("{MASK}@"), location),
        None => (String::new(), rest),
    };
    // An `@` among the parameters may end a password, and so may a port that is not a number.
    if parameters.contains('@') || !has_valid_port(location) {
        return format!("{scheme}{MASK}");
    }
    let parameters = parameters.get(..1).map(|start| format!("{start}{MASK}")).unwrap_or_default();
    format!("{scheme}{user}{location}{parameters}")
}

/// Returns whether the port in `host[:port][/path]` is absent or a valid number.
pub(crate) fn has_valid_port(location: &str) -> bool {
    let authority = location.split('/').next().unwrap_or_default();
    let after_ipv6 = authority.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    let authority = after_ipv6.map_or(authority, |(_, rest)| rest);
    authority.split_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_ok())
}

/// An unparsed URL whose `Display` and `Debug` output is [redacted](redact).
///
/// Use it as the type of a command-line flag, together with `hide_env_values = true`. Parsing never
/// fails, because clap quotes every value that it rejects. Validate the URL when it is used.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretUrl(String);

impl SecretUrl {
    /// Returns the URL including its credentials.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl FromStr for SecretUrl {
    type Err = Infallible;

    fn from_str(url: &str) -> Result<SecretUrl, Infallible> {
        Ok(SecretUrl(url.to_string()))
    }
}

impl fmt::Display for SecretUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&redact(&self.0))
    }
}

impl fmt::Debug for SecretUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", redact(&self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_without_credentials_are_unchanged() {
        for url in ["http://host:9200/a=b", "https://[::1]:1", "s3://b/p", "host:1", "é", ""] {
            assert_eq!(redact(url), url);
        }
    }

    #[test]
    fn credentials_are_masked_in_valid_and_malformed_urls() {
        for (url, expected) in [
            ("http://me:secret@host/a", "http://***@host/a"),
            ("http://secret@host", "http://***@host"),
            ("http://me:se/c@r=et@host", "http://***@host"),
            ("http://me:sec?ret@host", "http://***"),
            ("http://me:sec#ret@host", "http://***"),
            ("http://me:secret", "http://***"),
            ("http:/me:secret@host", "***@host"),
            ("me:sec://ret@host", "***@host"),
            ("postgres://host/db?password=secret", "postgres://host/db?***"),
            ("postgres://host/db?password=sec@ret", "postgres://***"),
            ("host=db password=secret", "host=***"),
        ] {
            let url: SecretUrl = url.parse().unwrap();
            assert_eq!(url.to_string(), expected);
            assert_eq!(format!("{url:?}"), format!("{expected:?}"));
        }
    }
}
