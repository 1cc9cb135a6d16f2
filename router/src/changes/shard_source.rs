//! The changes of one shard, from any replica that has them.
//!
//! The source tries the leader first, then the other replicas. It replaces a broken connection at
//! the position after the last message, so that no message is lost or repeated. Once the shard is
//! idle, it closes its stream and subscribes to the shared tail.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use platbook_protocol::backoff::Backoff;
use platbook_protocol::codec::{self, ExpectedSlots};
use platbook_protocol::follow::{FOLLOW_MESSAGE_BYTES_MAX, Follow, FollowMessage, FollowStart};
use platbook_protocol::history::Era;
use platbook_protocol::history::calls::{EraStart, FollowEras, era_of_message};
use platbook_protocol::late::stream::decode_message;
use platbook_protocol::map::ClusterId;
use platbook_protocol::rpc::RpcError;
use platbook_protocol::token::Position;
use platbook_protocol::{NodeId, Seq, ShardId, Zip};
use tokio::time::Instant;
use tracing::debug;

use super::reader_position::advance;
use super::replica_monitor::ReplicaMonitor;
use super::shared_tail::{SharedTails, TailSubscription};
use crate::nodes::link::{Link, Traffic};
use crate::nodes::{ClusterView, call};

/// Backoff between rounds of attempts across the replicas.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// How long a replica may take to open a stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);
/// Read timeout for a stream. A healthy replica sends a heartbeat every few seconds.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// Changes are considered gone after this many consecutive rounds in which every responding replica
/// had trimmed them. An unreachable replica may still have them but may never return.
const GONE_ROUNDS_MAX: u32 = 3;

/// An error that ends a source.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SourceError {
    /// No reachable replica has the changes after the position.
    #[error(
        "the changes of shard {shard} after {from} are gone; the earliest position is {earliest}"
    )]
    Gone {
        /// The shard.
        shard: ShardId,
        /// The position.
        from: Seq,
        /// The earliest position that can be followed from.
        earliest: Seq,
        /// The last change.
        newest: Seq,
    },
    /// The position is ahead of the last change.
    #[error("position {from} of shard {shard} is ahead of its last change, {newest}")]
    Future {
        /// The shard.
        shard: ShardId,
        /// The position.
        from: Seq,
        /// The last change.
        newest: Seq,
    },
    /// The position belongs to a history that the shard has lost.
    #[error("the store was rewound, and shard {shard} no longer has the changes of this token")]
    Rewound {
        /// The shard.
        shard: ShardId,
    },
    /// The position belongs to another shard.
    #[error("the position does not belong to shard {shard}")]
    Foreign {
        /// The shard.
        shard: ShardId,
    },
    /// No replica responded before the deadline.
    #[error("shard {shard} is unavailable: {reason}")]
    Unavailable {
        /// The shard.
        shard: ShardId,
        /// The last error.
        reason: Arc<str>,
    },
}

/// The changes that a source reads.
#[derive(Clone, Debug)]
pub(crate) struct SourceRequest {
    pub(crate) shard: ShardId,
    pub(crate) zips: Vec<Zip>,
    /// The source ends once it reaches or passes this change. `None` means that it never ends.
    pub(crate) end: Option<Seq>,
    pub(crate) with_bodies: bool,
    /// The shard's slots according to the map that the consumer's position refers to.
    pub(crate) slots: ExpectedSlots,
}

/// The changes of one shard.
pub(crate) struct ShardSource {
    cluster_view: Arc<ClusterView>,
    request: SourceRequest,
    position: Position,
    /// The era of the position, which every replica must have. `None` until it is known.
    era: Option<Era>,
    open: Option<Messages>,
    /// The current replica, or the one just abandoned. It is tried last when reconnecting.
    node: Option<NodeId>,
    monitor: ReplicaMonitor,
    /// The number of consecutive attempts in which some replicas had purged the changes and none
    /// had them.
    gone_rounds: u32,
    /// The tails to wait on while the shard is idle. `None` in a tail's own source.
    shared_tails: Option<Arc<SharedTails>>,
    subscription: Option<TailSubscription>,
    turn: usize,
    backoff: Backoff,
    reason: Arc<str>,
}

