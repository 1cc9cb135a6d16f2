//! Detects that this process gets too little CPU time, and moves leadership away while it does.
//!
//! A process that is throttled, swapped out or often suspended can still send its heartbeats, so
//! Raft keeps it as the leader and every write waits for it. A thread therefore sleeps in short
//! intervals and measures how late it wakes. The kernel wakes such a thread promptly even while the
//! node's own work saturates the cores, so a leader that is merely busy is not starved.
//!
//! Starvation is relative. If the peers lose about as much time, leadership is no better off with
//! them, and the node neither hands over nor reports a problem.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bincode::{Decode, Encode};
use futures_util::future::join_all;
use platbook_protocol::NodeId;
use tokio::time::Instant;
use tracing::{info, warn};

use super::hold::Hold;
use crate::client;
use crate::node::Node;

const SLEEP: Duration = Duration::from_millis(20);
/// A sleep may take this long before any of it counts as lost.
const ON_TIME: Duration = Duration::from_millis(25);
/// The most that one stall counts. A single long pause is over by the time that it is noticed.
const STALL_MAX: Duration = Duration::from_secs(1);
/// The deficit at which a node compares itself with its peers.
const STARVED_FROM: Duration = Duration::from_secs(3);
/// The greatest deficit, and therefore the time that a node needs to recover.
const DEFICIT_MAX: Duration = Duration::from_secs(4);
/// The time over which the lost share is averaged.
const AVERAGE_OVER: Duration = Duration::from_secs(4);
/// A peer is better off if the node loses more than this many times its share.
const MARGIN: f64 = 3.0;
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// Longer than a typical stall, which would otherwise end every call.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The response to `POST /rpc/lateness`.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct Lateness {
    lost_share: f64,
    /// Unlike the answer to `/rpc/clock`, this is also false for a while after stalled applies.
    pub(super) may_lead: bool,
}

/// Measures the time that the process loses.
#[derive(Clone, Copy, Debug, Default)]
struct Meter {
    /// Time lost minus time run. It grows only while more than half of the time is lost.
    deficit: Duration,
    /// The recent share of time lost.
    lost_share: f64,
}

impl Meter {
    fn on_wake(&mut self, slept: Duration) {
        let slept = slept.clamp(SLEEP, STALL_MAX);
        let lost = slept.saturating_sub(ON_TIME);
        self.deficit = (self.deficit + lost).saturating_sub(slept - lost).min(DEFICIT_MAX);
        let weight = slept.div_duration_f64(AVERAGE_OVER);
        self.lost_share += (lost.div_duration_f64(slept) - self.lost_share) * weight;
    }

    fn is_worse_than(&self, peer: &Lateness) -> bool {
        self.lost_share > MARGIN * peer.lost_share
    }
}

#[derive(Debug, Default)]
struct State {
    meter: Meter,
    is_starved: bool,
    hold: Hold,
    starvations: u64,
}

impl State {
    /// Returns whether the verdict depends on the peers.
    fn is_suspect(&self) -> bool {
        let deficit = self.meter.deficit;
        deficit >= STARVED_FROM || (self.is_starved && !deficit.is_zero())
    }

    /// Decides whether the node is starved. `peers` has `None` for each that did not respond.
    fn judge(&mut self, peers: &[Option<Lateness>], now: Instant) {
        let better = peers.iter().flatten().filter(|peer| self.meter.is_worse_than(peer)).count();
        let silent = peers.iter().filter(|peer| peer.is_none()).count();
        // A starved node's calls often time out, so silence does not end its starvation.
        let better = better + if self.is_starved { silent } else { 0 };
        let is_starved = self.is_suspect() && better > 0 && 2 * better >= peers.len();
        if is_starved && !self.is_starved {
            self.hold.begin(now);
            self.starvations += 1;
        }
        self.is_starved = is_starved;
        if is_starved {
            self.hold.extend(now);
        }
    }

    fn declines(&self, now: Instant) -> bool {
        self.is_starved || self.hold.lasts(now)
    }
}

/// Whether the node is starved. Clones share the same state.
#[derive(Clone, Default)]
pub(crate) struct Starvation(Arc<Mutex<State>>);

impl Starvation {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_starved(&self) -> bool {
        self.state().is_starved
    }

    /// Returns whether the node is starved, or was so recently that it may be again.
    pub(crate) fn declines_leadership(&self) -> bool {
        self.state().declines(Instant::now())
    }

    pub(crate) fn put_metrics(&self, put: &mut impl FnMut(&str, &str, f64)) {
        let state = self.state();
        put(
            "platbook_node_starved",
            "1 while the node loses most of its time to stalls, and its peers do not.",
            f64::from(u8::from(state.is_starved)),
        );
        put(
            "platbook_node_starvations_total",
            "Times that the node was found starved.",
            state.starvations as f64,
        );
        put(
            "platbook_node_stalled_ratio",
            "Recent share of time in which the process was not scheduled.",
            state.meter.lost_share,
        );
    }
}

/// Answers a peer that suspects that it is starved.
pub(crate) fn lateness(node: &Node) -> Lateness {
    let lost_share = node.health().starvation().state().meter.lost_share;
    Lateness { lost_share, may_lead: node.may_lead() && !node.health().stalls().is_held() }
}

