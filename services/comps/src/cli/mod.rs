//! The commands that call a running service.

pub(crate) mod estimate;
mod gap;
pub(crate) mod opportunities;
mod report;
pub(crate) mod verify;

use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use http::{Method, StatusCode, header};
use platbook_http::{Client, Endpoint, Limits, SecretUrl, encode};
use platbook_tls::{Identity, IdentityUsage, Source};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::valuation::{plain, present_fields};

const LIMITS: Limits = Limits { timeout: Duration::from_secs(60), response_bytes: 256 << 20 };
/// How long a command waits for a service that is not ready.
const READY_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, clap::Args)]
struct ServiceArgs {
    /// URL of the comps service
    #[arg(long, value_name = "URL", env = "PLATBOOK_COMPS", hide_env_values = true)]
    #[arg(default_value = "http://127.0.0.1:8088")]
    comps: SecretUrl,
    /// Directory containing `ca.crt` to verify the service, and optionally `tls.crt` and `tls.key`
    /// to authenticate this client
    #[arg(long, value_name = "DIR", env = "PLATBOOK_TLS")]
    tls: Option<Source>,
    /// File containing the bearer token
    #[arg(long, value_name = "FILE", env = "PLATBOOK_BEARER_FILE")]
    bearer_file: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
struct DisplayArgs {
    /// Output format [default: table on a terminal, otherwise ndjson]
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
    /// Ignore sellers' opt-outs; the output must not be published
    #[arg(long)]
    full: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    Table,
    Json,
    Ndjson,
    Csv,
}

impl DisplayArgs {
    fn format(&self) -> Format {
        let is_terminal = std::io::stdout().is_terminal();
        self.output.unwrap_or(if is_terminal { Format::Table } else { Format::Ndjson })
    }

    fn view(&self) -> &'static str {
        if self.full { "full" } else { "public" }
    }
}

struct Service {
    endpoint: Endpoint,
    http: Client,
    bearer: Option<String>,
}

impl ServiceArgs {
    fn connect(&self) -> Result<Service> {
        let http = match self.tls.clone() {
            Some(tls) => {
                Client::with_tls(Identity::open(tls, IdentityUsage::Client)?.client_config()?)
            }
            None => Client::new(),
        };
        let bearer = self.bearer_file.as_ref().map(|file| {
            std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))
        });
        let endpoint = Endpoint::parse(self.comps.expose()).context("invalid --comps")?;
        Ok(Service { endpoint, http, bearer: bearer.transpose()? })
    }
}

impl Service {
    async fn call(&self, method: Method, path: &str, body: Bytes) -> Result<Bytes> {
        let started = tokio::time::Instant::now();
        loop {
            let mut request = self.endpoint.request(method.clone(), path);
            if let Some(token) = &self.bearer {
                request = request.header(header::AUTHORIZATION, format!("Bearer {}", token.trim()));
            }
            let response = self.http.send(request, body.clone(), LIMITS).await.context(
                "cannot reach the comps service; start it with `platbook comps`, or set --comps",
            )?;
            let status = response.status();
            if status.is_success() {
                return Ok(response.into_body());
            }
            if status != StatusCode::SERVICE_UNAVAILABLE || started.elapsed() > READY_TIMEOUT {
                let problem: Value = serde_json::from_slice(response.body()).unwrap_or_default();
                bail!("{} ({status})", problem["detail"].as_str().unwrap_or("the request failed"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        parse(&self.call(Method::GET, path, Bytes::new()).await?)
    }
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    serde_json::from_slice(body).context("unexpected response; check the URL in --comps")
}

/// Returns `&name=value` for each value of each field.
fn query(fields: impl serde::Serialize) -> String {
    let mut query = String::new();
    for (name, value) in &present_fields(fields) {
        let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        query.extend(values.iter().map(|value| format!("&{name}={}", encode(&plain(value)))));
    }
    query
}

/// Parses `NAME=VALUE` and encodes both parts for a query.
fn parameter(text: &str) -> Result<String, &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok(format!("{}={}", encode(name), encode(value)))
}

/// Returns a column width at which no ID is truncated.
fn id_width<'a>(ids: impl Iterator<Item = &'a String>) -> usize {
    ids.map(|id| id.chars().count()).fold(10, usize::max)
}
