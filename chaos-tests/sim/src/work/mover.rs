//! Simulates an administrator who rebuilds replicas, splits shards and drains nodes under load.

use std::time::Duration;

use http::Method;
use platbook_chaos_tests::operator::Chance;
use platbook_protocol::status::ClusterStatus;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::Phase;
use crate::http::Http;
use crate::machines::router_address;
use crate::plan::Plan;
use crate::recorder::Recorder;
use crate::story;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum delay between commands.
const PAUSE_MS_MAX: u64 = 3_000;
/// Splitting stops at this number of shards.
const SHARDS_MAX: usize = 8;
/// Minimum cluster size for draining a node.
const NODES_TO_DRAIN: u64 = 5;

/// Sends commands until all faults have ended, then cancels any drain.
pub(crate) async fn run(phase: Phase, plan: Plan, recorder: Recorder) {
    if !plan.has_moves {
        return;
    }
    let mut rng = Chance::new(plan.seed, "orders");
    let mut http = Http::to(router_address("router1"));
    let mut drained = None;
    while !phase.is_healed() {
        sleep(Duration::from_millis(100 + rng.below(PAUSE_MS_MAX))).await;
        // Rebuilding a replica while another is wiped would give up the quorum on purpose.
        if !plan.incidents.is_empty() {
            if rng.below(3) == 0 && split(&mut http, &mut rng).await.is_some() {
                recorder.reached("shard split");
            }
            continue;
        }
        let is_drain = plan.nodes >= NODES_TO_DRAIN && rng.below(3) == 0;
        match drained.take() {
            Some(node) if is_drain => {
                let stop = json!({"node": node, "stop": true});
                let stopped = order(&mut http, "drain", &stop).await;
                drained = (!stopped).then_some(node);
            }
            None if is_drain => {
                let node = 1 + rng.below(plan.nodes);
                if order(&mut http, "drain", &json!({"node": node})).await {
                    recorder.reached("node drained");
                }
                // The command may have taken effect even if the request failed.
                drained = Some(node);
            }
            known if rng.below(3) == 0 => {
                drained = known;
                if split(&mut http, &mut rng).await.is_some() {
                    recorder.reached("shard split");
                }
            }
            known => {
                drained = known;
                if rebuild(&mut http, &mut rng).await.is_some() {
                    recorder.reached("replica rebuilt");
                }
            }
        }
    }
    while let Some(node) = drained {
        if order(&mut http, "drain", &json!({"node": node, "stop": true})).await {
            return;
        }
        sleep(Duration::from_millis(PAUSE_MS_MAX)).await;
    }
}

/// Rebuilds a random follower replica on the same node.
async fn rebuild(http: &mut Http, rng: &mut Chance) -> Option<()> {
    let response = http.call(Method::GET, "/v1/cluster", &[], "", REQUEST_TIMEOUT).await.ok()?;
    let status: ClusterStatus = serde_json::from_slice(&response.body).ok()?;
    let shards = status.shards;
    let shard = shards.get(rng.below(shards.len().max(1) as u64) as usize)?;
    let followers: Vec<_> =
        shard.replicas.iter().filter(|r| Some(r.node) != shard.leader).collect();
    let follower = followers.get(rng.below(followers.len().max(1) as u64) as usize)?;
    let (replica, on) = (follower.replica, follower.node);
    let body = json!({"shard": shard.id, "replica": replica, "on": on});
    order(http, "replace-replica", &body).await.then_some(())
}

/// Splits a random shard, unless there are already `SHARDS_MAX` shards.
async fn split(http: &mut Http, rng: &mut Chance) -> Option<()> {
    let response = http.call(Method::GET, "/v1/cluster", &[], "", REQUEST_TIMEOUT).await.ok()?;
    let status: ClusterStatus = serde_json::from_slice(&response.body).ok()?;
    let shards = status.shards;
    let data: Vec<_> = shards.iter().filter(|shard| shard.slots.is_some()).collect();
    let shard = data.get(rng.below(data.len().max(1) as u64) as usize)?;
    let body = json!({"shard": shard.id, "new": shards.len()});
    let may_split = data.len() < SHARDS_MAX;
    (may_split && order(http, "split", &body).await).then_some(())
}

/// Sends a command, and returns whether it was accepted.
pub(crate) async fn order(http: &mut Http, name: &str, body: &Value) -> bool {
    let path = format!("/v1/cluster/{name}");
    let response = http.call(Method::POST, &path, &[], body.to_string(), REQUEST_TIMEOUT).await;
    let said = response.as_ref().map(|response| response.text());
    story::tell(&format!("{name} {body}: {said:?}"));
    response.is_ok_and(|response| response.status == 200)
}
