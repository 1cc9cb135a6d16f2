//! Drives the comparison of the shards that this node leads, one step at a time.

use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use futures_util::future::join_all;
use platbook_protocol::ShardId;
use platbook_protocol::map::{Replica, ShardMap};
use platbook_protocol::planted::repair::RepairBug;
use tokio::time::Instant;
use tracing::{debug, error};

use super::Progress;
use super::replica::{CAPTURE_TIMEOUT, Captured, Diverged, HashRange, Hashed, Target};
use super::verdict::{Verdict, judge, rest, settled_replicas};
use crate::client::{self, CallError};
use crate::contents::{self, Soundness};
use crate::node::Node;

const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// Time for a replica to reach the chosen index and hash one range from a busy disk.
const HASH_TIMEOUT: Duration = Duration::from_secs(20);

/// A step in which all replicas took part.
struct Step {
    index: u64,
    from: Vec<u8>,
    /// The time that the slowest replica spent.
    spent: Duration,
    hashes: Vec<(Replica, Hashed)>,
}

/// Compares shards until the task is cancelled.
pub(crate) async fn run(node: Arc<Node>) {
    let interval = node.tuning().comparison_interval;
    if interval.is_zero() {
        return;
    }
    loop {
        tokio::time::sleep_until(node.clocks().ticks().next(LOOK_INTERVAL)).await;
        let Some(map) = node.cluster_view().map() else { continue };
        let Some((shard, mut progress)) = most_overdue(&node, &map) else { continue };
        progress.due = Instant::now() + interval;
        if let Some(replicas) = settled_replicas(&map, shard) {
            match take_step(&node, shard, replicas).await {
                Ok(step) => {
                    let spent = step.spent;
                    let had_agreed = progress.verdict == Verdict::Same;
                    let pause = conclude(&node, shard, step, &mut progress).await;
                    progress.due = Instant::now();
                    // A new difference is checked again at once, because the replica still serves.
                    if !had_agreed || progress.verdict == Verdict::Same {
                        progress.due += rest(&map, replicas, spent).max(pause);
                    }
                    progress.awaited_since = progress.due;
                }
                Err(Incomplete { error, spent }) => {
                    debug!(%shard, %error, "cannot compare the replicas");
                    progress.due = Instant::now() + rest(&map, replicas, spent).max(interval);
                }
            }
        }
        node.health().comparisons().state().led.insert(shard, progress);
    }
}

/// Updates the set of shards that this node compares, and returns the one to compare now, if any.
fn most_overdue(node: &Node, map: &ShardMap) -> Option<(ShardId, Progress)> {
    let is_replicated = |id: &ShardId| map.shard(*id).is_some_and(|one| one.replicas.len() > 1);
    let shards = node.shards().all();
    let led = shards.iter().filter(|shard| shard.group().is_leader()).map(|shard| shard.id());
    // Waiting first keeps elections from raising the rate, and leaves a starting node alone.
    // Shards that are gained together take turns, because nothing else limits their first steps.
    let mut due = Instant::now();
    let mut fresh = || {
        due += node.tuning().comparison_interval;
        Progress {
            due,
            awaited_since: due,
            verdict: Verdict::Same,
            verdict_since: due,
            is_disputed: false,
        }
    };
    let mut state = node.health().comparisons().state();
    let known = |id| (id, state.led.get(&id).copied().unwrap_or_else(&mut fresh));
    state.led = led.filter(is_replicated).map(known).collect();
    let (id, progress) = state.led.iter().min_by_key(|(_, progress)| progress.due)?;
    (progress.due <= Instant::now()).then_some((*id, *progress))
}

/// A step in which some replica did not take part.
struct Incomplete {
    error: CallError,
    /// The longest time that any other replica spent.
    spent: Duration,
}

