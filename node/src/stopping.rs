//! Coordinates shutdown so that nodes with `--stop-wait` stop one at a time.
//!
//! An orchestrator may send SIGTERM to several nodes concurrently, or while another node is down,
//! and losing two of three replicas costs a shard its quorum. A node therefore keeps serving until
//! all others are ready and their replicas vote and are current. It announces its intent to stop
//! through `/readyz`. This is Lamport's one-bit mutual exclusion algorithm: if two nodes announce,
//! the later one sees the other, and the node with the higher ID yields.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use platbook_protocol::NodeId;
use platbook_protocol::replication::{assess_replicas, broken_links};
use tracing::{info, warn};

use crate::catch_up::report::{self, Reports};
use crate::client;
use crate::node::Node;

const LOOK_INTERVAL: Duration = Duration::from_millis(500);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The next action of a node that is waiting to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Move {
    /// Announce the intent to stop, then check the other nodes again.
    Announce,
    /// Withdraw the announcement, because a node with a lower ID is down or stopping.
    GiveWay,
    /// Check again later.
    Wait,
    /// Stop now.
    Stop,
}

/// Chooses the next action, given the nodes found to be unready since the previous action.
fn next_move(own: NodeId, is_announced: bool, unready: &[NodeId]) -> Move {
    let is_behind = unready.iter().any(|other| *other < own);
    match (is_announced, is_behind) {
        (false, true) => Move::Wait,
        (false, false) => Move::Announce,
        (true, true) => Move::GiveWay,
        (true, false) if unready.is_empty() => Move::Stop,
        (true, false) => Move::Wait,
    }
}

/// Waits for this node's turn to stop, for at most `--stop-wait`. The node keeps serving.
pub(crate) async fn await_turn(node: &Arc<Node>) {
    let wait_max = node.config().stop_wait();
    if wait_max.is_zero() {
        return;
    }
    // The moment at which the cluster would be healthy again is the one at which this node stops.
    node.health().on_stop_requested();
    let turn = async {
        let mut was_said = false;
        loop {
            let unready = unready(node).await;
            match next_move(node.config().node(), node.health().is_stopping(), &unready) {
                Move::Announce => node.health().set_stopping(true),
                Move::GiveWay => node.health().set_stopping(false),
                Move::Stop => return,
                Move::Wait => {
                    if !std::mem::replace(&mut was_said, true) {
                        info!(?unready, "delaying shutdown: other nodes are not ready");
                    }
                    tokio::time::sleep(LOOK_INTERVAL).await;
                }
            }
        }
    };
    // The wait also ends if the node must stop for another reason.
    let turn = node.shutdown().run_until_cancelled(turn);
    if tokio::time::timeout(wait_max, turn).await.is_err() {
        warn!(seconds = wait_max.as_secs(), "stopping although other nodes are not ready");
    }
}

/// Returns the other nodes that could not carry on without this one. Readiness alone does not
/// tell, because a node stays ready while it is cut off or briefly behind.
async fn unready(node: &Node) -> Vec<NodeId> {
    let Some(map) = node.cluster_view().map() else { return Vec::new() };
    let own = node.config().node();
    let others = map.nodes.iter().filter(|other| other.id != own && !map.is_drained(other.id));
    let asked = others.map(|other| async {
        let is_ready =
            client::is_ready(node.cluster_view(), &other.address, RESPONSE_TIMEOUT).await;
        (!is_ready).then_some(other.id)
    });
    let (unready, reports) = join(join_all(asked), report::collect(node, &map)).await;
    let Reports { by_node, silent: mut found } = reports;
    found.extend(unready.into_iter().flatten());
    let short = assess_replicas(&map, &by_node).into_iter().filter(|one| one.falls_short);
    found.extend(short.map(|one| one.replica.node));
    let broken = broken_links(&by_node).into_iter().filter(|(_, to)| *to != own);
    found.extend(broken.map(|(from, _)| from));
    found.into_iter().filter(|id| *id != own).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet, VecDeque};

    use super::*;

    const NODES: usize = 3;

    /// The state of one node in the model.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    enum Phase {
        /// Ready, and will be asked to stop.
        Serves,
        /// Polling the other nodes in turn. `unready` is a bit set of the results.
        Asks { is_announced: bool, next: usize, unready: u8 },
        /// Shut down.
        Stopped,
        /// Ready again.
        Back,
    }

    fn is_ready(phase: Phase) -> bool {
        match phase {
            Phase::Serves | Phase::Back => true,
            Phase::Asks { is_announced, .. } => !is_announced,
            Phase::Stopped => false,
        }
    }

    /// Returns a node's state after its next step.
    fn after(all: [Phase; NODES], own: usize) -> Phase {
        let asks = |is_announced| Phase::Asks { is_announced, next: 0, unready: 0 };
        match all[own] {
            Phase::Serves => asks(false),
            Phase::Asks { is_announced, next, unready } if next < NODES => {
                let is_away = next != own && !is_ready(all[next]);
                let unready = unready | (u8::from(is_away) << next);
                Phase::Asks { is_announced, next: next + 1, unready }
            }
            Phase::Asks { is_announced, unready, .. } => {
                let away = (0..NODES).filter(|other| unready & (1 << other) != 0);
                let away: Vec<NodeId> = away.map(|other| NodeId(other as u64)).collect();
                match next_move(NodeId(own as u64), is_announced, &away) {
                    Move::Announce => asks(true),
                    Move::GiveWay => asks(false),
                    Move::Wait => asks(is_announced),
                    Move::Stop => Phase::Stopped,
                }
            }
            Phase::Stopped | Phase::Back => Phase::Back,
        }
    }

    #[test]
    fn stopping_is_mutually_exclusive_and_deadlock_free() {
        let start = [Phase::Serves; NODES];
        let (mut seen, mut open) = (BTreeSet::from([start]), VecDeque::from([start]));
        let mut before: BTreeMap<_, Vec<_>> = BTreeMap::new();
        while let Some(all) = open.pop_front() {
            let stopped = all.iter().filter(|phase| **phase == Phase::Stopped).count();
            assert!(stopped < 2, "{all:?}");
            for own in 0..NODES {
                let mut next = all;
                next[own] = after(all, own);
                before.entry(next).or_default().push(all);
                if seen.insert(next) {
                    open.push_back(next);
                }
            }
        }
        // The final state must be reachable from every state.
        let end = [Phase::Back; NODES];
        let (mut good, mut open) = (BTreeSet::from([end]), vec![end]);
        while let Some(all) = open.pop() {
            open.extend(before.get(&all).into_iter().flatten().filter(|all| good.insert(**all)));
        }
        assert!(seen.len() > 1_000, "{}", seen.len());
        assert_eq!(good.len(), seen.len());
    }
}
