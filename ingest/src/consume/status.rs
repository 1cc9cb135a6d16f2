//! Health and metrics over HTTP, and periodic checks of the queue's depth and settings.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use platbook_server::{
    FullResponse, Limits, ListenError, Security, Server, Status, WithStatus, text,
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::history::Tracker;
use super::ingester::Ingest;
use super::retries::BACK_SECONDS_MAX;
use super::stats::IN_FLIGHT_ALARM;

/// How often to read the queue's depth.
const DEPTH_EVERY: Duration = Duration::from_secs(10);

/// The pause after a transient failure to read it.
const DEPTH_RETRY: Duration = Duration::from_secs(2);
/// The retention is read with every sixth depth.
const DEPTHS_PER_RETENTION: u64 = 6;
/// The longest retention that SQS offers.
const RETENTION_ADVISED: Duration = Duration::from_secs(14 * 24 * 60 * 60);

/// The lowest recommended `maxReceiveCount`. It covers a day-long outage during which a message is
/// repeatedly returned to the queue.
const RECEIVES_LEAST: u32 = 24 * 60 * 60 / BACK_SECONDS_MAX;

/// Reads the queue's depth periodically, until it is dropped.
pub(super) async fn watch_queue(ingest: Ingest) {
    let mut is_policy_known = false;
    let mut is_retention_known = false;
    for round in 0..=u64::MAX {
        if !is_retention_known || round.is_multiple_of(DEPTHS_PER_RETENTION) {
            is_retention_known = check_retention(&ingest).await;
        }
        if !is_policy_known {
            is_policy_known = check_redrive_policy(&ingest).await;
        }
        let pause = match ingest.queue.depth().await {
            Ok(depth) => {
                ingest.stats.on_depth(depth);
                if depth.in_flight >= IN_FLIGHT_ALARM {
                    warn!(
                        in_flight = depth.in_flight,
                        "queue is near its limit of messages in flight"
                    );
                }
                DEPTH_EVERY
            }
            Err(error) => {
                if !ingest.stats.depth_error.is_set() {
                    warn!(%error, "reading the queue's depth failed");
                }
                ingest.stats.depth_error.set(&error);
                if error.retryable() { DEPTH_RETRY } else { DEPTH_EVERY }
            }
        };
        sleep(pause).await;
    }
}

/// Reads the retention, and advises the longest. Returns `false` if the check needs a retry.
async fn check_retention(ingest: &Ingest) -> bool {
    match ingest.queue.retention().await {
        Ok(Some(retention)) => {
            if ingest.horizon.on_retention(retention) && retention < RETENTION_ADVISED {
                info!(
                    retention_seconds = retention.as_secs(),
                    "the queue drops unread messages after its retention: set \
                     MessageRetentionPeriod to 14 days (1209600) to survive a longer outage"
                );
            }
            true
        }
        Ok(None) => true,
        Err(error) => {
            debug!(%error, "reading the queue's retention failed");
            !error.retryable() && !error.is_denial()
        }
    }
}

/// Warns if the queue dead-letters messages too early. Returns `false` if the check needs a retry.
async fn check_redrive_policy(ingest: &Ingest) -> bool {
    match ingest.queue.receives_max().await {
        Ok(found) => {
            ingest.stats.on_receives_max(found);
            if let Some(max_receive_count) = found.filter(|count| *count < RECEIVES_LEAST) {
                warn!(
                    max_receive_count,
                    "the queue's maxReceiveCount is so low that restarts and long outages \
                     can move valid messages to the dead-letter queue: set maxReceiveCount to \
                     1000; invalid messages are quarantined instead"
                );
            }
            true
        }
        Err(error) => {
            // Some queues do not support or expose this attribute.
            debug!(%error, "reading the queue's redrive policy failed");
            !error.retryable() && !error.is_denial()
        }
    }
}

impl Status for Ingest {
    fn unready(&self) -> Option<String> {
        if let Some(reason) = self.hold.unready() {
            return Some(reason);
        }
        if self.tracker.as_ref().is_some_and(Tracker::is_denied) {
            return Some("--track-history needs the `read` permission".to_string());
        }
        match (self.stopping.is_cancelled(), self.stats.is_ready()) {
            (true, _) => Some("stopping".to_string()),
            (false, false) => Some("the queue or the router is unavailable".to_string()),
            (false, true) => None,
        }
    }

    fn metrics(&self) -> FullResponse {
        let mut page = self.stats.page(&self.in_flight, self.retries.len(), self.clock.steady());
        self.horizon.write_metrics(&mut page, self.clock.wall());
        self.buckets.outage.write(&mut page, "platbook_ingest_objects_refused");
        self.hold.write_metrics(&mut page);
        self.watch.write_metrics(&mut page);
        self.security.write_metrics(&mut page);
        page.put_build_info();
        page.into_response()
    }
}

/// Serves health checks and metrics until the future is dropped.
pub(super) async fn serve(ingest: Ingest, server: Server) {
    let other = |_| async { Ok(text(404, "not found; try /healthz, /readyz or /metrics\n")) };
    let service = WithStatus::new(ingest, tower::service_fn(other));
    server.serve(service, CancellationToken::new()).await;
}

/// Binds the listener for probes and metrics.
///
/// Search and other ingesters on this machine share the `default` address, so a free port is used
/// when it is taken. Any other address was chosen by the administrator and must be available.
pub(super) async fn bind(
    address: SocketAddr,
    default: SocketAddr,
    security: &Security,
) -> Result<Server, ListenError> {
    match Server::bind(address, security.clone(), Limits::for_known_clients()).await {
        Err(ListenError::Bind { source, .. })
            if address == default && source.kind() == ErrorKind::AddrInUse =>
        {
            let any_port = SocketAddr::new(address.ip(), 0);
            let server =
                Server::bind(any_port, security.clone(), Limits::for_known_clients()).await?;
            warn!(
                address = %server.address(),
                "{default} is in use; serving probes and metrics on a free port (set --listen)"
            );
            Ok(server)
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use platbook_server::{Clock, SecurityFlags};

    use super::*;

    #[tokio::test]
    async fn only_the_default_address_falls_back_to_a_free_port() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = listener.local_addr().unwrap();
        let security = SecurityFlags::default().open(Clock::system()).unwrap();
        let server = bind(taken, taken, &security).await.unwrap();
        assert_eq!(server.address().ip(), taken.ip());
        assert_ne!(server.address().port(), taken.port());
        assert!(bind(taken, server.address(), &security).await.is_err());
    }
}
