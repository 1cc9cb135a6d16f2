//! Measures how long a node with many listings takes to recover from SIGKILL.

use std::time::{Duration, Instant};

use platbook_chaos_tests::{http, wait};
use platbook_program::scratch::Scratch;

use super::{CompareArgs, Scale};
use crate::bodies::Bodies;
use crate::drive::{Sink, drive};
use crate::store::Store;

/// The node that is killed.
const NODE: usize = 0;
/// Number of listings generated at a time, to bound memory usage.
const PART: usize = 20_000;
const BATCH: usize = 100;
const CLIENTS: usize = 8;
const LONGEST: Duration = Duration::from_secs(300);
const READY_WITHIN: Duration = Duration::from_secs(120);

/// The times of one restart, from the start of the process.
#[derive(Clone, Copy, Debug)]
pub(super) struct Restart {
    /// Time until all of the node's Raft groups can vote.
    pub(super) votes: Option<Duration>,
    /// Time until the node reports that it is ready.
    pub(super) serves: Duration,
}

/// Loads Platbook, then restarts one of its nodes in each round.
pub(super) async fn measure(args: &CompareArgs, scale: &Scale) -> anyhow::Result<Vec<Restart>> {
    let scratch = Scratch::make("platbook-bench-", None)?;
    let mut store = Store::start_with(args.router(), scratch.path(), 3, args.shards).await?;
    fill(args, scale, store.sink()).await?;
    let mut restarts = Vec::new();
    for round in 0..scale.rounds {
        let restart = kill_and_restart(&mut store).await?;
        tracing::info!(round = round + 1, ?restart, "measured");
        restarts.push(restart);
    }
    store.cluster.stop().await?;
    Ok(restarts)
}

async fn fill<S: Sink>(args: &CompareArgs, scale: &Scale, sink: &S) -> anyhow::Result<()> {
    let mut bodies = Bodies::try_new(args.seed, args.bytes as usize)?;
    let mut from = 0;
    while from < scale.restart {
        let part = bodies.many(from, PART.min(scale.restart - from));
        drive(sink, &part, BATCH, CLIENTS, LONGEST).await?;
        from += part.len();
    }
    Ok(())
}

async fn kill_and_restart(store: &mut Store) -> anyhow::Result<Restart> {
    let address = store.cluster.node_addresses[NODE].clone();
    store.cluster.kill_node(NODE)?;
    let began = Instant::now();
    store.cluster.start_node(NODE)?;
    let mut votes = None;
    wait::until("the killed node is ready", READY_WITHIN, async || {
        let node = &mut store.cluster.nodes[NODE];
        if let Err(ended) = node.check() {
            return Ok(Err(ended));
        }
        let response = http::get(&address, "/readyz", &[]).await.map_err(|e| e.to_string())?;
        let says = response.text();
        // The readiness check reports these two conditions before leaders and log replay.
        if !says.contains("not formed") && !says.contains("replicas do not run") {
            votes.get_or_insert_with(|| began.elapsed());
        }
        if response.status == 200 { Ok(Ok(())) } else { Err(says) }
    })
    .await??;
    Ok(Restart { votes, serves: began.elapsed() })
}
