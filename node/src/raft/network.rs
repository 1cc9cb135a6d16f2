//! Implements openraft's network traits on the links between nodes.
//!
//! Appends are pipelined over one channel per stream, and responses arrive in order. A stream is
//! abandoned after [`STALL_TIMEOUT`] without a response, which is long enough to tolerate a slow
//! fsync.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use platbook_protocol::planted::Bug;
use platbook_protocol::{NodeId, ReplicaId, ShardId};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::commits::Commits;
use super::flow::{Flow, Sent};
use super::holds::LogHolds;
use super::lease::{Lease, PROMISED};
use super::machine::SnapshotData;
use super::reads::AnnouncedCommit;
use super::timing::Timing;
use super::types::{LogId, Types, Vote};
use super::wire;
use crate::peer::link::{Channel, ChannelSender, Link, LinkError, response_of};
use crate::peer::message::{Kind, Message};
use crate::peer::{Peers, snapshot};

/// A stream whose oldest request waits longer than this is broken.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Bounds on the leader's backoff before it retries an unreachable replica.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(100);

type RaftRpcError = RPCError<Types>;
type Snapshot = openraft::alias::SnapshotOf<Types, SnapshotData>;

/// Creates the RPC clients of one group.
pub(crate) struct Network {
    pub(crate) peers: Peers,
    pub(crate) shard: ShardId,
    pub(crate) announced: AnnouncedCommit,
    pub(crate) lease: Lease,
    pub(crate) commits: Commits,
    pub(crate) holds: LogHolds,
    pub(crate) timing: Timing,
}

/// The RPC client for one member of a group.
pub(crate) struct Client {
    peers: Peers,
    link: Link,
    shard: ShardId,
    target: Follower,
    holds: LogHolds,
    /// A reusable channel for requests without entries, which are sent one at a time.
    single: Option<Channel>,
    /// How long such a request waits for its response.
    single_timeout: Duration,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: ReplicaId, node: &NodeId) -> Client {
        let (announced, lease) = (self.announced.clone(), self.lease.clone());
        let commits = self.commits.clone();
        Client {
            peers: self.peers.clone(),
            link: self.peers.link(*node),
            shard: self.shard,
            target: Follower { node: *node, replica: target, announced, lease, commits },
            holds: self.holds.clone(),
            single: None,
            single_timeout: STALL_TIMEOUT,
        }
    }

    async fn new_heartbeat_client(&mut self, target: ReplicaId, node: &NodeId) -> Client {
        let client = self.new_client(target, node).await;
        Client { single_timeout: self.timing.heartbeat_timeout(), ..client }
    }
}

fn rpc_error(error: LinkError) -> RaftRpcError {
    match error {
        LinkError::Down { .. } | LinkError::Refused { .. } => {
            RPCError::Unreachable(Unreachable::new(&error))
        }
        LinkError::Timeout { .. } => RPCError::Network(NetworkError::new(&error)),
    }
}

fn malformed(error: impl std::error::Error + 'static) -> RaftRpcError {
    RPCError::Network(NetworkError::new(&error))
}

impl Client {
    async fn call(
        &self,
        kind: Kind,
        body: bytes::Bytes,
        option: &RPCOption,
    ) -> Result<bytes::Bytes, RaftRpcError> {
        self.link.call(kind, self.to(), body, option.soft_ttl()).await.map_err(rpc_error)
    }

    fn to(&self) -> (ShardId, ReplicaId) {
        (self.shard, self.target.replica)
    }

    /// Sends one request and waits for the response. Cancellation drops the channel, which discards
    /// a late response.
    async fn append_one(&mut self, request: AppendEntriesRequest<Types>) -> Appended {
        let open = self.single.take().filter(|channel| !channel.responses.is_closed());
        let mut channel = match open {
            Some(channel) => channel,
            None => self.link.open(self.shard, self.target.replica).map_err(rpc_error)?,
        };
        let sent = self.target.sent(&request);
        let message = self.target.message(request);
        channel.sender.send(Kind::Append, message).await.map_err(rpc_error)?;
        let response = tokio::time::timeout(self.single_timeout, channel.responses.recv()).await;
        let response = response.map_err(|_| stalled(self.target.node, self.single_timeout))?;
        let response = self.target.on_response(Some(sent), response)?;
        if response.is_ok() {
            self.single = Some(channel);
        }
        Ok(response)
    }

    /// Pipelines the requests from `input` without waiting for responses.
    fn append_many<S>(&self, input: S) -> Result<Responses, RaftRpcError>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        let channel = self.link.open(self.shard, self.target.replica).map_err(rpc_error)?;
        let flow = Arc::new(Flow::default());
        let follower = self.target.clone();
        let sending = tokio::spawn(forward(input, channel.sender, flow.clone(), follower.clone()));
        Ok(Responses {
            follower,
            queue: channel.responses,
            flow,
            progress: Instant::now(),
            _sending: AbortOnDrop(sending.abort_handle()),
        })
    }
}

/// The result of an append.
type Appended = Result<AppendResult<Types>, RaftRpcError>;

