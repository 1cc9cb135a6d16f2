//! Helpers for a node that restarts without its disk or its replicas.

use std::sync::Arc;
use std::time::Duration;

use platbook_engine::log::{LogConfig, OsFiles, SharedLog};
use platbook_protocol::map::ShardMap;
use platbook_protocol::rpc::{GetMap, MapAnswer, ReplaceReplica};
use platbook_protocol::{NodeId, ReplicaId, ShardId};

use super::{Cluster, POLL, TIMEOUT};

impl Cluster {
    /// Opens the log of a stopped node.
    pub(crate) fn open_log(&self, id: NodeId) -> SharedLog {
        let log = self.path(id).join("log");
        let first = std::fs::read(log.join("0000000001.log")).expect("the log has a segment");
        let identity = first[8..16].try_into().expect("8 bytes");
        let config = LogConfig { identity: u64::from_le_bytes(identity), ..LogConfig::default() };
        let files = Arc::new(OsFiles::try_new(&log).expect("the log's directory"));
        SharedLog::open(config, files).expect("the log of a stopped node opens")
    }

    /// Simulates a crash of a stopped node before its replicas received their first entries.
    pub(crate) async fn forget_entries(&self, id: NodeId) {
        let log = self.open_log(id);
        for (replica, _) in log.groups() {
            log.remove_group(replica).expect("removed");
        }
        log.close().await.expect("closed");
        std::fs::remove_dir_all(self.path(id).join("db")).expect("the state was there");
    }

    /// Wipes a stopped node, starts it, and replaces its replicas by new ones.
    pub(crate) async fn rebuild(&mut self, lost: NodeId) {
        self.wipe(lost);
        self.power.wipe(lost);
        self.rejoin(lost);
        self.until(lost, "platbook_node_replicas_missing", |missing| missing == 0.0).await;
        self.learns_the_map(lost).await;
        for shard in self.shards() {
            let (_, replicas) = self.placement(shard).await;
            let (replica, _) = *replicas.iter().find(|(_, node)| *node == lost).expect("placed");
            let request = ReplaceReplica { shard, replica, on: lost };
            let _: ReplicaId = self.call_leader(shard, "/rpc/replace-replica", &request).await;
        }
    }

    /// Orders a replacement without waiting for it to complete, and returns a map that records it.
    pub(crate) async fn order_replacement(&mut self, request: ReplaceReplica) -> ShardMap {
        let ordered = async {
            loop {
                let map = self.learn_map().await;
                if !map.transitions.coming.is_empty() {
                    return map;
                }
                let call = self.call_leader::<_, ReplicaId>(
                    request.shard,
                    "/rpc/replace-replica",
                    &request,
                );
                // The request is idempotent, and is answered only once the replica has caught up.
                let _ = tokio::time::timeout(Duration::from_secs(1), call).await;
            }
        };
        tokio::time::timeout(TIMEOUT, ordered).await.expect("the map records the replacement")
    }

    /// Waits until another node leads the shard.
    pub(crate) async fn leads_no_more(&mut self, node: NodeId, shard: ShardId) {
        let mut poll = tokio::time::interval(POLL);
        let moved = async {
            while self.placement(shard).await.0 == node {
                poll.tick().await;
            }
        };
        tokio::time::timeout(TIMEOUT, moved).await.expect("another node leads");
    }

    /// Waits until a node that came back with an empty disk has the map.
    async fn learns_the_map(&self, id: NodeId) {
        let mut poll = tokio::time::interval(POLL);
        let ask = GetMap { known_epoch: 0, wait_ms: 0 };
        let learnt = async {
            loop {
                let response: Result<MapAnswer, String> = self.try_call(id, "/rpc/map", &ask).await;
                if response.is_ok_and(|response| response.map.is_some()) {
                    return;
                }
                poll.tick().await;
            }
        };
        tokio::time::timeout(TIMEOUT, learnt).await.expect("the others send the map");
    }
}
