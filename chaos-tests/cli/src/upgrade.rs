//! `platbook chaos upgrade`.

use std::path::PathBuf;

use anyhow::Context;
use platbook_chaos_tests::load::Outcome;
use platbook_chaos_tests::upgrade::{self, Plan};
use platbook_program::output;

use crate::{ClusterArgs, progress};

/// Upgrade a cluster from an earlier release.
#[derive(Debug, clap::Args)]
pub(crate) struct UpgradeArgs {
    /// The `platbook` binary of the earlier release
    #[arg(long, value_name = "FILE")]
    from: PathBuf,
    /// Number of clients per shard and router
    #[arg(long, value_name = "N", default_value_t = 1)]
    clients: u8,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Runs the scenario and prints its results.
pub(crate) async fn run(args: UpgradeArgs) -> anyhow::Result<()> {
    let mut scratch = args.cluster.scratch()?;
    let mut layout = args.cluster.layout(&scratch, Vec::new(), None)?;
    let old = args.from.canonicalize();
    let old = old.with_context(|| format!("{}: no such binary", args.from.display()))?;
    let new = std::mem::replace(&mut layout.binary, old);
    let clients = usize::from(args.clients.max(1));
    let plan = Plan { new, clients, pause: args.cluster.pause };
    let ended = upgrade::run(&layout, &plan, &mut progress).await;
    let ended = ended.map(|report| {
        let violations = report.violations();
        (report, violations)
    });
    let report = args.cluster.conclude(&mut scratch, ended)?;
    for (router, tally) in [("old", &report.old), ("new", &report.new)] {
        let (done, reads) = (tally.writes_that(Outcome::Done), tally.reads);
        output::line(&format!("{router} router  {done} writes and {reads} reads, none failed"))?;
    }
    Ok(())
}
