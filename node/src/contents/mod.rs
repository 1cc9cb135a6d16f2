//! Judges replicas by their own ledgers, and replaces those that are damaged.
//!
//! The store raises a *doubt* when a read contradicts a replica's ledger. The replica then neither
//! serves nor leads, and is *condemned* if a [`check`] finds a contradiction again. [`replica`]
//! orders its replacement when [`decision`] allows it. [`aftermath`] tells the consumers, and
//! deletes the copy that was kept. [`rows`] undoes what the replica has decided as a leader.
//!
//! # Invariants
//!
//! - Only a replica's own data condemns it. Replicas that agree may be copies of one another.
//! - A condemned replica votes until it has left its group. Its log is intact, and the only sound
//!   replica may need that vote to lead.
//! - It is replaced only after another has passed a check that began after the doubt, and its copy
//!   is kept until the replacement has passed one.

mod aftermath;
mod check;
mod decision;
pub(crate) mod replica;
mod rows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platbook_protocol::{ReplicaId, ShardId};
use tokio::sync::Notify;
use tokio::time::Instant;

pub(crate) use self::aftermath::keep_copy;
pub(crate) use self::check::{answer, ask, ask_outvoted};
pub(crate) use self::decision::Soundness;
use crate::health::LEADERSHIP_TIMEOUT;
use crate::node::Node;
use crate::replicas;
use crate::shard::Shard;

/// Interval between attempts at a step of a repair.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// A replica is no longer outvoted after this many steps of the comparison without a reminder. A
/// new leader needs two to confirm the difference.
const OUTVOTED_STEPS: u8 = 4;

/// What the node knows about the contents of its replicas. Clones share the same state.
#[derive(Clone, Default)]
pub(crate) struct Contents {
    state: Arc<Mutex<State>>,
    has_work: Arc<Notify>,
}

#[derive(Default)]
struct State {
    /// The shards for whose check someone is waiting.
    wanted: BTreeSet<ShardId>,
    /// The shards that remain to be checked because another replica on this node has differed.
    unchecked: BTreeSet<ShardId>,
    /// When each replica began the last check that it passed.
    verified: BTreeMap<ReplicaId, Instant>,
    /// The running replicas that are condemned, and what their repair is waiting for.
    condemned: BTreeMap<ReplicaId, String>,
    /// The replicas that differ from a majority, and the steps until that is forgotten.
    outvoted: BTreeMap<ReplicaId, u8>,
    /// The replicas that cannot be checked, because their tables are corrupt.
    unreadable: BTreeSet<ReplicaId>,
    cases: BTreeMap<ReplicaId, aftermath::Case>,
    /// The shards that had a comparison of rows to finish when they were last read.
    comparing: BTreeSet<ShardId>,
    doubts_total: u64,
    condemned_total: u64,
}

impl Contents {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn want(&self, shard: ShardId) {
        self.state().wanted.insert(shard);
        self.has_work.notify_one();
    }

    /// Records that a replica takes part in a step of the comparison.
    pub(crate) fn on_compared(&self, replica: ReplicaId) {
        self.state().outvoted.retain(|id, steps| {
            *steps -= u8::from(*id == replica);
            *steps > 0
        });
    }
}

fn state(node: &Node) -> MutexGuard<'_, State> {
    node.health().contents().state()
}

/// Starts the node's tasks. While all is well, they call nobody.
pub(crate) fn start(node: &Arc<Node>) {
    node.spawn(check::run(node.clone()));
    node.spawn(aftermath::run(node.clone()));
    node.spawn(rows::run(node.clone()));
    node.spawn(give_up_leading(node.clone()));
}

/// Checks every replica, unless that is under way. They share a database, and so its faults.
fn check_all(node: &Node) {
    let all = node.shards().all().iter().map(Shard::id).collect();
    let mut state = state(node);
    if state.unchecked.is_empty() {
        state.unchecked = all;
        node.health().contents().has_work.notify_one();
    }
}

