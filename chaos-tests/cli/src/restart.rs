//! `platbook chaos restart`.

use anyhow::ensure;
use platbook_chaos_tests::load::Outcome;
use platbook_chaos_tests::operator::Messages;
use platbook_chaos_tests::operator::SalesArgs;
use platbook_chaos_tests::restart::{self, Plan, Report};
use platbook_program::output;

use crate::{ClusterArgs, progress};

/// With fewer sales per round, the feed would end before the kill.
const SALES_PER_ROUND_MIN: usize = 50;

/// Repeatedly kill all nodes simultaneously.
#[derive(Debug, clap::Args)]
pub(crate) struct RestartArgs {
    /// Number of times to kill all nodes
    #[arg(long, value_name = "N", default_value_t = 3)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Maximum number of sales to replay per round
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    sales_per_round: u32,
    #[command(flatten)]
    sales: SalesArgs,
    /// Messages per second
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Runs the scenario and prints its results.
pub(crate) async fn run(args: RestartArgs) -> anyhow::Result<()> {
    let sales = args.sales.read()?;
    let (rounds, zips) = (args.rounds, sales.zips());
    let wanted = rounds as usize * args.sales_per_round as usize;
    let limit = wanted.min(sales.count());
    let least = rounds as usize * SALES_PER_ROUND_MIN;
    ensure!(limit >= least, "{rounds} rounds need at least {least} sales, but got {limit}");
    let messages = Messages::new(sales, args.cluster.seed, limit);
    let mut scratch = args.cluster.scratch()?;
    let plan = Plan {
        rounds,
        seed: args.cluster.seed,
        rate: args.rate,
        dir: scratch.path().to_owned(),
        zips,
        pause: args.cluster.pause,
    };
    let faults = restart::feed_faults(scratch.path(), args.cluster.seed);
    let mut cluster = args.cluster.start(&scratch, faults).await?;
    let ended = restart::run(&mut cluster, &plan, messages, &mut progress).await;
    let ended = ended.map(|report| {
        let violations = report.tally.violations();
        (report, violations)
    });
    let report = args.cluster.conclude(&mut scratch, ended)?;
    cluster.stop().await?;
    show(&report, rounds)
}

fn show(report: &Report, rounds: u32) -> anyhow::Result<()> {
    let Report { sent, compared, tally, longest } = report;
    let writes = |outcome| tally.writes_that(outcome);
    output::line("")?;
    output::line(&format!("rounds        {rounds}, ready again after at most {longest:.1?}"))?;
    output::line(&format!("feed          {sent} messages, resumed after every restart"))?;
    output::line(&format!(
        "writes        {} done, {} refused, {} unknown; acknowledged ones lost: {}",
        writes(Outcome::Done),
        writes(Outcome::Refused),
        writes(Outcome::Unknown),
        tally.lost.count
    ))?;
    output::line(&format!(
        "reads         {} answered, {} failed; stale: {}",
        tally.reads, tally.failed_reads.count, tally.reads_back.count
    ))?;
    output::line(&format!(
        "compared      {} listings in {} ZIPs byte for byte, {} messages in quarantine",
        compared.listings, compared.zips, compared.quarantined
    ))?;
    output::line("replicas      are identical")
}
