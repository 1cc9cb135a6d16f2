//! The provider's credentials, which are never displayed.

use std::convert::Infallible;
use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use http::{Method, Request, header};
use platbook_http::{Endpoint, SecretUrl, encode};
use serde::Deserialize;
use tokio::time::Instant;

use super::url::{Origin, service_url};
use crate::settings::Settings;

const MASK: &str = "***";
/// Masking a shorter secret would damage unrelated text.
const MASKED_BYTES_MIN: usize = 6;

/// A flag's value that `Debug` does not show. Parsing never fails, because clap quotes what it
/// rejects.
#[derive(Clone)]
pub(crate) struct Secret(String);

impl FromStr for Secret {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Secret, Infallible> {
        Ok(Secret(text.to_string()))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(MASK)
    }
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CredentialArgs {
    /// The provider's bearer token. Set the variable or the configuration key; the flag is refused,
    /// because other users can see it in the process list
    #[arg(long, value_name = "TOKEN", env = "PLATBOOK_PULL_TOKEN", allow_hyphen_values = true)]
    #[arg(hide_env_values = true, hide_default_value = true)]
    token: Option<Secret>,
    /// File containing the provider's bearer token; read again for every page
    #[arg(long, value_name = "FILE", env = "PLATBOOK_PULL_TOKEN_FILE")]
    token_file: Option<PathBuf>,
    /// OAuth client ID
    #[arg(long, value_name = "ID", env = "PLATBOOK_PULL_CLIENT_ID")]
    #[arg(hide_env_values = true, hide_default_value = true)]
    pub(crate) client_id: Option<String>,
    /// OAuth client secret. Set the variable or the configuration key; the flag is refused
    #[arg(long, value_name = "SECRET", env = "PLATBOOK_PULL_CLIENT_SECRET")]
    #[arg(hide_env_values = true, hide_default_value = true, allow_hyphen_values = true)]
    client_secret: Option<Secret>,
    /// File containing the OAuth client secret
    #[arg(long, value_name = "FILE", env = "PLATBOOK_PULL_CLIENT_SECRET_FILE")]
    client_secret_file: Option<PathBuf>,
    /// OAuth token endpoint [default: the preset's]
    #[arg(long, value_name = "URL", env = "PLATBOOK_PULL_TOKEN_URL")]
    #[arg(hide_env_values = true, hide_default_value = true)]
    token_url: Option<SecretUrl>,
    /// OAuth scope [default: the preset's]
    #[arg(long, value_name = "SCOPE", env = "PLATBOOK_PULL_SCOPE")]
    scope: Option<String>,
}

struct OAuth {
    url: String,
    client_id: String,
    scope: Option<String>,
    /// When the current token must be replaced.
    renew_at: Option<Instant>,
}

pub(super) struct Credentials {
    args: CredentialArgs,
    oauth: Option<OAuth>,
    token: Option<String>,
    /// The client secret and the recent tokens, in the forms in which a server may repeat them.
    secrets: Vec<String>,
}

/// Fails if a command line has a secret, which `ps` would show for as long as the process runs.
pub(crate) fn refuse_visible_secrets(words: impl Iterator<Item = OsString>) -> Result<()> {
    for word in words {
        let word = word.to_string_lossy();
        let flag = word.split('=').next().unwrap_or_default();
        let variable = match flag {
            "--token" => "PLATBOOK_PULL_TOKEN",
            "--client-secret" => "PLATBOOK_PULL_CLIENT_SECRET",
            _ => continue,
        };
        bail!(
            "other users can see {flag} in the process list; set {variable}, or pass {flag}-file"
        );
    }
    Ok(())
}

/// Reads a secret from its file or flag.
fn read(value: Option<&Secret>, file: Option<&PathBuf>, flag: &str) -> Result<Option<String>> {
    // The path is not shown, because it may be the secret in the wrong flag.
    let text = file.map(std::fs::read_to_string).transpose();
    let text = text.with_context(|| format!("cannot read {flag}-file"))?;
    let Some(text) = text.or(value.map(|secret| secret.0.clone())) else { return Ok(None) };
    let (text, _) = encoding_rs::UTF_8.decode_with_bom_removal(text.as_bytes());
    let text = text.trim();
    ensure!(!text.is_empty() && !text.contains(char::is_control), "{flag} must be one line");
    Ok(Some(text.strip_prefix("Bearer ").unwrap_or(text).to_string()))
}

impl Credentials {
    pub(super) fn new(args: &CredentialArgs, settings: &Settings) -> Result<Credentials> {
        let mut credentials =
            Credentials { args: args.clone(), oauth: None, token: None, secrets: Vec::new() };
        credentials.read_token()?;
        let has_token = credentials.token.is_some();
        let has_secret = credentials.client_secret()?.is_some();
        let preset = settings.preset.oauth;
        match &args.client_id {
            Some(client_id) => {
                ensure!(!has_token, "pass either a token or client credentials, not both");
                ensure!(has_secret, "--client-id needs PLATBOOK_PULL_CLIENT_SECRET");
                let root = settings.url.trim_end_matches("/odata");
                let url = args.token_url.as_ref().map(|url| url.expose().to_string());
                let url = url.or(preset.map(|(path, _)| format!("{root}{path}")));
                credentials.oauth = Some(OAuth {
                    url: service_url(&url.context("--client-id needs --token-url")?)
                        .context("invalid --token-url")?,
                    client_id: client_id.clone(),
                    scope: args.scope.clone().or(preset.map(|(_, scope)| scope.to_string())),
                    renew_at: None,
                });
            }
            None if has_secret => bail!("a client secret needs PLATBOOK_PULL_CLIENT_ID"),
            None if has_token || settings.preset.url.is_none() => {}
            None if preset.is_some() => {
                bail!("set PLATBOOK_PULL_CLIENT_ID and PLATBOOK_PULL_CLIENT_SECRET")
            }
            None => bail!("set PLATBOOK_PULL_TOKEN, or pass --token-file"),
        }
        Ok(credentials)
    }

