//! `platbook cluster`: status, replica verification and administrative operations.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use platbook_client::ClientFlags;
use platbook_client::admin::Admin;
use platbook_protocol::level::Level;
use platbook_protocol::{NodeId, ReplicaId, ShardId};
use serde_json::{Value, json};

use crate::output::{self, Format, OutputArgs};
use crate::screen::Screen;
use crate::table::{self, Column};
use crate::{nodes, recover, republish};

/// Replicas are comparable only at the same applied index, which can take many polls under load.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(60);
/// Time allowed for the router to reconnect to a node that has just restarted.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Bounds the time that `verify` spends on the suspects list.
const SUSPECT_PAGES_MAX: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Arguments of `platbook cluster`.
#[derive(Debug, clap::Args)]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    action: ClusterAction,
}

/// Subcommands of `platbook cluster`.
#[derive(Debug, clap::Subcommand)]
enum ClusterAction {
    /// Show health, nodes, shards, leaders and replication progress
    Status(StatusArgs),
    /// Check that the replicas of each shard are identical
    Verify(VerifyArgs),
    /// Transfer the leadership of a shard to another node
    TransferLeader(TransferArgs),
    /// Rebuild a lost or corrupt replica under a new ID while the shard stays online
    ReplaceReplica(ReplaceArgs),
    /// Register a new node and print the command that starts it
    AddNode(nodes::AddArgs),
    /// Move all replicas off a node while the cluster stays online, and wait for completion
    Drain(nodes::DrainArgs),
    /// Remove a drained node from the cluster
    Remove(nodes::RemoveArgs),
    /// Show current and planned replica moves, with their reasons
    Plan(nodes::PlanArgs),
    /// Split a shard in two and wait for completion
    Split(nodes::SplitArgs),
    /// Enable the new storage format after all nodes are upgraded; this prevents rollback
    FinishUpgrade(ConnectArgs),
    /// Reset the retention horizons that a wrong clock has moved; correct every clock first
    RepairClock(ConnectArgs),
    /// Send listings through the change stream again, to repair consumers that have lost them
    Republish(republish::RepublishArgs),
    /// Build a new cluster from the stopped nodes that survived a permanent loss of quorum
    Recover(recover::RecoverArgs),
}

