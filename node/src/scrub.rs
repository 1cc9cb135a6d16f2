//! Background scrubbing, which detects corruption while other nodes still have intact copies.
//!
//! A pass reads the sealed log segments and every shard's tables. It is paced to finish in half the
//! scrub period, at no less than [`BYTES_PER_SECOND_MIN`]. A restart begins a new pass. Cached
//! blocks are not reread; they were verified when they were loaded. The same reads compare each
//! replica with its ledger.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use platbook_engine::store::Check;
use platbook_protocol::TimeMs;
use platbook_server::blocking::blocking;
use tokio::time::Instant;
use tracing::{debug, info};

use crate::node::Node;
use crate::shard::Shard;

/// The minimum scrub rate, regardless of data size.
const BYTES_PER_SECOND_MIN: u64 = 1 << 20;
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Bytes of table data read per step.
const STEP_BYTES: u64 = 1 << 20;

/// The scrubber's progress. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scrub {
    progress: Arc<Mutex<Progress>>,
}

/// Scrub statistics.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    /// Bytes read since the start.
    pub(crate) bytes: u64,
    /// Passes completed since startup.
    pub(crate) passes: u64,
    /// When the last complete pass ended.
    pub(crate) finished: Option<TimeMs>,
}

impl Scrub {
    pub(crate) fn progress(&self) -> Progress {
        *self.progress.lock().expect("the lock is not poisoned")
    }

    fn change(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.progress.lock().expect("the lock is not poisoned"));
    }
}

/// Scrubs until shutdown or until corruption is found, after which the node must be rebuilt.
pub(crate) async fn run(node: Arc<Node>) {
    let Some(period) = node.config().scrub_period() else { return };
    let mut looks = tokio::time::interval(LOOK_INTERVAL);
    // Wait for the replicas to start, or the pass would skip their tables.
    while node.replicas_missing() > 0 {
        if node.shutdown().run_until_cancelled(looks.tick()).await.is_none() {
            return;
        }
    }
    while !node.shutdown().is_cancelled() {
        let begun = Instant::now();
        let pass = Pass { node: &node, pace: bytes_per_second(&node, period) };
        if let Err(damage) = pass.run().await {
            return node.health().on_damage(damage);
        }
        if node.shutdown().is_cancelled() {
            return;
        }
        node.scrub().change(|progress| {
            progress.passes += 1;
            progress.finished = Some(node.clocks().cluster().estimate());
        });
        info!(took_s = begun.elapsed().as_secs(), "scrub found no checksum error");
        let rest = tokio::time::sleep_until(begun + period);
        node.shutdown().run_until_cancelled(rest).await;
    }
}

/// Returns the rate needed to finish a pass in half the period.
fn bytes_per_second(node: &Node, period: Duration) -> u64 {
    let disk = node.disk();
    let total = disk.log.counters().disk_bytes + disk.store.counters().file_bytes;
    (total / (period.as_secs() / 2).max(1)).max(BYTES_PER_SECOND_MIN)
}

struct Pass<'a> {
    node: &'a Node,
    /// The read rate, in bytes per second.
    pace: u64,
}

impl Pass<'_> {
    /// Reads all data once. An error describes the corruption found.
    async fn run(&self) -> Result<(), String> {
        let log = self.node.disk().log.clone();
        for number in log.sealed_segments() {
            let log = log.clone();
            let read = blocking(move || log.scrub(number)).await;
            // A panic or shutdown does not indicate corruption.
            let Ok(read) = read else { return Ok(()) };
            if self.count(read.map_err(|e| format!("log: {e}"))?).await.is_none() {
                return Ok(());
            }
        }
        for shard in self.node.shards().all() {
            self.tables(&shard).await?;
        }
        Ok(())
    }

    async fn tables(&self, shard: &Shard) -> Result<(), String> {
        let mut check = Check::scrubbing(shard.store().clone());
        loop {
            // The check's view of the tables would keep a repair from freeing a deleted copy.
            while self.node.catch_up().blocked.awaits_room() {
                check = Check::scrubbing(shard.store().clone());
                tokio::time::sleep(LOOK_INTERVAL).await;
            }
            if shard.stopped().is_cancelled() {
                return Ok(());
            }
            let read = blocking(move || (check.step(STEP_BYTES), check));
            let Ok((read, rest)) = read.await else { return Ok(()) };
            check = rest;
            let bytes = match read {
                Err(error) if error.is_damage() => {
                    return Err(format!("tables of shard {}: {error}", shard.id()));
                }
                // A contradiction has put the replica in doubt, and is handled there.
                Err(error) => {
                    debug!(shard = %shard.id(), %error, "failed to scrub shard");
                    return Ok(());
                }
                Ok(None) => return Ok(()),
                Ok(Some(bytes)) => bytes,
            };
            if self.count(bytes).await.is_none() {
                return Ok(());
            }
        }
    }

    /// Records `bytes` and sleeps to maintain the rate. Returns `None` on shutdown.
    async fn count(&self, bytes: u64) -> Option<()> {
        self.node.scrub().change(|progress| progress.bytes += bytes);
        let pause = Duration::from_secs_f64(bytes as f64 / self.pace as f64);
        self.node.shutdown().run_until_cancelled(tokio::time::sleep(pause)).await
    }
}
