//! The client with which a shard's sweeper accesses rows in other shards and consumer groups in the
//! system shard.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bincode::{Decode, Encode};
use platbook_protocol::group::ConsumerGroup;
use platbook_protocol::group::calls::ReadGroups;
use platbook_protocol::internal::agreement::{Difference, Doubted, RealignListings};
use platbook_protocol::internal::command::{Outcome, Response};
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
        self.cluster_view.map().map_or(Level::FIRST, |map| map.level)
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
        let mut last = lost("no replica responded".into());
        let leader = self.leaders.lock().expect("never poisoned").get(&shard).copied();
        let mut replicas = map.shard(shard).map(|shard| shard.replicas.clone()).unwrap_or_default();
        replicas.sort_by_key(|replica| Some(replica.node) != leader);
        for replica in replicas {
            let Some(address) = self.cluster_view.address(replica.node) else { continue };
            match client::call_pooled(&self.cluster_view, &address, path, request, TIMEOUT).await {
                Ok(response) => {
                    self.leaders.lock().expect("never poisoned").insert(shard, replica.node);
                    return Ok(response);
                }
                Err(client::CallError::Refused(refusal)) => last = refusal,
                Err(error) => last = lost(error.to_string()),
            }
        }
        Err(last)
    }
}
