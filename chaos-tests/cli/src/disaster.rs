//! `platbook chaos disaster`.

use std::time::Duration;

use anyhow::ensure;
use platbook_chaos_tests::disaster::{self, Plan};
use platbook_program::output;

use crate::{ClusterArgs, duration, progress};

/// Rehearse the disaster recovery runbook.
#[derive(Debug, clap::Args)]
pub(crate) struct DisasterArgs {
    /// Extent of the disaster
    #[arg(long, value_name = "EXTENT", value_enum, default_value_t = Extent::Quorum)]
    destroy: Extent,
    /// Number of listings to load before the disaster
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    listings: u64,
    /// Duration of the write load before the disaster
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    after: Duration,
    /// Do not run search, alerts and the warehouse
    #[arg(long)]
    store_only: bool,
    /// Also run the Kafka bridge, which creates a topic `platbook-chaos-TIME` on these brokers
    #[arg(long, value_name = "HOST:PORT,...", conflicts_with = "store_only")]
    kafka_brokers: Option<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Extent {
    /// Lose two of three nodes, and recover from the third
    Quorum,
    /// Lose all nodes, and restore the backup
    Cluster,
}

/// Runs the scenario and prints its results.
pub(crate) async fn run(args: DisasterArgs) -> anyhow::Result<()> {
    ensure!(args.cluster.nodes == 3, "this scenario requires --nodes 3");
    let mut scratch = args.cluster.scratch()?;
    let layout = args.cluster.layout(&scratch, Vec::new(), None)?;
    let plan = Plan {
        has_survivor: args.destroy == Extent::Quorum,
        has_sinks: !args.store_only,
        listings: args.listings,
        after: args.after,
        pause: args.cluster.pause,
        seed: args.cluster.seed,
    };
    let ended = disaster::run(&layout, plan, args.kafka_brokers.as_deref(), progress).await;
    let report = args.cluster.conclude(&mut scratch, ended.map(|report| (report, Vec::new())))?;
    let loss = report.loss;
    output::line(&format!(
        "\nrecovery  writes resumed after {:.1} s\n\
         lost      {} of {} acknowledged writes, from the last {:.2} s\n\
         store     equals the provider's listings after reconciling; 3 replicas are identical\n\
         verified  {}",
        report.recovery.as_secs_f64(),
        loss.lost,
        loss.acknowledged,
        loss.window.as_secs_f64(),
        report.verified.join(", ")
    ))
}
