//! `platbook chaos encrypt`.

use platbook_chaos_tests::load::{Outcome, Tally};
use platbook_chaos_tests::{Cluster, encrypt};
use platbook_launch::certs::Keys;
use platbook_program::output;

use crate::{ClusterArgs, progress};

/// Enable and then disable TLS in a running cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct EncryptArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Runs the scenario and prints its results.
pub(crate) async fn run(args: EncryptArgs) -> anyhow::Result<()> {
    let mut scratch = args.cluster.scratch()?;
    let keys = Keys::new(usize::from(args.cluster.nodes))?;
    let layout = args.cluster.layout(&scratch, Vec::new(), None)?;
    let mut cluster = Cluster::start(&layout).await?;
    let ended =
        encrypt::run(&mut cluster, &layout, keys.path(), args.cluster.pause, &mut progress).await;
    let ended = ended.map(|tallies| {
        let violations = tallies.iter().flat_map(Tally::failures).collect();
        (tallies, violations)
    });
    let [all, strict] = args.cluster.conclude(&mut scratch, ended)?;
    cluster.verify().await?;
    cluster.stop().await?;
    for (what, tally) in [("throughout", all), ("encrypted", strict)] {
        let (done, reads) = (tally.writes_that(Outcome::Done), tally.reads);
        output::line(&format!("{what:12}  {done} writes and {reads} reads, none failed"))?;
    }
    Ok(())
}
