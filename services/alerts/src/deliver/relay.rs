//! Parses the `--smtp` URL.
//!
//! The URL may contain a password, and in a malformed URL the password cannot be located reliably.
//! Errors and `Debug` output therefore never include any part of it.

use std::ffi::OsStr;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use mail_send::Credentials;
use percent_encoding::percent_decode_str;
use url::{Host, Url};

use crate::users::address::is_loopback;

const SMTP_PORT: u16 = 25;
const SUBMISSION_PORT: u16 = 587;
const SUBMISSIONS_PORT: u16 = 465;

/// The destination of outgoing email.
#[derive(Clone, PartialEq, Eq)]
pub enum Relay {
    /// An SMTP server: `smtp://HOST` (STARTTLS) or `smtps://HOST` (implicit TLS), each with
    /// optional `USER:PASSWORD@` and `:PORT`. `smtp://` is unencrypted for a loopback host without
    /// `?tls=required`, and with `?tls=none`.
    Smtp(String),
    /// A local maildir: `maildir:PATH`.
    Maildir(PathBuf),
}

/// An invalid relay URL. The message does not repeat the URL.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0}; expected smtp://[USER:PASSWORD@]HOST[:PORT][?tls=required|none], \
     smtps://[USER:PASSWORD@]HOST[:PORT] or maildir:PATH"
)]
pub struct BadRelay(&'static str);

impl fmt::Debug for Relay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Relay::Smtp(_) => f.debug_tuple("Smtp").finish_non_exhaustive(),
            Relay::Maildir(path) => f.debug_tuple("Maildir").field(path).finish(),
        }
    }
}

impl FromStr for Relay {
    type Err = BadRelay;

    fn from_str(text: &str) -> Result<Relay, BadRelay> {
        match text.strip_prefix("maildir:") {
            Some("") => Err(BadRelay("the maildir path is empty")),
            Some(path) => Ok(Relay::Maildir(path.into())),
            None => text.parse::<Endpoint>().map(|_| Relay::Smtp(text.to_string())),
        }
    }
}

/// Parses a [`Relay`] flag. Unlike clap's default parser, it does not echo an invalid value.
#[derive(Clone)]
pub(crate) struct RelayParser;

impl TypedValueParser for RelayParser {
    type Value = Relay;

