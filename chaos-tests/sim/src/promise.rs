//! Holds the cluster to its word: *healthy* means that every replica votes and is current, so that
//! any one node can stop without more than an election's pause.

use std::time::Duration;

use http::Method;
use platbook_protocol::Slot;
use platbook_protocol::map::REPLICAS_WANTED;
use platbook_protocol::status::{ClusterStatus, Slots};
use tokio::time::{sleep, timeout};

use crate::http::Http;
use crate::machines::router_address;
use crate::plan::Plan;
use crate::recorder::Recorder;
use crate::{story, world};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const WATCH_PAUSE: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The greatest delay of a slow network.
const DELAY_MS_MAX: u64 = 450;
/// Election timeouts for a failover, including the old leader's lease and a split vote.
const ELECTIONS_TO_FAIL_OVER: u64 = 5;
/// A router's patience with a silent node. A killed host does not refuse connections.
const ROUTER_PATIENCE_MS: u64 = 1_500;

/// Returns the greatest lag that a replica of a healthy cluster can have.
pub(crate) fn lag_ms_max(plan: &Plan) -> u64 {
    // A replica has one tolerance to hear of an entry, and another to apply it.
    2 * plan.limits.lag_ms.max(2 * plan.election_ms) + DELAY_MS_MAX
}

pub(crate) fn is_healthy(status: &ClusterStatus) -> bool {
    status.health == "healthy"
}

/// Reads the cluster's status, and checks every claim of health against the trace.
pub(crate) struct Monitor {
    http: Http,
    plan: Plan,
    recorder: Recorder,
    problems: Vec<String>,
}

impl Monitor {
    pub(crate) fn new(plan: &Plan, recorder: &Recorder) -> Monitor {
        let http = Http::to(router_address("router1"));
        Monitor { http, plan: plan.clone(), recorder: recorder.clone(), problems: Vec::new() }
    }

    /// Polls until the run ends.
    pub(crate) async fn watch(mut self) {
        loop {
            sleep(WATCH_PAUSE).await;
            self.status().await;
        }
    }

    /// Returns the status, or `None` if the router does not provide it.
    pub(crate) async fn status(&mut self) -> Option<ClusterStatus> {
        let asked_ms = world::now_ms();
        let response = self.http.call(Method::GET, "/v1/cluster", &[], "", REQUEST_TIMEOUT).await;
        let status: ClusterStatus = serde_json::from_slice(&response.ok()?.body).ok()?;
        if status.problems != self.problems {
            story::tell(&format!("problems: {:?}", status.problems));
            self.problems.clone_from(&status.problems);
        }
        if is_healthy(&status) {
            self.recorder.reached("claim of health checked");
            if let Err(what) = self.check(&status, asked_ms) {
                story::tell(&format!("{status:?}"));
                self.recorder.violated(format!("the cluster is called healthy, but {what}"));
            }
        }
        Some(status)
    }

    fn check(&self, status: &ClusterStatus, asked_ms: u64) -> Result<(), String> {
        for shard in &status.shards {
            let mut current = 0;
            for replica in &shard.replicas {
                let lag_ms = self.recorder.lag_ms((shard.id, replica.replica), asked_ms);
                let role = replica.role();
                if !matches!(role, "learner" | "unknown") && lag_ms <= lag_ms_max(&self.plan) {
                    current += 1;
                } else if replica.change.is_none() {
                    return Err(format!(
                        "the {role} of shard {} on node {} is {lag_ms} ms behind",
                        shard.id, replica.node
                    ));
                }
            }
            if current < REPLICAS_WANTED.min(self.plan.nodes as usize) {
                return Err(format!("shard {} has {current} current voters", shard.id));
            }
        }
        Ok(())
    }
}

/// Checks that every data shard commits a write soon after a node has stopped.
pub(crate) async fn check_failover(plan: &Plan, status: &ClusterStatus) -> Result<(), String> {
    let limit_ms = ELECTIONS_TO_FAIL_OVER * plan.election_ms + ROUTER_PATIENCE_MS;
    let mut writes = Vec::new();
    for shard in &status.shards {
        let Some(slots) = shard.slots else { continue };
        let write = timeout(Duration::from_millis(limit_ms), write_to(slots));
        writes.push((shard.id, tokio::task::spawn_local(write)));
    }
    for (shard, write) in writes {
        if !matches!(write.await, Ok(Ok(()))) {
            return Err(format!("shard {shard} accepted no write for {limit_ms} ms"));
        }
    }
    Ok(())
}

/// Returns the path of an unused ID. Deleting it commits a tombstone in exactly one shard.
pub(crate) fn unused_path(slots: Slots) -> String {
    let mut ids = (0..u32::MAX).map(|number| format!("probe-{}-{number}", world::now_ms()));
    let id = ids.find(|id| (slots.first..=slots.last).contains(&Slot::of_id(id).0));
    format!("/v1/listings/{}", id.expect("every slot has IDs"))
}

async fn write_to(slots: Slots) {
    let path = unused_path(slots);
    let mut http = Http::to(router_address("router1"));
    loop {
        let response = http.call(Method::DELETE, &path, &[], "", REQUEST_TIMEOUT).await;
        if response.is_ok_and(|response| response.status == 200) {
            return;
        }
        sleep(RETRY_PAUSE).await;
    }
}
