//! Raises a cluster from a format level that this release reads, but does not serve.
//!
//! Such a cluster is stopped, upgraded and started again. Its replicas have stopped at different
//! indexes, so no node may convert its own data. The level is raised through the log instead:
//!
//! 1. Before a node opens its log or its store, it exits if the cluster is still running an earlier
//!    release, to which the directory can then return. Otherwise it marks the directory, because a
//!    leader may send it the new formats before it learns the new map. See [`prepare`].
//! 2. Until its map has the level, the node is not ready, refuses data calls and proposes no batch.
//!    It replicates only with nodes of this release, and applies old entries by their old rules.
//!    See [`ClusterView::check_level`] and [`ClusterView::objection`].
//! 3. The leader of the system shard proposes the [`raised`] map, which takes only a quorum. A node
//!    that was absent marks its directory when it returns, or is rejected as an earlier release.
//!
//! Every step depends only on what is stored, so it is repeated after a crash, and after disks have
//! returned to a snapshot of the old level. Raising the level any further prevents a rollback, and
//! is left to the administrator.

use std::time::Duration;

use futures_util::future::join_all;
use http::StatusCode;
use platbook_protocol::NodeId;
use platbook_protocol::level::{GetLevels, LEVELS_HEADER, Level, Levels};
use platbook_protocol::map::{ClusterId, ShardMap};
use platbook_protocol::rpc::{GetMap, MapAnswer};
use tracing::info;

use crate::client::{self, CallError};
use crate::cluster_view::ClusterView;
use crate::error::NodeError;
use crate::identity::DataDir;

/// This is generous, because a peer that does not respond is taken to be stopped.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The first release requires this header, and ignores [`LEVELS_HEADER`].
const FIRST_RELEASE_HEADER: (&str, &str) = ("platbook-protocol", "1");

/// What a running peer says about itself.
#[derive(Clone, Copy, Debug)]
struct Report {
    node: NodeId,
    speaks: Levels,
    /// Its cluster and the level of its map, once it has one.
    map: Option<(ClusterId, Level)>,
}

/// Marks a directory of an old level for the raise. Fails, without having changed it, if the peers
/// show that the cluster has not been stopped.
pub(crate) async fn prepare(data: &DataDir, view: &ClusterView) -> Result<(), NodeError> {
    let own = view.own();
    let Some(identity) = data.identity(own)? else { return Ok(()) };
    let map = data.kept_map()?.unwrap_or(identity.first_map);
    let served = view.levels().oldest;
    if map.level >= served {
        return Ok(());
    }
    let peers = map.nodes.iter().filter(|peer| peer.id != own);
    let reports = join_all(peers.map(|peer| ask(view, peer.id, &peer.address))).await;
    let reports: Vec<Report> = reports.into_iter().flatten().collect();
    verdict(served, Some(map.cluster), &reports)?;
    info!(from = %map.level, to = %served, "raising the format level once a majority runs");
    data.raise_level(own, served)
}

/// Fails if `failure` shows that a node with an empty disk has been rejected by an earlier release.
pub(super) async fn check_rejection(
    view: &ClusterView,
    (peer, address): (NodeId, &str),
    failure: &CallError,
) -> Result<(), NodeError> {
    if !matches!(failure, CallError::Status { status: StatusCode::FORBIDDEN, .. }) {
        return Ok(());
    }
    verdict(view.levels().oldest, None, ask(view, peer, address).await.as_slice())
}

/// Decides whether a node that serves from level `served` may start. `cluster` is `None` for an
/// empty disk. Performs no I/O.
fn verdict(served: Level, cluster: Option<ClusterId>, reports: &[Report]) -> Result<(), NodeError> {
    let is_member = |report: &&Report| {
        cluster.is_none() || report.map.is_some_and(|(other, _)| Some(other) == cluster)
    };
    let members = reports.iter().filter(is_member);
    // A peer without a map would form a cluster at its newest level.
    let level = |report: &Report| report.map.map_or(report.speaks.newest, |(_, level)| level);
    if members.clone().any(|report| level(report) >= served) {
        // This node has merely missed the raise, and there is no way back.
        return Ok(());
    }
    match members.into_iter().find(|report| report.speaks.oldest < served) {
        Some(earlier) => {
            Err(NodeError::EarlierRelease { peer: earlier.node, level: level(earlier) })
        }
        None => Ok(()),
    }
}

