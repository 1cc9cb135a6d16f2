//! Handles append requests on a follower.

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::base::BoxStream;
use openraft::raft::AppendEntriesRequest;
use openraft::{EntryPayload, Raft};
use platbook_engine::log::GroupLog;
use platbook_engine::store::ShardStore;
use tokio::sync::mpsc;
use tracing::warn;

use super::acked::{self, End};
use super::commits::Commits;
use super::lease::Lease;
use super::liveness::Liveness;
use super::machine::Machine;
use super::network::STALL_TIMEOUT;
use super::types::Types;
use super::{contradiction, wire};
use crate::fenced_replicas::Contradiction;
use crate::health::Health;
use crate::peer::pieces::Pieces;

/// The local replica's storage and status.
pub(crate) struct LocalReplica {
    pub(crate) log: GroupLog,
    pub(crate) store: ShardStore,
    pub(crate) health: Health,
    pub(crate) lease: Lease,
    pub(crate) liveness: Liveness,
    pub(crate) commits: Commits,
    /// Whether the shard took part in a split, so that its log alone cannot rebuild its state.
    pub(crate) is_split: bool,
}

/// Processes appends and yields their responses in order. The first rejection ends the stream.
pub(crate) fn responses(
    raft: &Raft<Types, Machine>,
    own: LocalReplica,
    queue: mpsc::Receiver<Pieces>,
) -> BoxStream<'static, Result<Bytes, String>> {
    let responses = raft.stream_append(Box::pin(requests(own, queue)));
    Box::pin(responses.map(|response| match response {
        Ok(response) => Ok(wire::encode_append_response(&response)),
        Err(fatal) => Err(fatal.to_string()),
    }))
}

impl LocalReplica {
    fn needs_state(&self) -> bool {
        self.is_split && self.store.applied().position.is_none()
    }

    /// Returns whether all entries before `end` are applied. The state is briefly ahead of the log
    /// between installing a snapshot and purging the entries that it replaces.
    fn is_applied(&self, end: End) -> bool {
        self.store.applied().position.is_some_and(|applied| applied.index + 1 >= end)
    }

    /// Waits until the entries that are now in the log are synced or truncated.
    async fn await_synced(&self) {
        let last = || self.log.state().last.map(|(_, index)| index);
        let target = last();
        let mut durable = self.log.durable_index();
        // The wait also ends if the log is closed, which openraft then reports.
        while { *durable.borrow_and_update() } < target.min(last())
            && durable.changed().await.is_ok()
        {}
    }

    /// Returns whether the sender's log lacks an entry that the replica has applied, or the replica
    /// knows another leader of its term. [`crate::lost_history`] then resolves the conflict.
    fn is_contradicted_by(&self, request: &AppendEntriesRequest<Types>) -> bool {
        let applied = self.store.applied().position;
        let Some(Ok(vote)) = self.log.state().vote.as_deref().map(wire::decode_vote) else {
            return false;
        };
        let term = vote.leader_id().term;
        let entry = applied.and_then(|applied| contradiction::find(request, applied, term));
        let kind = match entry {
            Some(_) => Contradiction::Entry,
            None if contradiction::are_rivals(&vote, &request.vote) => Contradiction::Leader,
            None => return false,
        };
        let replica = self.log.replica();
        if self.health.fenced_replicas().note_contradiction(replica, kind) {
            let shard = self.log.shard();
            warn!(%shard, %replica, ?kind, ?applied, ?entry, "a leader has another history");
        }
        true
    }
}

/// Decodes a peer's requests, stopping at the first one that cannot be accepted.
pub(super) fn requests(
    own: LocalReplica,
    queue: mpsc::Receiver<Pieces>,
) -> impl Stream<Item = AppendEntriesRequest<Types>> {
    futures_util::stream::unfold((own, queue), |(own, mut queue)| async move {
        let body = queue.recv().await?;
        let (request, acked) = match wire::decode_append(body) {
            Ok(read) => read,
            Err(error) => {
                warn!(%error, "append from a peer is malformed, channel closed");
                return None;
            }
        };
        let state = own.log.state();
        if acked::is_lost(&state, &request.vote, acked) && !own.is_applied(acked) {
            own.health.on_log_lost(format!(
                "replica {} of shard {} acknowledged all entries before {acked}, its last is {:?}",
                own.log.replica(),
                own.log.shard(),
                state.last.or(state.purged).map(|(_, index)| index),
            ));
            return None;
        }
        if own.is_contradicted_by(&request) {
            return None;
        }
        // A deposed leader does not know the commit index.
        let vote = state.vote.as_deref().and_then(|vote| wire::decode_vote(vote).ok());
        let term = request.vote.leader_id().term;
        let is_current = vote.is_none_or(|vote| vote.leader_id().term <= term);
        if is_current {
            own.commits.note(&request);
            own.commits.note_applied(|| own.store.applied().position.map_or(0, |at| at.index));
        }
        if request.prev_log_id.is_none() && !request.entries.is_empty() && own.needs_state() {
            return None; // The leader sends the state first.
        }
        let payloads = request.entries.iter().filter_map(|entry| match &entry.payload {
            EntryPayload::Normal(payload) => Some(&payload.0[..]),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        });
        if !own.health.space().admits(payloads) {
            return None; // The leader retries, as after a lost message.
        }
        own.lease.on_leader_heard();
        if is_current {
            own.liveness.contacts().on_append(openraft::Instant::now());
        }
        // openraft answers a heartbeat without waiting for the disk. A leader whose followers'
        // disks hang would take them for a quorum, and keep accepting writes that cannot commit.
        if request.entries.is_empty() && own.health.is_disk_slow() {
            tokio::time::timeout(STALL_TIMEOUT, own.await_synced()).await.ok()?;
        }
        Some((request, (own, queue)))
    })
}
