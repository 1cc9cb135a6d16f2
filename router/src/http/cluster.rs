//! `/v1/cluster`: cluster status and administrative operations.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::future::join_all;
use http::Uri;
use platbook_protocol::map::{Node, Shard, ShardMap};
use platbook_protocol::problem::Code;
use platbook_protocol::rpc::{GetStatus, NodeStatus, ReplaceReplica, ReplicaStatus, Transfer};
use platbook_protocol::{NodeId, ReplicaId, ShardId, codec};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::cluster_health::{Health, NodeReports, has_quorum};
use super::repairs::clock_reports;
use crate::app::App;
use crate::error::Failure;
use crate::nodes::call::call;
use crate::nodes::upgrade;
use crate::params::{self, Deadline, Document};
use crate::problem::ApiError;
use crate::read::query::number;

/// A node that takes longer to report its status is unreachable, unless it computes hashes.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// `GET /v1/cluster`. With `?hashes=true`, also computes content hashes, which reads all data.
pub(crate) async fn status(
    State(app): State<Arc<App>>,
    uri: Uri,
    Deadline(deadline): Deadline,
) -> Result<Response, ApiError> {
    let mut with_hashes = false;
    for (name, value) in params::query(&uri)? {
        match name.as_str() {
            "hashes" => with_hashes = number(&name, &value)?,
            other => {
                let detail = format!("unknown parameter `{other}`");
                return Err(ApiError::new(Code::BadQuery, detail));
            }
        }
    }
    let map = app.shard_map(deadline).await?;
    let request: Bytes = codec::encode(&GetStatus { with_hashes }).into();
    let until = if with_hashes { deadline } else { deadline.min(Instant::now() + STATUS_TIMEOUT) };
    let asked = map.nodes.iter().map(|node| {
        let (app, cluster, request) = (&app, map.cluster, request.clone());
        async move {
            let report = match app.cluster_view.link(node.id) {
                Some(link) => call::<NodeStatus>(&link, "status", Some(cluster), request, until)
                    .await
                    .map_err(|error| error.to_string()),
                None => Err("no connection yet".to_string()),
            };
            (node.id, report)
        }
    });
    let (reports, clocks) = tokio::join!(join_all(asked), clock_reports(&app, &map));
    let reports: NodeReports = reports.into_iter().collect();
    let nodes: Vec<Value> = map.nodes.iter().map(|node| of_node(&map, node, &reports)).collect();
    let mut health = Health::assess(&map, &reports);
    health.assess_clocks(&map, &reports, &clocks);
    let shards = map.shards.iter().map(|shard| {
        let mut shown = of_shard(&app, &map, shard, &reports);
        shown["available"] = (!health.unavailable.contains(&shard.id.0)).into();
        shown
    });
    let shards: Vec<Value> = shards.collect();
    let ordering = app.ordering.mode().await;
    let response = json!({
        "cluster": map.cluster.to_string(),
        "incarnation": map.incarnation,
        "epoch": map.epoch,
        "format": map.level.0,
        "ordering": ordering,
        "dictionary": app.cluster_view.dictionary(),
        "health": health.label(),
        "unavailable_shards": health.unavailable,
        "problems": health.problems,
        "nodes": nodes,
        "shards": shards,
    });
    Ok(axum::Json(response).into_response())
}

fn of_node(map: &ShardMap, node: &Node, reports: &NodeReports) -> Value {
    let mut shown = json!({
        "id": node.id.0,
        "address": node.address,
        "zone": node.zone,
        "draining": map.transitions.draining.contains(&node.id),
    });
    match reports.get(&node.id) {
        Some(Ok(status)) => {
            shown["reachable"] = true.into();
            shown["clock_offset_ms"] = status.clock_offset_ms.into();
            shown["read_only"] = status.read_only.into();
            shown["fsyncs"] = status.fsyncs.into();
            shown["scrubbed"] = status.scrubbed.map(|at| at.0).into();
            shown["damage"] = status.damage.clone().into();
        }
        Some(Err(error)) => {
            shown["reachable"] = false.into();
            shown["error"] = error.as_str().into();
        }
        None => shown["reachable"] = false.into(),
    }
    shown
}

