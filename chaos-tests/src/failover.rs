//! Fails leaders under load with SIGKILL, SIGSTOP or a partition, and measures how long their
//! shards are unavailable for writes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::links::Links;
use crate::load::shard_keys::shard_keys;
use crate::load::{Load, Tally};
use crate::operator::Chance;
use crate::quantiles::Quantiles;
use crate::run::Fault;
use crate::run::injector::isolate;
use crate::status::{Elections, Status};
use crate::{Cluster, Error, wait};

/// Timeout for a shard to accept writes again.
const RESUMED_WITHIN: Duration = Duration::from_secs(30);
/// Timeout for finding a leader to fail.
const LEADERS_WITHIN: Duration = Duration::from_secs(30);
/// Bounds of the delay between a recovery and the next failure, in milliseconds. The delay is
/// random so that failures interrupt elections, leadership transfers and catch-ups at varying
/// points.
const CALM_MS_MIN: u64 = 300;
const CALM_MS_MAX: u64 = 1_300;

/// How a leader is made to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureMode {
    /// The node is killed with SIGKILL and later restarted.
    Kill,
    /// The node is paused with SIGSTOP and later resumed.
    Pause,
    /// The node is partitioned from all other processes.
    Partition,
}

impl FailureMode {
    /// Returns the name used on the command line.
    pub fn name(self) -> &'static str {
        match self {
            FailureMode::Kill => "kill",
            FailureMode::Pause => "pause",
            FailureMode::Partition => "partition",
        }
    }
}

/// The scenario's parameters.
#[derive(Clone, Debug)]
pub struct Plan {
    /// How leaders are made to fail.
    pub by: FailureMode,
    /// The cluster's proxied links, which partitions require.
    pub links: Option<Links>,
    /// Number of leader failures to inject.
    pub kills: u32,
    /// Random seed for the timing of faults.
    pub seed: u64,
    /// Number of clients per shard.
    pub clients: usize,
    /// Minimum interval between a client's writes.
    pub pause: Duration,
}

/// The scenario's results.
#[derive(Debug)]
pub struct Report {
    /// Number of leader failures.
    pub kills: u32,
    /// For each affected shard, the time from the failure until it acknowledged a new write.
    pub resumed: Vec<(u32, Duration)>,
    /// Shards, the system shard included, whose leader was never killed.
    pub spared: BTreeSet<u32>,
    /// The clients' combined results.
    pub tally: Tally,
    /// Number of elections caused by injected failures.
    pub elections: u64,
    /// Number of leadership transfers back to the preferred node.
    pub handed_over: u64,
    /// Number of elections that neither a failure nor a transfer explains.
    pub false_elections: u64,
}

impl Report {
    /// Returns the distribution of failover times.
    pub fn quantiles(&self) -> Quantiles {
        Quantiles::of(self.resumed.iter().map(|(_, took)| *took))
    }

    /// Returns the violations found, including any failover that took longer than `max`.
    pub fn violations(&self, max: Option<Duration>) -> Vec<String> {
        let mut violations = self.tally.violations();
        for (shard, took) in &self.resumed {
            if max.is_some_and(|max| *took > max) {
                violations
                    .push(format!("shard {shard} was unavailable for {} ms", took.as_millis()));
            }
        }
        violations
    }
}

/// Runs the scenario, calling `progress` after each failover.
pub async fn run(
    cluster: &mut Cluster,
    plan: Plan,
    progress: &mut dyn FnMut(&str),
) -> Result<Report, Error> {
    let status = Status::of(&cluster.router_address).await?;
    let keys = shard_keys(&status, plan.clients, "chaos")?;
    let load = Load::start(&cluster.router_address, keys, plan.pause).await?;
    let mut killer = Killer {
        by: plan.by,
        links: plan.links.clone(),
        rng: Chance::new(plan.seed, "failover"),
        killed: status.shards.iter().map(|shard| (shard.id, 0)).collect(),
        elections: Elections::since(&status, cluster.nodes.len()),
        resumed: Vec::new(),
    };
    for kill in 1..=plan.kills {
        let line = killer.kill(cluster, &load).await?;
        progress(&format!("{} {kill}/{}: {line}", plan.by.name(), plan.kills));
        if load.went_back() {
            break;
        }
    }
    killer.look(cluster, &[]).await?;
    let tally = load.end().await?;
    let spared = killer.killed.iter().filter(|(_, kills)| **kills == 0).map(|(id, _)| *id);
    Ok(Report {
        kills: plan.kills,
        spared: spared.collect(),
        resumed: killer.resumed,
        tally,
        elections: killer.elections.by_kills(),
        handed_over: killer.elections.handed_over(),
        false_elections: killer.elections.unexplained(),
    })
}

