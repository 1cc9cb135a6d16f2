//! Cluster control RPCs.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use platbook_engine::system::SystemAnswer;
use platbook_protocol::command::SystemOperation;
use platbook_protocol::level::{GetLevels, Levels, PrepareLevel, RaiseLevel};
use platbook_protocol::map::{GetResources, Resources, ShardMap};
use platbook_protocol::rpc::{
    BootstrapRequest, Clock, ClockAnswer, Consistency, GetDictionary, GetMap, GetStatus, Hello,
    HelloAnswer, MapAnswer, MapPut, NodeStatus, PutDictionary, PutMap, ReplaceReplica,
    ReplicaStatus, RpcError, Transfer,
};
use platbook_protocol::{NodeId, ReplicaId, ShardId, codec};
use platbook_server::blocking::blocking;
use tokio::time::Instant;
use tracing::warn;

use super::data::{read, replica_of, shard_of};
use super::service::bad_request;
use crate::node::Node;
use crate::raft::{RaftGroup, Role};
use crate::shard::Shard;
use crate::system::replace;

/// Longest wait for a newer map.
const MAP_WAIT_MS_MAX: u32 = 30_000;
/// Time allowed for a command to commit in the system shard.
const SYSTEM_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the shard map at a format level that the caller supports.
pub(super) async fn map(
    node: &Arc<Node>,
    levels: Levels,
    body: Bytes,
) -> Result<MapAnswer, RpcError> {
    let request: GetMap = codec::decode(&body).map_err(bad_request)?;
    let wait = Duration::from_millis(u64::from(request.wait_ms.min(MAP_WAIT_MS_MAX)));
    let mut maps = node.cluster_view().watch();
    let newer =
        maps.wait_for(|map| map.as_ref().is_some_and(|map| map.epoch != request.known_epoch));
    // If no newer map arrives in time, return the current one.
    let _ = tokio::time::timeout(wait, newer).await;
    let leaders = node.shards().all().into_iter();
    let leaders = leaders.map(|s| (s.id(), s.group().raft_state().leader.map(|(_, node)| node)));
    Ok(MapAnswer {
        map: node
            .cluster_view()
            .map()
            .map(|map| ShardMap { level: map.level.min(levels.newest), ..ShardMap::clone(&map) }),
        leaders: leaders.collect(),
        dictionary: latest_dictionary(node),
    })
}

/// Returns the latest dictionary ID in the local system shard replica, or 0 if there is none.
fn latest_dictionary(node: &Node) -> u32 {
    let system = node.shards().get(ShardId::SYSTEM);
    system.map_or(0, |shard| shard.store().latest_dictionary())
}

pub(super) async fn dictionary(node: &Arc<Node>, body: Bytes) -> Result<Option<Vec<u8>>, RpcError> {
    let request: GetDictionary = codec::decode(&body).map_err(bad_request)?;
    let shard = shard_of(node, ShardId::SYSTEM)?;
    // Dictionaries are immutable, so any replica that has one may serve it.
    shard
        .store()
        .dictionary(request.id)
        .map_err(|e| RpcError::Unavailable { shard: ShardId::SYSTEM, reason: e.to_string() })
}

pub(super) async fn put_dictionary(node: &Arc<Node>, body: Bytes) -> Result<u32, RpcError> {
    let request: PutDictionary = codec::decode(&body).map_err(bad_request)?;
    let shard = shard_of(node, ShardId::SYSTEM)?;
    if latest_dictionary(node) != request.latest {
        // Another caller has stored a dictionary in the meantime, so use that one.
        return Ok(latest_dictionary(node));
    }
    let command = SystemOperation::PutDictionary { bytes: request.bytes };
    match shard.propose_system(command, SYSTEM_TIMEOUT).await? {
        SystemAnswer::Dictionary(id) => Ok(id),
        SystemAnswer::Map(_)
        | SystemAnswer::MapRefused(_)
        | SystemAnswer::Done
        | SystemAnswer::WrongShard
        | SystemAnswer::Group(_) => {
            Err(RpcError::BadRequest { reason: "unexpected response type".into() })
        }
    }
}

pub(super) async fn put_map(node: &Arc<Node>, body: Bytes) -> Result<MapPut, RpcError> {
    swap_map(node, codec::decode(&body).map_err(bad_request)?).await
}

pub(super) async fn raise_level(node: &Arc<Node>, body: Bytes) -> Result<MapPut, RpcError> {
    let RaiseLevel { expected_epoch, level } = codec::decode(&body).map_err(bad_request)?;
    if !node.cluster_view().levels().contains(level) {
        return Err(RpcError::BadRequest { reason: format!("unsupported format level {level}") });
    }
    edit_map(node, expected_epoch, |map| ShardMap { level, ..map }).await
}