/// Records that a majority differs from a replica. That proves nothing, so it deletes nothing.
pub(crate) fn on_outvoted(node: &Node, replica: ReplicaId) {
    let is_new = state(node).outvoted.insert(replica, OUTVOTED_STEPS).is_none();
    if is_new {
        check_all(node);
    }
}

/// Returns whether a majority differs from a replica whose own ledger does not explain that.
pub(crate) fn is_outvoted(node: &Node, replica: ReplicaId) -> bool {
    let state = state(node);
    state.outvoted.contains_key(&replica) && !state.condemned.contains_key(&replica)
}

/// Returns whether the node asks not to lead. Its sound replicas still accept leadership from a
/// damaged one, because every node may have damage in another shard.
pub(crate) fn declines_leadership(node: &Node) -> bool {
    let state = state(node);
    let is_suspected = !state.unchecked.is_empty() || !state.outvoted.is_empty();
    let has_doubted = state.doubts_total > 0;
    drop(state);
    is_suspected || (has_doubted && withheld(node).is_some())
}

/// Returns a shard whose replica does not serve because it is in doubt.
pub(crate) fn withheld(node: &Node) -> Option<ShardId> {
    node.shards().all().iter().find(|shard| shard.store().doubt().withholds()).map(Shard::id)
}

async fn give_up_leading(node: Arc<Node>) {
    loop {
        tokio::time::sleep(RETRY_PAUSE).await;
        if declines_leadership(&node) {
            replicas::transfer_all_leaderships(&node, Instant::now() + LEADERSHIP_TIMEOUT).await;
        }
    }
}

/// Returns one sentence per fault, for the cluster's status.
pub(crate) fn problems(node: &Node) -> Vec<String> {
    let own = node.config().node();
    let shards = node.shards().all();
    // The router merges equal sentences, so that all nodes and shards report this once.
    let is_comparing = shards.iter().any(|shard| rows::is_due(node, shard));
    let state = state(node);
    let mut problems = Vec::new();
    for shard in &shards {
        let (id, replica) = (shard.id(), shard.group().replica());
        if let Some(reason) = shard.store().doubt().reason() {
            let step = state.condemned.get(&replica).map_or("it is being checked", String::as_str);
            problems
                .push(format!("node {own} has damaged contents in shard {id} ({reason}): {step}"));
        } else if state.outvoted.contains_key(&replica) {
            problems.push(format!(
                "the replicas of shard {id} differ, and node {own} is in the minority"
            ));
        }
    }
    if problems.is_empty() && !state.unchecked.is_empty() {
        problems.push(format!("node {own} is checking all its replicas for damaged contents"));
    }
    if problems.is_empty() && state.cases.values().any(|case| case.is_undeclared) {
        problems.push(format!("node {own} has yet to tell consumers of damaged contents"));
    }
    if is_comparing {
        problems.push("rows are being compared with their registers after damage was found".into());
    }
    problems
}

pub(crate) fn put_metrics(node: &Node, put: &mut impl FnMut(&str, &str, f64)) {
    let shards = node.shards().all();
    let count = |is: fn(&Shard) -> bool| shards.iter().filter(|shard| is(shard)).count() as f64;
    put(
        "platbook_node_replicas_uncounted",
        "Replicas whose ledger does not cover all their keys yet.",
        count(|shard| !shard.store().is_counted()),
    );
    put(
        "platbook_node_replicas_in_doubt",
        "Replicas that contradict their ledger, and are neither cleared nor replaced yet.",
        count(|shard| shard.store().doubt().reason().is_some()),
    );
    let state = state(node);
    put(
        "platbook_node_contents_doubts_total",
        "Times that a replica on this node came into doubt.",
        state.doubts_total as f64,
    );
    put(
        "platbook_node_replicas_diverged_total",
        "Replicas on this node that were found damaged, and were fenced.",
        state.condemned_total as f64,
    );
    put(
        "platbook_node_replicas_kept",
        "Condemned replicas that are kept until their replacements are verified.",
        state.cases.len() as f64,
    );
}
