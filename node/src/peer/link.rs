//! The client side of a link, which multiplexes channels over one connection to a peer.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use platbook_protocol::backoff::Backoff;
use platbook_protocol::{NodeId, ReplicaId, ShardId};
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::confirm::{self, PendingQuery};
use super::message::{Kind, Message, Outgoing, Reassembler};
use super::snapshot::AbortOnDrop;
use crate::cluster_view::ClusterView;

/// The HTTP path on which links are accepted.
pub(crate) const LINK_PATH: &str = "/raft/link";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const RECONNECT_PAUSE_MIN: Duration = Duration::from_millis(20);
const RECONNECT_PAUSE_MAX: Duration = Duration::from_millis(300);
/// Keep-alive pings detect a dead peer even if its TCP connection stays open.
const PING_INTERVAL: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay between attempts to connect with renewed certificates.
const RENEWAL_PAUSE: Duration = Duration::from_secs(10);
/// Maximum messages queued for one peer, across all groups.
const OUTGOING_MAX: usize = 256;
/// Maximum unread responses per channel. Callers keep fewer requests than this in flight.
const RESPONSES_MAX: usize = 128;
/// Small messages are coalesced into writes of about this size.
const GATHER_BYTES: usize = 64 << 10;
const STREAM_WINDOW_BYTES: u32 = 16 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;
const FRAME_BYTES_MAX: u32 = 1 << 20;

/// Maximum size of a rejection's response body.
const REFUSAL_BYTES_MAX: usize = 64 << 10;

type Body = http_body_util::combinators::UnsyncBoxBody<Bytes, std::convert::Infallible>;
/// The error from a connection attempt, which is only logged.
type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A link to one peer. Clones share the connection.
#[derive(Clone)]
pub(crate) struct Link {
    shared: Arc<Shared>,
}

struct Shared {
    peer: NodeId,
    next_channel: AtomicU64,
    connection: Mutex<Option<Connection>>,
    /// Cuts the reconnect backoff short when the peer is known to be alive.
    retry: Notify,
    questions: mpsc::Sender<PendingQuery>,
    /// Whether the peer responded promptly to the last leadership query.
    is_prompt: AtomicBool,
}

#[derive(Clone)]
struct Connection {
    outgoing: mpsc::Sender<Outgoing>,
    channels: Arc<Mutex<HashMap<u64, mpsc::Sender<Message>>>>,
}

/// A link that the peer has accepted.
struct Open {
    connection: Connection,
    responses: Incoming,
    driver: AbortOnDrop,
}

/// An error from a request over a link.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum LinkError {
    /// The peer is not connected.
    #[error("node {peer} is not connected")]
    Down {
        /// The peer.
        peer: NodeId,
    },
    /// The peer has no such replica, or it stopped.
    #[error("node {peer} refused: {reason}")]
    Refused {
        /// The peer.
        peer: NodeId,
        /// The reason that the peer gave.
        reason: String,
    },
    /// The request timed out.
    #[error("node {peer} did not respond within {} ms", .after.as_millis())]
    Timeout {
        /// The peer.
        peer: NodeId,
        /// The timeout that elapsed.
        after: Duration,
    },
}

/// An ordered stream of requests to one replica and their responses.
pub(crate) struct Channel {
    pub(crate) sender: ChannelSender,
    pub(crate) responses: mpsc::Receiver<Message>,
}

/// The sending half of a channel; dropping it closes the channel.
pub(crate) struct ChannelSender {
    id: u64,
    shard: ShardId,
    replica: ReplicaId,
    peer: NodeId,
    connection: Connection,
    /// Whether the channel carries a single call, for which the peer keeps no state.
    is_call: bool,
}

