//! `platbook chaos run --faults redelivery`.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use platbook_chaos_tests::Cluster;
use platbook_chaos_tests::redelivery::{Nodes, Redeliveries};
use platbook_engine::store::{Store, StoreConfig};
use platbook_program::output;
use platbook_protocol::NodeId;

use crate::{ClusterArgs, progress};

/// In so small a store, either check would find the damage before any message arrives.
const NODE_FLAGS: [&str; 2] = ["--scrub-hours=0", "--compare-seconds=0"];
const STOP_TIMEOUT: Duration = Duration::from_secs(120);

/// The processes of a cluster, and the parent of their data directories.
struct Processes<'a> {
    cluster: &'a mut Cluster,
    dir: &'a Path,
}

impl Nodes for Processes<'_> {
    async fn lose_registers(&mut self, node: NodeId, ids: &[String]) -> Result<(), String> {
        let at = node.0 as usize - 1;
        self.cluster.nodes[at].terminate(STOP_TIMEOUT).await.map_err(|error| error.to_string())?;
        let path = self.dir.join(self.cluster.nodes[at].name()).join("db");
        let lose = |store: Store| store.lose_registers_for_test(ids).and_then(|()| store.close());
        Store::open(StoreConfig::at(path)).and_then(lose).map_err(|error| error.to_string())?;
        self.cluster.start_node(at).map_err(|error| error.to_string())
    }

    async fn restart(&mut self, node: NodeId) -> Result<(), String> {
        let at = node.0 as usize - 1;
        let started = self.cluster.kill_node(at).and_then(|()| self.cluster.start_node(at));
        started.map_err(|error| error.to_string())
    }
}

/// Damages one leader after another, at least once, until `length` has passed.
pub(super) async fn run(args: &ClusterArgs, length: Duration) -> anyhow::Result<()> {
    ensure!(args.nodes >= 3, "the fault `redelivery` needs at least three nodes");
    ensure!(args.shards >= 2, "the fault `redelivery` needs at least two shards");
    let mut scratch = args.scratch()?;
    let layout = args.layout(&scratch, Vec::new(), None)?;
    let mut cluster = Cluster::start_with(&layout, &NODE_FLAGS).await?;
    let mut redeliveries = Redeliveries::new(vec![cluster.router_address.clone()], args.seed);
    let mut processes = Processes { cluster: &mut cluster, dir: &layout.dir };
    let begun = Instant::now();
    let (mut rounds, mut applied, mut violations) = (0, 0, Vec::new());
    while violations.is_empty() && (rounds == 0 || begun.elapsed() < length) {
        progress("redelivering old messages to a leader that has lost their registers");
        match redeliveries.round(&mut processes).await {
            Ok(count) => applied += count,
            Err(violation) => violations.push(violation),
        }
        rounds += 1;
    }
    if violations.is_empty() {
        violations.extend(cluster.verify().await.err().map(|error| error.to_string()));
    }
    args.conclude(&mut scratch, Ok(((), violations)))?;
    cluster.stop().await?;
    output::line(&format!(
        "\nfaults     {rounds}; damaged leaders applied {applied} old messages"
    ))?;
    output::line("checked    every listing is right or a suspect; rows and registers agree")
}