/// The result of an attempt at one replica.
enum Attempt {
    Open(Messages, Era),
    Ended(SourceError),
    Gone { earliest: Seq, newest: Seq },
    Failed(Arc<str>, Option<NodeId>),
}

impl ShardSource {
    pub(crate) fn new(
        cluster_view: Arc<ClusterView>,
        request: SourceRequest,
        position: Position,
    ) -> ShardSource {
        ShardSource {
            cluster_view,
            request,
            position,
            era: None,
            open: None,
            node: None,
            monitor: ReplicaMonitor::new(),
            gone_rounds: 0,
            shared_tails: None,
            subscription: None,
            turn: 0,
            backoff: Backoff::new(PAUSE_MIN, PAUSE_MAX),
            reason: "no shard map received yet".into(),
        }
    }

    /// Makes the source wait on a shared tail while the shard is idle.
    pub(crate) fn with_shared_tails(self, shared_tails: Arc<SharedTails>) -> ShardSource {
        ShardSource { shared_tails: Some(shared_tails), ..self }
    }

    /// Makes the source fail unless the shard has the position in this era.
    pub(crate) fn in_era(self, era: Option<Era>) -> ShardSource {
        ShardSource { era, ..self }
    }

    pub(crate) fn era(&self) -> Option<Era> {
        self.era
    }

    pub(crate) fn shard(&self) -> ShardId {
        self.request.shard
    }

    /// Subscribes directly to the shared tail, for a position known to be at the latest change.
    pub(crate) fn at_newest(mut self) -> ShardSource {
        self.join_shared_tail();
        self
    }

    /// Opens the stream, so that an invalid position is an error before the response begins.
    pub(crate) async fn open(&mut self, deadline: Instant) -> Result<(), SourceError> {
        while self.open.is_none() && self.subscription.is_none() {
            self.try_replicas().await?;
            if self.open.is_none() && Instant::now() + self.backoff.ceiling() >= deadline {
                let (shard, reason) = (self.shard(), self.reason.clone());
                return Err(SourceError::Unavailable { shard, reason });
            }
            if self.open.is_none() {
                self.pause().await;
            }
        }
        Ok(())
    }

