//! The client with which a shard's sweeper accesses rows in other shards and consumer groups in the
//! system shard.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bincode::{Decode, Encode};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use platbook_protocol::agreement::calls::{Difference, Doubted, RealignListings};
use platbook_protocol::command::{Outcome, Response};
use platbook_protocol::group::ConsumerGroup;
use platbook_protocol::group::calls::ReadGroups;
use platbook_protocol::level::Level;
use platbook_protocol::op::OpList;
use platbook_protocol::ordering::{CLOCKED, ResolveOrdering};
use platbook_protocol::repair::{ProposeRepairs, Repair};
use platbook_protocol::row::Row;
use platbook_protocol::rpc::{
    Consistency, Propose, ReadRegisters, ReadRows, RegisterView, RowView, RpcError,
};
use platbook_protocol::{NodeId, ShardId, Slot, Zip};

use super::Turns;
use crate::client;
use crate::cluster_view::ClusterView;

const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a replica may be silent before the next is asked too. A caller with a short deadline
/// would otherwise never get past a hung one. Every request may be repeated.
const PATIENCE: Duration = Duration::from_millis(500);

/// A client that finds a shard's leader by trying each replica in the map.
#[derive(Clone)]
pub(crate) struct ShardClient {
    cluster_view: ClusterView,
    /// The node that last served each shard. It is tried first, so that an unresponsive replica
    /// does not delay every call.
    leaders: Arc<Mutex<BTreeMap<ShardId, NodeId>>>,
    pub(super) turns: Turns,
}

impl ShardClient {
    pub(crate) fn new(cluster_view: ClusterView, turns: Turns) -> ShardClient {
        ShardClient { cluster_view, leaders: Arc::default(), turns }
    }

    /// Returns the cluster's format level, as far as this node knows it.
    pub(super) fn level(&self) -> Level {
        self.cluster_view.level().unwrap_or(self.cluster_view.levels().oldest)
    }

    /// Refuses a proposal until the cluster has been [raised](crate::system::upgrade).
    pub(super) fn check_level(&self, shard: ShardId) -> Result<(), RpcError> {
        self.cluster_view.check_level(shard)
    }

    /// Returns the cluster's incarnation, as far as this node knows it.
    pub(super) fn incarnation(&self) -> u64 {
        self.cluster_view.map().map_or(0, |map| map.incarnation)
    }

    /// Returns the number of shards besides the system shard.
    pub(super) fn data_shards(&self) -> u32 {
        self.cluster_view.map().map_or(0, |map| map.shards.len().saturating_sub(1) as u32)
    }

    /// Proposes a batch of operations and returns their outcomes in order.
    pub(super) async fn propose(
        &self,
        shard: ShardId,
        ops: &OpList,
    ) -> Result<Vec<Outcome>, RpcError> {
        let deadline_ms = TIMEOUT.as_millis() as u32;
        let request = Propose { shard, deadline_ms, count: ops.count() as u32, ops: ops.bytes() };
        let response: Response = self.ask(shard, "/rpc/propose", &request).await?;
        Ok(response.into_outcomes([ops.bytes()]))
    }

    /// Proposes repair commands and returns their outcomes in order.
    pub(super) async fn repair(
        &self,
        shard: ShardId,
        repairs: Vec<Repair>,
    ) -> Result<Vec<Outcome>, RpcError> {
        let request = ProposeRepairs { shard, deadline_ms: TIMEOUT.as_millis() as u32, repairs };
        let response: Response = self.ask(shard, "/rpc/repair", &request).await?;
        Ok(response.into_outcomes([]))
    }

    /// Reads rows linearizably, without their bodies.
    pub(super) async fn read_rows(
        &self,
        shard: ShardId,
        rows: Vec<(Zip, &str)>,
    ) -> Result<Vec<Option<Row>>, RpcError> {
        let request = ReadRows {
            shard,
            deadline_ms: TIMEOUT.as_millis() as u32,
            consistency: Consistency::Linearizable,
            with_bodies: false,
            rows,
        };
        let response: Vec<Option<RowView>> = self.ask(shard, "/rpc/rows", &request).await?;
        Ok(response.into_iter().map(|view| view.map(|view| view.row)).collect())
    }

    /// Reads a row linearizably, with its body.
    pub(super) async fn read_body(&self, zip: Zip, id: &str) -> Result<Option<RowView>, RpcError> {
        let Some(shard) = self.shard_of(zip) else { return Ok(None) };
        let (deadline_ms, consistency) = (TIMEOUT.as_millis() as u32, Consistency::Linearizable);
        let rows = vec![(zip, id)];
        let request = ReadRows { shard, deadline_ms, consistency, with_bodies: true, rows };
        let mut response: Vec<Option<RowView>> = self.ask(shard, "/rpc/rows", &request).await?;
        Ok(response.pop().flatten())
    }

    /// Reads registers linearizably.
    pub(super) async fn read_registers(
        &self,
        shard: ShardId,
        ids: Vec<&str>,
    ) -> Result<Vec<Option<RegisterView>>, RpcError> {
        let (deadline_ms, consistency) = (TIMEOUT.as_millis() as u32, Consistency::Linearizable);
        let request = ReadRegisters { shard, deadline_ms, consistency, ids };
        self.ask(shard, "/rpc/registers", &request).await
    }

