//! `platbook cluster`: status, replica verification and administrative operations.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use platbook_client::ClientFlags;
use platbook_client::admin::Admin;
use platbook_protocol::level::Level;
use platbook_protocol::replication::ReplicaLag;
use platbook_protocol::status::{ClusterStatus, NodeStatus, ReplicaStatus};
use platbook_protocol::{NodeId, ReplicaId, ShardId};
use serde_json::json;

use crate::output::{self, Format, OutputArgs};
use crate::screen::Screen;
use crate::table::{self, Column};
use crate::{compare_rows, nodes, recover, repair_clock, republish};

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
    /// Check that each shard's replicas are identical, and repair rows that differ from registers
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
    /// Repair the horizons and send times that a wrong clock has moved; correct every clock first
    RepairClock(repair_clock::RepairClockArgs),
    /// Send listings through the change stream again, to repair consumers that have lost them
    Republish(republish::RepublishArgs),
    /// Build a new cluster from the stopped nodes that survived a permanent loss of quorum
    Recover(recover::RecoverArgs),
    /// Make all consumers start again after disks were restored; this deletes the consumer groups
    DeclareRewind(ConnectArgs),
}

/// Arguments of `cluster status`.
#[derive(Debug, clap::Args)]
pub(crate) struct StatusArgs {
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
    /// Report rows that differ from their registers, but do not repair them
    #[arg(long)]
    dry_run: bool,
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
            let compared = compare_rows::run(&admin, args.dry_run).await;
            warn_of_suspects(&admin).await;
            compared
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
        ClusterAction::DeclareRewind(args) => {
            let admin = args.client.connect()?.admin();
            let ended = json!({"incarnation": admin.cluster_status().await?.incarnation});
            let response = admin.post_json("/v1/cluster/declare-rewind", &ended).await?;
            output::line(&response.to_string())
        }
        ClusterAction::RepairClock(args) => repair_clock::run(args).await,
        ClusterAction::FinishUpgrade(args) => {
            let response = args.client.connect()?.admin().finish_upgrade().await?;
            output::line(&response.to_string())
        }
    }
}

