//! Writes to Platbook through SQS. The ingester deletes each message once it is durable, so the
//! benchmark measures the time to drain a full queue and excludes the time to fill it.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use platbook_chaos_tests::Cluster;
use platbook_chaos_tests::undo::{ProcessRef, Undo, UndoGuard, Watchdog};
use platbook_ingest::config::QueueConfig;
use platbook_ingest::queue::{BATCH_ENTRIES_MAX, Depth, QueueClient};

use super::drive::{Listing, Sink};
use super::store::platbook;

/// Timeout for draining the queue after the last message is sent.
const EMPTY_WITHIN: Duration = Duration::from_secs(120);
/// Interval between queue depth checks.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(25);

/// Sends messages to a cluster's ingestion queue.
#[derive(Clone)]
pub(super) struct QueueSink(QueueClient);

impl QueueSink {
    pub(super) async fn connect(cluster: &Cluster) -> QueueSink {
        let queue_url = cluster.queue_url();
        let config = QueueConfig { queue_url, endpoint_url: None, no_sign_request: true };
        QueueSink(QueueClient::connect(&config).await)
    }
}

/// Fills the queue, and does not wait until it is empty again.
#[derive(Clone)]
pub(super) struct Fill(pub(super) QueueSink);

impl Sink for Fill {
    type Request = Vec<String>;

    fn request(&self, listings: &[Listing]) -> Vec<String> {
        self.0.request(listings)
    }

    async fn send(&self, client: usize, messages: Vec<String>) -> anyhow::Result<()> {
        self.0.send(client, messages).await
    }
}

/// Suspends a process until the guard is released. The watchdog resumes it if this process dies.
pub(super) fn pause(pid: u32) -> anyhow::Result<UndoGuard> {
    let watchdog = Watchdog::start(&platbook()?)?;
    let undo =
        watchdog.register(Undo::Resume(ProcessRef::is(pid).context("the ingester has exited")?))?;
    kill(Pid::from_raw(pid.cast_signed()), Signal::SIGSTOP)?;
    Ok(undo)
}

impl Sink for QueueSink {
    type Request = Vec<String>;

    fn request(&self, listings: &[Listing]) -> Vec<String> {
        let message = |listing: &Listing| {
            let body = String::from_utf8_lossy(&listing.body);
            format!(r#"{{"op":"upsert","listing":{body}}}"#)
        };
        listings.iter().map(message).collect()
    }

    async fn send(&self, _client: usize, messages: Vec<String>) -> anyhow::Result<()> {
        for batch in messages.chunks(BATCH_ENTRIES_MAX) {
            let bodies: Vec<&str> = batch.iter().map(String::as_str).collect();
            let failed = self.0.send(&bodies).await?;
            ensure!(failed.is_empty(), "the queue refused messages: {failed:?}");
        }
        Ok(())
    }

    async fn settle(&self) -> anyhow::Result<()> {
        let began = Instant::now();
        loop {
            let depth = self.0.depth().await?;
            if depth == Depth::default() {
                return Ok(());
            }
            let waited = began.elapsed();
            ensure!(
                waited < EMPTY_WITHIN,
                "queue not drained after {} s: {depth:?}",
                waited.as_secs()
            );
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }
}