    fn parse_ref(
        &self,
        command: &clap::Command,
        _: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<Relay, clap::Error> {
        let text = value.to_str().ok_or(BadRelay("the URL is not valid UTF-8"));
        text.and_then(str::parse).map_err(|error| {
            let message = format!("invalid value for --smtp: {error}\n");
            clap::Error::raw(ErrorKind::ValueValidation, message).with_cmd(command)
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encryption {
    None,
    StartTls,
    Implicit,
}

/// A parsed SMTP URL.
pub(super) struct Endpoint {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) encryption: Encryption,
    pub(super) credentials: Option<Credentials<String>>,
    /// The name sent with `EHLO`, taken from the URL's path.
    client_id: Option<String>,
}

impl Endpoint {
    /// Returns the name to send with `EHLO`. It defaults to the sender's domain, because some
    /// relays reject a loopback address, and a container's host name is not fully qualified.
    pub(super) fn client_name(&self, sender_domain: &str) -> String {
        match (&self.client_id, Host::parse(sender_domain)) {
            (Some(name), _) => name.clone(),
            (None, Ok(Host::Domain(ascii))) if ascii.contains('.') => ascii,
            // Strict relays accept an address literal, but no unqualified name.
            (None, _) => "[127.0.0.1]".to_string(),
        }
    }
}

impl FromStr for Endpoint {
    type Err = BadRelay;

    fn from_str(text: &str) -> Result<Endpoint, BadRelay> {
        let Some((scheme @ ("smtp" | "smtps"), rest)) = text.split_once("://") else {
            return Err(BadRelay("unsupported URL scheme"));
        };
        // Generated passwords often contain `/`. A URL parser would end the host there and take
        // the user name for it, so the credentials are split off first.
        let (login, server) = rest.rsplit_once('@').unwrap_or(("", rest));
        let credentials = match login.split_once(':') {
            None | Some((_, "")) => None,
            Some((user, password)) => Some(Credentials::new(decode(user)?, decode(password)?)),
        };
        let url = Url::parse(&format!("{scheme}://{server}"))
            .map_err(|_| BadRelay("invalid host or port"))?;
        let host = url.host_str().ok_or(BadRelay("the host is missing"))?;
        let host = host.trim_matches(['[', ']']);
        let is_remote = !is_loopback(host);
        let tls = url.query_pairs().find(|(name, _)| name.ends_with("tls"));
        let tls = tls.as_ref().map(|(name, value)| (&**name, &**value));
        let (encryption, default_port) = match (scheme, tls) {
            // Whoever can read a sign-in link on its way can use it.
            ("smtp", None) if is_remote => (Encryption::StartTls, SMTP_PORT),
            ("smtp", Some(("tls", "none"))) if is_remote && credentials.is_some() => {
                return Err(BadRelay("a password for a remote relay requires TLS"));
            }
            ("smtp", None | Some(("tls", "none"))) => (Encryption::None, SMTP_PORT),
            ("smtp", Some(("tls", "required"))) => (Encryption::StartTls, SUBMISSION_PORT),
            (_, None | Some(("tls", "required"))) => (Encryption::Implicit, SUBMISSIONS_PORT),
            _ => return Err(BadRelay("unsupported TLS option")),
        };
        let client_id = Some(url.path().trim_matches('/')).filter(|name| !name.is_empty());
        Ok(Endpoint {
            host: host.to_string(),
            port: url.port().unwrap_or(default_port),
            encryption,
            credentials,
            client_id: client_id.map(str::to_string),
        })
    }
}

fn decode(text: &str) -> Result<String, BadRelay> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(String::from).map_err(|_| BadRelay("invalid credentials (write `%` as `%25`)"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_selects_encryption_and_port() {
        for (url, expected) in [
            ("smtp://relay", ("relay", 25, Encryption::StartTls)),
            ("smtp://10.0.0.1", ("10.0.0.1", 25, Encryption::StartTls)),
            ("smtp://localhost.example", ("localhost.example", 25, Encryption::StartTls)),
            ("smtp://relay?tls=none", ("relay", 25, Encryption::None)),
            ("smtp://127.0.0.1", ("127.0.0.1", 25, Encryption::None)),
            ("smtp://[::1]:2525/client.example", ("::1", 2525, Encryption::None)),
            ("smtp://a:b@relay?tls=required", ("relay", 587, Encryption::StartTls)),
            ("smtp://a:b@relay", ("relay", 25, Encryption::StartTls)),
            ("smtp://a:b@192.0.2.1:587", ("192.0.2.1", 587, Encryption::StartTls)),
            ("smtp://a:b@localhost", ("localhost", 25, Encryption::None)),
            ("smtps://a:b@relay", ("relay", 465, Encryption::Implicit)),
        ] {
            let endpoint: Endpoint = url.parse().unwrap();
            assert_eq!((endpoint.host.as_str(), endpoint.port, endpoint.encryption), expected);
        }
        assert_eq!("maildir:/mail".parse::<Relay>().unwrap(), Relay::Maildir("/mail".into()));
    }

    #[test]
    fn the_greeting_names_the_path_or_else_the_domain_of_the_sender() {
        for (url, domain, expected) in [
            ("smtp://relay", "example.com", "example.com"),
            ("smtp://relay", "bücher.example", "xn--bcher-kva.example"),
            ("smtp://relay", "localhost", "[127.0.0.1]"),
            ("smtp://relay/mail.example.org?tls=required", "example.com", "mail.example.org"),
        ] {
            assert_eq!(url.parse::<Endpoint>().unwrap().client_name(domain), expected);
        }
    }

    #[test]
    fn credentials_may_be_literal_or_percent_encoded() {
        for login in ["a@b.c:12/x+y?tls=#:@", "a%40b.c:12%2Fx%2By%3Ftls%3D%23%3A%40"] {
            let endpoint: Endpoint = format!("smtps://{login}@relay").parse().unwrap();
            let expected = Credentials::new("a@b.c".to_string(), "12/x+y?tls=#:@".to_string());
            assert!(endpoint.host == "relay" && endpoint.credentials == Some(expected), "{login}");
        }
    }

    #[test]
    fn errors_and_debug_output_omit_the_password() {
        for url in [
            "maildir:",
            "a:hunter2@relay",
            "http://a:hunter2@relay",
            "smtp://a:hunter2",
            "smtp://a:hunter2@",
            "smtp://a:hunter2%ff@relay",
            "smtp://a:hunter2@relay:99999",
            "smtp://a:hunter2@relay?tls=opportunistic",
            "smtp://a:hunter2@relay?tls=none",
            "smtps://a:hunter2@relay?tls=none",
            "smtp://a:hunter2@relay?starttls=true",
        ] {
            let error = url.parse::<Relay>().expect_err(url);
            assert!(!format!("{error} {error:?}").contains("hunter2"), "{url}");
        }
        let relay: Relay = "smtps://a:hunter2@relay".parse().unwrap();
        assert!(!format!("{relay:?}").contains("hunter2"));
    }
}
