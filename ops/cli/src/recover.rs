//! `platbook cluster recover` and `platbook debug export`, which salvage stopped nodes' data.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use futures_util::future::join_all;
use jiff::Timestamp;
use platbook_bulk::export::Target;
use platbook_node::config::Peer;
use platbook_node::recovery::{Plan, Recovery, Salvage, Survivors};
use platbook_protocol::ShardId;
use platbook_protocol::frame::{Decompressor, Dictionary};
use platbook_protocol::map::Node;
use tokio::net::TcpStream;

use crate::output;
use crate::screen::Screen;
use crate::table::{self, Column};

/// Time allowed for an old node to accept a connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of exported listings between progress updates.
const PROGRESS_LISTINGS: u64 = 1_024;
const UNSAFE_OPTIONS: &str = "Options that can lose data";

/// Selects the surviving data.
#[derive(Debug, clap::Args)]
struct SurvivorArgs {
    /// Data directory of a stopped node; repeat it for every surviving node
    #[arg(long, value_name = "DIR", required = true)]
    data: Vec<PathBuf>,
    /// Continue although some shards have no surviving replica, and lose their listings
    #[arg(long, help_heading = UNSAFE_OPTIONS)]
    allow_lost_shards: bool,
    /// Continue although a log is corrupt or missing, and lose the writes that only it holds
    #[arg(long, help_heading = UNSAFE_OPTIONS)]
    skip_corrupt_log: bool,
}

/// Arguments of `cluster recover`.
#[derive(Debug, clap::Args)]
pub(crate) struct RecoverArgs {
    #[command(flatten)]
    survivors: SurvivorArgs,
    /// New data directory for the recovered node, which takes the first survivor's ID
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// Address of the recovered node [default: that of the first survivor]
    #[arg(long, value_name = "ADDR", value_parser = address)]
    address: Option<String>,
    /// Print the plan and the possible loss, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Continue although nodes of the old cluster still accept connections
    #[arg(long, help_heading = UNSAFE_OPTIONS)]
    ignore_running_nodes: bool,
}

/// Arguments of `debug export`.
#[derive(Debug, clap::Args)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    survivors: SurvivorArgs,
    /// Output file, created atomically and compressed if its name ends in `.gz` or `.zst` [default:
    /// standard output]
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
}

fn address(text: &str) -> anyhow::Result<String> {
    let peer: Peer = format!("1={text}").parse().map_err(|_| anyhow!("expected HOST:PORT"))?;
    Ok(peer.address)
}

impl SurvivorArgs {
    fn open(&self) -> anyhow::Result<Survivors> {
        Ok(Survivors::open(&self.data, self.skip_corrupt_log)?)
    }

    fn check_complete(&self, plan: &Plan) -> anyhow::Result<()> {
        let lost = plan.lost_shards();
        ensure!(
            lost.is_empty() || self.allow_lost_shards,
            "shards {} have no surviving replica: add directories with --data, restore a backup, \
             or pass --allow-lost-shards",
            joined(&lost)
        );
        Ok(())
    }
}

/// Runs `platbook cluster recover`.
pub(crate) async fn recover(args: RecoverArgs) -> anyhow::Result<()> {
    let survivors = args.survivors.open()?;
    if !args.ignore_running_nodes && !args.dry_run {
        check_stopped(&survivors.map().nodes).await?;
    }
    let mut node = survivors.first().clone();
    node.address = args.address.clone().unwrap_or(node.address);
    let mut screen = Screen::new();
    screen.say("replaying the logs and checking every listing");
    let recovery = Recovery::prepare(survivors, node.clone(), &args.to)?;
    // Drop the error's type: a closed pipe would otherwise exit with 0, as if this had succeeded.
    let approved = approve(&args, recovery.plan()).map_err(|error| anyhow!("{error:#}"));
    if args.dry_run || approved.is_err() {
        recovery.cancel()?;
        return approved;
    }
    let cluster = recovery.plan().map.cluster;
    for error in recovery.commit().await? {
        screen.say(&format!("warning: {error}: never start a node in that directory again"));
    }
    let Node { id, address, .. } = node;
    output::line(&format!(
        "\nRecovered as cluster {cluster}. Next:\n\
         1. Start node {id} at {address} with --data {}.\n\
         2. Restart the routers.\n\
         3. Start at least two empty nodes with --join --peers {id}={address}.\n\
         4. Reconcile with the provider's listings, and back up to a new location.",
        args.to.display()
    ))
}

/// Refuses to replace a cluster that may still be serving.
async fn check_stopped(nodes: &[Node]) -> anyhow::Result<()> {
    let probe = async |node: &Node| {
        let connecting = tokio::time::timeout(PROBE_TIMEOUT, TcpStream::connect(&node.address));
        matches!(connecting.await, Ok(Ok(_))).then(|| format!("{} ({})", node.id, node.address))
    };
    let running: Vec<_> = join_all(nodes.iter().map(probe)).await.into_iter().flatten().collect();
    ensure!(
        running.is_empty(),
        "nodes {} are still running: if the quorum is lost, stop them and add their directories \
         with --data; --ignore-running-nodes abandons their data",
        joined(&running)
    );
    Ok(())
}