/// A stream of appends. openraft opens a new stream for every heartbeat, so requests without
/// entries reuse an open channel instead of setting up a pipeline.
enum Appends<'a, S> {
    Single(&'a mut Client, S),
    Many(Responses),
}

impl<'a, S> Appends<'a, S>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
{
    /// Returns the next response and the rest of the stream.
    async fn next(self) -> Option<(Appended, Option<Appends<'a, S>>)> {
        let mut responses = match self {
            Appends::Many(responses) => responses,
            Appends::Single(client, mut input) => {
                let request = input.next().await?;
                if Bug::QuorumOffByOne.is_planted_for_test() && !client.link.stands() {
                    return Some((Ok(Ok(last_of(&request))), None));
                }
                if request.entries.is_empty() {
                    let response = client.append_one(request).await;
                    return Some((response, Some(Appends::Single(client, input))));
                }
                let input = futures_util::stream::iter([request]).chain(input);
                match client.append_many(input) {
                    Ok(responses) => responses,
                    Err(error) => return Some((Err(error), None)),
                }
            }
        };
        let response = responses.next().await?;
        Some((response, Some(Appends::Many(responses))))
    }
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Appended {
        let once = futures_util::stream::iter([rpc]);
        let mut responses = RaftNetworkV2::stream_append(self, once, option).await?;
        match responses.next().await {
            Some(response) => response,
            None => Err(RPCError::Network(NetworkError::from_string("no response to an append"))),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended>, RaftRpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        // openraft applies its backoff inside `input`. Failing before taking a request from it
        // would cause a busy retry loop.
        let responses = futures_util::stream::unfold(
            Some(Appends::Single(self, input)),
            |appends| async move {
                let (response, appends) = appends?.next().await?;
                let goes_on = matches!(response, Ok(Ok(_)));
                Some((response, appends.filter(|_| goes_on)))
            },
        );
        Box::pin(std::future::ready(Ok(Box::pin(responses) as BoxStream<'s, _>)))
    }

    /// Uses a short backoff, because checking a disconnected link is cheap and writes may be
    /// waiting for this follower.
    fn backoff(&self) -> Option<Backoff> {
        let mut backoff = platbook_protocol::backoff::Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        Some(Backoff::new(std::iter::repeat_with(move || backoff.next_delay(rand::random()))))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RaftRpcError> {
        if rpc.leadership_transfer_from.is_none() {
            self.target.check_promise()?;
        }
        let response = self.call(Kind::Vote, wire::encode_vote_request(&rpc), &option).await?;
        wire::decode_vote_response(&response).map_err(malformed)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RaftRpcError> {
        self.target.check_promise()?;
        let response = self.call(Kind::PreVote, wire::encode_vote_request(&rpc), &option).await?;
        // A heartbeat would have cancelled the campaign in the meantime, but a beat cannot.
        self.target.check_promise()?;
        wire::decode_vote_response(&response).map_err(malformed)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let head = wire::encode_snapshot_head(&vote, &snapshot.meta);
        let SnapshotData::Outgoing(data) = snapshot.snapshot else {
            return Err(NetworkError::from_string("only this node's snapshots can be sent").into());
        };
        let (peer, to) = (self.target.node, self.to());
        let sending = snapshot::send(&self.peers, peer, to, head, *data);
        let index = snapshot.meta.last_log_id.map_or(0, |id| id.index);
        let sending = self.holds.during(self.target.replica, index, sending);
        let sent = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            sent = sending => sent,
        };
        let response = sent.map_err(|e| Unreachable::from_string(e.to_string()))?;
        let vote = wire::decode_vote(&response).map_err(|e| NetworkError::new(&e))?;
        Ok(SnapshotResponse::new(vote))
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RaftRpcError> {
        let body = wire::encode_transfer(req.from_leader(), *req.to_node_id(), req.last_log_id());
        self.call(Kind::Transfer, body, &option).await?;
        Ok(Ok(()))
    }
}

/// Returns the last log ID that a follower matches after accepting the whole request.
fn last_of(request: &AppendEntriesRequest<Types>) -> Option<LogId> {
    request.entries.last().map_or(request.prev_log_id, |entry| Some(entry.log_id))
}

struct AbortOnDrop(tokio::task::AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A follower, with the leader state that tracks announced commits and acknowledgements.
#[derive(Clone)]
struct Follower {
    node: NodeId,
    replica: ReplicaId,
    announced: AnnouncedCommit,
    lease: Lease,
    commits: Commits,
}

impl Follower {
    /// Captures the term and send time. Must be called before the request is sent.
    fn sent(&self, request: &AppendEntriesRequest<Types>) -> Sent {
        Sent { term: request.vote.leader_id().term, at: self.lease.now() }
    }

    /// Fails if this replica is bound by a lease promise, which also forbids voting for itself.
    fn check_promise(&self) -> Result<(), RaftRpcError> {
        match self.lease.may_vote() {
            true => Ok(()),
            false => Err(RPCError::Unreachable(Unreachable::from_string(PROMISED))),
        }
    }

    fn message(&self, request: AppendEntriesRequest<Types>) -> Vec<bytes::Bytes> {
        let acked = self.lease.acked_end(request.vote.leader_id().term, self.replica);
        self.announced.note(request.leader_commit.map_or(0, |committed| committed.index));
        self.commits.note(&request);
        wire::encode_append(request, acked)
    }

    fn on_response(&self, sent: Option<Sent>, message: Option<Message>) -> Appended {
        let body = response_of(message, self.node).map_err(rpc_error)?;
        let response = wire::decode_append_response(&body).map_err(malformed)?;
        if let (Some(sent), Ok(matched)) = (sent, &response) {
            let end = matched.map_or(0, |matched| matched.index + 1);
            self.lease.on_acknowledged(sent.term, self.replica, end, sent.at);
        }
        Ok(response)
    }
}

fn stalled(peer: NodeId, after: Duration) -> RaftRpcError {
    rpc_error(LinkError::Timeout { peer, after })
}

async fn forward<S>(mut input: S, channel: ChannelSender, flow: Arc<Flow>, follower: Follower)
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Unpin,
{
    loop {
        flow.acquire().await;
        let Some(request) = input.next().await else { break };
        let sent = follower.sent(&request);
        let message = follower.message(request);
        flow.sent(sent, message.iter().map(bytes::Bytes::len).sum());
        if channel.send(Kind::Append, message).await.is_err() {
            break;
        }
    }
    flow.end();
    // Keep the channel open until the last response arrives. The receiving half aborts this task.
    std::future::pending::<()>().await;
}

struct Responses {
    follower: Follower,
    queue: mpsc::Receiver<Message>,
    flow: Arc<Flow>,
    /// The start of the stall timeout, no earlier than the oldest outstanding request.
    progress: Instant,
    _sending: AbortOnDrop,
}

impl Responses {
    async fn next(&mut self) -> Option<Appended> {
        loop {
            let ended = self.flow.is_ended();
            let is_waiting = self.flow.is_waiting();
            if !is_waiting && ended {
                return None;
            }
            tokio::select! {
                biased;
                message = self.queue.recv() => return Some(self.on_message(message)),
                () = self.flow.changed() => {
                    // The time without a request is no stall.
                    if !is_waiting {
                        self.progress = Instant::now();
                    }
                }
                () = tokio::time::sleep_until(self.progress + STALL_TIMEOUT), if is_waiting => {
                    return Some(Err(stalled(self.follower.node, STALL_TIMEOUT)));
                }
            }
        }
    }

    fn on_message(&mut self, message: Option<Message>) -> Appended {
        let response = self.follower.on_response(self.flow.responded(), message)?;
        self.progress = Instant::now();
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use platbook_server::Clock;
    use platbook_tls::Dialer;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::cluster_view::ClusterView;

    fn request() -> AppendEntriesRequest<Types> {
        AppendEntriesRequest {
            vote: Vote::new(1, ReplicaId(1)),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_stall_timeout_starts_with_the_first_request_after_a_pause() {
        let follower = Follower {
            node: NodeId(2),
            replica: ReplicaId(2),
            announced: AnnouncedCommit::default(),
            lease: Lease::start(Clock::system(), false),
            commits: Commits::new(Duration::ZERO),
        };
        let (sent, flow) = (follower.sent(&request()), Arc::new(Flow::default()));
        let (began, pause) = (Instant::now(), 3 * STALL_TIMEOUT);
        let (_silent, queue) = mpsc::channel(1);
        let _sending = AbortOnDrop(tokio::spawn(async {}).abort_handle());
        let mut responses =
            Responses { follower, queue, flow: flow.clone(), progress: began, _sending };
        let mut next = std::pin::pin!(responses.next());
        assert!(tokio::time::timeout(pause, &mut next).await.is_err());
        flow.sent(sent, 0);
        assert!(matches!(next.await, Some(Err(RPCError::Network(_)))));
        assert_eq!(began.elapsed(), pause + STALL_TIMEOUT);
    }

    #[tokio::test]
    async fn an_unreachable_peer_consumes_a_request_so_that_backoff_applies() {
        let peers =
            Peers::new(ClusterView::new(NodeId(1), Dialer::default()), CancellationToken::new());
        let mut network = Network {
            peers,
            shard: ShardId(1),
            announced: AnnouncedCommit::default(),
            lease: Lease::start(Clock::system(), false),
            commits: Commits::new(Duration::ZERO),
            holds: LogHolds::default(),
            timing: Timing::new(75, 500),
        };
        let mut client = network.new_client(ReplicaId(2), &NodeId(2)).await;
        let taken = Arc::new(AtomicUsize::new(0));
        let counted = taken.clone();
        let input = futures_util::stream::iter([request(), request()])
            .inspect(move |_| _ = counted.fetch_add(1, Ordering::Relaxed));
        let option = RPCOption::new(Duration::from_millis(10));
        let responses = RaftNetworkV2::stream_append(&mut client, input, option).await;
        let responses: Vec<_> = responses.expect("a stream").collect().await;
        assert!(matches!(responses[..], [Err(RPCError::Unreachable(_))]), "{responses:?}");
        assert_eq!(taken.load(Ordering::Relaxed), 1);
    }
}
