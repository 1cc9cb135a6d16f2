//! Initial cluster formation.
//!
//! Once *all* peers respond and none belongs to a cluster, the node with the lowest ID (the
//! founder) generates a cluster ID and the initial map. It persists them before sending them, and
//! keeps sending them, across restarts, until every peer has adopted them. A crash therefore leaves
//! either no cluster or one that the next start completes. A wiped node that restarts with its
//! original flags finds that its peers already belong to a cluster and refuses to form another.

use std::sync::Arc;
use std::time::Duration;

use platbook_protocol::NodeId;
use platbook_protocol::level::{GetLevels, Levels};
use platbook_protocol::map::{self, ClusterId, GetResources, Resources, ShardMap};
use platbook_protocol::placement::Order;
use platbook_protocol::rpc::{
    BootstrapRequest, GetMap, Hello, HelloAnswer, MapAnswer, MapPut, PutMap, RpcError,
};
use tracing::{debug, info, warn};

use super::staggered::first_success;
use super::upgrade;
use crate::client::{self, CallError};
use crate::config::Peer;
use crate::error::NodeError;
use crate::node::Node;

const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for requests that go through the system shard's log.
const SYSTEM_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Number of retry rounds between log messages that list the missing peers.
const ROUNDS_PER_LINE: u32 = 50;

/// Forms the cluster. With `--join`, a wiped node rejoins the existing cluster instead.
pub(crate) async fn form_or_join(node: &Arc<Node>) -> Result<(), NodeError> {
    match form(node).await {
        Err(NodeError::Wiped { peer, cluster }) if node.config().join => {
            warn!(%peer, %cluster, "the disk of this node is empty: rebuilding its replicas");
            rejoin(node).await
        }
        formed => formed,
    }
}

/// Polls the peers until this node or one of them has formed the cluster.
async fn form(node: &Arc<Node>) -> Result<(), NodeError> {
    let config = node.config();
    if config.peers.is_empty() {
        return Err(NodeError::NoPeers);
    }
    let others: Vec<&Peer> = config.peers.iter().filter(|p| p.id != config.node()).collect();
    let hello = Hello {
        from: config.node(),
        peers: config.peers.iter().map(|p| (p.id, p.address.clone())).collect(),
        shards: config.shards.unwrap_or(0),
    };
    let mut round = 0;
    while node.cluster_view().cluster().is_none() {
        let mut responses = Vec::new();
        let mut missing = Vec::new();
        for peer in &others {
            match ask(node, peer, &hello).await {
                Ok(response) => responses.push(response),
                Err(error) => {
                    on_failure(node, peer, &error).await?;
                    missing.push(peer.id.0);
                }
            }
        }
        if node.cluster_view().cluster().is_some() {
            break;
        }
        match verdict(config.node(), &others, &responses)? {
            Verdict::Found => match first_map(node, &responses).await {
                Ok(first_map) => {
                    let nodes = first_map.nodes.len();
                    info!(cluster = %first_map.cluster, nodes, "forming a cluster");
                    return node.adopt(first_map);
                }
                // The peer responded a moment ago, so retry.
                Err((peer, error)) => {
                    debug!(%peer, %error, "the format levels of a peer are not known");
                    missing.push(peer.0);
                }
            },
            Verdict::Wait => {}
        }
        if round % ROUNDS_PER_LINE == 0 {
            info!(?missing, "waiting for the other nodes of the new cluster");
        }
        round += 1;
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Ok(())
}

async fn ask(node: &Node, peer: &Peer, hello: &Hello) -> Result<HelloAnswer, CallError> {
    client::call(node.cluster_view(), &peer.address, "/rpc/hello", hello, CALL_TIMEOUT).await
}

/// Fails if a call has failed because the peer runs an earlier release, which no retry can change.
async fn on_failure(node: &Node, peer: &Peer, error: &CallError) -> Result<(), NodeError> {
    debug!(peer = %peer.id, %error, "peer is not responding");
    upgrade::check_rejection(node.cluster_view(), (peer.id, &peer.address), error).await
}

/// The decision after one round of responses.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// This node forms the cluster: all peers responded and none belongs to a cluster.
    Found,
    /// A peer is missing, or another node is the founder.
    Wait,
}