/// Waits until another node leads each of these shards: the system shard may take longer than those
/// whose writes were measured.
async fn all_taken_over(cluster: &Cluster, victim: u64, led: &[u32]) -> Result<Status, Error> {
    wait::until("every shard has another leader", RESUMED_WITHIN, async || {
        let status = Status::of(&cluster.router_address).await.map_err(|e| e.to_string())?;
        match status.not_taken_over(victim, led) {
            None => Ok(status),
            Some(shard) => Err(format!("shard {shard} has no new leader")),
        }
    })
    .await
}

struct Killer {
    by: FailureMode,
    links: Option<Links>,
    rng: Chance,
    /// How often the leader of each shard was killed.
    killed: BTreeMap<u32, u32>,
    elections: Elections,
    resumed: Vec<(u32, Duration)>,
}

impl Killer {
    /// Fails one leader, measures the failover, and restores the node.
    async fn kill(&mut self, cluster: &mut Cluster, load: &Load) -> Result<String, Error> {
        let calm = CALM_MS_MIN + self.rng.below(CALM_MS_MAX - CALM_MS_MIN);
        tokio::time::sleep(Duration::from_millis(calm)).await;
        let victim = self.choose(cluster).await?;
        let before = self.look(cluster, &[]).await?;
        let led = before.led_by(victim as u64 + 1);
        let killed_at = Instant::now();
        self.inject_failure(cluster, victim)?;
        led.iter().for_each(|shard| *self.killed.entry(*shard).or_default() += 1);
        let mut took = Vec::new();
        // The system shard has no listings.
        for shard in led.iter().filter(|shard| **shard != 0) {
            let what = format!("shard {shard} accepts writes again");
            let resumed = wait::until(&what, RESUMED_WITHIN, async || {
                load.acknowledged_after(*shard, killed_at).ok_or("no write was acknowledged")
            });
            took.push((*shard, resumed.await?));
        }
        let status = all_taken_over(cluster, victim as u64 + 1, &led).await?;
        self.elections.on_status(&status, &led);
        self.restore(cluster, victim).await?;
        let back = killed_at.elapsed();
        let longest = took.iter().map(|(_, took)| *took).max().unwrap_or_default();
        self.resumed.extend(took);
        Ok(format!(
            "node {} led {} shards, which failed over within {} ms; ready after {} ms",
            victim + 1,
            led.len(),
            longest.as_millis(),
            back.as_millis()
        ))
    }

    fn inject_failure(&self, cluster: &mut Cluster, victim: usize) -> Result<(), Error> {
        match (self.by, &self.links) {
            (FailureMode::Kill, _) => cluster.kill_node(victim),
            (FailureMode::Pause, _) => cluster.nodes[victim].pause(),
            (FailureMode::Partition, Some(links)) => {
                isolate(links, (victim, cluster.nodes.len()), Fault::Partition);
                Ok(())
            }
            (FailureMode::Partition, None) => {
                let what = "cannot partition a cluster without proxied links".to_string();
                Err(Error::Violated { what })
            }
        }
    }

    async fn restore(&mut self, cluster: &mut Cluster, victim: usize) -> Result<(), Error> {
        match self.by {
            FailureMode::Kill => {
                self.elections.on_start(victim);
                return cluster.restart_node(victim).await;
            }
            FailureMode::Pause => cluster.nodes[victim].resume()?,
            FailureMode::Partition => self.links.iter().for_each(Links::heal),
        }
        cluster.ready().await
    }

    /// Picks the leader of the shard that has had the fewest failures.
    async fn choose(&self, cluster: &Cluster) -> Result<usize, Error> {
        wait::until("every shard has a leader", LEADERS_WITHIN, async || {
            let status = Status::of(&cluster.router_address).await.map_err(|e| e.to_string())?;
            let rarest = status
                .shards
                .iter()
                .filter_map(|shard| Some((self.killed.get(&shard.id)?, shard.leader)))
                .min_by_key(|(kills, _)| **kills)
                .and_then(|(_, leader)| leader);
            match rarest.and_then(|node| usize::try_from(node).ok()?.checked_sub(1)) {
                Some(at) if at < cluster.nodes.len() => Ok(at),
                Some(_) | None => Err("a shard without a leader".to_string()),
            }
        })
        .await
    }

    async fn look(&mut self, cluster: &Cluster, killed: &[u32]) -> Result<Status, Error> {
        self.elections.look(&cluster.node_addresses).await?;
        let status = Status::of(&cluster.router_address).await?;
        self.elections.on_status(&status, killed);
        Ok(status)
    }
}