/// Begins or finishes a restore, if the map has the epoch in `body`. A router may ask for this, but
/// may not replace the map.
pub(super) async fn next_incarnation(node: &Arc<Node>, body: Bytes) -> Result<MapPut, RpcError> {
    let expected_epoch = codec::decode(&body).map_err(bad_request)?;
    edit_map(node, expected_epoch, |map| ShardMap { incarnation: map.incarnation + 1, ..map }).await
}

async fn edit_map(
    node: &Arc<Node>,
    expected_epoch: u64,
    edit: impl FnOnce(ShardMap) -> ShardMap,
) -> Result<MapPut, RpcError> {
    let shard = shard_of(node, ShardId::SYSTEM)?;
    shard.barrier(Consistency::Linearizable, Instant::now() + SYSTEM_TIMEOUT).await?;
    match read(&shard, |shard| shard.store().map()).await? {
        Some(map) if map.epoch == expected_epoch => {
            let map = ShardMap { epoch: expected_epoch + 1, ..edit(map) };
            swap_map(node, PutMap { expected_epoch, map }).await
        }
        map => Ok(MapPut { accepted: false, map }),
    }
}

async fn swap_map(node: &Node, request: PutMap) -> Result<MapPut, RpcError> {
    let shard = shard_of(node, ShardId::SYSTEM)?;
    let PutMap { expected_epoch, map } = request;
    let command = SystemOperation::PutMap { expected_epoch, map };
    match shard.propose_system(command, SYSTEM_TIMEOUT).await? {
        SystemAnswer::Map(map) => Ok(MapPut { accepted: true, map: Some(map) }),
        SystemAnswer::MapRefused(map) => Ok(MapPut { accepted: false, map }),
        SystemAnswer::Dictionary(_)
        | SystemAnswer::Done
        | SystemAnswer::WrongShard
        | SystemAnswer::Group(_) => {
            Err(RpcError::BadRequest { reason: "unexpected response type".into() })
        }
    }
}

pub(super) async fn clock(node: &Arc<Node>, body: Bytes) -> Result<ClockAnswer, RpcError> {
    codec::decode::<Clock>(&body).map_err(bad_request)?;
    Ok(ClockAnswer { now: node.clocks().cluster().local().wall(), may_lead: node.may_lead() })
}

pub(super) async fn hello(node: &Arc<Node>, body: Bytes) -> Result<HelloAnswer, RpcError> {
    let request: Hello = codec::decode(&body).map_err(bad_request)?;
    let config = node.config();
    let mut own: Vec<(NodeId, String)> =
        config.peers.iter().map(|peer| (peer.id, peer.address.clone())).collect();
    own.sort();
    let mut theirs = request.peers;
    theirs.sort();
    let cluster = node.cluster_view().cluster();
    let objection = if request.from == config.node() {
        Some(format!("this node also has ID {}", request.from))
    } else if let (None, Some(own), theirs @ 1..) = (cluster, config.shards, request.shards)
        && own != theirs
    {
        Some(format!("it was started with {theirs} shards, this node with {own}"))
    } else if cluster.is_none() && theirs != own {
        Some("it was started with other peers".to_string())
    } else {
        None
    };
    Ok(HelloAnswer {
        node: config.node(),
        zone: config.zone.clone(),
        address: config.advertised(),
        cluster,
        invites: node.invites(request.from),
        objection,
    })
}

pub(super) async fn form(node: &Arc<Node>, body: Bytes) -> Result<(), RpcError> {
    let request: BootstrapRequest = codec::decode(&body).map_err(bad_request)?;
    let cluster = request.map.cluster;
    match node.cluster_view().cluster() {
        Some(own) if own == cluster => return Ok(()),
        Some(own) => {
            let reason = format!("this node already belongs to cluster {own}");
            return Err(RpcError::BadRequest { reason });
        }
        None => {}
    }
    if request.map.node(node.config().node()).is_none() {
        return Err(RpcError::BadRequest { reason: "this node is not in the shard map".into() });
    }
    node.accept_form(request.map).await.map_err(|reason| {
        warn!(%reason, "failed to join the cluster");
        RpcError::Unavailable { shard: ShardId::SYSTEM, reason }
    })
}

pub(super) fn levels(node: &Node, body: Bytes) -> Result<Levels, RpcError> {
    codec::decode::<GetLevels>(&body).map_err(bad_request)?;
    Ok(node.cluster_view().levels())
}