    /// Reads the token again, and returns a hash of the identity by which the provider counts
    /// requests. The hash is stored, so it must not help to find the token.
    pub(super) fn reload(&mut self, origin: &Origin) -> Result<String> {
        if self.oauth.is_none() {
            self.read_token()?;
        }
        let identity = self.args.client_id.as_deref().or(self.token.as_deref());
        let identity = format!("{} {}", origin.authority(), identity.unwrap_or_default());
        Ok(blake3::hash(identity.as_bytes()).to_hex()[..16].to_string())
    }

    fn read_token(&mut self) -> Result<()> {
        let token = read(self.args.token.as_ref(), self.args.token_file.as_ref(), "--token")?;
        self.token = token.inspect(|token| self.remember(token));
        Ok(())
    }

    /// Returns the bearer token, if there is a valid one.
    pub(super) fn token(&self) -> Option<String> {
        let renew_at = self.oauth.as_ref().and_then(|oauth| oauth.renew_at);
        self.token.clone().filter(|_| renew_at.is_none_or(|at| Instant::now() < at))
    }

    fn client_secret(&mut self) -> Result<Option<String>> {
        let CredentialArgs { client_secret, client_secret_file, .. } = &self.args;
        let secret = read(client_secret.as_ref(), client_secret_file.as_ref(), "--client-secret")?;
        Ok(secret.inspect(|secret| self.remember(secret)))
    }

    pub(super) fn is_missing(&self) -> bool {
        self.oauth.is_none() && self.args.token.is_none() && self.args.token_file.is_none()
    }

    pub(super) fn is_renewable(&self) -> bool {
        self.oauth.is_some()
    }

    pub(super) fn discard_token(&mut self) {
        self.token = None;
    }

    /// Builds the request for a token, with the client's credentials in the form or in a header.
    pub(super) fn token_request(&mut self, uses_basic: bool) -> Result<Request<String>> {
        let secret = encode(&self.client_secret()?.unwrap_or_default());
        let oauth = self.oauth.as_ref().context("there are no client credentials")?;
        let id = encode(&oauth.client_id);
        let mut form = "grant_type=client_credentials".to_string();
        form.extend(oauth.scope.iter().map(|scope| format!("&scope={}", encode(scope))));
        let mut url = oauth.url.clone();
        if uses_basic {
            url = url.replacen("://", &format!("://{id}:{secret}@"), 1);
        } else {
            form.push_str(&format!("&client_id={id}&client_secret={secret}"));
        }
        let request = Endpoint::parse(&url)?.request(Method::POST, "");
        Ok(request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded").body(form)?)
    }

    /// Adopts the token in a response of the token endpoint.
    pub(super) fn adopt(&mut self, body: &str) -> Result<String> {
        #[derive(Deserialize)]
        struct Grant {
            access_token: String,
            /// Some servers send the number as a string.
            #[serde(default)]
            expires_in: serde_json::Value,
        }
        // A parser's message could quote the token.
        let grant = serde_json::from_str::<Grant>(body).ok();
        let Grant { access_token, expires_in } =
            grant.context("the token endpoint's response has no access_token")?;
        let seconds = expires_in.as_u64().or_else(|| expires_in.as_str()?.parse().ok());
        if let Some(oauth) = &mut self.oauth {
            let usable = |seconds: u64| Duration::from_secs(seconds.min(1 << 24)).mul_f64(0.8);
            oauth.renew_at = seconds.map(|seconds| Instant::now() + usable(seconds));
        }
        self.remember(&access_token);
        Ok(self.token.insert(access_token).clone())
    }

    fn remember(&mut self, secret: &str) {
        const SECRETS_MAX: usize = 8;
        for form in [secret.to_string(), encode(secret)] {
            self.secrets.retain(|known| *known != form);
            self.secrets.extend((form.len() >= MASKED_BYTES_MIN).then_some(form));
        }
        self.secrets.drain(..self.secrets.len().saturating_sub(SECRETS_MAX));
    }

    pub(super) fn occur_in(&self, text: &str) -> bool {
        self.secrets.iter().any(|secret| text.contains(secret))
    }

    /// Removes the credentials from text that the provider has sent.
    pub(super) fn mask(&self, text: &str) -> String {
        self.secrets.iter().fold(text.to_string(), |text, secret| text.replace(secret, MASK))
    }

    /// Like [`Credentials::mask`], but for a message, which may also lose other text. The server
    /// may have escaped the punctuation of a secret in any way, so each word of it is removed.
    pub(super) fn mask_message(&self, text: &str) -> String {
        let words =
            self.secrets.iter().flat_map(|secret| secret.split(|c: char| !c.is_alphanumeric()));
        let words = words.filter(|word| word.len() >= MASKED_BYTES_MIN);
        words.fold(self.mask(text), |text, word| text.replace(word, MASK))
    }
}
