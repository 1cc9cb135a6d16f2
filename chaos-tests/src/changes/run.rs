//! Kills a consumer of changes, and sometimes a node, while clients write; then compares the data.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use platbook_protocol::token::Token;
use serde_json::value::RawValue;

use super::check::StreamCheck;
use super::journal;
use crate::load::shard_keys::shard_keys;
use crate::load::{Load, Tally};
use crate::operator::Chance;
use crate::process::{Process, Program};
use crate::status::Status;
use crate::{Cluster, Error, http, wait};

/// Timeout for the consumer to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of writes before the consumer starts, so that the initial state is not empty.
const HEAD_START: usize = 500;
/// Upper bound of the random interval between consumer kills, in milliseconds.
const LIFE_MS_MAX: u64 = 120;

/// The scenario's parameters.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Number of times to kill the consumer.
    pub kills: u32,
    /// Number of consumer kills per node kill. With 0, no node is killed.
    pub kills_per_node: u32,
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
    /// Number of nodes killed.
    pub nodes_killed: u32,
    /// The clients' combined results.
    pub tally: Tally,
    /// The check of the consumer's journal.
    pub check: StreamCheck,
    /// Differences between the consumer's listings and the store.
    pub differences: Vec<String>,
    /// Number of ZIPs compared.
    pub zips: usize,
}

impl Report {
    /// The violations found. Empty if the run passed.
    pub fn violations(&self) -> Vec<String> {
        let mut violations = self.tally.violations();
        violations.extend(self.check.violations.iter().cloned());
        if self.check.more > 0 {
            violations.push(format!("and {} more in the consumer's journal", self.check.more));
        }
        violations.extend(self.differences.iter().cloned());
        violations
    }
}

/// Runs the scenario, calling `progress` for each node kill.
pub async fn run(
    cluster: &mut Cluster,
    dir: &Path,
    plan: Plan,
    progress: &mut dyn FnMut(&str),
) -> Result<Report, Error> {
    let status = Status::of(&cluster.router_address).await?;
    let keys = shard_keys(&status, plan.clients, "chaos")?;
    let zips: Vec<String> = keys.iter().flat_map(|client| client.zips.clone()).collect();
    let load = Load::start(&cluster.router_address, keys, plan.pause).await?;
    wait::until("the initial writes complete", CATCH_UP_TIMEOUT, async || {
        match load.acknowledged() >= HEAD_START {
            true => Ok(()),
            false => Err("too few writes"),
        }
    })
    .await?;
    let journal = dir.join("journal");
    let mut consumer = Process::start(consumer(cluster, dir, &journal))?;
    let mut rng = Chance::new(plan.seed, "changes");
    let mut nodes_killed = 0;
    for kill in 1..=plan.kills {
        tokio::time::sleep(Duration::from_millis(1 + rng.below(LIFE_MS_MAX))).await;
        consumer.check()?;
        consumer.kill()?;
        if plan.kills_per_node > 0 && kill % plan.kills_per_node == 0 {
            let victim = rng.below(cluster.nodes.len() as u64) as usize;
            cluster.kill_node(victim)?;
            consumer.start_again()?;
            cluster.restart_node(victim).await?;
            nodes_killed += 1;
            progress(&format!("kill {kill}/{}: and node {}", plan.kills, victim + 1));
        } else {
            consumer.start_again()?;
        }
        if load.went_back() {
            break;
        }
    }
    let tally = load.end().await?;
    cluster.ready().await?;
    wait_until_caught_up(cluster, &mut consumer, &journal).await?;
    consumer.kill()?;
    let bytes = read(&journal)?;
    let check = StreamCheck::of(journal::entries(&bytes));
    let differences = compare(&cluster.router_address, &zips, &check).await?;
    Ok(Report { nodes_killed, tally, check, differences, zips: zips.len() })
}