/// Returns `None` if the peer does not respond.
async fn ask(view: &ClusterView, node: NodeId, address: &str) -> Option<Report> {
    let head = |path| open_request(address, path);
    let levels = client::send(view, address, head("/rpc/levels"), &GetLevels {}, CALL_TIMEOUT);
    let speaks = match levels.await {
        Ok(levels) => levels,
        // The first release lacks the call.
        Err(CallError::Status { status: StatusCode::NOT_FOUND, .. }) => {
            Levels { oldest: Level::FIRST, newest: Level::FIRST }
        }
        Err(_) => return None,
    };
    let request = GetMap { known_epoch: 0, wait_ms: 0 };
    let answer = client::send(view, address, head("/rpc/map"), &request, CALL_TIMEOUT).await;
    let MapAnswer { map, .. } = answer.ok()?;
    Some(Report { node, speaks, map: map.map(|map| (map.cluster, map.level)) })
}

/// Starts a request that a node of any release and cluster accepts, as it does a new router's.
pub(crate) fn open_request(address: &str, path: &str) -> http::request::Builder {
    http::Request::post(format!("http://{address}{path}"))
        .header(LEVELS_HEADER, Levels::READ.to_string())
        .header(FIRST_RELEASE_HEADER.0, FIRST_RELEASE_HEADER.1)
}

/// Returns the successor of the stored `map`, if its level is below `served`.
pub(super) fn raised(map: &ShardMap, served: Level) -> Option<ShardMap> {
    (map.level < served).then(|| ShardMap { level: served, epoch: map.epoch + 1, ..map.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: ClusterId = ClusterId(1);

    /// The levels that a peer speaks, and the cluster and level of its map.
    type Peer = (&'static str, Option<(ClusterId, u32)>);

    /// Returns the peer, counted from 2, that keeps a node from starting.
    fn obstacle(cluster: Option<ClusterId>, peers: &[Peer]) -> Option<u64> {
        let report = |((speaks, map), node): (&Peer, u64)| Report {
            node: NodeId(node),
            speaks: Levels::parse(speaks).unwrap(),
            map: map.map(|(cluster, level)| (cluster, Level(level))),
        };
        let reports: Vec<Report> = peers.iter().zip(2..).map(report).collect();
        match verdict(Level(8), cluster, &reports) {
            Ok(()) => None,
            Err(NodeError::EarlierRelease { peer, .. }) => Some(peer.0),
            Err(other) => panic!("{other}"),
        }
    }

    #[test]
    fn a_node_starts_unless_its_cluster_still_runs_an_earlier_release_at_an_old_level() {
        let at = |level| Some((OWN, level));
        let cases: [(&str, &[Peer], Option<u64>); 10] = [
            ("all are stopped", &[], None),
            ("the others wait for a quorum", &[("8", at(5)), ("8", at(5))], None),
            ("a rolling upgrade from 0.4.0", &[("1-7", at(7))], Some(2)),
            ("0.5.0 has not finished its upgrade", &[("1-8", at(7))], Some(2)),
            ("one peer was forgotten", &[("8", at(1)), ("1", at(1))], Some(3)),
            ("0.5.0 finished its upgrade meanwhile", &[("1-8", at(7)), ("1-8", at(8))], None),
            ("a quorum has raised the level", &[("1-7", at(7)), ("8", at(8))], None),
            ("another cluster has the address", &[("1-7", Some((ClusterId(2), 7)))], None),
            ("a raise there", &[("8", Some((ClusterId(2), 8))), ("1-7", at(7))], Some(3)),
            ("a peer has an empty disk", &[("1-8", None), ("1-7", at(7))], Some(3)),
        ];
        for (case, peers, expected) in cases {
            assert_eq!(obstacle(Some(OWN), peers), expected, "{case}");
        }
    }

    #[test]
    fn an_empty_node_neither_joins_nor_forms_a_cluster_of_an_old_level() {
        for (peer, expected) in [
            (("1-7", None), Some(2)),
            (("1-8", None), None),
            (("1-8", Some((OWN, 7))), Some(2)),
            (("1-8", Some((OWN, 8))), None),
            (("8", Some((OWN, 7))), None),
        ] {
            assert_eq!(obstacle(None, &[peer]), expected, "{peer:?}");
        }
    }
}