    /// Waits without a timeout for the next encoded message. Returns `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, SourceError> {
        loop {
            if let Some(subscription) = &mut self.subscription {
                let at = last_delivered(&self.position);
                if let Some(heartbeat) = subscription.next_heartbeat(at).await {
                    return Ok(Some(heartbeat));
                }
                self.subscription = None;
            }
            let Some(open) = &mut self.open else {
                self.try_replicas().await?;
                if self.open.is_none() {
                    self.pause().await;
                }
                continue;
            };
            let message = match open.next().await {
                Ok(Some(message)) => message,
                Ok(None) => return Ok(None),
                Err(reason) => {
                    self.fail(reason).await;
                    continue;
                }
            };
            if let Some(era) = era_of_message(&message) {
                self.era = Some(era);
                return Ok(Some(message));
            }
            match decode_message(&message).map(|(decoded, _)| decoded) {
                // This replica lags behind: the shard has later changes.
                Ok(FollowMessage::End)
                    if self.request.end.is_some_and(|end| self.last_change() < end) =>
                {
                    self.leave("the replica lags behind");
                    self.pause().await;
                    continue;
                }
                Ok(FollowMessage::End) => return Ok(None),
                // Another replica may have the changes.
                Ok(FollowMessage::Gone { .. }) => {
                    self.close();
                    continue;
                }
                Ok(FollowMessage::Quiet) => {
                    self.join_shared_tail();
                    continue;
                }
                Ok(decoded) => {
                    advance(&mut self.position, &decoded);
                    self.watch_replica(&decoded);
                }
                Err(error) => {
                    self.fail(error.to_string().into()).await;
                    continue;
                }
            }
            self.backoff.reset();
            return Ok(Some(message));
        }
    }

    /// Closes a broken stream. Its replica is tried last: it may fail again at the same point.
    async fn fail(&mut self, reason: Arc<str>) {
        debug!(shard = %self.shard(), %reason, "change stream interrupted");
        self.open = None;
        self.reason = reason;
        self.pause().await;
    }

    /// Moves to another replica if this one is stalled.
    fn watch_replica(&mut self, message: &FollowMessage<'_>) {
        let leader = self.cluster_view.leader(self.shard());
        let is_led_elsewhere = leader.is_some() && leader != self.node;
        if self.monitor.is_stalled(message, is_led_elsewhere) && self.request.end.is_none() {
            self.leave("the replica resolves no timestamps");
        }
    }

    /// Abandons a lagging or stalled replica, and forgets it as the cached leader.
    fn leave(&mut self, reason: &str) {
        let shard = self.shard();
        debug!(%shard, node = ?self.node, %reason, "switching to another replica");
        if self.cluster_view.leader(shard) == self.node {
            self.cluster_view.set_leader(shard, None);
        }
        self.open = None;
    }

    /// Subscribes to the shared tail in place of the stream.
    fn join_shared_tail(&mut self) {
        let may_share =
            self.request.end.is_none() && matches!(self.position, Position::Follow { .. });
        if let Some(shared_tails) = self.shared_tails.as_ref().filter(|_| may_share) {
            self.subscription = Some(shared_tails.subscribe(self.shard(), self.last_change()));
            self.close();
        }
    }

    /// Closes the stream; `next` opens it again.
    pub(crate) fn close(&mut self) {
        (self.open, self.node) = (None, None);
    }

    async fn pause(&mut self) {
        tokio::time::sleep(self.backoff.next_delay(rand::random())).await;
    }

    /// Returns the last change that was delivered, or the last one included in the snapshot in
    /// progress.
    pub(crate) fn last_change(&self) -> Seq {
        last_delivered(&self.position)
    }

    /// Tries each replica once, starting with the known leader and ending with the one abandoned.
    async fn try_replicas(&mut self) -> Result<(), SourceError> {
        let shard = self.shard();
        let Some(map) = self.cluster_view.map() else { return Ok(()) };
        let Some(placement) = map.shard(shard) else {
            return Err(SourceError::Foreign { shard });
        };
        self.turn = self.turn.wrapping_add(1);
        let mut nodes: Vec<NodeId> =
            placement.replicas.iter().map(|replica| replica.node).collect();
        let replicas = nodes.len().max(1);
        nodes.rotate_left(self.turn % replicas);
        let leader = self.cluster_view.leader(shard);
        nodes.sort_by_key(|node| (Some(*node) == self.node, Some(*node) != leader));
        let (mut gone, mut asked) = (Vec::new(), 0);
        let mut at = 0;
        while at < nodes.len() && asked <= replicas {
            let node = nodes[at];
            at += 1;
            asked += 1;
            let Some(link) = self.cluster_view.link(node) else { continue };
            match self.attempt(&link, map.cluster).await {
                Attempt::Open(open, era) => {
                    self.era = Some(era);
                    (self.open, self.node, self.gone_rounds) = (Some(open), Some(node), 0);
                    self.monitor = ReplicaMonitor::new();
                    return Ok(());
                }
                Attempt::Ended(end) => return Err(end),
                Attempt::Gone { earliest, newest } => gone.push((earliest, newest)),
                Attempt::Failed(reason, hint) => {
                    debug!(%shard, %node, %reason, "opening a change stream failed");
                    self.reason = reason;
                    if let Some(leader) = hint {
                        self.cluster_view.set_leader(shard, Some(leader));
                    }
                }
            }
        }
        let earliest = gone.iter().map(|(earliest, _)| *earliest).min();
        let newest = gone.iter().map(|(_, newest)| *newest).max();
        let Some((earliest, newest)) = earliest.zip(newest) else {
            self.gone_rounds = 0;
            return Ok(());
        };
        self.gone_rounds += 1;
        match gone.len() == nodes.len() || self.gone_rounds >= GONE_ROUNDS_MAX {
            true => Err(SourceError::Gone { shard, from: self.last_change(), earliest, newest }),
            false => Ok(()),
        }
    }

    async fn attempt(&self, link: &Link, cluster: ClusterId) -> Attempt {
        let deadline = Instant::now() + OPEN_TIMEOUT;
        let SourceRequest { shard, zips, end, with_bodies, .. } = self.request.clone();
        let is_live = end.is_none();
        let deadline_ms = OPEN_TIMEOUT.as_millis() as u32;
        let from = self.position.clone();
        let slots = self.request.slots;
        let follow = Follow { shard, deadline_ms, from, zips, is_live, with_bodies, slots };
        let request = codec::encode(&FollowEras { era: self.era, follow }).into();
        let failed = |reason: String| Attempt::Failed(reason.into(), None);
        let opened =
            call::open(link, Traffic::Changes, "follow-eras", Some(cluster), request, deadline);
        let response = match opened.await {
            Ok(response) => response,
            Err(error) => return failed(error.to_string()),
        };
        let mut messages = Messages { body: response.into_body(), held: BytesMut::new() };
        let first = match messages.next().await {
            Ok(Some(first)) => first,
            Ok(None) => return failed("the response is empty".into()),
            Err(reason) => return Attempt::Failed(reason, None),
        };
        let (start, era) = match codec::decode::<Result<EraStart, RpcError>>(&first) {
            Ok(Ok(EraStart::Found { start, era })) => (start, era),
            Ok(Ok(EraStart::Lost)) => return Attempt::Ended(SourceError::Rewound { shard }),
            Ok(Err(refusal)) => {
                let hint = match &refusal {
                    RpcError::NotLeader { leader, .. } => *leader,
                    _ => None,
                };
                return Attempt::Failed(refusal.to_string().into(), hint);
            }
            Err(error) => return failed(error.to_string()),
        };
        match start {
            FollowStart::Serving => Attempt::Open(messages, era),
            FollowStart::Gone { earliest, newest } => Attempt::Gone { earliest, newest },
            FollowStart::Future { newest } => {
                Attempt::Ended(SourceError::Future { shard, from: self.last_change(), newest })
            }
            FollowStart::Foreign => Attempt::Ended(SourceError::Foreign { shard }),
        }
    }
}

