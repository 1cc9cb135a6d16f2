//! Replays real sales for the duration of a run, through a queue that reorders messages and
//! redelivers even deleted ones.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;

use crate::operator::queue::BATCH_MAX;
use crate::operator::{Messages, Queue, now_ms};
use crate::{Cluster, Error, restart};

/// Maximum send rate, in messages per second.
const RATE_MAX: f64 = 100.0;

/// The data of the feed.
#[derive(Debug)]
pub struct Feed {
    /// The messages to send. A short run may not send them all.
    pub messages: Messages,
    /// The cluster's directory, which contains the feed's journal.
    pub dir: PathBuf,
    /// ZIPs to compare in addition to those in the messages.
    pub zips: Vec<String>,
}

/// A running feed, which is aborted on drop.
#[derive(Debug)]
pub(super) struct FeedTask {
    stop: Arc<AtomicBool>,
    task: JoinHandle<Result<u64, Error>>,
    dir: PathBuf,
    zips: Vec<String>,
}

impl FeedTask {
    /// Starts sending the messages at a constant rate for the duration `length`.
    pub(super) fn start(cluster: &Cluster, feed: Feed, length: Duration) -> FeedTask {
        let stop = Arc::new(AtomicBool::new(false));
        let rate = (feed.messages.remaining() as f64 / length.as_secs_f64().max(1.0)).min(RATE_MAX);
        let every = Duration::from_secs_f64(BATCH_MAX as f64 / rate.max(1.0));
        let (queue, stopped) = (cluster.queue(), Arc::clone(&stop));
        let task = tokio::spawn(send(queue, feed.messages, every, stopped));
        FeedTask { stop, task, dir: feed.dir, zips: feed.zips }
    }

    /// Returns the ZIPs that the feed writes to.
    pub(super) fn zips(&self) -> &[String] {
        &self.zips
    }

    /// Waits until the queue is empty, and compares every ZIP.
    pub(super) async fn end(mut self, cluster: &mut Cluster) -> Result<String, Error> {
        self.stop.store(true, Ordering::Relaxed);
        let ended = (&mut self.task).await;
        let sent = ended.map_err(|panic| Error::Malformed {
            what: "the feed".to_string(),
            reason: panic.to_string(),
        })??;
        restart::drain(cluster, &cluster.queue()).await?;
        let compared = restart::compare(cluster, &self.dir, &self.zips, sent).await?;
        Ok(format!(
            "feed: {sent} messages; {} listings in {} ZIPs match byte for byte, {} in quarantine",
            compared.listings, compared.zips, compared.quarantined
        ))
    }
}

impl Drop for FeedTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn send(
    queue: Queue,
    mut messages: Messages,
    every: Duration,
    stop: Arc<AtomicBool>,
) -> Result<u64, Error> {
    let mut ticks = tokio::time::interval(every);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut sent = 0;
    while !stop.load(Ordering::Relaxed) {
        ticks.tick().await;
        let batch = messages.batch(now_ms(), BATCH_MAX);
        if batch.is_empty() {
            break;
        }
        queue.send(&batch).await?;
        sent += batch.len() as u64;
    }
    Ok(sent)
}
