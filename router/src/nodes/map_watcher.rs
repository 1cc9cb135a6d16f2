//! Keeps the cluster view current by long-polling the nodes for a newer shard map.

use std::sync::Arc;
use std::time::Duration;

use platbook_protocol::codec;
use platbook_protocol::level::Levels;
use platbook_protocol::map::ClusterId;
use platbook_protocol::rpc::{GetMap, MapAnswer};
use rand::RngExt;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::call::call;
use super::cluster_view::ClusterView;
use super::link::Link;

/// The long-poll timeout. It also bounds how late the router learns of a new dictionary or, in the
/// absence of writes, a new leader.
const WAIT_MS: u32 = 5_000;
/// Extra time allowed for network latency.
const GRACE_MS: u64 = 2_000;
/// Delay before polling after the map is marked as outdated.
const OUTDATED_PAUSE_MS: u64 = 5;
/// Jittered delay after a completed or failed poll.
const PAUSE_MS: u64 = 100;

/// Polls for map updates until `stop` is cancelled.
pub(crate) async fn watch_map(cluster_view: Arc<ClusterView>, stop: CancellationToken) {
    let mut turn = rand::rng().random_range(0..1024_usize);
    let mut wait_ms = 0;
    let mut failures = 0;
    loop {
        let links = cluster_view.links();
        let link = &links[turn % links.len()];
        let asked = tokio::select! {
            learned = ask(&cluster_view, link, wait_ms) => Some(learned),
            // Interrupt only long polls. Just after a split, every request marks the map as
            // outdated, which would otherwise keep cancelling the refresh.
            () = cluster_view.outdated(), if wait_ms > 0 => None,
            () = stop.cancelled() => return,
        };
        failures = if asked == Some(false) { failures + 1 } else { 0 };
        if asked == Some(true) {
            cluster_view.set_replacement(None);
        } else if failures >= links.len()
            && let Some(other) = other_cluster(&cluster_view, link).await
        {
            cluster_view.set_replacement(Some(other));
        }
        wait_ms = match asked {
            Some(true) => WAIT_MS,
            // The poll failed or a newer map exists, so query the next node without waiting.
            Some(false) | None => {
                turn = turn.wrapping_add(1);
                0
            }
        };
        let pause = match asked {
            Some(_) => rand::rng().random_range(PAUSE_MS / 2..=PAUSE_MS),
            None => OUTDATED_PAUSE_MS,
        };
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(pause)) => {}
            () = stop.cancelled() => return,
        }
    }
}

/// Returns the node's cluster if it is not the router's. The router does not switch by itself: its
/// dictionaries and caches belong to the old cluster, and the nodes may have been wiped by mistake.
async fn other_cluster(cluster_view: &ClusterView, link: &Link) -> Option<ClusterId> {
    let own = cluster_view.map()?.cluster;
    let request = codec::encode(&GetMap { known_epoch: 0, wait_ms: 0 });
    let deadline = Instant::now() + Duration::from_millis(GRACE_MS);
    let response = call::<MapAnswer>(link, "map", None, request.into(), deadline).await.ok()?;
    Some(response.map?.cluster).filter(|cluster| *cluster != own)
}

/// Polls one node. Returns `true` if it responded with a map of this cluster.
async fn ask(cluster_view: &ClusterView, link: &Link, wait_ms: u32) -> bool {
    let map = cluster_view.map();
    let known_epoch = map.as_ref().map_or(0, |map| map.epoch);
    let request = codec::encode(&GetMap { known_epoch, wait_ms });
    let deadline = Instant::now() + Duration::from_millis(u64::from(wait_ms) + GRACE_MS);
    let cluster = map.map(|map| map.cluster);
    match call::<MapAnswer>(link, "map", cluster, request.into(), deadline).await {
        Ok(response) => {
            // A node that has not learned of a raise must not keep the router from asking others.
            let formed =
                response.map.as_ref().is_some_and(|map| map.level >= Levels::SPOKEN.oldest);
            cluster_view.learn(response) && formed
        }
        Err(error) => {
            debug!(node = link.address(), %error, "failed to fetch the shard map");
            false
        }
    }
}