const COLUMNS: [Column; 6] = [
    table::number("SHARD", 5),
    table::text("SLOTS", 11),
    table::text("SOURCE", 10),
    table::number("LISTINGS", 10),
    table::text("LAST WRITE", 24),
    table::text("MISSING NODES", 30),
];

/// Prints the plan and, except in a dry run, obtains confirmation.
fn approve(args: &RecoverArgs, plan: &Plan) -> anyhow::Result<()> {
    output::line(&table::head(&COLUMNS))?;
    let shards = plan.map.shards.iter().zip(&plan.shards).zip(&plan.report.shards);
    for ((shard, planned), found) in shards {
        let written = Some(found.newest.time().0).filter(|ms| *ms > 0);
        let written = written.and_then(|ms| Timestamp::from_millisecond(ms.try_into().ok()?).ok());
        let cells = [
            shard.id.to_string(),
            shard.slots.map_or("system".into(), |s| format!("{}-{}", s.first.0, s.last.0)),
            planned.source.map_or("LOST".into(), |node| format!("node {node}")),
            found.listings.to_string(),
            written.map_or("-".into(), |time| format!("{time:.3}")),
            joined(&planned.absent),
        ];
        output::line(&table::row(&COLUMNS, cells))?;
    }
    output::line(&format!("\n{} listings can be recovered. Possible loss:", listings(plan)))?;
    for loss in losses(plan) {
        output::line(&format!("- {loss}"))?;
    }
    output::line("- the change history is discarded, so every consumer must resynchronize")?;
    if !plan.report.groups.is_empty() {
        output::line(&format!("- consumer groups are deleted: {}", joined(&plan.report.groups)))?;
    }
    if args.dry_run {
        return Ok(());
    }
    args.survivors.check_complete(plan)?;
    if args.yes {
        return Ok(());
    }
    ensure!(std::io::stdin().is_terminal(), "nothing was changed: pass --yes to confirm this plan");
    output::text("\nThe old cluster will be fenced permanently. Type `yes` to continue: ")?;
    let mut reply = String::new();
    std::io::stdin().read_line(&mut reply)?;
    ensure!(reply.trim() == "yes", "the recovery was cancelled; nothing was changed");
    Ok(())
}

fn listings(plan: &Plan) -> u64 {
    plan.report.shards.iter().map(|shard| shard.listings).sum()
}

fn losses(plan: &Plan) -> Vec<String> {
    let mut losses = plan.warnings.clone();
    let lost = plan.lost_shards();
    if !lost.is_empty() {
        losses.push(format!("all listings of shards {} are lost", joined(&lost)));
    }
    if plan.shards.iter().any(|shard| !shard.absent.is_empty()) {
        losses.push("acknowledged writes that reached only the missing nodes are lost".into());
    }
    let counts = [
        (plan.report.missing, "are known by ID, but their content is lost or was deleted"),
        (plan.report.reverted, "revert to an earlier version"),
        (plan.report.unordered, "lost their timestamps, so an older message can replace them"),
    ];
    let counts = counts.into_iter().filter(|(count, _)| *count > 0);
    losses.extend(counts.map(|(count, text)| format!("{count} listings {text}")));
    losses
}

fn joined(items: &[impl ToString]) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Runs `platbook debug export`.
pub(crate) fn export(args: &ExportArgs) -> anyhow::Result<()> {
    let survivors = args.survivors.open()?;
    // Use the output's disk, because the temporary directory may be too small for the listings.
    let parent = args.to.as_deref().and_then(Path::parent);
    let parent = parent.map_or_else(std::env::temp_dir, |parent| parent.join("."));
    let scratch = tempfile::TempDir::with_prefix_in("platbook-export-", &parent)
        .with_context(|| format!("cannot create a directory in {}", parent.display()))?;
    let Salvage { store, plan } = Salvage::temporary(&survivors, scratch.path())?;
    args.survivors.check_complete(&plan)?;
    let system = store.shard(ShardId::SYSTEM, None, plan.map.shards[0].replicas[0].id)?;
    let mut decompressor = Decompressor::new();
    for id in 1..=system.latest_dictionary() {
        let bytes =
            system.dictionary(id)?.with_context(|| format!("dictionary {id} is missing"))?;
        decompressor.add(Dictionary::try_new(id, bytes)?);
    }
    let mut screen = Screen::with_unit("listings");
    let mut out = Target::open(args.to.as_deref())?;
    let mut count = 0_u64;
    store.for_each_listing(|id, frame| {
        let body = decompressor.decompress(frame).with_context(|| format!("listing {id}"))?;
        count += 1;
        if count.is_multiple_of(PROGRESS_LISTINGS) {
            screen.progress(count, listings(&plan), &format!("{count} listings"));
        }
        out.write(&[body.into()])
    })?;
    out.finish()?;
    screen.end();
    screen.say(&format!("{count} listings exported"));
    losses(&plan).iter().for_each(|loss| screen.say(&format!("warning: {loss}")));
    Ok(())
}
