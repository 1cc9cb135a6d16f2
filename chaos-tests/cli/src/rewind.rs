//! `platbook chaos run --faults rewind`.

use std::time::{Duration, Instant};

use anyhow::ensure;
use platbook_chaos_tests::Cluster;
use platbook_chaos_tests::rewind::processes::Processes;
use platbook_chaos_tests::rewind::{Extent, Rewinds};
use platbook_program::output;

use crate::{ClusterArgs, progress};

/// Small log segments keep the copies of the disks small.
const NODE_FLAGS: [&str; 2] = ["--log-segment-bytes", "8388608"];

/// Rewinds one, a majority and all disks in turn, at least once each, until `length` has passed.
pub(super) async fn run(args: &ClusterArgs, length: Duration) -> anyhow::Result<()> {
    ensure!(matches!(args.nodes, 1 | 3), "the fault `rewind` needs --nodes 1 or --nodes 3");
    let nodes = usize::from(args.nodes);
    let mut scratch = args.scratch()?;
    let layout = args.layout(&scratch, Vec::new(), None)?;
    let mut cluster = Cluster::start_with(&layout, &NODE_FLAGS).await?;
    let mut rewinds = Rewinds::new(vec![cluster.router_address.clone()], nodes, args.seed);
    let mut processes = Processes { cluster: &mut cluster, dir: &layout.dir };
    let extents = Extent::all_for(nodes);
    let begun = Instant::now();
    let mut rounds = 0;
    let mut violations = Vec::new();
    while violations.is_empty() && (rounds < extents.len() || begun.elapsed() < length) {
        let extent = extents[rounds % extents.len()];
        progress(match extent {
            Extent::One => "rewinding one disk",
            Extent::Majority => "rewinding a majority of the disks",
            Extent::All => "rewinding all disks",
            Extent::AllUnwitnessed => "rewinding all disks and restarting the router",
        });
        violations.extend(rewinds.round(&mut processes, extent).await.err());
        rounds += 1;
    }
    if violations.is_empty() {
        violations.extend(cluster.verify().await.err().map(|error| error.to_string()));
    }
    args.conclude(&mut scratch, Ok(((), violations)))?;
    cluster.stop().await?;
    output::line(&format!("\nfaults     {rounds}"))?;
    output::line("checked    reads, tokens, ETags and groups; the replicas are identical")
}
