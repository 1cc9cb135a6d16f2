//! RPCs that compare replicas, and that report the faults which a node's status cannot hold.

use bincode::Decode;
use bytes::Bytes;
use platbook_protocol::codec;
use platbook_protocol::replication::NodeProgress;
use platbook_protocol::rpc::RpcError;

use super::service::bad_request;
use crate::catch_up::report;
use crate::comparison::replica::{self, Captured, Hashed};
use crate::contents::{self, Soundness};
use crate::leadership::starvation::{self, Lateness};
use crate::node::Node;

fn decode<T: Decode<()>>(body: &[u8]) -> Result<T, RpcError> {
    codec::decode(body).map_err(bad_request)
}

pub(super) async fn capture(node: &Node, body: Bytes) -> Result<Captured, RpcError> {
    replica::capture(node, decode(&body)?).await
}

pub(super) async fn hash_range(node: &Node, body: Bytes) -> Result<Hashed, RpcError> {
    replica::hash_range(node, decode(&body)?).await
}

pub(super) fn diverged(node: &Node, body: Bytes) -> Result<(), RpcError> {
    replica::diverged(node, decode(&body)?)
}

pub(super) fn check_contents(node: &Node, body: Bytes) -> Result<Option<Soundness>, RpcError> {
    Ok(contents::answer(node, &decode(&body)?))
}

pub(super) fn lateness(node: &Node, body: Bytes) -> Result<Lateness, RpcError> {
    decode(&body).map(|()| starvation::lateness(node))
}

pub(super) fn progress(node: &Node, body: Bytes) -> Result<NodeProgress, RpcError> {
    decode(&body).map(|()| report::own(node))
}

/// `POST /rpc/problems`: returns one sentence per fault, for the cluster's status.
pub(super) fn problems(node: &Node, body: Bytes) -> Result<Vec<String>, RpcError> {
    decode::<()>(&body)?;
    let disputed = node.health().comparisons().disputed().into_iter();
    let mut problems: Vec<String> = disputed
        .map(|shard| format!("the replicas of shard {shard} differ, and none is provably damaged"))
        .collect();
    problems.extend(contents::problems(node));
    problems.extend(super::repair::future_times(node));
    if node.health().starvation().is_starved() {
        let config = node.config();
        problems.push(format!(
            "node {} ({}) is starved of CPU time",
            config.id,
            config.advertised()
        ));
    }
    problems.extend(hung_disk(node));
    let is_leaving = node.is_draining() || node.health().awaits_stop();
    if is_leaving && !node.shards().all().is_empty() {
        problems.push(format!("node {} is about to stop", node.config().id));
    }
    problems.extend(node.catch_up().blocked.problems());
    Ok(problems)
}

/// Names a disk that keeps the node from leading. A slow log also delays applies.
fn hung_disk(node: &Node) -> Option<String> {
    let stalled: Vec<String> =
        node.health().stalls().reported().iter().map(ToString::to_string).collect();
    let symptom = match stalled.as_slice() {
        _ if node.health().is_disk_slow() => "its log takes too long to sync".to_string(),
        [] => return None,
        [shard] => format!("it cannot apply the entries of shard {shard}"),
        shards => format!("it cannot apply the entries of shards {}", shards.join(", ")),
    };
    let config = node.config();
    Some(format!("node {} ({}) has a slow or hung disk: {symptom}", config.id, config.advertised()))
}