    /// Has the leader of their registers examine listings, and returns those that differed.
    pub(super) async fn realign(
        &self,
        shard: ShardId,
        listings: &[Doubted],
        is_dry_run: bool,
    ) -> Result<Vec<Difference>, RpcError> {
        let (deadline_ms, listings) = (TIMEOUT.as_millis() as u32, listings.to_vec());
        let request = RealignListings { shard, deadline_ms, is_dry_run, listings };
        self.ask(shard, "/rpc/realign", &request).await
    }

    /// Returns the current consumer groups.
    pub(super) async fn groups(&self) -> Result<Vec<(String, ConsumerGroup)>, RpcError> {
        let request = ReadGroups { deadline_ms: TIMEOUT.as_millis() as u32, name: None };
        self.ask(ShardId::SYSTEM, "/rpc/groups", &request).await
    }

    /// Returns whether the cluster is known to order messages by time.
    pub(super) async fn is_clocked(&self) -> Result<bool, RpcError> {
        let request = ResolveOrdering { deadline_ms: TIMEOUT.as_millis() as u32, proposed: None };
        let mode: Option<String> = self.ask(ShardId::SYSTEM, "/rpc/ordering", &request).await?;
        Ok(mode.as_deref() == Some(CLOCKED))
    }

    /// Returns the first and the last slot of a shard.
    pub(super) fn slots_of(&self, shard: ShardId) -> Option<(Slot, Slot)> {
        self.cluster_view.map()?.shard(shard)?.slots.map(|slots| (slots.first, slots.last))
    }

    /// Returns whether a shard is part of a split in progress or is not yet in the map.
    pub(super) fn is_splitting(&self, id: ShardId) -> bool {
        let map = self.cluster_view.map();
        map.is_none_or(|map| map.shard(id).is_none() || map.split_under_way(id).is_some())
    }

    /// Returns the shard that owns the rows of `zip`.
    pub(super) fn shard_of(&self, zip: Zip) -> Option<ShardId> {
        self.owner_of(Slot::of_zip(&zip))
    }

    /// Returns the shard that owns `slot`.
    pub(super) fn owner_of(&self, slot: Slot) -> Option<ShardId> {
        Some(self.cluster_view.map()?.shard_of(slot)?.id)
    }

    async fn ask<Q: Encode, A: Decode<()>>(
        &self,
        shard: ShardId,
        path: &str,
        request: &Q,
    ) -> Result<A, RpcError> {
        let lost = |reason: String| RpcError::Unavailable { shard, reason };
        let map = self.cluster_view.map().ok_or_else(|| lost("no shard map yet".into()))?;
        let leader = self.leaders.lock().expect("never poisoned").get(&shard).copied();
        let mut replicas = map.shard(shard).map(|shard| shard.replicas.clone()).unwrap_or_default();
        replicas.sort_by_key(|replica| Some(replica.node) != leader);
        let mut calls = Vec::new();
        for replica in replicas {
            let Some(address) = self.cluster_view.address(replica.node) else { continue };
            calls.push(async move {
                let call =
                    client::call_pooled(&self.cluster_view, &address, path, request, TIMEOUT);
                call.await.map(|response| (replica.node, response))
            });
        }
        match first_success(calls).await {
            Ok((node, response)) => {
                self.leaders.lock().expect("never poisoned").insert(shard, node);
                Ok(response)
            }
            Err(Some(client::CallError::Refused(refusal))) => Err(refusal),
            Err(Some(error)) => Err(lost(error.to_string())),
            Err(None) => Err(lost("no replica responded".into())),
        }
    }
}

/// Returns the first success, or else the last error. The next call starts when one has failed, or
/// after [`PATIENCE`]; a slow call continues meanwhile.
async fn first_success<T, E>(
    calls: Vec<impl Future<Output = Result<T, E>>>,
) -> Result<T, Option<E>> {
    let (mut unsent, mut pending) = (calls.into_iter(), FuturesUnordered::new());
    let mut last = None;
    loop {
        pending.extend(unsent.next());
        match tokio::time::timeout(PATIENCE, pending.next()).await {
            Ok(Some(Ok(response))) => return Ok(response),
            Ok(Some(Err(error))) => last = Some(error),
            Ok(None) => return Err(last),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt;
    use tokio::sync::oneshot;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hung_replica_delays_the_next_only_briefly() {
        let started = Instant::now();
        let calls = vec![pending().boxed(), ready(Err(2)).boxed(), ready(Ok(3)).boxed()];
        assert_eq!((first_success(calls).await, started.elapsed()), (Ok(3), PATIENCE));
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_is_awaited_although_a_follower_refuses_first() {
        let (answer, leader) = oneshot::channel();
        let follower = async move {
            answer.send(1).unwrap();
            Err(2)
        };
        let calls = vec![leader.map(|answer| answer.map_err(|_| 0)).boxed(), follower.boxed()];
        assert_eq!(first_success(calls).await, Ok(1));
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_refusal_is_returned_at_once() {
        let started = Instant::now();
        let refusals = first_success::<(), _>(vec![ready(Err(1)), ready(Err(2))]).await;
        assert_eq!((refusals, started.elapsed()), (Err(Some(2)), Duration::ZERO));
    }
}