fn consumer(cluster: &Cluster, dir: &Path, journal: &Path) -> Program {
    let words = ["chaos", "consumer", "--router", &cluster.router_address, "--journal"];
    let mut args: Vec<std::ffi::OsString> = words.iter().map(Into::into).collect();
    args.push(journal.as_os_str().to_owned());
    Program {
        name: "consumer".to_string(),
        binary: cluster.router.binary().to_owned(),
        args,
        env: Vec::new(),
        logs: dir.join("logs"),
    }
}

fn read(path: &PathBuf) -> Result<Vec<u8>, Error> {
    std::fs::read(path).map_err(|source| Error::File { path: path.clone(), source })
}

/// Waits until the journal has the last change of every shard.
async fn wait_until_caught_up(
    cluster: &Cluster,
    consumer: &mut Process,
    path: &PathBuf,
) -> Result<(), Error> {
    let newest = newest(&cluster.router_address).await?;
    wait::until("the consumer has caught up", CATCH_UP_TIMEOUT, async || {
        consumer.check().map_err(|e| e.to_string())?;
        let check = StreamCheck::of(journal::entries(&read(path).map_err(|e| e.to_string())?));
        missing(&newest, &check)
    })
    .await
}

/// Returns an error for the first shard on which the consumer has not caught up.
pub(crate) fn missing(newest: &BTreeMap<u32, u64>, check: &StreamCheck) -> Result<(), String> {
    let is_missing = |(shard, newest): &(&u32, &u64)| {
        **newest > 0 && check.last.get(shard).is_none_or(|last| last < newest)
    };
    match newest.iter().find(is_missing) {
        None => Ok(()),
        Some((shard, newest)) => {
            let last = check.last.get(shard);
            Err(format!("shard {shard} has {newest} changes; the last one delivered is {last:?}"))
        }
    }
}

/// Returns each shard's latest sequence number. A shard created by a split inherits its parent's
/// sequence number, and is omitted until its first change.
pub(crate) async fn newest(router: &str) -> Result<BTreeMap<u32, u64>, Error> {
    let shards = crate::status::cluster_status(router).await?.shards;
    let born: BTreeMap<u32, u64> =
        shards.iter().filter_map(|shard| Some((shard.id.0, shard.split_at()?))).collect();
    let path = "/v1/changes?from=now&live=false";
    let response = http::get(router, path, &[]).await?;
    let text = response.text();
    let malformed =
        |reason: String| Error::Malformed { what: format!("GET {path}: {text}"), reason };
    let line = text.lines().last().unwrap_or_default();
    let line: serde_json::Value =
        serde_json::from_str(line).map_err(|e| malformed(e.to_string()))?;
    let token = line["token"].as_str().ok_or_else(|| malformed("no token".into()))?;
    let token = Token::decode(token).map_err(|e| malformed(e.to_string()))?;
    let newest = token.shards.iter().map(|(shard, position)| (shard.0, position.seq().0));
    Ok(newest.filter(|(shard, seq)| born.get(shard) != Some(seq)).collect())
}

/// Compares every ZIP, byte for byte.
pub(crate) async fn compare(
    router: &str,
    zips: &[String],
    check: &StreamCheck,
) -> Result<Vec<String>, Error> {
    let mut differences = check.fold_differences();
    for zip in zips {
        let path = format!("/v1/zips/{zip}/listings");
        let response = http::get(router, &path, &[]).await?;
        let stored: Vec<Box<RawValue>> = serde_json::from_slice(&response.body)
            .map_err(|e| Error::Malformed { what: path.clone(), reason: e.to_string() })?;
        let delivered: Vec<&str> = check
            .listings
            .iter()
            .filter(|((at, _), _)| at == zip)
            .map(|(_, listing)| listing.get())
            .collect();
        let stored: Vec<&str> = stored.iter().map(|listing| listing.get()).collect();
        if delivered != stored {
            let (delivered, stored) = (delivered.len(), stored.len());
            differences.push(format!(
                "ZIP {zip}: the consumer's {delivered} listings differ from the store's {stored}"
            ));
        }
    }
    let outside = check.listings.keys().filter(|(zip, _)| !zips.contains(zip)).count();
    if outside > 0 {
        differences.push(format!("the consumer has {outside} listings in other ZIPs"));
    }
    Ok(differences)
}
