//! `platbook chaos grow`.

use std::time::Duration;

use platbook_chaos_tests::grow::{self, Plan};
use platbook_chaos_tests::load::Outcome;
use platbook_program::output;

use crate::{ClusterArgs, duration, progress};

/// Add and remove nodes.
#[derive(Debug, clap::Args)]
pub(crate) struct GrowArgs {
    /// Number of clients per initial shard; each client writes to all shards
    #[arg(long, value_name = "N", default_value_t = 1)]
    clients: u8,
    /// Interval between cluster changes
    #[arg(long, value_name = "TIME", value_parser = duration)]
    apart: Option<Duration>,
    /// Also kill every process once; requests may then fail, but no acknowledged write may be lost
    #[arg(long)]
    kills: bool,
    /// Number of times to split every shard
    #[arg(long, value_name = "N", default_value_t = 0)]
    #[arg(value_parser = clap::value_parser!(u32).range(..=4))]
    splits: u32,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Runs the scenario and prints its results.
pub(crate) async fn run(args: GrowArgs) -> anyhow::Result<()> {
    let mut scratch = args.cluster.scratch()?;
    let mut cluster = args.cluster.start(&scratch, Vec::new()).await?;
    let clients = usize::from(args.clients.max(1));
    let GrowArgs { kills, splits, .. } = args;
    let apart = args.apart.unwrap_or_default();
    let plan = Plan { clients, pause: args.cluster.pause, apart, kills, splits };
    let ended = grow::run(&mut cluster, plan, &mut progress).await;
    let ended = ended.map(|report| {
        let violations = report.violations.clone();
        (report, violations)
    });
    let report = args.cluster.conclude(&mut scratch, ended)?;
    cluster.stop().await?;
    let tally = &report.tally;
    let count = |outcome| tally.writes_that(outcome);
    output::line("")?;
    output::line(&format!("before    {}", report.before))?;
    output::line(&format!("growing   {}", report.meanwhile))?;
    output::line(&format!(
        "writes    {} done, {} refused, {} unknown; none lost",
        count(Outcome::Done),
        count(Outcome::Refused),
        count(Outcome::Unknown)
    ))?;
    output::line(&format!("reads     {} answered, none stale", tally.reads))?;
    output::line(&format!("follower  {}; no gap, no duplicates", report.followed))?;
    output::line(&format!("group     received {} changes; none is missing", report.shared))?;
    output::line("replicas  are identical")
}
