//! Repeatedly kills all nodes simultaneously during ingestion.
//!
//! Two workloads run concurrently. The feed's journal determines the store's expected content once
//! the queue is drained. Because a redelivered message could mask a lost write, load clients also
//! write listings, sending each write only once.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::load::shard_keys::shard_keys;
use crate::load::{Load, Tally};
use crate::operator::answers::{self, Compared};
use crate::operator::queue::BATCH_MAX;
use crate::operator::{Chance, Messages, Queue, now_ms};
use crate::status::Status;
use crate::{Cluster, Error};

/// The queue is considered stuck if its depth does not decrease for this long.
const STUCK_AFTER: Duration = Duration::from_secs(90);
/// Polling interval for the queue depth.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The feed's journal of accepted messages.
const JOURNAL: &str = "journal.ndjson";

/// Returns `feed serve` flags that reorder and redeliver messages and fail deletes, as SQS may. The
/// seed selects the affected messages.
pub fn feed_faults(dir: &Path, seed: u64) -> Vec<String> {
    let faults = ["--shuffle", "500", "--duplicate", "0.05", "--resurrect", "0.01"];
    let mut flags: Vec<String> = faults.map(ToString::to_string).to_vec();
    flags.extend(["--fail-delete".to_string(), "0.01".to_string()]);
    flags.extend(["--seed".to_string(), seed.to_string()]);
    flags.extend(["--journal".to_string(), dir.join(JOURNAL).display().to_string()]);
    flags
}

/// The scenario's parameters.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Number of times to kill all nodes.
    pub rounds: u32,
    /// Random seed for the timing of faults.
    pub seed: u64,
    /// Messages per second.
    pub rate: u32,
    /// The directory of the cluster.
    pub dir: PathBuf,
    /// ZIPs to compare in addition to those in the messages.
    pub zips: Vec<String>,
    /// Minimum interval between a client's writes. There is one client per shard.
    pub pause: Duration,
}

/// The scenario's results.
#[derive(Debug)]
pub struct Report {
    /// Number of messages sent.
    pub sent: u64,
    /// The comparison at the end of the last round.
    pub compared: Compared,
    /// The clients' combined results.
    pub tally: Tally,
    /// The longest time from a kill until all processes were ready.
    pub longest: Duration,
}

/// Divides `messages` evenly among the rounds and kills all nodes once per round. Calls `progress`
/// after each round.
pub async fn run(
    cluster: &mut Cluster,
    plan: &Plan,
    mut messages: Messages,
    progress: &mut dyn FnMut(&str),
) -> Result<Report, Error> {
    let status = Status::of(&cluster.router_address).await?;
    let keys = shard_keys(&status, 1, "chaos")?;
    let load = Load::start(&cluster.router_address, keys, plan.pause).await?;
    let mut rng = Chance::new(plan.seed, "restart");
    let queue = cluster.queue();
    let share = messages.remaining().div_ceil(plan.rounds.max(1) as usize).max(2);
    let mut report = Report {
        sent: 0,
        compared: Compared::default(),
        tally: Tally::default(),
        longest: Duration::ZERO,
    };
    for round in 1..=plan.rounds {
        let from = Instant::now();
        let before = rng.below(share as u64) as usize;
        report.sent += send(&mut messages, before, plan, cluster, &queue).await?;
        let killed_at = Instant::now();
        cluster.kill_all_nodes()?;
        let left_at_kill = queue.left().await?;
        // The provider keeps sending while the nodes are down.
        let while_dead = (share - before).min(before / 4 + BATCH_MAX);
        report.sent += send(&mut messages, while_dead, plan, cluster, &queue).await?;
        cluster.restart_all_nodes().await?;
        let ready = killed_at.elapsed();
        report.longest = report.longest.max(ready);
        let rest = share.saturating_sub(before + while_dead);
        report.sent += send(&mut messages, rest, plan, cluster, &queue).await?;
        drain(cluster, &queue).await?;
        report.compared = compare(cluster, &plan.dir, &plan.zips, report.sent).await?;
        if load.went_back() {
            break;
        }
        progress(&format!(
            "round {round}/{}: all nodes killed with {left_at_kill} messages in the queue, ready \
             after {} ms; {} listings verified in {} ZIPs; {:.1} s",
            plan.rounds,
            ready.as_millis(),
            report.compared.listings,
            report.compared.zips,
            from.elapsed().as_secs_f64()
        ));
    }
    report.tally = load.end().await?;
    if report.tally.violations().is_empty() {
        cluster.verify().await?;
    }
    Ok(report)
}

/// Sends up to `count` messages.
async fn send(
    messages: &mut Messages,
    count: usize,
    plan: &Plan,
    cluster: &mut Cluster,
    queue: &Queue,
) -> Result<u64, Error> {
    let mut ticks = tokio::time::interval(Duration::from_secs(BATCH_MAX as u64) / plan.rate.max(1));
    let mut sent = 0;
    while sent < count {
        ticks.tick().await;
        let batch = messages.batch(now_ms(), BATCH_MAX.min(count - sent));
        if batch.is_empty() {
            break;
        }
        queue.send(&batch).await?;
        cluster.check()?;
        sent += batch.len();
    }
    Ok(sent as u64)
}

/// Waits until the ingester has acknowledged everything.
pub(crate) async fn drain(cluster: &mut Cluster, queue: &Queue) -> Result<(), Error> {
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    let (mut least, mut since) = (u64::MAX, Instant::now());
    loop {
        ticks.tick().await;
        cluster.check()?;
        let left = queue.left().await?;
        if left == 0 {
            return Ok(());
        }
        if left < least {
            (least, since) = (left, Instant::now());
        }
        if since.elapsed() >= STUCK_AFTER {
            let what = format!("the queue is stuck at {left} messages");
            return Err(Error::Violated { what });
        }
    }
}

/// Compares `zips`, and those of the feed, with the journal in `dir`.
pub(crate) async fn compare(
    cluster: &Cluster,
    dir: &Path,
    zips: &[String],
    sent: u64,
) -> Result<Compared, Error> {
    let expected = answers::expected(&dir.join(JOURNAL))?;
    if expected.messages as u64 != sent {
        let what = format!("the queue accepted {} of {sent} messages", expected.messages);
        return Err(Error::Violated { what });
    }
    answers::compare(&cluster.router_address, zips, &expected).await
}
