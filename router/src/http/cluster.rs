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
use platbook_protocol::status::{
    self, ClusterStatus, Content, NodeReport, ReplicaReport, ShardStatus, Slots, SplitOrigin,
};
use platbook_protocol::{NodeId, ReplicaId, ShardId, codec};
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use super::cluster_health::{Health, NodeReports, has_quorum};
use super::node_problems::{node_problems, node_progress};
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

/// `GET /v1/cluster`. With `?hashes=true`, also computes content hashes, which reads all data,
/// or that of one `shard`.
pub(crate) async fn status(
    State(app): State<Arc<App>>,
    uri: Uri,
    Deadline(deadline): Deadline,
) -> Result<Response, ApiError> {
    let (mut with_hashes, mut only) = (false, None);
    for (name, value) in params::query(&uri)? {
        match name.as_str() {
            "hashes" => with_hashes = number(&name, &value)?,
            "shard" => only = Some(ShardId(number(&name, &value)?)),
            other => {
                let detail = format!("unknown parameter `{other}`");
                return Err(ApiError::new(Code::BadQuery, detail));
            }
        }
    }
    let map = app.shard_map(deadline).await?;
    let (name, request) = match only {
        None => ("status", codec::encode(&GetStatus { with_hashes })),
        Some(shard) if with_hashes && map.shard(shard).is_some() => {
            ("hash-shard", codec::encode(&shard))
        }
        Some(_) => {
            let detail = "`shard` must name an existing shard, and requires `hashes=true`";
            return Err(ApiError::new(Code::BadQuery, detail));
        }
    };
    let until = if with_hashes { deadline } else { deadline.min(Instant::now() + STATUS_TIMEOUT) };
    let reports = node_reports(&app, &map, name, request.into(), until);
    let problems = node_problems(&app, &map, until);
    let progress = node_progress(&app, &map, until);
    let (reports, clocks, problems, progress) =
        tokio::join!(reports, clock_reports(&app, &map), problems, progress);
    let mut health = Health::assess(&map, &reports);
    health.assess_clocks(&map, &reports, &clocks);
    health.problems.extend(problems);
    let replication = health.assess_progress(&map, &reports, progress);
    // Once the cluster is reported as available, this router must not use a lost history.
    let is_available = health.unavailable.is_empty();
    let incarnation =
        if is_available { app.witness.incarnation(&map).await } else { map.incarnation };
    let shards = map.shards.iter().map(|shard| of_shard(&app, &map, shard, &reports, &health));
    let mut response = ClusterStatus::default();
    response.shards = shards.collect();
    response.nodes = map.nodes.iter().map(|node| of_node(&map, node, &reports)).collect();
    response.replication = replication;
    response.cluster = map.cluster.to_string();
    response.incarnation = incarnation;
    response.epoch = map.epoch;
    response.format = map.level.0;
    response.ordering = app.ordering.mode().await;
    response.now = app.clock.now();
    response.dictionary = app.cluster_view.dictionary();
    response.health = health.label().to_string();
    response.unavailable_shards = health.unavailable.into_iter().map(ShardId).collect();
    response.problems = health.problems;
    // `json!` sorts the fields by name, as in all administrative responses.
    Ok(axum::Json(json!(response)).into_response())
}

async fn node_reports(
    app: &App,
    map: &ShardMap,
    name: &str,
    request: Bytes,
    until: Instant,
) -> NodeReports {
    let ask = async |node: NodeId| {
        let Some(link) = app.cluster_view.link(node) else {
            return (node, Err("no connection yet".to_string()));
        };
        let report = call::<NodeStatus>(&link, name, Some(map.cluster), request.clone(), until);
        (node, report.await.map_err(|error| error.to_string()))
    };
    let asked: Vec<_> = map.nodes.iter().map(|node| ask(node.id)).collect();
    join_all(asked).await.into_iter().collect()
}

fn of_node(map: &ShardMap, node: &Node, reports: &NodeReports) -> status::NodeStatus {
    let report = match reports.get(&node.id) {
        Some(Ok(status)) => Ok(NodeReport {
            clock_offset_ms: status.clock_offset_ms,
            read_only: status.read_only,
            fsyncs: status.fsyncs,
            scrubbed: status.scrubbed,
            damage: status.damage.clone(),
        }),
        Some(Err(error)) => Err(error.clone()),
        None => Err("no connection yet".to_string()),
    };
    status::NodeStatus {
        id: node.id,
        address: node.address.clone(),
        zone: node.zone.clone(),
        draining: map.transitions.draining.contains(&node.id),
        reachable: report.is_ok(),
        report,
    }
}

fn of_shard(
    app: &App,
    map: &ShardMap,
    shard: &Shard,
    reports: &NodeReports,
    health: &Health,
) -> ShardStatus {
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
    let replicas = found.into_iter().map(|(replica, report)| status::ReplicaStatus {
        replica: replica.id,
        node: replica.node,
        change: change_of(map, replica.id).map(str::to_string),
        report: report.map(of_replica),
    });
    let origin = map.transitions.origins.get(&shard.id);
    ShardStatus {
        id: shard.id,
        slots: shard.slots.map(|range| Slots { first: range.first.0, last: range.last.0 }),
        leader: leader.filter(|node| map.node(*node).is_some()),
        split_from: origin
            .map(|origin| SplitOrigin { shard: origin.parent, seq: origin.seq.map(|seq| seq.0) }),
        splitting: map.split_under_way(shard.id).is_some(),
        available: !health.unavailable.contains(&shard.id.0),
        replicas: replicas.collect(),
    }
}

/// Returns whether a replica is joining or leaving its shard.
fn change_of(map: &ShardMap, replica: ReplicaId) -> Option<&'static str> {
    match &map.transitions {
        transitions if transitions.leaving.contains(&replica) => Some("leaving"),
        transitions if transitions.coming.contains(&replica) => Some("coming"),
        _ => None,
    }
}

fn of_replica(status: &ReplicaStatus) -> ReplicaReport {
    ReplicaReport {
        role: status.role.clone(),
        term: status.term,
        leader: status.leader,
        last_log: status.last_log,
        applied: status.applied,
        seq: status.seq.0,
        fault: status.fault.clone(),
        content: status
            .content
            .map(|(applied, hash)| Content { applied, hash: format!("{hash:032x}") }),
    }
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
