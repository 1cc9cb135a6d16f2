//! Helpers that add and remove nodes in a running cluster.

use std::collections::BTreeSet;

use platbook_protocol::history::calls::ZipEras;
use platbook_protocol::map::{Node, ShardMap};
use platbook_protocol::placement::{GetPlan, Order, Plan};
use platbook_protocol::rpc::{Consistency, ReadZipState, ZipState};
use platbook_protocol::{NodeId, ShardId, Zip};

use super::{Cluster, POLL, TIMEOUT, ports};

impl Cluster {
    /// Adds a node and starts it.
    pub(crate) async fn add(&mut self, id: NodeId, zone: &str) {
        self.announce(id, zone).await;
        self.rejoin(id);
    }

    /// Adds a node to the map without starting it.
    pub(crate) async fn announce(&mut self, id: NodeId, zone: &str) {
        let address = ports::free_address();
        self.addresses.insert(id, address);
        let node = Node { id, address: address.to_string(), zone: zone.into() };
        self.order(Order::Add(node)).await;
    }

    /// Gives a stopped node another address.
    pub(crate) fn relocate(&mut self, id: NodeId) {
        self.addresses.insert(id, ports::free_address());
    }

    /// Starts a new node that adds itself to the cluster.
    pub(crate) fn join(&mut self, id: NodeId) {
        let peers: Vec<String> = self.addresses.iter().map(|(id, a)| format!("{id}={a}")).collect();
        self.addresses.insert(id, ports::free_address());
        let settings = std::mem::take(&mut self.settings);
        self.settings = serde_json::json!({"peers": peers, "join": true});
        self.start_node(id);
        self.settings = settings;
    }

    /// Asks all nodes to stop concurrently and restarts each one that does, checking that only one
    /// is down at a time.
    pub(crate) async fn restart_all(&mut self, zip: Zip) {
        // Restarted nodes must not delay shutdown at the end of the test.
        self.settings = serde_json::json!({});
        let mut left: BTreeSet<NodeId> = self.running.keys().copied().collect();
        left.iter().for_each(|id| self.ask_to_stop(*id));
        let mut poll = tokio::time::interval(POLL);
        while !left.is_empty() {
            poll.tick().await;
            let gone = left.iter().filter(|id| self.running[*id].task.is_finished());
            let gone: Vec<NodeId> = gone.copied().collect();
            assert!(gone.len() < 2, "they went together: {gone:?}");
            let Some(gone) = gone.first().copied() else { continue };
            left.remove(&gone);
            self.ended(gone).await.expect("a node that is asked to stops without an error");
            self.put(&format!("without-{gone}"), zip, b"{}").await;
            self.start_node(gone);
        }
    }

    /// Executes an administrative command and returns the epoch of the resulting map.
    pub(crate) async fn order(&mut self, order: Order) -> u64 {
        self.call_leader(ShardId::SYSTEM, "/rpc/order", &order).await
    }

    /// Sends an administrative command that may be rejected.
    pub(crate) async fn try_order(&mut self, order: Order) -> Result<u64, String> {
        let (leader, _) = self.placement(ShardId::SYSTEM).await;
        self.try_call(leader, "/rpc/order", &order).await
    }

    /// Counts the listings in a ZIP.
    pub(crate) async fn count(&mut self, zip: Zip) -> u64 {
        let (shard, consistency) = (self.shard_of(zip), Consistency::Linearizable);
        let request = ReadZipState { shard, deadline_ms: 5_000, consistency, zip };
        let (state, _): (ZipState, ZipEras) =
            self.call_leader(shard, "/rpc/zip-eras", &request).await;
        state.count
    }

    /// Returns the running and planned placement changes.
    pub(crate) async fn plan(&mut self) -> Plan {
        self.call_leader(ShardId::SYSTEM, "/rpc/plan", &GetPlan { steps_max: 100 }).await
    }

    /// Waits until the map satisfies `wanted`.
    pub(crate) async fn map_becomes(&mut self, wanted: impl Fn(&ShardMap) -> bool) -> ShardMap {
        let mut poll = tokio::time::interval(POLL);
        let mut last = None;
        let reached = async {
            loop {
                let map = self.learn_map().await;
                if wanted(&map) {
                    return map;
                }
                last = Some(map);
                poll.tick().await;
            }
        };
        let reached = tokio::time::timeout(TIMEOUT, reached).await;
        reached.unwrap_or_else(|_| panic!("the map stays {last:?}"))
    }

    /// Waits until no replica is being added or removed.
    pub(crate) async fn settled(&mut self) -> ShardMap {
        self.map_becomes(|map| {
            map.transitions.coming.is_empty() && map.transitions.leaving.is_empty()
        })
        .await
    }
}

/// Nodes that have a replica.
pub(crate) fn with_replicas(map: &ShardMap) -> BTreeSet<NodeId> {
    map.shards.iter().flat_map(|shard| &shard.replicas).map(|replica| replica.node).collect()
}

impl Cluster {
    /// Splits a shard, waits for completion and returns the child's ID.
    pub(crate) async fn split(&mut self, shard: ShardId) -> ShardId {
        let map = self.settled().await;
        let new = ShardId(map.shards.len() as u32);
        self.order(Order::Split { shard, new }).await;
        self.map_becomes(|map| map.births().iter().any(|birth| birth.child == new)).await;
        new
    }
}
