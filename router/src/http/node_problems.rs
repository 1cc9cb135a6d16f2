//! Collects what a node's status cannot hold: its replicas' lag, and faults such as starvation.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::future::join_all;
use platbook_protocol::codec;
use platbook_protocol::map::ShardMap;
use tokio::time::Instant;

use super::cluster_health::ProgressReports;
use crate::app::App;
use crate::nodes::call::call;

/// Returns one sentence per fault. A node that fails to respond adds none, because its status
/// shows it as unreachable.
pub(super) async fn node_problems(app: &App, map: &ShardMap, until: Instant) -> BTreeSet<String> {
    let asked = map.nodes.iter().map(|node| async move {
        let link = app.cluster_view.link(node.id)?;
        let request = Bytes::from(codec::encode(&()));
        call::<Vec<String>>(&link, "problems", Some(map.cluster), request, until).await.ok()
    });
    let reported = join_all(asked).await.into_iter().flatten().flatten();
    reported.chain(broken_links(app, map)).collect()
}

/// Names the nodes that this router reaches only through another. Other routers do not know of it.
fn broken_links(app: &App, map: &ShardMap) -> Vec<String> {
    let router = app.clock_watcher.address;
    let describe = |(id, through)| {
        let address = &map.node(id)?.address;
        Some(format!(
            "router {router} cannot reach node {id} ({address}): node {through} relays its calls"
        ))
    };
    app.cluster_view.relayed().into_iter().filter_map(describe).collect()
}

/// Asks each node for the progress of its replicas.
pub(super) async fn node_progress(app: &App, map: &ShardMap, until: Instant) -> ProgressReports {
    let asked = map.nodes.iter().map(|node| async move {
        let link = app.cluster_view.link(node.id)?;
        let request = Bytes::from(codec::encode(&()));
        let progress = call(&link, "progress", Some(map.cluster), request, until).await.ok()?;
        Some((node.id, progress))
    });
    join_all(asked).await.into_iter().flatten().collect()
}