fn of_shard(app: &App, map: &ShardMap, shard: &Shard, reports: &NodeReports) -> Value {
    let status_of = |replica: ReplicaId, node: NodeId| -> Option<&ReplicaStatus> {
        let status = reports.get(&node)?.as_ref().ok()?;
        status.replicas.iter().find(|s| s.shard == shard.id && s.replica == replica)
    };
    let found: Vec<_> = shard.replicas.iter().map(|r| (r, status_of(r.id, r.node))).collect();
    // Prefer the node that claims leadership in the highest term, then the cached leader.
    let leads = |status: &&ReplicaStatus| status.role == "leader";
    let leader = found
        .iter()
        .filter_map(|(replica, status)| Some((status.filter(leads)?.term, replica.node)))
        .max()
        .map(|(_, node)| node)
        .or_else(|| app.cluster_view.leader(shard.id))
        .filter(|_| has_quorum(map, shard, reports));
    let replicas: Vec<Value> = found
        .into_iter()
        .map(|(replica, status)| {
            let mut shown = of_replica(replica.id, replica.node, status);
            shown["change"] = change_of(map, replica.id).into();
            shown
        })
        .collect();
    json!({
        "id": shard.id.0,
        "slots": shard.slots.map(|range| json!({"first": range.first.0, "last": range.last.0})),
        "leader": leader.filter(|node| map.node(*node).is_some()).map(|node| node.0),
        "split_from": map.transitions.origins.get(&shard.id).map(|origin| {
            json!({"shard": origin.parent.0, "seq": origin.seq.map(|seq| seq.0.to_string())})
        }),
        "splitting": map.split_under_way(shard.id).is_some(),
        "replicas": replicas,
    })
}

/// Returns whether a replica is joining or leaving its shard.
fn change_of(map: &ShardMap, replica: ReplicaId) -> Option<&'static str> {
    match &map.transitions {
        transitions if transitions.leaving.contains(&replica) => Some("leaving"),
        transitions if transitions.coming.contains(&replica) => Some("coming"),
        _ => None,
    }
}

fn of_replica(replica: ReplicaId, node: NodeId, status: Option<&ReplicaStatus>) -> Value {
    let Some(status) = status else {
        return json!({"replica": replica.0, "node": node.0, "role": "unknown"});
    };
    json!({
        "replica": replica.0,
        "node": node.0,
        "role": status.role,
        "term": status.term,
        "leader": status.leader.map(|leader| leader.0),
        "last_log": status.last_log,
        "applied": status.applied,
        "seq": status.seq.to_string(),
        "fault": status.fault,
        "content": status.content.map(|(at, hash)| {
            json!({"applied": at, "hash": format!("{hash:032x}")})
        }),
    })
}

/// Body of `POST /v1/cluster/transfer-leader`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TransferBody {
    shard: u32,
    to: u64,
}

/// `POST /v1/cluster/transfer-leader`: `{"shard":n,"to":node}`.
pub(crate) async fn transfer_leader(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
    Document(body): Document,
) -> Result<Response, ApiError> {
    let TransferBody { shard, to } = parse(&body)?;
    let (shard, to) = (ShardId(shard), NodeId(to));
    let map = app.shard_map(deadline).await?;
    if map.replica_on(shard, to).is_none() {
        let detail = format!("node {to} has no replica of shard {shard}");
        return Err(ApiError::new(Code::BadField, detail));
    }
    let encode = || codec::encode(&Transfer { shard, to }).into();
    let leaders = app.shards.leaders();
    leaders.once::<()>(shard, "transfer", deadline, encode).await.map_err(of_order)?;
    Ok(axum::Json(json!({"shard": shard.0, "leader": to.0})).into_response())
}

/// Converts the failure of an administrative command. The leader validates commands, so a rejection
/// is a client error.
pub(crate) fn of_order(failure: Failure) -> ApiError {
    match failure {
        Failure::Refused { reason, .. } => ApiError::new(Code::BadField, reason.to_string()),
        failure => failure.into(),
    }
}

/// Body of `POST /v1/cluster/replace-replica`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReplaceBody {
    shard: u32,
    replica: u64,
    on: u64,
}

/// `POST /v1/cluster/replace-replica`: `{"shard":n,"replica":n,"on":node}`.
pub(crate) async fn replace_replica(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
    Document(body): Document,
) -> Result<Response, ApiError> {
    let ReplaceBody { shard, replica, on } = parse(&body)?;
    let (shard, replica, on) = (ShardId(shard), ReplicaId(replica), NodeId(on));
    let map = app.shard_map(deadline).await?;
    if map.shard(shard).is_none() {
        return Err(ApiError::new(Code::BadField, format!("shard {shard} does not exist")));
    }
    let encode = || codec::encode(&ReplaceReplica { shard, replica, on }).into();
    let leaders = app.shards.leaders();
    let replaced = leaders.once(shard, "replace-replica", deadline, encode).await;
    let fresh: ReplicaId = replaced.map_err(of_order)?;
    let response = json!({"shard": shard.0, "replaced": replica.0, "replica": fresh.0});
    Ok(axum::Json(response).into_response())
}

/// `POST /v1/cluster/finish-upgrade`: returns the new format level as `{"format":n}`.
pub(crate) async fn finish_upgrade(
    State(app): State<Arc<App>>,
    Deadline(deadline): Deadline,
) -> Result<Response, ApiError> {
    let map = app.shard_map(deadline).await?;
    let level = upgrade::finish(&app.cluster_view, app.shards.leaders(), &map, deadline).await?;
    Ok(axum::Json(json!({"format": level.0})).into_response())
}

pub(crate) fn parse<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, ApiError> {
    serde_json::from_slice(body).map_err(|error| ApiError::new(Code::BadJson, error.to_string()))
}