/// Runs `platbook status` and `platbook cluster status`.
pub(crate) async fn status(args: StatusArgs) -> anyhow::Result<()> {
    let admin = args.client.connect()?.admin();
    let from = Instant::now();
    let status = loop {
        let status = admin.cluster_status().await;
        let passes = status.as_ref().is_ok_and(|status| check(status, args.min_replicas).is_ok());
        if !args.check || passes || from.elapsed().as_secs() >= args.within {
            break status?;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let printed = match args.output.format() {
        Format::Table => show(&status),
        Format::Ndjson | Format::Json => output::line(&json!(status).to_string()),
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
fn redundancy_warning(status: &ClusterStatus) -> Option<String> {
    let shortfall = check(status, 3).err()?;
    Some(format!(
        "the cluster cannot tolerate a node failure: {shortfall}; run at least three nodes, and \
         pass --min-replicas 3 to make this an error"
    ))
}

fn check(status: &ClusterStatus, min_replicas: usize) -> anyhow::Result<()> {
    let health = &status.health;
    ensure!(health == "healthy", "the cluster is {health}: {}", status.problems.join("; "));
    for shard in &status.shards {
        let count = shard.replicas.iter().filter(|replica| !replica.is_joining()).count();
        let id = shard.id;
        ensure!(count >= min_replicas, "shard {id} has {count} of {min_replicas} replicas");
    }
    Ok(())
}

/// Lists the unreachable nodes that have a replica, with their addresses.
pub(crate) fn unreachable_nodes(status: &ClusterStatus) -> String {
    let nodes =
        status.nodes.iter().filter(|node| !node.reachable && status.replicas_on(node.id) > 0);
    let names = nodes.map(|node| format!("{} ({})", node.id, node.address));
    names.collect::<Vec<_>>().join(", ")
}

/// Fails if a node with a replica stays unreachable.
async fn require_reachable(admin: &Admin) -> anyhow::Result<()> {
    let from = Instant::now();
    loop {
        let away = unreachable_nodes(&admin.cluster_status().await?);
        if away.is_empty() {
            return Ok(());
        }
        ensure!(from.elapsed() < RECONNECT_TIMEOUT, "cannot verify; unreachable nodes: {away}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

const NODES: [Column; 7] = [
    table::number("NODE", 6),
    table::text("ADDRESS", 24),
    table::text("ZONE", 12),
    table::text("REACHABLE", 9),
    table::text("DRAINING", 8),
    table::number("CLOCK MS", 8),
    table::text("DAMAGE", 40),
];
const REPLICAS: [Column; 11] = [
    table::number("SHARD", 6),
    table::number("REPLICA", 7),
    table::number("NODE", 6),
    table::text("ROLE", 10),
    table::text("CHANGE", 7),
    table::number("TERM", 6),
    table::number("APPLIED", 10),
    table::number("LOG", 10),
    table::text("STATE", 12),
    table::number("LAG MS", 8),
    table::text("FAULT", 40),
];

fn show(status: &ClusterStatus) -> anyhow::Result<()> {
    output::line(&format!("cluster {}", status.cluster))?;
    let format = status.format;
    if format < Level::NEWEST.0 {
        let finish = "`platbook cluster finish-upgrade`, once all nodes run the new release";
        output::line(&format!("format  {format} of {}: {finish}", Level::NEWEST))?;
    }
    output::line(&format!("health  {}", status.health))?;
    for problem in &status.problems {
        output::line(&format!("        {problem}"))?;
    }
    output::line(&format!("\n{}", table::head(&NODES)))?;
    for node in &status.nodes {
        output::line(&node_row(node))?;
    }
    output::line(&format!("\n{}", table::head(&REPLICAS)))?;
    for shard in &status.shards {
        for replica in &shard.replicas {
            let lag = status.replication.iter().find(|lag| lag.replica == replica.replica);
            output::line(&replica_row(shard.id, replica, lag))?;
        }
    }
    Ok(())
}

fn node_row(node: &NodeStatus) -> String {
    let report = node.report.as_ref().ok();
    let cells = [
        node.id.to_string(),
        node.address.clone(),
        node.zone.clone(),
        node.reachable.to_string(),
        node.draining.to_string(),
        table::optional(report.map(|report| report.clock_offset_ms)),
        table::optional(report.and_then(|report| report.damage.as_ref())),
    ];
    table::row(&NODES, cells)
}

fn replica_row(shard: ShardId, replica: &ReplicaStatus, lag: Option<&ReplicaLag>) -> String {
    let report = replica.report.as_ref();
    let cells = [
        shard.to_string(),
        replica.replica.to_string(),
        replica.node.to_string(),
        replica.role().to_string(),
        table::optional(replica.change.as_ref()),
        table::optional(report.map(|report| report.term)),
        table::optional(report.map(|report| report.applied)),
        table::optional(report.map(|report| report.last_log)),
        table::optional(lag.map(|lag| &lag.state)),
        table::optional(lag.and_then(|lag| lag.lag_ms)),
        table::optional(report.and_then(|report| report.fault.as_ref())),
    ];
    table::row(&REPLICAS, cells)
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

/// Compares one shard at a time, so that each request fits in its deadline however large a node is.
async fn verify(admin: &Admin) -> anyhow::Result<()> {
    let shards = admin.cluster_status().await?.shards;
    ensure!(!shards.is_empty(), "the cluster has no shards");
    for shard in shards {
        compare(admin, shard.id).await?;
    }
    Ok(())
}

/// Compares the replicas of one shard.
async fn compare(admin: &Admin, id: ShardId) -> anyhow::Result<()> {
    let from = Instant::now();
    let mut slow_before = String::new();
    loop {
        require_reachable(admin).await?;
        let status = admin.cluster_status_with_hashes_of(id).await?;
        let Some(shard) = status.shards.iter().find(|shard| shard.id == id) else {
            bail!("shard {id} is missing from the cluster's status");
        };
        match agreement(&shard.replicas) {
            Agreement::Same => {
                let count = shard.replicas.len();
                return output::line(&format!("shard {id}: {count} replicas are identical"));
            }
            Agreement::Different => bail!("shard {id}: the replicas differ: {}", json!(shard)),
            Agreement::Inconclusive => {}
        }
        let slow = unreachable_nodes(&status);
        // One failure may be a restart, whereas repeating a timeout only adds to the nodes' load.
        ensure!(
            slow.is_empty() || (slow != slow_before && from.elapsed() <= VERIFY_TIMEOUT),
            "cannot verify: nodes {slow} did not hash their data in time; raise --deadline-ms"
        );
        slow_before = slow;
        if from.elapsed() > VERIFY_TIMEOUT {
            let remedy = match status.problems.as_slice() {
                [] => "check `platbook cluster status` and retry under less write load".into(),
                problems => problems.join("; "),
            };
            bail!(
                "cannot verify shard {id}: its replicas never reported the same applied index; \
                 {remedy}"
            );
        }
    }
}

/// Mentions half-written and diverged listings. They do not fail the check, because they have been
/// reported, and a queue normally completes the former within seconds.
async fn warn_of_suspects(admin: &Admin) {
    let (mut count, mut diverged, mut cursor) = (0, 0, None);
    for _ in 0..SUSPECT_PAGES_MAX {
        // The caller may lack the permission to list suspects.
        let Ok(page) = admin.suspects(1_000, cursor.as_deref()).await else { break };
        count += page.items.iter().filter(|suspect| suspect["reason"] == "half_written").count();
        diverged += page.items.iter().filter(|suspect| suspect["reason"] == "diverged").count();
        cursor = page.next;
        if cursor.is_none() {
            break;
        }
    }
    let least = if cursor.is_some() { "at least " } else { "" };
    if diverged > 0 {
        Screen::new().say(&format!(
            "warning: {least}{diverged} listings may have the wrong version after damage; \
             `platbook suspects` lists them, and sending them again corrects them"
        ));
    }
    if count > 0 {
        Screen::new().say(&format!(
            "warning: {least}{count} listings are half-written; `platbook suspects` lists them, \
             and sending them again completes them"
        ));
    }
}

fn agreement(replicas: &[ReplicaStatus]) -> Agreement {
    let contents = replicas.iter().map(|replica| {
        let content = replica.report.as_ref()?.content.as_ref()?;
        Some((content.applied, &content.hash))
    });
    let Some(contents) = contents.collect::<Option<BTreeSet<_>>>() else {
        return Agreement::Inconclusive;
    };
    let applied: BTreeSet<_> = contents.iter().map(|(applied, _)| *applied).collect();
    match (applied.len(), contents.len()) {
        (1, 1) => Agreement::Same,
        (1, _) => Agreement::Different,
        (_, _) => Agreement::Inconclusive,
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::status::{Content, ReplicaReport, ShardStatus};

    use super::*;

    #[test]
    fn only_equal_positions_are_compared() {
        let with = |content| ReplicaStatus {
            report: Some(ReplicaReport { content, ..ReplicaReport::default() }),
            ..ReplicaStatus::default()
        };
        let at = |applied, hash: &str| with(Some(Content { applied, hash: hash.to_string() }));
        assert_eq!(agreement(&[at(7, "a"), at(7, "a"), at(7, "a")]), Agreement::Same);
        assert_eq!(agreement(&[at(7, "a"), at(7, "b")]), Agreement::Different);
        assert_eq!(agreement(&[at(7, "a"), at(8, "b")]), Agreement::Inconclusive);
        assert_eq!(agreement(&[at(7, "a"), with(None)]), Agreement::Inconclusive);
        assert_eq!(agreement(&[ReplicaStatus::default()]), Agreement::Inconclusive);
    }

    #[test]
    fn too_few_replicas_pass_the_check_with_a_warning() {
        for count in 1..=3 {
            let replicas = vec![ReplicaStatus::default(); count];
            let mut status = ClusterStatus::default();
            status.shards.push(ShardStatus { replicas, ..ShardStatus::default() });
            status.health = "healthy".to_string();
            assert!(check(&status, 1).is_ok());
            assert_eq!(redundancy_warning(&status).is_some(), count < 3);
        }
    }
}