impl Link {
    pub(crate) fn start(
        peer: NodeId,
        cluster_view: ClusterView,
        shutdown: CancellationToken,
    ) -> Link {
        let (next_channel, connection) = (AtomicU64::new(1), Mutex::new(None));
        let (questions, asked) = mpsc::channel(confirm::QUEUE_MAX);
        let (retry, is_prompt) = (Notify::new(), AtomicBool::new(true));
        let shared = Shared { peer, next_channel, connection, retry, questions, is_prompt };
        let link = Link { shared: Arc::new(shared) };
        let confirms = confirm::run(link.clone(), asked);
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(confirms));
        tokio::spawn(link.clone().keep_connected(cluster_view, shutdown));
        link
    }

    pub(crate) fn peer(&self) -> NodeId {
        self.shared.peer
    }

    /// Queues a leadership query, or drops it if the queue is full.
    pub(crate) fn ask(&self, asked: PendingQuery) {
        let _ = self.shared.questions.try_send(asked);
    }

    /// Returns whether the peer is expected to respond promptly to a query.
    pub(crate) fn is_prompt(&self) -> bool {
        self.shared.is_prompt.load(Ordering::Relaxed) && self.stands()
    }

    pub(crate) fn note_prompt(&self, is_prompt: bool) {
        self.shared.is_prompt.store(is_prompt, Ordering::Relaxed);
    }

    /// Whether the peer is connected at the moment.
    pub(crate) fn stands(&self) -> bool {
        self.shared.connection.lock().expect("never poisoned").is_some()
    }

    /// Reconnects immediately if the link is down.
    pub(crate) fn retry_now(&self) {
        if !self.stands() {
            self.shared.retry.notify_one();
        }
    }

    /// Opens a channel to a replica on the peer.
    pub(crate) fn open(&self, shard: ShardId, replica: ReplicaId) -> Result<Channel, LinkError> {
        let peer = self.shared.peer;
        let connection = self.shared.connection.lock().expect("never poisoned").clone();
        let connection = connection.ok_or(LinkError::Down { peer })?;
        let id = self.shared.next_channel.fetch_add(1, Ordering::Relaxed);
        let (tx, responses) = mpsc::channel(RESPONSES_MAX);
        connection.channels.lock().expect("never poisoned").insert(id, tx);
        let sender = ChannelSender { id, shard, replica, peer, connection, is_call: false };
        Ok(Channel { sender, responses })
    }

    /// Sends one request and waits for its response.
    pub(crate) async fn call(
        &self,
        kind: Kind,
        (shard, replica): (ShardId, ReplicaId),
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, LinkError> {
        let peer = self.shared.peer;
        let mut channel = self.open(shard, replica)?;
        channel.sender.is_call = true;
        let response = async {
            channel.sender.send(kind, vec![body]).await?;
            response_of(channel.responses.recv().await, peer)
        };
        let responded = tokio::time::timeout(timeout, response).await;
        responded.unwrap_or(Err(LinkError::Timeout { peer, after: timeout }))
    }

    async fn keep_connected(self, cluster_view: ClusterView, shutdown: CancellationToken) {
        let mut backoff = Backoff::new(RECONNECT_PAUSE_MIN, RECONNECT_PAUSE_MAX);
        let mut said = None;
        loop {
            let attempt = self.connect_once(&cluster_view, &mut said);
            match shutdown.run_until_cancelled(attempt).await {
                None => return,
                Some(Ok(())) => backoff.reset(),
                Some(Err(error)) => {
                    debug!(peer = %self.shared.peer, %error, "link is down");
                }
            }
            self.disconnect();
            let pause = backoff.next_delay(rand::random());
            let retry = tokio::time::timeout(pause, self.shared.retry.notified());
            if shutdown.run_until_cancelled(retry).await.is_none() {
                return;
            }
        }
    }

    /// Switches to a new connection. Callers must reopen the channels of the previous one.
    fn replace(&self, connection: Connection) {
        let mut current = self.shared.connection.lock().expect("never poisoned");
        if let Some(before) = current.replace(connection) {
            before.channels.lock().expect("never poisoned").clear();
        }
    }

    fn disconnect(&self) {
        let gone = self.shared.connection.lock().expect("never poisoned").take();
        if let Some(connection) = gone {
            // Dropping the senders wakes every caller that is waiting for a response.
            connection.channels.lock().expect("never poisoned").clear();
            info!(peer = %self.shared.peer, "link lost");
        }
    }

    /// Connects and serves until the connection ends. Fails only if no link was established. `said`
    /// holds the peer's last rejection reason, so that it is logged only once.
    async fn connect_once(
        &self,
        cluster_view: &ClusterView,
        said: &mut Option<String>,
    ) -> Result<(), Failure> {
        let peer = self.shared.peer;
        let mut open = self.connect(cluster_view, said).await?;
        info!(%peer, "link established");
        loop {
            let Open { connection, responses, driver } = open;
            self.replace(connection.clone());
            tokio::select! {
                ended = read_responses(responses, &connection) => {
                    if let Err(error) = ended {
                        debug!(%peer, %error, "link ended");
                    }
                    return Ok(());
                }
                renewed = self.renew(cluster_view) => open = renewed,
            }
            drop(driver);
        }
    }

    /// Waits for new certificates, then until the peer has accepted a link with them.
    async fn renew(&self, cluster_view: &ClusterView) -> Open {
        cluster_view.renewed().await;
        let mut said = None;
        loop {
            match self.connect(cluster_view, &mut said).await {
                Ok(open) => {
                    info!(peer = %self.shared.peer, "link renewed with new certificates");
                    return open;
                }
                Err(error) => {
                    warn!(peer = %self.shared.peer, %error, "certificate renewal failed");
                    tokio::time::sleep(RENEWAL_PAUSE).await;
                }
            }
        }
    }

    /// Opens a connection and establishes a link over it.
    async fn connect(
        &self,
        cluster_view: &ClusterView,
        said: &mut Option<String>,
    ) -> Result<Open, Failure> {
        let peer = self.shared.peer;
        let address =
            cluster_view.address(peer).ok_or("the shard map has no address for the peer")?;
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, cluster_view.connect(&address));
        let stream = connected.await??;
        let (mut client, connection) =
            hyper::client::conn::http2::Builder::new(TokioExecutor::new())
                .timer(TokioTimer::new())
                .keep_alive_interval(PING_INTERVAL)
                .keep_alive_timeout(PING_TIMEOUT)
                .keep_alive_while_idle(true)
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .max_frame_size(FRAME_BYTES_MAX)
                .handshake::<_, Body>(TokioIo::new(stream))
                .await?;
        let driver = AbortOnDrop(tokio::spawn(connection).abort_handle());
        let (outgoing, queue) = mpsc::channel(OUTGOING_MAX);
        let request = cluster_view.request(&address, LINK_PATH).body(body_of(queue))?;
        let response =
            tokio::time::timeout(CONNECT_TIMEOUT, client.send_request(request)).await??;
        if response.status() != http::StatusCode::OK {
            let status = response.status();
            let body = Limited::new(response.into_body(), REFUSAL_BYTES_MAX).collect();
            let body = tokio::time::timeout(CONNECT_TIMEOUT, body).await??;
            let reason = String::from_utf8_lossy(&body.to_bytes()).into_owned();
            if said.as_ref() != Some(&reason) {
                warn!(%peer, %address, %status, %reason, "peer rejected the link");
                *said = Some(reason.clone());
            }
            return Err(reason.into());
        }
        *said = None;
        let connection = Connection { outgoing, channels: Arc::default() };
        Ok(Open { connection, responses: response.into_body(), driver })
    }
}

