//! Requests the metrics and readiness of one process.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context;
use bytes::Bytes;
use http::{Method, Response, StatusCode, header};
use platbook_client::ClientFlags;
use platbook_health::{Process, Scrape, ScrapeError};
use platbook_http::{Client, Endpoint, ErrorKind, Limits};
use platbook_protocol::loopback::is_loopback;
use platbook_server::Clock;
use platbook_tls::{Identity, IdentityUsage};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const LIMITS: Limits = Limits { timeout: Duration::from_secs(5), response_bytes: 4 << 20 };
const REASON_CHARS_MAX: usize = 300;
const SQL_SCHEME: &str = "postgresql://";
const SQL_PORT: u16 = 5433;
/// PostgreSQL's `SSLRequest`, which a server answers with one byte before any authentication.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];

/// A process to examine.
pub struct Target {
    /// The name by which reports refer to it.
    pub name: String,
    /// Its address.
    pub endpoint: Endpoint,
    /// The address of a server that speaks PostgreSQL's protocol instead of HTTP.
    sql_address: Option<String>,
}

impl Target {
    /// Parses `NAME=URL`. Errors omit the text, which may contain a password.
    pub fn parse(pair: &str) -> anyhow::Result<Target> {
        // The name becomes a file name in a bundle.
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_. ".contains(c);
        let (name, url) = pair
            .split_once('=')
            .filter(|(name, _)| !name.is_empty() && name.chars().all(is_plain))
            .context("expected NAME=URL, such as ingest=http://127.0.0.1:8081")?;
        let as_http = url.replacen(SQL_SCHEME, "http://", 1);
        let endpoint = Endpoint::parse(as_http.trim_end_matches("/metrics"))?;
        let request = endpoint.request(Method::GET, "/");
        let sql_address =
            request.uri_ref().filter(|_| url.starts_with(SQL_SCHEME)).and_then(|uri| {
                Some(format!("{}:{}", uri.host()?, uri.port_u16().unwrap_or(SQL_PORT)))
            });
        Ok(Target { name: name.to_string(), endpoint, sql_address })
    }

    /// Returns whether the process runs the subcommand `command`, to judge by its name.
    pub fn runs(&self, command: &str) -> bool {
        self.name.split('-').next() == Some(command)
    }
}

/// The responses of a process.
pub struct Probed {
    /// Its metrics and readiness.
    pub process: Process,
    /// The samples of its metrics page.
    pub samples: String,
    /// How far its clock is ahead of this host's.
    pub ahead_seconds: Option<i64>,
}

/// An HTTP client with the administrator's credentials.
pub struct Prober {
    http: Client,
    token: Option<String>,
}

impl Prober {
    /// Reads the credentials that `flags` name.
    pub fn new(flags: &ClientFlags) -> anyhow::Result<Prober> {
        let http = match &flags.tls {
            Some(source) => {
                let identity = Identity::open(source.clone(), IdentityUsage::Client)?;
                Client::with_tls(identity.client_config()?)
            }
            None => Client::new(),
        };
        let token = flags.bearer_file.as_ref().map(|file| {
            std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))
        });
        Ok(Prober { http, token: token.transpose()? })
    }

    /// Requests the metrics and readiness of `target`.
    pub async fn probe(&self, target: &Target) -> Probed {
        if let Some(address) = &target.sql_address {
            // The server has no metrics, and an empty page would be taken for a wrong URL.
            let metrics = greet_sql(address).await.map(|()| Scrape::parse("platbook_up 1"));
            let process =
                Process::new(target.name.clone(), format!("{SQL_SCHEME}{address}"), metrics);
            return Probed { process, samples: String::new(), ahead_seconds: None };
        }
        let (page, ready) = tokio::join!(self.get(target, "/metrics"), self.get(target, "/readyz"));
        let ahead_seconds = page.as_ref().ok().and_then(ahead_seconds);
        let samples = page.and_then(|page| samples(&page));
        let metrics = samples.as_deref().map(Scrape::parse).map_err(Clone::clone);
        let mut process = Process::new(target.name.clone(), target.endpoint.to_string(), metrics);
        process.unready = match ready {
            Ok(response) => unready(&response),
            Err(_) => Some("/readyz did not respond".to_string()),
        };
        Probed { process, samples: samples.unwrap_or_default(), ahead_seconds }
    }

    /// Sends the token only to a process that asks for credentials, because one that does not know
    /// the issuer would reject it. The token never crosses a network in plaintext.
    pub async fn get(&self, target: &Target, path: &str) -> Result<Response<Bytes>, ScrapeError> {
        let request = || target.endpoint.request(Method::GET, path);
        let is_private = request().uri_ref().is_some_and(|uri| {
            uri.scheme_str() == Some("https") || uri.host().is_some_and(is_loopback)
        });
        let exchange = async {
            let response = self.http.send(request(), "", LIMITS).await?;
            match &self.token {
                Some(token) if is_private && response.status() == StatusCode::UNAUTHORIZED => {
                    let bearer = format!("Bearer {}", token.trim());
                    self.http
                        .send(request().header(header::AUTHORIZATION, bearer), "", LIMITS)
                        .await
                }
                _ => Ok(response),
            }
        };
        match tokio::time::timeout(LIMITS.timeout, exchange).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) if error.kind() != ErrorKind::Timeout => {
                Err(ScrapeError::Unreachable(error.to_string()))
            }
            Ok(Err(_)) | Err(_) => Err(ScrapeError::Timeout),
        }
    }
}

/// Checks that `sql serve` answers. Connecting is not enough, because the kernel also accepts
/// connections for a process that hangs.
async fn greet_sql(address: &str) -> Result<(), ScrapeError> {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(&SSL_REQUEST).await?;
        stream.read_u8().await
    };
    match tokio::time::timeout(LIMITS.timeout, exchange).await {
        Ok(Ok(b'S' | b'N')) => Ok(()),
        Ok(Ok(_)) => Err(ScrapeError::Unreachable(format!("{address} is not an SQL server"))),
        Ok(Err(error)) => Err(ScrapeError::Unreachable(format!("{address}: {error}"))),
        Err(_) => Err(ScrapeError::Timeout),
    }
}

/// Keeps only Platbook's samples and errors, so that a wrong URL cannot put a foreign page into a
/// bundle.
fn samples(page: &Response<Bytes>) -> Result<String, ScrapeError> {
    if !page.status().is_success() {
        return Err(ScrapeError::Status(page.status().as_u16()));
    }
    let text = String::from_utf8_lossy(page.body());
    let is_error = |line: &str| line.starts_with("# HELP platbook_") && line.contains("Last error");
    let lines = text.split_inclusive('\n');
    Ok(lines.filter(|line| line.starts_with("platbook_") || is_error(line)).collect())
}

/// Returns the reason in a response of `/readyz`. Routers send JSON, and the others plain text.
fn unready(response: &Response<Bytes>) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct Problem {
        detail: String,
    }
    response.status().is_server_error().then(|| {
        let reason = match serde_json::from_slice::<Problem>(response.body()) {
            Ok(problem) => problem.detail,
            Err(_) => String::from_utf8_lossy(response.body()).into_owned(),
        };
        reason.trim().chars().take(REASON_CHARS_MAX).collect()
    })
}

fn ahead_seconds(response: &Response<Bytes>) -> Option<i64> {
    let date = response.headers().get(header::DATE)?.to_str().ok()?;
    let sent = httpdate::parse_http_date(date).ok()?.duration_since(UNIX_EPOCH).ok()?;
    sent.as_secs().checked_signed_diff(Clock::system().wall().0 / 1_000)
}
