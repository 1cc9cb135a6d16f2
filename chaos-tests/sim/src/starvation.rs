//! Starves a node without stopping it, and checks what the nodes' health checks reported.
//!
//! The simulated network cannot suspend a host, so a stall is built from its two effects. The other
//! machines see silence and then a burst, because the node's packets are held. The node sees all
//! its timers fire late, because its runtime's clock jumps. The clocks that leases and timestamps
//! use are not affected.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use http::Method;
use platbook_chaos_tests::Scrape;
use tokio::sync::Notify;

use crate::http::Http;
use crate::machines::{Machines, node_address};
use crate::recorder::Recorder;

/// How long a starved node runs between two stalls.
pub(crate) const RUN_MS: u64 = 40;
/// The node's timers also run during a stall. They must jump by a multiple of it, so that most of
/// the node's time is lost.
const JUMP_FACTOR: u32 = 4;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Makes the timers of one node fire late. Clones refer to the same node.
#[derive(Clone, Default)]
pub(crate) struct Timers(Rc<(Notify, Cell<Duration>)>);

impl Timers {
    /// Ends a stall of the given length.
    pub(crate) fn on_stall(&self, stall: Duration) {
        self.0.1.set(stall);
        self.0.0.notify_waiters();
    }

    /// Runs on the node's host for as long as its process does.
    pub(crate) async fn run(self) {
        loop {
            self.0.0.notified().await;
            tokio::time::advance(self.0.1.get() * JUMP_FACTOR).await;
        }
    }
}

/// Fails if the background comparison found a difference that was not injected, and records what
/// the nodes noticed.
pub(crate) async fn check_health(machines: &Machines, recorder: &Recorder) -> Result<(), String> {
    for node in machines.members().into_iter().map(|at| at + 1) {
        let scrape = scrape(node).await?;
        let has = |name: &str| scrape.sum(&format!("platbook_node_{name}"), "") > 0.0;
        let is_alarmed = has("replicas_diverged_total") || has("contents_doubts_total");
        let is_false_alarm = is_alarmed && !machines.has_damage.get();
        if is_false_alarm || has("shards_disputed") {
            return Err(format!("node {node} reports replicas that differ"));
        }
        if has("comparison_passes_total") {
            recorder.reached("replicas compared");
        }
        if has("starvations_total") {
            recorder.reached("starvation noticed");
        }
        if has("stall_handovers_total") {
            recorder.reached("stalled leader replaced");
        }
    }
    Ok(())
}

/// Returns the metrics of the node with this ID.
pub(crate) async fn scrape(node: usize) -> Result<Scrape, String> {
    let mut http = Http::to(node_address(&format!("node{node}")));
    let page = http.call(Method::GET, "/metrics", &[], "", REQUEST_TIMEOUT).await?;
    Ok(Scrape::parse(&page.text()))
}