/// Returns the last change that a position covers, either delivered or included in its snapshot.
fn last_delivered(position: &Position) -> Seq {
    match position {
        Position::CatchUp { after, .. } => *after,
        Position::Follow { seq } | Position::State { seq, .. } => *seq,
    }
}

/// Splits a body into messages by their length prefix. Holds at most one message and one chunk.
struct Messages {
    body: Incoming,
    held: BytesMut,
}

impl Messages {
    /// The next message; `None` at the end of the body.
    async fn next(&mut self) -> Result<Option<Bytes>, Arc<str>> {
        loop {
            if let Some(message) = self.take()? {
                return Ok(Some(message));
            }
            let frame = tokio::time::timeout(SILENCE_MAX, self.body.frame())
                .await
                .map_err(|_| Arc::from("timed out reading from the node"))?;
            match frame {
                Some(Ok(frame)) => {
                    if let Ok(chunk) = frame.into_data() {
                        self.held.extend_from_slice(&chunk);
                    }
                }
                Some(Err(error)) => return Err(error.to_string().into()),
                None => return Err("the node closed the stream".into()),
            }
        }
    }

    fn take(&mut self) -> Result<Option<Bytes>, Arc<str>> {
        let Some(bytes) = self.held.first_chunk::<4>() else { return Ok(None) };
        let bytes = u32::from_le_bytes(*bytes) as usize;
        if bytes > FOLLOW_MESSAGE_BYTES_MAX {
            return Err(format!(
                "message of {bytes} bytes; the limit is {FOLLOW_MESSAGE_BYTES_MAX}"
            )
            .into());
        }
        if self.held.len() < 4 + bytes {
            return Ok(None);
        }
        let message = self.held.split_to(4 + bytes).freeze();
        Ok(Some(message.slice(4..)))
    }
}
