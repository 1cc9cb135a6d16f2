//! RPCs that tell routers the cluster time, report wrong times and repair shards.

use std::sync::Arc;

use bytes::Bytes;
use platbook_protocol::command::Response;
use platbook_protocol::repair::{ProposeRepairs, REPAIRS_MAX};
use platbook_protocol::rpc::RpcError;
use platbook_protocol::time::{ReadTime, TimeAnswer};
use platbook_protocol::{ShardId, codec};

use super::data::shard_of;
use super::service::{bad_request, deadline};
use crate::node::Node;
use crate::rejections::Caller;

pub(super) fn time(node: &Node, caller: Caller, body: Bytes) -> Result<TimeAnswer, RpcError> {
    let ReadTime { mut router } = codec::decode(&body).map_err(bad_request)?;
    if router.address.ip().is_unspecified() {
        router.address.set_ip(caller.address);
    }
    let now = node.clocks().cluster().now();
    let shards = node.shards().all();
    let led = shards.iter().filter(|shard| shard.group().is_leader());
    let wrong_horizons =
        led.filter_map(|shard| Some((shard.id(), shard.store().horizons().error_ms(now?)?)));
    let wrong_horizons = wrong_horizons.collect();
    Ok(TimeAnswer { now, wrong_routers: node.clocks().on_report(router), wrong_horizons })
}

/// Names the shards that this node leads and whose send times are in the future.
pub(super) fn future_times(node: &Node) -> Vec<String> {
    let now = node.clocks().cluster().now();
    let shards = node.shards().all();
    let led = shards.iter().filter(|shard| shard.group().is_leader());
    led.filter_map(|shard| {
        let seconds = shard.store().times()?.ahead_ms(now?)?.div_ceil(1_000);
        Some(format!(
            "shard {} has send times up to {seconds} s in the future, and refuses the messages \
             that would lose to them; once every clock is right, run \
             `platbook cluster repair-clock`",
            shard.id()
        ))
    })
    .collect()
}

pub(super) async fn repair(node: &Arc<Node>, body: Bytes) -> Result<Response, RpcError> {
    let ProposeRepairs { shard, deadline_ms, repairs } =
        codec::decode(&body).map_err(bad_request)?;
    if repairs.len() > REPAIRS_MAX || shard == ShardId::SYSTEM {
        let reason = format!("repairs need a data shard and at most {REPAIRS_MAX} commands");
        return Err(RpcError::BadRequest { reason });
    }
    let outcomes = shard_of(node, shard)?.repair(repairs, deadline(deadline_ms)).await?;
    Ok(Response::new(outcomes))
}