/// Arguments of `cluster status`.
#[derive(Debug, clap::Args)]
struct StatusArgs {
    /// Exit with 1 unless the cluster is healthy
    #[arg(long)]
    check: bool,
    /// Also fail the check if a shard has fewer replicas
    #[arg(long, value_name = "N", default_value_t = 1, requires = "check")]
    min_replicas: usize,
    /// Wait up to this long for the check to pass
    #[arg(long, value_name = "SECONDS", default_value_t = 0, requires = "check")]
    within: u64,
    #[command(flatten)]
    client: ClientFlags,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `cluster verify`.
#[derive(Debug, clap::Args)]
struct VerifyArgs {
    #[command(flatten)]
    client: ClientFlags,
}

/// Arguments of the subcommands that need only a connection.
#[derive(Debug, clap::Args)]
struct ConnectArgs {
    #[command(flatten)]
    client: ClientFlags,
}

/// Arguments of `cluster transfer-leader`.
#[derive(Debug, clap::Args)]
struct TransferArgs {
    /// Shard ID
    shard: u32,
    /// ID of the node that becomes the leader
    #[arg(long, value_name = "NODE")]
    to: u64,
    #[command(flatten)]
    client: ClientFlags,
}

/// Arguments of `cluster replace-replica`.
#[derive(Debug, clap::Args)]
struct ReplaceArgs {
    /// Shard ID
    shard: u32,
    /// ID of the replica to replace
    replica: u64,
    /// ID of the node on which to rebuild it
    #[arg(long, value_name = "NODE")]
    on: u64,
    #[command(flatten)]
    client: ClientFlags,
}

/// Runs `platbook cluster`.
pub(crate) async fn run(args: ClusterArgs) -> anyhow::Result<()> {
    match args.action {
        ClusterAction::Status(args) => status(args).await,
        ClusterAction::Recover(args) => recover::recover(args).await,
        ClusterAction::Verify(args) => {
            let admin = args.client.connect()?.admin();
            verify(&admin).await?;
            warn_of_half_written(&admin).await;
            Ok(())
        }
        ClusterAction::TransferLeader(args) => {
            let admin = args.client.connect()?.admin();
            let response = admin.transfer_leader(ShardId(args.shard), NodeId(args.to)).await?;
            output::line(&response.to_string())
        }
        ClusterAction::ReplaceReplica(args) => {
            let admin = args.client.connect()?.admin();
            let (shard, replica) = (ShardId(args.shard), ReplicaId(args.replica));
            let response = admin.replace_replica(shard, replica, NodeId(args.on)).await?;
            output::line(&response.to_string())
        }
        ClusterAction::AddNode(args) => nodes::add(args).await,
        ClusterAction::Drain(args) => nodes::drain(args).await,
        ClusterAction::Remove(args) => nodes::remove(args).await,
        ClusterAction::Plan(args) => nodes::plan(args).await,
        ClusterAction::Split(args) => nodes::split(args).await,
        ClusterAction::Republish(args) => republish::run(args).await,
        ClusterAction::RepairClock(args) => {
            let admin = args.client.connect()?.admin();
            let response = admin.post_json("/v1/cluster/repair-clock", &json!({})).await?;
            output::line(&response.to_string())
        }
        ClusterAction::FinishUpgrade(args) => {
            let response = args.client.connect()?.admin().finish_upgrade().await?;
            output::line(&response.to_string())
        }
    }
}

async fn status(args: StatusArgs) -> anyhow::Result<()> {
    let admin = args.client.connect()?.admin();
    let from = Instant::now();
    let status = loop {
        let status = admin.cluster().await;
        let passes = status.as_ref().is_ok_and(|status| check(status, args.min_replicas).is_ok());
        if !args.check || passes || from.elapsed().as_secs() >= args.within {
            break status?;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let printed = match args.output.format() {
        Format::Table => show(&status),
        Format::Ndjson | Format::Json => output::line(&status.to_string()),
    };
    if args.check {
        check(&status, args.min_replicas)?;
        if let Some(warning) = redundancy_warning(&status) {
            Screen::new().say(&format!("warning: {warning}"));
        }
    }
    printed
}

/// Describes a shard of a healthy cluster that would not survive the loss of a node.
fn redundancy_warning(status: &Value) -> Option<String> {
    let shortfall = check(status, 3).err()?;
    Some(format!(
        "the cluster cannot tolerate a node failure: {shortfall}; run at least three nodes, and \
         pass --min-replicas 3 to make this an error"
    ))
}

fn check(status: &Value, min_replicas: usize) -> anyhow::Result<()> {
    let Some(health) = status["health"].as_str() else {
        bail!("the router does not report the cluster's health: upgrade it");
    };
    let problems: Vec<String> = list(&status["problems"]).iter().map(table::shown).collect();
    ensure!(health == "healthy", "the cluster is {health}: {}", problems.join("; "));
    for shard in list(&status["shards"]) {
        let count = list(&shard["replicas"]).iter().filter(|r| r["change"] != "coming").count();
        let id = &shard["id"];
        ensure!(count >= min_replicas, "shard {id} has {count} of {min_replicas} replicas");
    }
    Ok(())
}

/// Lists the unreachable nodes that have a replica, with their addresses.
pub(crate) fn unreachable_nodes(status: &Value) -> String {
    let replicas = || list(&status["shards"]).iter().flat_map(|shard| list(&shard["replicas"]));
    let nodes = list(&status["nodes"]).iter().filter(|node| node["reachable"] == false);
    let nodes = nodes.filter(|node| replicas().any(|replica| replica["node"] == node["id"]));
    let names = nodes.map(|node| format!("{} ({})", node["id"], table::shown(&node["address"])));
    names.collect::<Vec<_>>().join(", ")
}

/// Fails if a node with a replica stays unreachable.
async fn require_reachable(admin: &Admin) -> anyhow::Result<()> {
    let from = Instant::now();
    loop {
        let away = unreachable_nodes(&admin.cluster().await?);
        if away.is_empty() {
            return Ok(());
        }
        ensure!(from.elapsed() < RECONNECT_TIMEOUT, "cannot verify: nodes {away} are unreachable");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

const NODES: [(&str, Column); 7] = [
    ("id", table::number("NODE", 6)),
    ("address", table::text("ADDRESS", 24)),
    ("zone", table::text("ZONE", 12)),
    ("reachable", table::text("REACHABLE", 9)),
    ("draining", table::text("DRAINING", 8)),
    ("clock_offset_ms", table::number("CLOCK MS", 8)),
    ("damage", table::text("DAMAGE", 40)),
];
const REPLICAS: [(&str, Column); 8] = [
    ("replica", table::number("REPLICA", 7)),
    ("node", table::number("NODE", 6)),
    ("role", table::text("ROLE", 10)),
    ("change", table::text("CHANGE", 7)),
    ("term", table::number("TERM", 6)),
    ("applied", table::number("APPLIED", 10)),
    ("last_log", table::number("LOG", 10)),
    ("fault", table::text("FAULT", 40)),
];

fn show(status: &Value) -> anyhow::Result<()> {
    let cells = |item: &Value, columns: &[(&str, Column)]| -> Vec<String> {
        columns.iter().map(|(field, _)| table::shown(&item[*field])).collect()
    };
    let shapes = |columns: &[(&str, Column)]| -> Vec<Column> {
        columns.iter().map(|(_, column)| *column).collect()
    };
    output::line(&format!("cluster {}", table::shown(&status["cluster"])))?;
    if let Some(format) = status["format"].as_u64().filter(|f| *f < Level::NEWEST.0.into()) {
        let finish = "`platbook cluster finish-upgrade`, once all nodes run the new release";
        output::line(&format!("format  {format} of {}: {finish}", Level::NEWEST))?;
    }
    if let Some(health) = status["health"].as_str() {
        output::line(&format!("health  {health}"))?;
    }
    for problem in list(&status["problems"]) {
        output::line(&format!("        {}", table::shown(problem)))?;
    }
    let nodes = shapes(&NODES);
    output::line(&format!("\n{}", table::head(&nodes)))?;
    for node in list(&status["nodes"]) {
        output::line(&table::row(&nodes, cells(node, &NODES)))?;
    }
    let mut replicas = vec![table::number("SHARD", 6)];
    replicas.extend(shapes(&REPLICAS));
    output::line(&format!("\n{}", table::head(&replicas)))?;
    for shard in list(&status["shards"]) {
        for replica in list(&shard["replicas"]) {
            let id = std::iter::once(table::shown(&shard["id"]));
            let row = table::row(&replicas, id.chain(cells(replica, &REPLICAS)));
            output::line(&row)?;
        }
    }
    Ok(())
}

pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The result of comparing a shard's replicas once.
#[derive(Debug, PartialEq)]
enum Agreement {
    /// All replicas have the same applied index and content hash.
    Same,
    /// The applied indexes match but the hashes differ.
    Different,
    /// The applied indexes differ, or a replica did not respond.
    Inconclusive,
}

async fn verify(admin: &Admin) -> anyhow::Result<()> {
    let from = Instant::now();
    let mut agreed: BTreeSet<String> = BTreeSet::new();
    let mut slow_before = String::new();
    loop {
        require_reachable(admin).await?;
        let status = admin.cluster_with_hashes().await?;
        let shards = list(&status["shards"]);
        ensure!(!shards.is_empty(), "the cluster has no shards");
        let mut waiting = Vec::new();
        for shard in shards {
            let id = table::shown(&shard["id"]);
            match agreement(list(&shard["replicas"])) {
                Agreement::Same => {
                    if agreed.insert(id.clone()) {
                        let count = list(&shard["replicas"]).len();
                        output::line(&format!("shard {id}: {count} replicas are identical"))?;
                    }
                }
                Agreement::Different => bail!("shard {id}: the replicas differ: {shard}"),
                Agreement::Inconclusive if agreed.contains(&id) => {}
                Agreement::Inconclusive => waiting.push(id),
            }
        }
        if waiting.is_empty() {
            return Ok(());
        }
        let slow = unreachable_nodes(&status);
        // One failure may be a restart, whereas repeating a timeout only adds to the nodes' load.
        ensure!(
            slow.is_empty() || (slow != slow_before && from.elapsed() <= VERIFY_TIMEOUT),
            "cannot verify: nodes {slow} did not hash their data in time; raise --deadline-ms"
        );
        slow_before = slow;
        if from.elapsed() > VERIFY_TIMEOUT {
            bail!(
                "cannot verify shards {}: their replicas never reported the same applied index; \
                 check `platbook cluster status` and retry under less write load",
                waiting.join(", ")
            );
        }
    }
}

/// Mentions half-written listings, which identical replicas do not rule out. They do not fail the
/// check, because a queue normally completes them within seconds.
async fn warn_of_half_written(admin: &Admin) {
    let (mut count, mut cursor) = (0, None);
    for _ in 0..SUSPECT_PAGES_MAX {
        // The caller may lack the permission to list suspects.
        let Ok(page) = admin.suspects(1_000, cursor.as_deref()).await else { break };
        count += page.items.iter().filter(|suspect| suspect["reason"] == "half_written").count();
        cursor = page.next;
        if cursor.is_none() {
            break;
        }
    }
    if count > 0 {
        let least = if cursor.is_some() { "at least " } else { "" };
        Screen::new().say(&format!(
            "warning: {least}{count} listings are half-written; `platbook suspects` lists them, \
             and sending them again completes them"
        ));
    }
}

fn agreement(replicas: &[Value]) -> Agreement {
    let content = |replica: &Value| {
        let content = &replica["content"];
        (content["applied"].as_u64(), content["hash"].as_str().map(str::to_string))
    };
    let contents: BTreeSet<_> = replicas.iter().map(content).collect();
    let applied: BTreeSet<_> = contents.iter().map(|(applied, _)| *applied).collect();
    match (applied.len(), contents.len()) {
        (1, _) if applied.contains(&None) => Agreement::Inconclusive,
        (1, 1) => Agreement::Same,
        (1, _) => Agreement::Different,
        (_, _) => Agreement::Inconclusive,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_positions_are_compared() {
        let at = |applied: u64, hash: &str| json!({"content": {"applied": applied, "hash": hash}});
        assert_eq!(agreement(&[at(7, "a"), at(7, "a"), at(7, "a")]), Agreement::Same);
        assert_eq!(agreement(&[at(7, "a"), at(7, "b")]), Agreement::Different);
        assert_eq!(agreement(&[at(7, "a"), at(8, "b")]), Agreement::Inconclusive);
        assert_eq!(agreement(&[at(7, "a"), json!({"content": null})]), Agreement::Inconclusive);
        assert_eq!(agreement(&[json!({})]), Agreement::Inconclusive);
    }

    #[test]
    fn too_few_replicas_pass_the_check_with_a_warning() {
        for count in 1..=3 {
            let shard = serde_json::json!({"id": 1, "replicas": vec![Value::Null; count]});
            let status = serde_json::json!({"health": "healthy", "shards": [shard]});
            assert!(check(&status, 1).is_ok());
            assert_eq!(redundancy_warning(&status).is_some(), count < 3);
        }
    }
}
