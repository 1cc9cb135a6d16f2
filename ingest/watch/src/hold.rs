//! Keeps a feed out of an empty cluster that may have replaced a lost one.
//!
//! A restore needs an empty cluster, and the queue deletes what the feed has written. The feed
//! cannot read the backup or the warehouse, but neither of them is ready while its location belongs
//! to another cluster. A feed that finds the cluster empty therefore waits until they are ready.
//! Silence is no consent: the feed may simply have started first.

use std::time::Duration;

use http::{Method, StatusCode};
use platbook_client::Client;
use platbook_http::{Endpoint, Limits, SecretUrl};
use platbook_protocol::backup::{RestoreState, RestoreStatus};
use platbook_server::last_error::LastError;
use platbook_server::metrics::Page;
use platbook_tls::{Identity, IdentityUsage, Source};

const POLL: Duration = Duration::from_secs(1);
const POLLS_PER_WARNING: u64 = 60;
const LIMITS: Limits = Limits { timeout: Duration::from_secs(5), response_bytes: 4 << 10 };

/// Why the services of `--wait-for` cannot be called.
#[derive(Debug, thiserror::Error)]
#[error("cannot use --wait-for")]
pub struct HoldError(#[source] Box<dyn std::error::Error + Send + Sync>);

/// The services that must accept an empty cluster before a feed writes to it.
pub struct Awaited {
    services: Vec<Endpoint>,
    http: platbook_http::Client,
}

impl Awaited {
    /// Parses the URLs and loads the certificates. Returns `None` if there are no URLs.
    ///
    /// # Errors
    ///
    /// Fails if a URL or the certificate is invalid.
    pub fn new(urls: &[SecretUrl], tls: Option<&Source>) -> Result<Option<Awaited>, HoldError> {
        // An empty value turns off a generated setting.
        let urls = urls.iter().map(SecretUrl::expose).filter(|url| !url.is_empty());
        let open = || {
            let services = urls.map(Endpoint::parse).collect::<Result<Vec<_>, _>>()?;
            if services.is_empty() {
                return Ok(None);
            }
            let http = match tls {
                Some(source) => {
                    let identity = Identity::open(source.clone(), IdentityUsage::Client)?;
                    platbook_http::Client::with_tls(identity.client_config()?)
                }
                None => platbook_http::Client::new(),
            };
            Ok(Some(Awaited { services, http }))
        };
        open().map_err(HoldError)
    }

    /// Describes the first service that is not ready.
    async fn obstacle(&self) -> Option<String> {
        for service in &self.services {
            let request = service.request(Method::GET, "/readyz");
            let reason = match self.http.send(request, "", LIMITS).await {
                Ok(response) if response.status() == StatusCode::OK => continue,
                Ok(response) => String::from_utf8_lossy(response.body()).trim().to_string(),
                Err(error) => error.to_string(),
            };
            return Some(format!("{service} is not ready: {reason}"));
        }
        None
    }
}

/// Whether a feed is held back, and by what.
#[derive(Debug, Default)]
pub struct Hold {
    obstacle: LastError,
}

impl Hold {
    /// Returns once the feed may write to the cluster.
    pub async fn wait(&self, awaited: &Awaited, store: &Client) {
        let mut was_empty = false;
        for polls in 0_u64.. {
            match store.admin().restore_status().await {
                Ok(status) if is_established(&status, was_empty) => break,
                Ok(_) => was_empty = true,
                Err(error) => tracing::warn!(%error, "cannot tell whether the cluster is empty"),
            }
            let Some(obstacle) = awaited.obstacle().await else { break };
            if was_empty {
                if !self.obstacle.is_set() || polls.is_multiple_of(POLLS_PER_WARNING) {
                    tracing::warn!(obstacle, "the feed is held back, because the cluster is new");
                }
                self.obstacle.set(&obstacle);
            }
            tokio::time::sleep(POLL).await;
        }
        self.obstacle.clear();
    }

    /// Returns the reason for `/readyz` while the feed is held back.
    pub fn unready(&self) -> Option<String> {
        let reason = "held back until the services in --wait-for have accepted the new cluster";
        self.obstacle.is_set().then(|| reason.to_string())
    }

    /// Writes the gauge, with the obstacle as its last error.
    pub fn write_metrics(&self, page: &mut Page) {
        self.obstacle.write(page, "platbook_ingest_held_back");
    }
}

/// Returns whether the feed need not ask the services. A listing that appears during the wait may
/// be a stray write of an application, so only a finished restore ends it.
fn is_established(status: &RestoreStatus, was_empty: bool) -> bool {
    status.state == RestoreState::Serving && (!was_empty || status.token.is_some())
}
