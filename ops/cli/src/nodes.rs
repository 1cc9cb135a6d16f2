//! Commands that resize a cluster: `add-node`, `drain`, `remove`, `plan` and `split`.

use std::time::Duration;

use anyhow::bail;
use platbook_client::ClientFlags;
use platbook_client::admin::Admin;
use platbook_protocol::status::ClusterStatus;
use platbook_protocol::{NodeId, ShardId};
use serde_json::json;

use crate::cluster::unreachable_nodes;
use crate::output::{self, Format, OutputArgs};
use crate::screen::Screen;
use crate::table::{self, Column};

/// The interval between status requests while a node drains.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The interval between status requests while a shard splits.
const SPLIT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Arguments of `cluster add-node`.
#[derive(Debug, clap::Args)]
pub(crate) struct AddArgs {
    /// Node ID; it must never have been used in this cluster
    node: u64,
    /// Address that other nodes and routers connect to
    #[arg(value_name = "HOST:PORT")]
    address: String,
    /// Availability zone
    #[arg(long, value_name = "Z", default_value = "")]
    zone: String,
    #[command(flatten)]
    client: ClientFlags,
}

/// Arguments of `cluster drain`.
#[derive(Debug, clap::Args)]
pub(crate) struct DrainArgs {
    /// Node ID
    #[arg(required_unless_present = "except")]
    node: Option<u64>,
    /// Cancel the drain
    #[arg(long)]
    stop: bool,
    /// Keep the nodes at these addresses and drain all others
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    #[arg(conflicts_with_all = ["node", "stop"])]
    except: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Arguments of `cluster remove`.
#[derive(Debug, clap::Args)]
pub(crate) struct RemoveArgs {
    /// Node ID
    node: u64,
    #[command(flatten)]
    client: ClientFlags,
}

/// Arguments of `cluster plan`.
#[derive(Debug, clap::Args)]
pub(crate) struct PlanArgs {
    /// Maximum number of planned steps to show
    #[arg(long, value_name = "N", default_value_t = 100)]
    steps: u32,
    #[command(flatten)]
    client: ClientFlags,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `cluster split`.
#[derive(Debug, clap::Args)]
pub(crate) struct SplitArgs {
    /// Shard ID
    shard: u32,
    #[command(flatten)]
    client: ClientFlags,
}

/// Splits a shard and waits until both halves serve.
pub(crate) async fn split(args: SplitArgs) -> anyhow::Result<()> {
    let admin = args.client.connect()?.admin();
    let status = admin.cluster_status().await?;
    let new = status.shards.iter().map(|shard| shard.id.0).max().unwrap_or(0) + 1;
    admin.split_shard(ShardId(args.shard), ShardId(new)).await?;
    loop {
        let status = admin.cluster_status().await?;
        let found = status.shards.iter().find(|shard| shard.id.0 == new);
        if found.is_some_and(|shard| !shard.splitting && shard.leader.is_some()) {
            return output::line(&json!({"shard": args.shard, "new": new}).to_string());
        }
        tokio::time::sleep(SPLIT_POLL_INTERVAL).await;
    }
}

/// Registers a node and prints the command that starts it.
pub(crate) async fn add(args: AddArgs) -> anyhow::Result<()> {
    let AddArgs { node, address, zone, client } = args;
    let admin = client.connect()?.admin();
    let response = admin.add_node(NodeId(node), &address, &zone).await?;
    output::line(&response.to_string())?;
    let status = admin.cluster_status().await?;
    let peers: Vec<String> =
        status.nodes.iter().map(|node| format!("{}={}", node.id, node.address)).collect();
    let zone = if zone.is_empty() { zone } else { format!(" --zone {zone}") };
    let mut screen = Screen::new();
    screen.say("start the new node with an empty data directory:");
    screen.say(&format!(
        "  platbook node --id {node} --data DIR --listen {address}{zone} --peers {} --rejoin",
        peers.join(",")
    ));
    Ok(())
}

/// Drains nodes and waits until they hold no replicas.
pub(crate) async fn drain(args: DrainArgs) -> anyhow::Result<()> {
    let DrainArgs { node, stop, except, client } = args;
    let admin = client.connect()?.admin();
    match node {
        None => drain_all_but(&admin, &except).await,
        Some(node) if stop => {
            let response = admin.stop_draining(NodeId(node)).await?;
            output::line(&response.to_string())
        }
        Some(node) => {
            admin.drain_node(NodeId(node)).await?;
            until_empty(&admin, node).await
        }
    }
}

/// Drains every node not in `addresses`. If one drain is refused, cancels those it has started.
async fn drain_all_but(admin: &Admin, addresses: &[String]) -> anyhow::Result<()> {
    let status = admin.cluster_status().await?;
    let (mut started, mut leaving) = (Vec::new(), Vec::new());
    for node in &status.nodes {
        let id = node.id.0;
        match (addresses.contains(&node.address), node.draining) {
            (true, true) => drop(admin.stop_draining(NodeId(id)).await?),
            (true, false) => {}
            (false, is_draining) => {
                leaving.push(id);
                if is_draining {
                    continue;
                }
                if let Err(refused) = admin.drain_node(NodeId(id)).await {
                    for id in started {
                        admin.stop_draining(id).await?;
                    }
                    return Err(refused.into());
                }
                started.push(NodeId(id));
            }
        }
    }
    for node in leaving {
        until_empty(admin, node).await?;
    }
    Ok(())
}

async fn until_empty(admin: &Admin, node: u64) -> anyhow::Result<()> {
    let mut screen = Screen::with_unit("replicas");
    let mut most = 0;
    let mut reported = String::new();
    loop {
        let status = admin.cluster_status().await?;
        let left = replicas_of(&status, node)?;
        let away = unreachable_nodes(&status);
        if !away.is_empty() && away != reported {
            screen.say(&format!("warning: unreachable nodes: {away}"));
        }
        reported = away;
        most = most.max(left);
        if left == 0 {
            screen.end();
            return output::line(&json!({"node": node, "replicas": 0}).to_string());
        }
        let (done, all) = ((most - left) as u64, most as u64);
        screen.progress(done, all, &format!("node {node} still has {left} replicas"));
        tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
    }
}

fn replicas_of(status: &ClusterStatus, node: u64) -> anyhow::Result<usize> {
    if !status.nodes.iter().any(|known| known.id.0 == node && known.draining) {
        bail!("the drain of node {node} was cancelled, or the node was removed");
    }
    Ok(status.replicas_on(NodeId(node)))
}

/// Removes a node.
pub(crate) async fn remove(args: RemoveArgs) -> anyhow::Result<()> {
    let response = args.client.connect()?.admin().remove_node(NodeId(args.node)).await?;
    Screen::new().say(&format!("node {} was removed; its process can be stopped", args.node));
    output::line(&response.to_string())
}

const STEPS: [(&str, Column); 5] = [
    ("shard", table::number("SHARD", 6)),
    ("moves", table::text("MOVES", 10)),
    ("from", table::number("FROM", 6)),
    ("to", table::number("TO", 6)),
    ("reason", table::text("WHY", 70)),
];

/// Prints the running and planned moves.
pub(crate) async fn plan(args: PlanArgs) -> anyhow::Result<()> {
    let plan = args.client.connect()?.admin().plan(args.steps).await?;
    if args.output.format() != Format::Table {
        return output::line(&plan.to_string());
    }
    let columns = STEPS.map(|(_, column)| column);
    for (title, none, steps) in [
        ("running moves", "no moves are running", &plan["running"]),
        ("planned moves", "no moves are planned", &plan["next"]),
    ] {
        let steps = steps.as_array().map_or(&[][..], Vec::as_slice);
        if steps.is_empty() {
            output::line(none)?;
            continue;
        }
        output::line(&format!("{title}\n{}", table::head(&columns)))?;
        for step in steps {
            let cells = STEPS.map(|(field, _)| table::shown(&step[field]));
            output::line(&table::row(&columns, cells))?;
        }
    }
    Ok(())
}
