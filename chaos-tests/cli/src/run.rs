//! `platbook chaos run`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use platbook_chaos_tests::operator::Messages;
use platbook_chaos_tests::operator::SalesArgs;
use platbook_chaos_tests::restart;
use platbook_chaos_tests::run::packets::enter_own_network;
use platbook_chaos_tests::run::{
    self, ExistingCluster, Fault, Feed, ManagedCluster, Plan, Report, Target, page,
};
use platbook_chaos_tests::undo::Watchdog;
use platbook_program::output;
use platbook_program::scratch::Scratch;

use crate::{ClusterArgs, duration, progress};

/// The smallest log that a node accepts.
const TINY_LOG: [&str; 2] = ["--log-segment-bytes=8388608", "--log-bytes-max=8388608"];

/// Inject random faults and check every response.
#[derive(Debug, clap::Args)]
pub(crate) struct RunArgs {
    /// How long to inject faults, such as 90s or 10m
    #[arg(long = "for", value_name = "TIME", default_value = "60s", value_parser = duration)]
    length: Duration,
    /// Faults to inject: all, oneway (deaf and mute), or any of kill, kill-all, pause, power,
    /// power-all, turns, partition, deaf, mute, bridge, flap, late, router-cut, loss, slow-disk,
    /// fsync-error, disk-full, disks-full, clock, strobe, move, drain (add), split. Faults that
    /// this machine does not support are reported. Every second pause starves a node instead, and
    /// every second slow-disk stalls its applies. The fault rewind restores earlier copies of the
    /// disks; it loses writes, so it runs alone. So does redelivery, which sends old messages to a
    /// leader that has lost its registers
    #[arg(long, value_name = "F,F", default_value = "all")]
    faults: String,
    /// Write the HTML report to this file, with a JSON copy next to it; defaults to the data
    /// directory
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Inject faults into the nodes at these addresses of this machine (`IP:PORT`), instead of a
    /// new cluster; a supervisor must restart them. The run writes listings named chaos-* and
    /// deletes them at the end, but not after Ctrl-C
    #[arg(long, value_name = "ADDR,ADDR", value_delimiter = ',', requires = "router")]
    running: Vec<String>,
    /// Router of the running cluster (`HOST:PORT`, plain HTTP)
    #[arg(long, value_name = "ADDR", requires = "running")]
    router: Option<String>,
    /// Keep only the newest 8 MiB segment of each node's log, so that trims and snapshots happen
    /// beside the writes. Use it with many shards
    #[arg(long, conflicts_with = "running")]
    tiny_log: bool,
    #[command(flatten)]
    sales: SalesArgs,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Runs the scenario and prints its results.
pub(crate) async fn run(args: RunArgs) -> anyhow::Result<()> {
    let runs_alone = |fault: &&str| matches!(*fault, "rewind" | "redelivery");
    if let Some(fault) = args.faults.split(',').find(runs_alone) {
        let is_alone = args.faults == fault && args.router.is_none() && args.report.is_none();
        ensure!(is_alone, "the fault `{fault}` excludes other faults, --running and --report");
        ensure!(!args.tiny_log, "the fault `{fault}` writes too little for --tiny-log");
        if fault == "redelivery" {
            return Box::pin(crate::redelivery::run(&args.cluster, args.length)).await;
        }
        return Box::pin(crate::rewind::run(&args.cluster, args.length)).await;
    }
    let faults = Fault::parse_list(&args.faults).map_err(anyhow::Error::msg)?;
    let binary = crate::platbook()?;
    if args.router.is_none() && faults.iter().any(|fault| fault.needs_network()) {
        enter_own_network(
            &std::env::current_exe().context("cannot locate the current executable")?,
        );
    }
    let watchdog = Watchdog::start(&binary)?;
    let mut scratch = args.cluster.scratch()?;
    let plan = Plan {
        length: args.length,
        faults,
        seed: args.cluster.seed,
        pause: args.cluster.pause,
        version: env!("CARGO_PKG_VERSION").to_string(),
    };
    let (mut target, feed) = match &args.router {
        Some(router) => (running(&args.running, router, binary)?, None),
        None => start(&args, &scratch, &plan.faults, &watchdog).await?,
    };
    let ended = match run::run(&mut target, feed, watchdog, &plan, &mut progress).await {
        Ok(report) => {
            show(&report)?;
            let path = args.report.clone().unwrap_or_else(|| scratch.path().join("report.html"));
            write(&report, &path)?;
            if args.report.is_some() || !report.violations.is_empty() {
                output::line(&format!("report     {}", path.display()))?;
            }
            let violations = report.violations.clone();
            Ok((report, violations))
        }
        Err(error) => Err(error),
    };
    args.cluster.conclude(&mut scratch, ended)?;
    if let Target::Own(own) = target {
        own.stop().await?;
    }
    Ok(())
}

/// Starts a new cluster for `faults` and prepares its feed.
async fn start(
    args: &RunArgs,
    scratch: &Scratch,
    faults: &[Fault],
    watchdog: &Watchdog,
) -> anyhow::Result<(Target, Option<Feed>)> {
    let feed_flags = restart::feed_faults(scratch.path(), args.cluster.seed);
    let layout = args.cluster.layout(scratch, feed_flags, None)?;
    let flags: &[&str] = if args.tiny_log { &TINY_LOG } else { &[] };
    let own = ManagedCluster::start_with(layout, flags, faults, watchdog).await?;
    Ok((Target::Own(Box::new(own)), Some(feed_of(args, scratch.path())?)))
}

/// Builds a feed that replays all sales.
fn feed_of(args: &RunArgs, dir: &Path) -> anyhow::Result<Feed> {
    let sales = args.sales.read()?;
    let zips = sales.zips();
    let messages = Messages::new(sales, args.cluster.seed, usize::MAX);
    Ok(Feed { messages, dir: dir.to_owned(), zips })
}

fn running(nodes: &[String], router: &str, binary: PathBuf) -> anyhow::Result<Target> {
    for node in nodes {
        let is_address = node.parse::<std::net::SocketAddr>().is_ok();
        ensure!(is_address, "--running: `{node}` is not IP:PORT");
    }
    let (nodes, router) = (nodes.to_vec(), router.to_string());
    Ok(Target::Running(ExistingCluster { nodes, router, binary }))
}

fn show(report: &Report) -> anyhow::Result<()> {
    let [done, refused, unknown] = report.calls;
    output::line("")?;
    output::line(&format!("faults     {}", report.faults.len()))?;
    output::line(&format!("calls      {done} done, {refused} refused, {unknown} unknown"))?;
    for checked in &report.checked {
        output::line(&format!("checked    {checked}"))?;
    }
    Ok(())
}

/// Writes the HTML report, with a JSON copy next to it.
fn write(report: &Report, path: &Path) -> anyhow::Result<()> {
    let put = |path: &Path, text: String| {
        std::fs::write(path, text).with_context(|| format!("writing {}", path.display()))
    };
    put(path, page::render(report))?;
    put(&path.with_extension("json"), serde_json::to_string_pretty(report)? + "\n")
}