impl ChannelSender {
    /// Sends one request; waits while the link is congested.
    pub(crate) async fn send(&self, kind: Kind, parts: Vec<Bytes>) -> Result<(), LinkError> {
        let down = LinkError::Down { peer: self.peer };
        let message = self.message(kind, parts);
        self.connection.outgoing.send(message).await.map_err(|_| down)
    }

    fn message(&self, kind: Kind, parts: Vec<Bytes>) -> Outgoing {
        let (shard, replica) = (self.shard, self.replica);
        Outgoing { kind, channel: self.id, shard, replica, parts }
    }
}

impl Drop for ChannelSender {
    fn drop(&mut self) {
        self.connection.channels.lock().expect("never poisoned").remove(&self.id);
        if self.is_call {
            return;
        }
        // The message is lost if the queue is full, but the peer also drops channels when the link
        // ends.
        let _ = self.connection.outgoing.try_send(self.message(Kind::Close, Vec::new()));
    }
}

/// Returns the response body, or an error for a rejection or a lost link.
pub(crate) fn response_of(message: Option<Message>, peer: NodeId) -> Result<Bytes, LinkError> {
    match message {
        None => Err(LinkError::Down { peer }),
        Some(Message { kind: Kind::Answer, body, .. }) => Ok(body.into_bytes()),
        Some(Message { body, .. }) => {
            let reason = String::from_utf8_lossy(&body.into_bytes()).into_owned();
            Err(LinkError::Refused { peer, reason })
        }
    }
}

async fn read_responses(mut body: Incoming, connection: &Connection) -> Result<(), Failure> {
    let mut reassembler = Reassembler::default();
    while let Some(frame) = body.frame().await {
        if let Ok(chunk) = frame?.into_data() {
            reassembler.push(chunk);
        }
        while let Some(message) = reassembler.next()? {
            let mut channels = connection.channels.lock().expect("never poisoned");
            let id = message.channel;
            let accepted = channels.get(&id).map(|responses| responses.try_send(message).is_ok());
            if accepted == Some(false) {
                // The caller is gone or has stopped reading, so close its channel.
                channels.remove(&id);
            }
        }
    }
    Ok(())
}

/// Returns an HTTP body that streams the queued messages, coalescing them into few writes.
pub(crate) fn body_of(queue: mpsc::Receiver<Outgoing>) -> Body {
    let chunks = futures_util::stream::unfold(
        (queue, BytesMut::new(), Vec::<Bytes>::new()),
        |(mut queue, mut gathered, mut chunks)| async move {
            if chunks.is_empty() {
                queue.recv().await?.write(&mut gathered, &mut chunks);
                while gathered.len() < GATHER_BYTES && chunks.len() < 16 {
                    let Ok(next) = queue.try_recv() else { break };
                    next.write(&mut gathered, &mut chunks);
                }
                chunks.push(gathered.split().freeze());
                chunks.retain(|chunk| !chunk.is_empty());
                chunks.reverse();
            }
            let chunk = chunks.pop()?;
            Some((Ok(Frame::data(chunk)), (queue, gathered, chunks)))
        },
    );
    BodyExt::boxed_unsync(StreamBody::new(chunks))
}
