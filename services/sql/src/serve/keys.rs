//! Accepts the console's keys as passwords. The console decides whether a key is valid, so this
//! server needs no access to users' data.

use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use http::{Method, StatusCode, Uri, header};
use platbook_http::{Client, Endpoint, Limits};
use platbook_protocol::loopback::is_loopback;
use platbook_server::{Denial, View};
use platbook_tls::{Identity, IdentityUsage, Source};
use serde::Deserialize;

const LIMITS: Limits = Limits { timeout: Duration::from_secs(5), response_bytes: 64 << 10 };
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
const KEY_BYTES_MAX: usize = 128;

#[derive(Deserialize)]
pub(super) struct Key {
    pub(super) name: String,
    pub(super) owner: String,
    purpose: String,
    /// The console of an earlier release does not send this field.
    #[serde(default)]
    private: bool,
}

impl Key {
    pub(super) fn view(&self) -> View {
        View::of_key(self.private)
    }
}

pub(super) fn is_key(password: &str) -> bool {
    password.starts_with("pbk_")
}

/// The replicas of the console, in the order in which they are asked.
pub(super) struct Keys {
    consoles: Vec<Endpoint>,
    http: Client,
}

impl Keys {
    pub(super) fn new(urls: &[String], tls: Option<&Source>) -> anyhow::Result<Keys> {
        let mut consoles = Vec::new();
        for url in urls {
            let is_local = url.parse::<Uri>()?.host().is_some_and(is_loopback);
            ensure!(url.starts_with("https://") || is_local, "a remote URL must use https://");
            consoles.push(Endpoint::parse(url)?);
        }
        let http = match tls.filter(|_| !urls.is_empty()) {
            Some(source) => Client::with_tls(
                Identity::open(source.clone(), IdentityUsage::Client)?.client_config()?,
            ),
            None => Client::new(),
        };
        Ok(Keys { consoles, http })
    }

    pub(super) fn is_enabled(&self) -> bool {
        !self.consoles.is_empty()
    }

    /// Returns `None` if the console does not know the key.
    async fn ask(&self, console: &Endpoint, secret: &str) -> anyhow::Result<Option<Key>> {
        let request = console.request(Method::GET, "/auth/key");
        let request = request.header(header::AUTHORIZATION, format!("Bearer {secret}"));
        let response = self.http.send(request, Bytes::new(), LIMITS).await?;
        if response.status() == StatusCode::UNAUTHORIZED {
            return Ok(None);
        }
        ensure!(response.status().is_success(), "the console returned {}", response.status());
        serde_json::from_slice(response.body()).map(Some).context("unexpected response")
    }

    async fn find(&self, secret: &str) -> Result<Option<Key>, &'static str> {
        if !self.is_enabled() {
            return Err("this server accepts no keys; start it with --keys");
        }
        if secret.len() > KEY_BYTES_MAX || !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Ok(None);
        }
        for console in &self.consoles {
            match self.ask(console, secret).await {
                Ok(found) => return Ok(found),
                Err(error) => tracing::warn!(error = format!("{error:#}"), "cannot check a key"),
            }
        }
        Err("cannot check the key, because the console is unavailable; retry later")
    }

    pub(super) async fn admit(&self, secret: &str) -> Result<Key, Denial> {
        let reason = match self.find(secret).await {
            Ok(Some(key)) if key.purpose == "sql" => return Ok(key),
            Ok(Some(_)) => "this key is not for SQL",
            Ok(None) => "the key is unknown or was revoked",
            Err(reason) => reason,
        };
        Err(Denial::Rejected(reason.to_string()))
    }

    /// Completes when the key is revoked, or no longer allows the session's view. A session
    /// outlasts an outage of the console, during which its queries are refused.
    pub(super) async fn revoked(&self, secret: &str, view: View) {
        loop {
            tokio::time::sleep(RECHECK_INTERVAL).await;
            let allows = |key: Key| view == View::Public || key.view() == view;
            if self.find(secret).await.is_ok_and(|key| !key.is_some_and(allows)) {
                return;
            }
        }
    }
}
