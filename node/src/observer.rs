//! Hooks that let a simulation check Raft's safety properties.

use std::sync::Arc;
use std::time::Duration;

use platbook_engine::log::Record;
use platbook_engine::store::{Entry, EntryBody, Store};
use platbook_protocol::{NodeId, ReplicaId, ShardId, slot};

const STALL_POLL: Duration = Duration::from_millis(20);

/// Receives the Raft events of every replica on a node as they occur.
pub trait RaftObserver: Send + Sync {
    /// The replica became leader in `term`, with `last` as its last log index.
    fn leads(&self, shard: ShardId, replica: ReplicaId, term: u64, last: u64);
    /// The replica serves a read in `term` after confirming that it is still the leader.
    fn trusts_lease(&self, _shard: ShardId, _replica: ReplicaId, _term: u64) {}
    /// The replica appended an entry at `index`, replacing any entries from that index onwards.
    fn appends(&self, shard: ShardId, replica: ReplicaId, term: u64, index: u64, digest: u64);
    /// The replica's log is durable up to `index`.
    fn synced(&self, shard: ShardId, replica: ReplicaId, index: u64);
    /// The replica applies an entry, whose content is identified by `digest`.
    fn applies(&self, shard: ShardId, replica: ReplicaId, term: u64, index: u64, digest: u64);
    /// The replica installed a snapshot that includes the entries up to `index`.
    fn installs(&self, shard: ShardId, replica: ReplicaId, index: u64);
    /// The node opened its store. A clone keeps the database open.
    fn opens(&self, _node: NodeId, _store: &Store) {}
    /// Returns whether the node must wait before it applies entries, as if its tables hung.
    fn stalls(&self, _node: NodeId) -> bool {
        false
    }
}

/// Forwards one replica's events to the observer. Does nothing outside simulations.
#[derive(Clone, Default)]
pub(crate) struct ObservedReplica(
    Option<(ShardId, ReplicaId, Arc<dyn RaftObserver>)>,
    Option<NodeId>,
);

impl ObservedReplica {
    pub(crate) fn new(
        node: NodeId,
        (shard, replica): (ShardId, ReplicaId),
        observer: Option<Arc<dyn RaftObserver>>,
    ) -> ObservedReplica {
        ObservedReplica(observer.map(|observer| (shard, replica, observer)), Some(node))
    }

    /// Waits for the end of a simulated stall.
    pub(crate) async fn await_tables(&self) {
        while let ObservedReplica(Some((_, _, observer)), Some(node)) = self
            && observer.stalls(*node)
        {
            tokio::time::sleep(STALL_POLL).await;
        }
    }

    pub(crate) fn is_observed(&self) -> bool {
        self.0.is_some()
    }

    pub(crate) fn leads(&self, term: u64, last: u64) {
        if let Some((shard, replica, observer)) = &self.0 {
            observer.leads(*shard, *replica, term, last);
        }
    }

    pub(crate) fn trusts_lease(&self, term: u64) {
        if let Some((shard, replica, observer)) = &self.0 {
            observer.trusts_lease(*shard, *replica, term);
        }
    }

    pub(crate) fn appends(&self, records: &[Record]) {
        let Some((shard, replica, observer)) = &self.0 else { return };
        for Record { term, index, payload, .. } in records {
            observer.appends(*shard, *replica, *term, *index, slot::hash(payload));
        }
    }

    pub(crate) fn synced(&self, index: u64) {
        if let Some((shard, replica, observer)) = &self.0 {
            observer.synced(*shard, *replica, index);
        }
    }

    pub(crate) fn applies(&self, entries: &[Entry]) {
        let Some((shard, replica, observer)) = &self.0 else { return };
        for Entry { position, body } in entries {
            let digest = match body {
                EntryBody::Blank => 0,
                EntryBody::Command(bytes) => slot::hash(bytes),
                EntryBody::Membership(bytes) => slot::hash(bytes),
            };
            observer.applies(*shard, *replica, position.term, position.index, digest);
        }
    }

    pub(crate) fn installs(&self, index: u64) {
        if let Some((shard, replica, observer)) = &self.0 {
            observer.installs(*shard, *replica, index);
        }
    }
}