/// Decides from the peers' responses whether to form the cluster. Performs no I/O.
fn verdict(own: NodeId, peers: &[&Peer], responses: &[HelloAnswer]) -> Result<Verdict, NodeError> {
    for response in responses {
        let peer = response.node;
        if let Some(reason) = response.objection.clone() {
            return Err(NodeError::Objection { peer, reason });
        }
    }
    // Only the founder knows whether it has yet to send this node the map. Other peers may simply
    // have received it first.
    let founder = peers.iter().map(|peer| peer.id).min().filter(|first| *first < own);
    let decisive = |response: &&HelloAnswer| founder.is_none_or(|founder| response.node == founder);
    for response in responses.iter().filter(decisive).filter(|response| !response.invites) {
        if let Some(cluster) = response.cluster {
            return Err(NodeError::Wiped { peer: response.node, cluster });
        }
    }
    for peer in peers {
        if let Some(wrong) = responses.iter().find(|a| a.node == own) {
            let reason = format!("{} has the same node ID as this node", wrong.address);
            return Err(NodeError::Objection { peer: peer.id, reason });
        }
    }
    let all_here = peers.iter().all(|peer| responses.iter().any(|a| a.node == peer.id));
    let nobody_formed = responses.iter().all(|a| a.cluster.is_none());
    let first = peers.iter().all(|peer| own < peer.id);
    Ok(if all_here && nobody_formed && first { Verdict::Found } else { Verdict::Wait })
}

/// Builds the initial map, with the highest format level that all nodes support and a shard count
/// that suits their resources.
async fn first_map(
    node: &Arc<Node>,
    responses: &[HelloAnswer],
) -> Result<ShardMap, (NodeId, CallError)> {
    let config = node.config();
    let own =
        map::Node { id: config.node(), address: config.advertised(), zone: config.zone.clone() };
    let others = responses.iter().map(|response| map::Node {
        id: response.node,
        address: response.address.clone(),
        zone: response.zone.clone(),
    });
    let mut nodes: Vec<map::Node> = std::iter::once(own).chain(others).collect();
    nodes.sort_by_key(|node| node.id);
    let mut resources = vec![config.resources()];
    let view = node.cluster_view();
    let mut level = view.levels().newest;
    for HelloAnswer { node: peer, address, .. } in responses {
        let asked = client::call(view, address, "/rpc/resources", &GetResources {}, CALL_TIMEOUT);
        resources.push(asked.await.map_err(|error| (*peer, error))?);
    }
    let first_map =
        ShardMap::initial(ClusterId(rand::random()), nodes, Resources::shards(&resources));
    for HelloAnswer { node: peer, address, .. } in responses {
        let asked = client::call(view, address, "/rpc/levels", &GetLevels {}, CALL_TIMEOUT);
        let Levels { newest, .. } = asked.await.map_err(|error| (*peer, error))?;
        level = level.min(newest);
    }
    Ok(ShardMap { level, ..first_map })
}

