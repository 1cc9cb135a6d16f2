//! Calls another Platbook service with this process's certificate or bearer token.

use std::path::PathBuf;

use anyhow::Context;
use http::{Method, StatusCode, header, request};
use platbook_client::ClientFlags;
use platbook_http::{Client, Endpoint, SecretUrl};
use platbook_tls::{Identity, IdentityUsage};
use serde_json::Value;

/// The address of a service, and the credentials for it.
pub struct Remote {
    /// Sends the requests.
    pub http: Client,
    endpoint: Endpoint,
    bearer_file: Option<PathBuf>,
}

impl Remote {
    /// Loads the certificates without connecting.
    pub fn new(url: &SecretUrl, flags: &ClientFlags) -> anyhow::Result<Remote> {
        let http = match &flags.tls {
            Some(source) => {
                let identity = Identity::open(source.clone(), IdentityUsage::Client)?;
                Client::with_tls(identity.client_config()?)
            }
            None => Client::new(),
        };
        let endpoint = Endpoint::parse(url.expose())?;
        Ok(Remote { http, endpoint, bearer_file: flags.bearer_file.clone() })
    }

    /// Starts a request. The token is read every time, because it may have been renewed.
    pub async fn request(&self, method: Method, path: &str) -> anyhow::Result<request::Builder> {
        let request = self.endpoint.request(method, path);
        let Some(file) = &self.bearer_file else { return Ok(request) };
        let token = tokio::fs::read_to_string(file).await;
        let token = token.with_context(|| format!("cannot read {}", file.display()))?;
        Ok(request.header(header::AUTHORIZATION, format!("Bearer {}", token.trim())))
    }

    /// Describes an error response.
    pub fn error(&self, status: StatusCode, body: &[u8]) -> anyhow::Error {
        let problem: Value = serde_json::from_slice(body).unwrap_or_default();
        let detail = problem["detail"].as_str().unwrap_or("check the URL");
        anyhow::anyhow!("{} returned {status}: {detail}", self.endpoint)
    }
}