pub(super) fn resources(node: &Node, body: Bytes) -> Result<Resources, RpcError> {
    codec::decode::<GetResources>(&body).map_err(bad_request)?;
    Ok(node.config().resources())
}

pub(super) async fn prepare_level(node: &Arc<Node>, body: Bytes) -> Result<(), RpcError> {
    let PrepareLevel { level } = codec::decode(&body).map_err(bad_request)?;
    let spoken = node.cluster_view().levels();
    if !spoken.contains(level) {
        let reason = format!("this node speaks format level {spoken}, not {level}");
        return Err(RpcError::BadRequest { reason });
    }
    let own = node.clone();
    let raised = node.write(move || own.data().raise_level(own.config().node(), level)).await;
    let unavailable = |reason| RpcError::Unavailable { shard: ShardId::SYSTEM, reason };
    raised.map_err(|e| unavailable(e.to_string()))?.map_err(|e| unavailable(e.to_string()))
}

pub(super) async fn status(node: &Arc<Node>, body: Bytes) -> Result<NodeStatus, RpcError> {
    let request: GetStatus = codec::decode(&body).map_err(bad_request)?;
    Ok(node_status(node, |_| request.with_hashes).await)
}

/// Like [`status`], but hashes only the shard in `body`.
pub(super) async fn hash_shard(node: &Arc<Node>, body: Bytes) -> Result<NodeStatus, RpcError> {
    let hashed: ShardId = codec::decode(&body).map_err(bad_request)?;
    Ok(node_status(node, |shard| shard == hashed).await)
}

async fn node_status(node: &Arc<Node>, is_hashed: impl Fn(ShardId) -> bool) -> NodeStatus {
    let mut replicas = Vec::new();
    for shard in node.shards().all() {
        replicas.push(replica_status(&shard, is_hashed(shard.id())).await);
    }
    NodeStatus {
        node: node.config().node(),
        replicas,
        clock_offset_ms: node.clock_offset_ms(),
        read_only: node.is_read_only(),
        fsyncs: node.fsyncs(),
        scrubbed: node.scrub().progress().finished,
        damage: node.health().damage().map(str::to_string),
    }
}

async fn replica_status(shard: &Shard, with_hash: bool) -> ReplicaStatus {
    let group: &RaftGroup = shard.group();
    let raft_state = group.raft_state();
    let content = match with_hash {
        false => None,
        true => {
            let store = shard.store().clone();
            let hashed = blocking(move || store.content_hash()).await;
            let hashed = hashed
                .ok()
                .and_then(|hashed| hashed.inspect_err(|error| group.on_read_error(error)).ok());
            hashed.map(|(at, hash)| (at.map_or(0, |p| p.index), hash))
        }
    };
    let role = match raft_state.role {
        Role::Leader => "leader",
        Role::Candidate => "candidate",
        Role::Follower => "follower",
        Role::Learner => "learner",
        Role::Stopped => "fenced",
    };
    ReplicaStatus {
        shard: shard.id(),
        replica: group.replica(),
        role: role.to_string(),
        term: raft_state.term,
        leader: raft_state.leader.map(|(_, node)| node),
        last_log: raft_state.last_log,
        applied: raft_state.applied,
        seq: shard.store().applied().seq,
        fault: raft_state.fault,
        content,
    }
}

pub(super) async fn transfer(node: &Arc<Node>, body: Bytes) -> Result<(), RpcError> {
    let request: Transfer = codec::decode(&body).map_err(bad_request)?;
    let shard = replica_of(node, request.shard)?;
    let raft_state = shard.group().raft_state();
    if raft_state.role != Role::Leader {
        let leader = raft_state.leader.map(|(_, node)| node);
        return Err(RpcError::NotLeader { shard: request.shard, leader });
    }
    let map = node.cluster_view().map();
    let to = map.and_then(|map| map.replica_on(request.shard, request.to));
    match to {
        Some(replica) if raft_state.voters.contains(&replica.id) => {
            shard.group().hand_over(replica.id).await
        }
        Some(_) | None => {
            let reason = format!("node {} has no voter of shard {}", request.to, request.shard);
            Err(RpcError::BadRequest { reason })
        }
    }
}

pub(super) async fn replace_replica(node: &Arc<Node>, body: Bytes) -> Result<ReplicaId, RpcError> {
    let request: ReplaceReplica = codec::decode(&body).map_err(bad_request)?;
    replace::replace(node, request).await
}
