//! The sign-in flags and their validation.

use std::fmt;

use anyhow::{Context, ensure};
use http::Uri;
use platbook_protocol::loopback::is_loopback;

use super::SignIn;
use super::cookie::{Signer, random};
use super::oidc::Provider;

const KEY_BYTES_MIN: usize = 32;

#[derive(clap::Args)]
pub(crate) struct SignInArgs {
    /// Give each visitor who signs in by email an account; without --members, anyone can browse
    #[arg(long, env = "PLATBOOK_CONSOLE_SIGN_IN")]
    sign_in: bool,
    /// URL at which browsers reach the console, for sign-in [default: the loopback address]
    #[arg(long, value_name = "URL", env = "PLATBOOK_CONSOLE_PUBLIC_URL")]
    public_url: Option<String>,
    /// Secret of at least 32 characters that signs sessions; the same on every replica
    #[arg(long, value_name = "SECRET", env = "PLATBOOK_CONSOLE_SESSION_KEY")]
    #[arg(hide_env_values = true, hide_default_value = true)]
    session_key: Option<String>,
    /// Grant `operate` to the user who signs in with this verified address; repeatable
    #[arg(long, value_name = "EMAIL", env = "PLATBOOK_CONSOLE_ADMINISTRATOR")]
    #[arg(value_delimiter = ',')]
    administrator: Vec<String>,
    /// A proxy provides HTTPS; rate-limit sign-in emails by the last address in X-Forwarded-For
    #[arg(long, env = "PLATBOOK_CONSOLE_BEHIND_PROXY")]
    behind_proxy: bool,
    /// Sign in through this OpenID Connect provider; add --sign-in to offer email links too
    #[arg(long, value_name = "URL", env = "PLATBOOK_CONSOLE_OIDC_ISSUER")]
    oidc_issuer: Option<String>,
    /// Client ID at the OpenID Connect provider
    #[arg(long, value_name = "ID", env = "PLATBOOK_CONSOLE_OIDC_CLIENT_ID")]
    #[arg(default_value = "platbook")]
    oidc_client_id: String,
    /// Client secret at the OpenID Connect provider; omit it for a public client
    #[arg(long, value_name = "SECRET", env = "PLATBOOK_CONSOLE_OIDC_CLIENT_SECRET")]
    #[arg(hide_env_values = true, hide_default_value = true)]
    oidc_client_secret: Option<String>,
}

impl fmt::Debug for SignInArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SignInArgs").field("sign_in", &self.sign_in).finish_non_exhaustive()
    }
}

impl SignInArgs {
    /// Turns on email links if sign-in is required and there is no provider.
    pub(crate) fn required(mut self, is_required: bool) -> SignInArgs {
        self.sign_in |= is_required && self.oidc_issuer.is_none();
        self
    }

    /// Returns `None` if sign-in is off.
    pub(crate) fn open(self, listener_url: &str) -> anyhow::Result<Option<SignIn>> {
        if !self.sign_in && self.oidc_issuer.is_none() {
            ensure!(self.administrator.is_empty(), "--administrator requires --sign-in");
            return Ok(None);
        }
        let is_local =
            |url: &str| url.parse::<Uri>().is_ok_and(|u| u.host().is_some_and(is_loopback));
        let url = self.public_url.as_deref().or(is_local(listener_url).then_some(listener_url));
        let url =
            url.context("sign-in requires --public-url unless --listen is a loopback address")?;
        let origin = origin(url).context("invalid --public-url")?;
        let key = self.session_key.or_else(|| is_local(&origin).then(random)).unwrap_or_default();
        ensure!(
            key.trim().len() >= KEY_BYTES_MIN,
            "sign-in requires a --session-key of at least {KEY_BYTES_MIN} characters: \
             generate one with `openssl rand -hex 32`"
        );
        let provider = self.oidc_issuer.map(|issuer| {
            secure_url(&issuer).context("invalid --oidc-issuer")?;
            anyhow::Ok(Provider::new(issuer, self.oidc_client_id, self.oidc_client_secret, &origin))
        });
        Ok(Some(SignIn {
            cookies: Signer::new(key.trim(), origin.starts_with("https:")),
            provider: provider.transpose()?,
            origin,
            sends_links: self.sign_in,
            administrators: self.administrator,
            is_behind_proxy: self.behind_proxy,
        }))
    }
}

/// Parses a URL to which credentials may be sent.
pub(super) fn secure_url(url: &str) -> anyhow::Result<Uri> {
    let uri: Uri = url.parse().with_context(|| format!("`{url}` is not a URL"))?;
    let is_local = uri.scheme_str() == Some("http") && uri.host().is_some_and(is_loopback);
    ensure!(uri.scheme_str() == Some("https") || is_local, "`{url}` must start with https://");
    Ok(uri)
}

/// Formats a URL as browsers do in the `Origin` header.
pub(crate) fn origin(url: &str) -> anyhow::Result<String> {
    let uri = secure_url(url)?;
    ensure!(uri.path() == "/" && !url.contains(['?', '#', '@']), "`{url}` must not have a path");
    let default_port = if uri.scheme_str() == Some("https") { ":443" } else { ":80" };
    Ok(url.trim_end_matches('/').trim_end_matches(default_port).to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command, FromArgMatches};

    use super::*;

    #[test]
    fn a_public_console_needs_https_and_a_shared_key() {
        let open = |flags: &str| {
            let command = SignInArgs::augment_args(Command::new("console").no_binary_name(true));
            let args = SignInArgs::from_arg_matches(&command.get_matches_from(flags.split(' ')));
            args.unwrap().open("https://[::]:8083").map(|sign_in| sign_in.unwrap().origin)
        };
        for (flags, cause) in [
            ("--administrator=a@example.com", "--sign-in"),
            ("--sign-in", "--public-url"),
            ("--sign-in --public-url=http://homes.example", "https://"),
            ("--sign-in --public-url=https://homes.example/app", "path"),
            ("--sign-in --public-url=https://homes.example", "--session-key"),
            ("--oidc-issuer=http://id.example --public-url=http://localhost", "--oidc-issuer"),
        ] {
            assert!(format!("{:#}", open(flags).unwrap_err()).contains(cause), "{flags}");
        }
        let flags = "--sign-in --public-url=https://Homes.example:443/ --session-key=";
        assert_eq!(open(&format!("{flags}{}", random())).unwrap(), "https://homes.example");
    }
}