async fn take_step(node: &Node, shard: ShardId, replicas: &[Replica]) -> Result<Step, Incomplete> {
    let target = |replica: &Replica| Target { shard, replica: replica.id };
    let capture = |replica| call(node, replica, "/rpc/capture", target(replica), CAPTURE_TIMEOUT);
    let captured: Result<Vec<Captured>, _> =
        join_all(replicas.iter().map(capture)).await.into_iter().collect();
    let captured = captured.map_err(|error| Incomplete { error, spent: Duration::ZERO })?;
    let index = captured.iter().map(|captured| captured.index).max().unwrap_or(0);
    let own = node.health().comparisons().state().cursors.get(&shard).cloned();
    let from = own.or_else(|| captured.into_iter().find_map(|one| one.cursor)).unwrap_or_default();
    let hash = |replica| {
        let request = HashRange { target: target(replica), index, from: from.clone() };
        call(node, replica, "/rpc/hash-range", request, HASH_TIMEOUT)
    };
    let hashes: Vec<Result<Hashed, _>> = join_all(replicas.iter().map(hash)).await;
    let spent = hashes.iter().flatten().map(|hashed| hashed.spent_us).max();
    let spent = Duration::from_micros(spent.unwrap_or(0)).min(HASH_TIMEOUT);
    let hashes: Result<Vec<Hashed>, _> = hashes.into_iter().collect();
    let hashes = hashes.map_err(|error| Incomplete { error, spent })?;
    Ok(Step { index, from, spent, hashes: replicas.iter().copied().zip(hashes).collect() })
}

/// Acts on a step, and returns the least pause before the next.
async fn conclude(node: &Node, shard: ShardId, step: Step, progress: &mut Progress) -> Duration {
    let Step { index, from, hashes, .. } = step;
    let found: Vec<_> = hashes.iter().map(|(replica, hashed)| (*replica, hashed.hash)).collect();
    let verdict = judge(&found);
    let is_confirmed = std::mem::replace(&mut progress.verdict, verdict) == verdict;
    if !is_confirmed {
        progress.verdict_since = Instant::now();
    }
    match verdict {
        Verdict::Same => {
            progress.is_disputed = false;
            let next = hashes.into_iter().find_map(|(_, hashed)| hashed.next);
            let mut state = node.health().comparisons().state();
            let is_last = next.is_none();
            state.cursors.insert(shard, next.unwrap_or_default());
            if !is_last {
                return Duration::ZERO;
            }
            state.passes += 1;
        }
        // After a difference the cursor stays, so that the next step, or the next leader, hashes
        // the same range again. A fault in memory or in one read is not repeated.
        Verdict::Minority(_) | Verdict::NoMajority if !is_confirmed => {
            return Duration::ZERO;
        }
        Verdict::Minority(replica) if RepairBug::FalseMajority.is_planted_for_test() => {
            let request = Diverged { target: Target { shard, replica: replica.id }, index };
            let told = call::<_, ()>(node, &replica, "/rpc/diverged", request, CAPTURE_TIMEOUT);
            if let Err(error) = told.await {
                debug!(%shard, %error, "failed to fence the replica; the next step tries again");
            }
        }
        Verdict::Minority(_) | Verdict::NoMajority => {
            let since = progress.verdict_since;
            let checks = found.iter().map(|(replica, _)| {
                let is_outvoted = verdict == Verdict::Minority(*replica);
                contents::ask_outvoted(node, shard, replica, since, is_outvoted)
            });
            let answers = join_all(checks).await;
            let is_disputed = answers.iter().flatten().all(|answer| *answer == Soundness::Sound);
            if !std::mem::replace(&mut progress.is_disputed, is_disputed) && is_disputed {
                error!(%shard, index, ?from, ?found, "replicas differ; none is provably damaged");
            }
        }
    }
    node.tuning().comparison_interval
}

async fn call<Q: Encode, A: Decode<()>>(
    node: &Node,
    replica: &Replica,
    path: &str,
    request: Q,
    timeout: Duration,
) -> Result<A, CallError> {
    let view = node.cluster_view();
    let address = view.address(replica.node).unwrap_or_default();
    client::call_pooled(view, &address, path, &request, timeout).await
}
