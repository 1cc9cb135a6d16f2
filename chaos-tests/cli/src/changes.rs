//! `platbook chaos changes`, and the consumer that it kills.

use std::path::PathBuf;

use platbook_chaos_tests::changes::consume;
use platbook_chaos_tests::changes::run::{self, Plan};
use platbook_chaos_tests::load::Outcome;
use platbook_program::output;

use crate::{ClusterArgs, progress};

/// Kill a change stream consumer repeatedly and check its journal.
#[derive(Debug, clap::Args)]
pub(crate) struct ChangesArgs {
    /// Number of times to kill the consumer
    #[arg(long, value_name = "N", default_value_t = 200)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    kills: u32,
    /// Also kill a node after this many consumer kills; 0 never kills a node
    #[arg(long, value_name = "N", default_value_t = 10)]
    kills_per_node: u32,
    /// Number of clients per shard
    #[arg(long, value_name = "N", default_value_t = 1)]
    clients: u8,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Run the consumer process for `chaos changes`.
#[derive(Debug, clap::Args)]
pub(crate) struct ConsumerArgs {
    /// The router, `host:port`
    #[arg(long, value_name = "ADDR")]
    router: String,
    /// File for the received changes
    #[arg(long, value_name = "FILE")]
    journal: PathBuf,
}

/// Runs the scenario and prints its results.
pub(crate) async fn run(args: ChangesArgs) -> anyhow::Result<()> {
    let mut scratch = args.cluster.scratch()?;
    let mut cluster = args.cluster.start(&scratch, Vec::new()).await?;
    let plan = Plan {
        kills: args.kills,
        kills_per_node: args.kills_per_node,
        seed: args.cluster.seed,
        clients: usize::from(args.clients.max(1)),
        pause: args.cluster.pause,
    };
    let dir = scratch.path().to_owned();
    let ended = run::run(&mut cluster, &dir, plan, &mut progress).await;
    let ended = ended.map(|report| {
        let violations = report.violations();
        (report, violations)
    });
    let report = args.cluster.conclude(&mut scratch, ended)?;
    cluster.stop().await?;
    let (check, tally) = (&report.check, &report.tally);
    output::line("")?;
    output::line(&format!("kills    consumer {}, nodes {}", args.kills, report.nodes_killed))?;
    output::line(&format!("writes   {} done", tally.writes_that(Outcome::Done)))?;
    output::line(&format!("received {} rows, {} changes", check.rows, check.changes))?;
    output::line("gaps     0, repetitions: 0, out of order: 0")?;
    output::line(&format!("state    equals the store's in {} ZIPs", report.zips))
}

/// Consumes until it is killed.
pub(crate) async fn consumer(args: ConsumerArgs) -> anyhow::Result<()> {
    Ok(consume::consume(&args.router, &args.journal).await?)
}