/// Judges the node, and transfers its leaderships while it is starved, until the task is cancelled.
pub(crate) async fn watch(node: Arc<Node>) {
    start_meter(&node);
    let starvation = node.health().starvation();
    loop {
        tokio::time::sleep_until(node.clocks().ticks().next(LOOK_INTERVAL)).await;
        let is_suspect = starvation.state().is_suspect();
        let peers = if is_suspect { ask_peers(&node).await } else { Vec::new() };
        let was_starved = starvation.is_starved();
        let responses: Vec<_> = peers.iter().map(|(_, lateness)| *lateness).collect();
        starvation.state().judge(&responses, Instant::now());
        let meter = starvation.state().meter;
        if !starvation.is_starved() {
            if was_starved {
                info!("this node is no longer starved");
            }
            continue;
        }
        if !was_starved {
            warn!(lost_share = meter.lost_share, "this node is starved: transferring leadership");
        }
        // The responses replace the usual query for willing nodes, whose timeout is too short here.
        let is_heir = |peer: Lateness| peer.may_lead && meter.is_worse_than(&peer);
        let heirs = peers.iter().filter(|(_, lateness)| lateness.is_some_and(is_heir));
        let heirs: Vec<NodeId> = heirs.map(|(id, _)| *id).collect();
        for shard in node.shards().all() {
            if let Some(heir) = shard.group().best_successor(&heirs) {
                // A failed transfer is repeated in the next round.
                let _ = shard.group().hand_over(heir).await;
            }
        }
    }
}

fn start_meter(node: &Node) {
    let starvation = node.health().starvation().clone();
    if node.is_simulated() {
        // A thread would make the simulation nondeterministic.
        return node.spawn(async move {
            loop {
                let began = Instant::now();
                tokio::time::sleep(SLEEP).await;
                starvation.state().meter.on_wake(began.elapsed());
            }
        });
    }
    let shutdown = node.shutdown().clone();
    let started = std::thread::Builder::new().name("lateness".into()).spawn(move || {
        let mut woke = std::time::Instant::now();
        while !shutdown.is_cancelled() {
            std::thread::sleep(SLEEP);
            let before = std::mem::replace(&mut woke, std::time::Instant::now());
            starvation.state().meter.on_wake(woke - before);
        }
    });
    if let Err(error) = started {
        warn!(%error, "cannot start a thread: starvation will not be detected");
    }
}

/// Queries the nodes with which this one shares a shard.
async fn ask_peers(node: &Node) -> Vec<(NodeId, Option<Lateness>)> {
    let view = node.cluster_view();
    let Some(map) = view.map() else { return Vec::new() };
    let own = node.config().node();
    let shared = map.shards.iter().filter(|shard| shard.replicas.iter().any(|r| r.node == own));
    let peers: BTreeSet<NodeId> = shared.flat_map(|one| &one.replicas).map(|r| r.node).collect();
    let asked = peers.into_iter().filter(|id| *id != own).map(|id| async move {
        let address = view.address(id).unwrap_or_default();
        (id, client::call_pooled(view, &address, "/rpc/lateness", &(), CALL_TIMEOUT).await.ok())
    });
    join_all(asked).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leadership::hold::{HOLD_MAX, HOLD_MIN};

    const WELL: Option<Lateness> = Some(Lateness { lost_share: 0.02, may_lead: true });

    /// Lets `cycles` of a stall and a run pass, each given in milliseconds.
    fn live(state: &mut State, cycles: u32, (stalled_ms, running_ms): (u64, u64)) {
        for _ in 0..cycles {
            state.meter.on_wake(Duration::from_millis(stalled_ms));
            (0..running_ms / 20).for_each(|_| state.meter.on_wake(SLEEP));
        }
    }

    fn after(cycles: u32, cycle: (u64, u64), peers: &[Option<Lateness>]) -> State {
        let mut state = State::default();
        live(&mut state, cycles, cycle);
        state.judge(peers, Instant::now());
        state
    }

    #[test]
    fn long_and_short_stalls_starve_a_node_within_seconds() {
        assert!(after(4, (1_200, 100), &[WELL, WELL]).is_starved);
        assert!(after(70, (100, 0), &[WELL, None]).is_starved, "throttled by a CPU quota");
    }

    #[test]
    fn one_pause_or_a_moderate_load_does_not() {
        assert!(!after(1, (600_000, 0), &[WELL, WELL]).is_starved);
        assert!(!after(1_000, (300, 400), &[WELL, WELL]).is_starved);
    }

    #[test]
    fn a_node_is_starved_only_if_its_peers_are_known_to_be_better_off() {
        let like = |cycle| {
            let lost_share = after(50, cycle, &[]).meter.lost_share;
            Some(Lateness { lost_share, may_lead: true })
        };
        let (same, milder) = (like((1_200, 100)), like((300, 400)));
        for peers in [&[same, same][..], &[milder, milder], &[None, None], &[]] {
            assert!(!after(50, (1_200, 100), peers).is_starved, "{peers:?}");
        }
        let mut state = after(50, (1_200, 100), &[WELL, same]);
        state.judge(&[None, None], Instant::now());
        assert!(state.is_starved);
        state.judge(&[same, same], Instant::now());
        assert!(!state.is_starved);
    }

    #[test]
    fn each_relapse_doubles_the_time_without_leadership() {
        let mut state = State::default();
        let mut now = Instant::now();
        for hold_s in [10, 20, 40, 80, 160, 320, 600, 600] {
            live(&mut state, 5, (1_200, 100));
            state.judge(&[WELL, WELL], now);
            live(&mut state, 1, (0, 4_000));
            state.judge(&[], now);
            now += Duration::from_secs(hold_s);
            assert!(!state.is_starved && state.declines(now - SLEEP) && !state.declines(now));
        }
        live(&mut state, 5, (1_200, 100));
        state.judge(&[WELL, WELL], now + HOLD_MAX);
        let ends = now + HOLD_MAX + HOLD_MIN;
        assert!(state.hold.lasts(ends - SLEEP) && !state.hold.lasts(ends));
    }
}
