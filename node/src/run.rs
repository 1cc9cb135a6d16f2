//! Runs a node from startup to shutdown.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::catch_up::readiness;
use crate::config::NodeConfig;
use crate::environment::Environment;
use crate::error::NodeError;
use crate::node::Node;
use crate::rpc::Service;
use crate::tuning::Tuning;
use crate::{fencing, health, replicas, scrub, server, stopping, system};

/// Runs a node until `stop`, then drains it.
pub fn run(
    environment: Environment,
    config: NodeConfig,
    tuning: Tuning,
    stop: CancellationToken,
) -> BoxFuture<'static, Result<(), NodeError>> {
    // Boxing compiles the future once here instead of in every program and test that awaits it.
    Box::pin(live(environment, config, tuning, stop))
}

async fn live(
    environment: Environment,
    config: NodeConfig,
    tuning: Tuning,
    stop: CancellationToken,
) -> Result<(), NodeError> {
    config.check().map_err(NodeError::Config)?;
    let local_calls = environment.local_calls.clone();
    let security = config.security().open(environment.clock.clone())?;
    let node = Node::open(environment, config, tuning, security.clone()).await?;
    fencing::check_peers(&node).await?;
    let server = server::bind(node.config(), security).await?;
    let service = Service::new(node.clone(), node.request_bytes());
    local_calls.serve(Arc::new(service.clone()));
    let serving = tokio::spawn(server::serve(server, service, node.shutdown().clone()));
    let life = async {
        start(&node).await?;
        node.shutdown().cancelled().await;
        node.stopped_for().map_or(Ok(()), Err)
    };
    let ended = tokio::select! {
        biased;
        ended = life => ended,
        () = stop.cancelled() => {
            stopping::await_turn(&node).await;
            node.drain().await;
            node.stopped_for().map_or(Ok(()), Err)
        }
    };
    node.shutdown().cancel();
    local_calls.stop();
    node.close().await;
    if serving.await.is_err() {
        warn!("server task panicked");
    }
    ended
}

/// Forms or joins the cluster, then runs its replicas.
async fn start(node: &Arc<Node>) -> Result<(), NodeError> {
    if node.opened().is_none() {
        match node.config().rejoin || node.config().is_to_be_added() {
            true => system::formation::rejoin(node).await?,
            false => system::formation::form_or_join(node).await?,
        }
    }
    let identity = &node.disk().identity;
    if !node.data().is_announced() && node.is_founder(identity) {
        let first_map = identity.first_map.clone();
        node.spawn(system::formation::announce(node.clone(), first_map));
    }
    let (groups, peers) = (node.raft_groups().clone(), node.peers().clone());
    node.spawn(crate::raft::timer::run(groups, peers, node.config().timing()));
    node.spawn(replicas::run(node.clone()));
    node.spawn(system::map_watcher::run(node.clone()));
    node.spawn(system::members::run(node.clone()));
    node.spawn(system::planner::run(node.clone()));
    node.spawn(system::splits::run(node.clone()));
    node.spawn(readiness::watch(node.clone()));
    health::start(node);
    node.spawn(scrub::run(node.clone()));
    Ok(())
}