/// Rejoins with an empty disk by fetching the map from a peer. Lost replicas are never restarted,
/// because they may have voted.
pub(crate) async fn rejoin(node: &Arc<Node>) -> Result<(), NodeError> {
    let config = node.config();
    let others: Vec<&Peer> = config.peers.iter().filter(|p| p.id != config.node()).collect();
    if others.is_empty() {
        return Err(NodeError::NoPeers);
    }
    let ask = GetMap { known_epoch: 0, wait_ms: 0 };
    let mut warned_at = tokio::time::Instant::now();
    loop {
        if warned_at.elapsed() >= RETRY_PAUSE * ROUNDS_PER_LINE {
            warned_at = tokio::time::Instant::now();
            warn!(
                "cannot join: the peers are unreachable or shard 0 has no quorum; if the quorum \
                 is permanently lost, use `platbook cluster recover --data DIR --to NEW_DIR`"
            );
        }
        for peer in &others {
            let asked =
                client::call(node.cluster_view(), &peer.address, "/rpc/map", &ask, CALL_TIMEOUT);
            match asked.await {
                // The peer's map may predate the command that added this node.
                Ok(MapAnswer { map: Some(map), .. }) => match newest(node, map).await {
                    Some(map) if map.node(config.node()).is_some() => return node.come_back(map),
                    Some(map) if config.join => add(node, &map).await?,
                    Some(_) => {
                        let reason = "this node is not in the cluster's shard map".to_string();
                        return Err(NodeError::Objection { peer: peer.id, reason });
                    }
                    None => {}
                },
                Ok(MapAnswer { map: None, .. }) => {}
                Err(error) => on_failure(node, peer, &error).await?,
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Asks the cluster to add this node. If no leader responds, the caller retries.
async fn add(node: &Node, map: &ShardMap) -> Result<(), NodeError> {
    let config = node.config();
    let (id, address, zone) = (config.node(), config.advertised(), config.zone.clone());
    let order = &Order::Add(map::Node { id, address, zone });
    let calls = map.nodes.iter().map(|other| async move {
        let view = node.cluster_view();
        let ordered: Result<u64, _> =
            client::call(view, &other.address, "/rpc/order", order, SYSTEM_TIMEOUT).await;
        match ordered {
            Ok(epoch) => Ok(Ok(epoch)),
            // An objection is as final as an acceptance.
            Err(CallError::Refused(RpcError::BadRequest { reason })) => {
                Ok(Err(NodeError::Objection { peer: other.id, reason }))
            }
            Err(error) => Err(error),
        }
    });
    match first_success(calls.collect()).await {
        Ok(Ok(epoch)) => info!(epoch, "this node was added to the cluster"),
        Ok(Err(objection)) => return Err(objection),
        Err(error) => debug!(?error, "request to add this node failed"),
    }
    Ok(())
}

/// Reads the current map from the system shard, or returns `None` if it is unavailable. A peer's
/// cached map may predate a replica that was placed on this node and then lost.
async fn newest(node: &Node, known: ShardMap) -> Option<ShardMap> {
    let others = known.nodes.iter().filter(|other| other.id != node.config().node());
    let addresses: Vec<String> = others.map(|other| other.address.clone()).collect();
    // No map has this epoch, so the update is rejected and acts as a linearizable read.
    let refused = PutMap { expected_epoch: u64::MAX, map: known };
    let calls = addresses.iter().map(|address| {
        client::call(node.cluster_view(), address, "/rpc/put-map", &refused, SYSTEM_TIMEOUT)
    });
    let response: Result<MapPut, _> = first_success(calls.collect()).await;
    response.inspect_err(|error| debug!(?error, "failed to fetch the current map")).ok()?.map
}

/// Sends the first map to every member until all have adopted it.
pub(crate) async fn announce(node: Arc<Node>, first_map: ShardMap) {
    let form = BootstrapRequest { map: first_map.clone() };
    let others = first_map.nodes.iter().filter(|member| member.id != node.config().node());
    for member in others.filter(|member| !node.data().has_first_map(member.id)) {
        loop {
            let sent: Result<(), _> = client::call(
                node.cluster_view(),
                &member.address,
                "/rpc/form",
                &form,
                CALL_TIMEOUT,
            )
            .await;
            match sent {
                Ok(()) => break,
                Err(error) => {
                    debug!(member = %member.id, %error, "member has not adopted the first map yet")
                }
            }
            let pause = tokio::time::sleep(RETRY_PAUSE);
            if node.shutdown().run_until_cancelled(pause).await.is_none() {
                return;
            }
        }
        if let Err(error) = node.data().mark_has_first_map(member.id) {
            tracing::error!(member = %member.id, %error, "first map adopted, but not recorded");
            return;
        }
    }
    if let Err(error) = node.data().mark_announced() {
        tracing::error!(%error, "formation is complete but could not be recorded");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(id: u64) -> Peer {
        Peer { id: NodeId(id), address: format!("127.0.0.1:{}", 7000 + id) }
    }

    fn respond(id: u64) -> HelloAnswer {
        HelloAnswer {
            node: NodeId(id),
            zone: String::new(),
            address: format!("127.0.0.1:{}", 7000 + id),
            cluster: None,
            invites: false,
            objection: None,
        }
    }

    #[test]
    fn the_lowest_id_forms_the_cluster_once_all_peers_respond() {
        let (two, three) = (peer(2), peer(3));
        let peers = [&two, &three];
        let all = [respond(2), respond(3)];
        assert_eq!(verdict(NodeId(1), &peers, &all).expect("no objection"), Verdict::Found);
        assert_eq!(verdict(NodeId(1), &peers, &all[..1]).expect("no objection"), Verdict::Wait);
        let (one, three) = (peer(1), peer(3));
        let all = [respond(1), respond(3)];
        assert_eq!(verdict(NodeId(2), &[&one, &three], &all).expect("none"), Verdict::Wait);
    }

    #[test]
    fn a_wiped_node_gives_up_but_an_invited_one_waits() {
        let two = peer(2);
        let mut formed = respond(2);
        formed.cluster = Some(ClusterId(9));
        let refused = verdict(NodeId(1), &[&two], std::slice::from_ref(&formed));
        assert!(matches!(refused, Err(NodeError::Wiped { .. })));
        let (one, mut founder) = (peer(1), respond(1));
        founder.cluster = Some(ClusterId(9));
        let refused = verdict(NodeId(3), &[&one, &two], &[founder.clone(), formed.clone()]);
        assert!(matches!(refused, Err(NodeError::Wiped { peer: NodeId(1), .. })));
        founder.invites = true;
        let waits = verdict(NodeId(3), &[&one, &two], &[founder, formed.clone()]);
        assert_eq!(waits.expect("invited"), Verdict::Wait);
    }

    #[test]
    fn a_member_that_was_invited_earlier_does_not_make_us_give_up() {
        let (one, two) = (peer(1), peer(2));
        let mut member = respond(2);
        member.cluster = Some(ClusterId(9));
        let waits = verdict(NodeId(3), &[&one, &two], &[member]);
        assert_eq!(waits.expect("the founder is silent"), Verdict::Wait);
    }

    #[test]
    fn conflicting_flags_are_reported() {
        let two = peer(2);
        let mut objecting = respond(2);
        objecting.objection = Some("it was started with 8 shards, this node with 16".into());
        let refused = verdict(NodeId(1), &[&two], &[objecting]).expect_err("objection");
        assert!(refused.to_string().contains("8 shards"), "{refused}");
    }
}
