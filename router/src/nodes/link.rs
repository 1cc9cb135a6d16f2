//! The HTTP/2 connections to one node, each maintained by its own task.
//!
//! Streams that clients consume at their own pace use separate connections. Unread data fills a
//! connection's flow-control window and would block all other traffic on it.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::{Body, Incoming};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use platbook_protocol::NodeId;
use platbook_protocol::backoff::Backoff;
use platbook_server::local_calls::LocalCalls;
use platbook_server::net::TcpStream;
use platbook_tls::{Dialer, Stream};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::relay::{self, Relayed, Relays};

/// How long a TCP connect and an HTTP/2 handshake may take together.
const CONNECT_MS_MAX: u64 = 1_000;
/// Initial reconnect backoff, which doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// Maximum reconnect backoff. It is short because leadership may be transferred to a restarted node
/// immediately, and writes to its shards then wait for this connection.
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// Idle time after which a keep-alive ping is sent.
const PING_INTERVAL_MS: u64 = 500;
/// Time to wait for a ping response before closing the connection. Calls to a hung node fail over
/// after this timeout plus the ping interval, by which time its shards have new leaders.
const PING_TIMEOUT_MS: u64 = 1_000;
/// A probe exceeds a jumbo frame, so that it fails on a path which loses only full packets.
const PROBE_BYTES: usize = 10_000;
/// Delay between attempts to connect with renewed certificates.
const RENEWAL_PAUSE: Duration = Duration::from_secs(10);
/// Maximum HTTP/2 frame size, large enough that a scan needs few frames.
const FRAME_BYTES_MAX: u32 = 256 << 10;
/// Bytes buffered for one outgoing stream; a full batch fits.
const SEND_BUFFER_BYTES: usize = 2 << 20;

/// The maximum HTTP/2 window (RFC 9113, section 6.9.1), which covers all the streams that a node
/// accepts on one connection.
const WINDOW_BYTES_MAX: u32 = i32::MAX as u32;

pub(super) type Sender = http2::SendRequest<Full<Bytes>>;

/// The class of traffic that a connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Traffic {
    /// Calls whose responses the router reads immediately.
    Calls,
    /// Scans, which are paced by the client.
    Scans,
    /// Change streams, which are paced by the client. They are separate from scans because each
    /// consumer needs a stream per shard, and nodes limit the streams per connection.
    Changes,
}

impl Traffic {
    /// Receive windows of one stream and of the connection, in bytes.
    pub(super) const fn windows(self) -> (u32, u32) {
        match self {
            Traffic::Calls => (4 << 20, 16 << 20),
            // The stream window bounds the memory held for a stalled client. It exceeds a node's
            // chunk size, so the next chunk can arrive while the previous one is read.
            Traffic::Scans => (384 << 10, WINDOW_BYTES_MAX),
            Traffic::Changes => (256 << 10, WINDOW_BYTES_MAX),
        }
    }
}

/// The state of a connection.
#[derive(Clone)]
pub(super) enum State {
    /// The first connection attempt is in progress.
    Connecting,
    /// Requests may be sent.
    Up(Sender),
    /// Requests may be sent through another node, while the connection is being re-established.
    Relayed(Relayed),
    /// The connection failed and is being re-established.
    Down(Arc<str>),
}

/// Why a request has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LinkError {
    /// The request was not sent and had no effect.
    #[error("not sent: {reason}")]
    NotSent {
        /// A human-readable reason.
        reason: Arc<str>,
    },
    /// The request may have arrived.
    #[error("connection broke: {reason}")]
    Broken {
        /// A human-readable reason.
        reason: Arc<str>,
    },
}

/// A cheap handle to the connections of one node. Their tasks end with the last handle.
#[derive(Clone)]
pub(crate) struct Link {
    address: Arc<str>,
    dialer: Dialer,
    relays: Relays,
    /// Set if the node runs in this process.
    local: Option<LocalCalls>,
    calls: watch::Receiver<State>,
    /// The scan and change stream connections are opened on first use.
    scans: Arc<OnceLock<watch::Receiver<State>>>,
    changes: Arc<OnceLock<watch::Receiver<State>>>,
}

impl Link {
    /// Spawns a task that maintains the call connection to `address` (`host:port`).
    pub(super) fn with_relays(address: &str, dialer: Dialer, relays: Relays) -> Link {
        let address: Arc<str> = address.into();
        let calls = start(&address, (&dialer, &relays), Traffic::Calls, State::Connecting);
        let (scans, changes) = (Arc::default(), Arc::default());
        Link { address, dialer, relays, local: None, calls, scans, changes }
    }

    /// Returns whether calls have a direct connection.
    pub(super) fn is_direct(&self) -> bool {
        matches!(*self.calls.borrow(), State::Up(_))
    }

    /// Returns the node that relays the calls, if the direct path is known to be broken.
    pub(crate) fn relay(&self) -> Option<NodeId> {
        match &*self.calls.borrow() {
            State::Relayed(relayed) => relayed.is_needed.then_some(relayed.through),
            State::Connecting | State::Up(_) | State::Down(_) => None,
        }
    }

    /// Enables direct calls to a node in this process.
    pub(crate) fn with_local(self, local: LocalCalls) -> Link {
        Link { local: Some(local), ..self }
    }

    /// Returns the handle for direct calls, if the node runs in this process.
    pub(crate) fn local(&self) -> Option<&LocalCalls> {
        self.local.as_ref()
    }

    /// The node's `host:port`.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Sends `request`. Waits for the initial connection attempt, but fails fast while
    /// reconnecting.
    pub(crate) async fn send(
        &self,
        traffic: Traffic,
        request: Request<Full<Bytes>>,
        deadline: Instant,
    ) -> Result<Response<Incoming>, LinkError> {
        let mut sender = self.sender(traffic, deadline).await?;
        let sent = tokio::time::timeout_at(deadline, sender.try_send_request(request)).await;
        match sent {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(mut error)) => {
                let kept = error.take_message().is_some();
                let reason: Arc<str> = describe(error.error()).into();
                debug!(node = %self.address, error = %reason, kept, "request failed");
                Err(if kept { LinkError::NotSent { reason } } else { LinkError::Broken { reason } })
            }
            Err(_) => Err(LinkError::Broken { reason: "no response before the deadline".into() }),
        }
    }

    fn state(&self, traffic: Traffic) -> watch::Receiver<State> {
        let begun = match traffic {
            Traffic::Calls => return self.calls.clone(),
            Traffic::Scans => &self.scans,
            Traffic::Changes => &self.changes,
        };
        let start = || {
            // A path that is known to be broken need not time out once more.
            let first = match *self.calls.borrow() {
                State::Relayed(_) => State::Down("the node is not reached directly".into()),
                State::Connecting | State::Up(_) | State::Down(_) => State::Connecting,
            };
            start(&self.address, (&self.dialer, &self.relays), traffic, first)
        };
        begun.get_or_init(start).clone()
    }

    async fn sender(&self, traffic: Traffic, deadline: Instant) -> Result<Sender, LinkError> {
        let mut state = self.state(traffic);
        let settled = state.wait_for(|s| !matches!(s, State::Connecting));
        let not_sent = |reason: Arc<str>| LinkError::NotSent { reason };
        match tokio::time::timeout_at(deadline, settled).await {
            Err(_) => Err(not_sent("not connected within the deadline".into())),
            Ok(Err(_)) => Err(not_sent("the router is stopping".into())),
            Ok(Ok(state)) => match &*state {
                State::Up(sender) | State::Relayed(Relayed { sender, .. }) => Ok(sender.clone()),
                State::Down(reason) => Err(not_sent(reason.clone())),
                State::Connecting => Err(not_sent("not connected".into())),
            },
        }
    }
}

/// One connection to a node, as the task that maintains it sees it.
pub(super) struct Route {
    pub(super) address: Arc<str>,
    pub(super) dialer: Dialer,
    pub(super) relays: Relays,
    pub(super) traffic: Traffic,
    pub(super) state: watch::Sender<State>,
    /// Notified when the direct connection is lost.
    pub(super) went_down: Notify,
}

impl Route {
    /// Replaces the state if it satisfies `is_due`, and returns whether it did.
    pub(super) fn replace_if(&self, is_due: impl Fn(&State) -> bool, new: State) -> bool {
        self.state.send_if_modified(|state| is_due(state).then(|| *state = new).is_some())
    }

    /// Records that the direct connection, or an attempt at it, has failed.
    fn on_failure(&self, reason: &str) {
        let Route { address, traffic, .. } = self;
        let is_news = self.state.send_if_modified(|state| {
            if let State::Relayed(Relayed { through, is_needed, .. }) = state {
                if !std::mem::replace(is_needed, true) && *traffic == Traffic::Calls {
                    warn!(node = %address, %through, error = %reason, "reached only by a relay");
                }
                return false;
            }
            !matches!(std::mem::replace(state, State::Down(reason.into())), State::Down(_))
        });
        if !is_news {
            return;
        }
        self.went_down.notify_waiters();
        if reason.ends_with(TLS_ADVICE) {
            warn!(node = %address, ?traffic, error = %reason, "cannot connect");
        } else {
            info!(node = %address, ?traffic, error = %reason, "disconnected");
        }
    }
}

/// Spawns a task that maintains one connection.
fn start(
    address: &Arc<str>,
    (dialer, relays): (&Dialer, &Relays),
    traffic: Traffic,
    first: State,
) -> watch::Receiver<State> {
    let (state, receiver) = watch::channel(first);
    let (address, dialer, relays) = (address.clone(), dialer.clone(), relays.clone());
    let route = Route { address, dialer, relays, traffic, state, went_down: Notify::new() };
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = keep_up(&route) => {}
            () = relay::keep_relayed(&route) => {}
        }
    });
    receiver
}

async fn keep_up(route: &Route) {
    let Route { ref address, ref dialer, traffic, state: ref publish, .. } = *route;
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    let mut is_hung = matches!(*publish.borrow(), State::Down(_));
    while !publish.is_closed() {
        let limit = Duration::from_millis(CONNECT_MS_MAX);
        // The kernel accepts connections for a hung node, and without TLS the handshake waits for
        // no reply. A call on such a connection would wait for another ping timeout. Nor should an
        // unproven connection replace a relayed one.
        let needs_proof = is_hung || matches!(*publish.borrow(), State::Relayed(_));
        let connecting = async {
            match needs_proof {
                true => connect_and_probe(address, dialer, traffic).await,
                false => handshake(dial(address, dialer).await?, traffic).await,
            }
        };
        let reason = match tokio::time::timeout(limit, connecting).await {
            Err(_) => format!("connecting took more than {CONNECT_MS_MAX} ms"),
            Ok(Err(error)) => error,
            Ok(Ok((sender, mut driver))) => {
                info!(node = %address, ?traffic, "connected");
                let connected = Instant::now();
                is_hung = false;
                publish.send_replace(State::Up(sender));
                let reason = loop {
                    tokio::select! {
                        ended = &mut driver => break match ended {
                            Ok(Ok(())) => "the node closed the connection".to_string(),
                            Ok(Err(error)) => {
                                is_hung = error.is_timeout();
                                describe(&error)
                            }
                            Err(panicked) => panicked.to_string(),
                        },
                        () = publish.closed() => return,
                        renewed = renew(address, dialer, traffic) => {
                            // The old connection ends with the last request on it.
                            let (sender, connection) = renewed;
                            publish.send_replace(State::Up(sender));
                            driver = connection;
                        }
                    }
                };
                // A proxy in front of a dead node accepts each connection and closes it at once.
                if connected.elapsed() >= PAUSE_MAX {
                    backoff.reset();
                }
                reason
            }
        };
        route.on_failure(&reason);
        tokio::select! {
            () = tokio::time::sleep(backoff.next_delay(rand::random())) => {}
            () = publish.closed() => return,
        }
    }
}

pub(super) type Driver = JoinHandle<hyper::Result<()>>;

/// Waits for renewed certificates and returns a working connection that uses them. It sends a probe
/// request, because a node's rejection of a certificate is only visible after a request.
async fn renew(address: &str, dialer: &Dialer, traffic: Traffic) -> (Sender, Driver) {
    dialer.renewed().await;
    loop {
        let proven = connect_and_probe(address, dialer, traffic);
        match tokio::time::timeout(Duration::from_millis(CONNECT_MS_MAX), proven).await {
            Ok(Ok(renewed)) => {
                info!(node = %address, ?traffic, "reconnected with renewed certificates");
                return renewed;
            }
            Ok(Err(error)) => {
                warn!(node = %address, error, "failed to connect with renewed certificates")
            }
            Err(_) => debug!(node = %address, "new connection timed out"),
        }
        tokio::time::sleep(RENEWAL_PAUSE).await;
    }
}

/// Returns a connection once the node has answered a request on it.
async fn connect_and_probe(
    address: &str,
    dialer: &Dialer,
    traffic: Traffic,
) -> Result<(Sender, Driver), String> {
    let (sender, driver) = handshake(dial(address, dialer).await?, traffic).await?;
    probe(address, sender, driver).await
}

/// Returns the given connection once the node has answered a request on it.
pub(super) async fn probe(
    address: &str,
    mut sender: Sender,
    driver: Driver,
) -> Result<(Sender, Driver), String> {
    // Header compression does not shorten this letter.
    let padding = "X".repeat(PROBE_BYTES);
    let request = Request::get(format!("http://{address}/healthz")).header("padding", padding);
    let request = request.body(Full::default()).map_err(|error| error.to_string())?;
    sender.send_request(request).await.map_err(|error| describe(&error))?;
    Ok((sender, driver))
}

const TLS_ADVICE: &str = "check that the node also runs with --tls, and with the same CA";

pub(super) async fn dial(address: &str, dialer: &Dialer) -> Result<Stream<TcpStream>, String> {
    let stream = dialer.dial(|| async {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    });
    stream.await.map_err(|error| match error.kind() {
        // A failed handshake is a mistake in the configuration, which no retry corrects.
        std::io::ErrorKind::InvalidData => format!("{error}; {TLS_ADVICE}"),
        _ => error.to_string(),
    })
}

/// Starts HTTP/2 on a stream. The connection ends once its senders and its requests are gone.
pub(super) async fn handshake<B>(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    traffic: Traffic,
) -> Result<(http2::SendRequest<B>, Driver), String>
where
    B: Body<Data = Bytes, Error = Infallible> + Send + Unpin + 'static,
{
    let (stream_window_bytes, connection_window_bytes) = traffic.windows();
    let (sender, connection) = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .initial_stream_window_size(stream_window_bytes)
        .initial_connection_window_size(connection_window_bytes)
        .max_frame_size(FRAME_BYTES_MAX)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .keep_alive_interval(Duration::from_millis(PING_INTERVAL_MS))
        .keep_alive_timeout(Duration::from_millis(PING_TIMEOUT_MS))
        .keep_alive_while_idle(true)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(|e| describe(&e))?;
    Ok((sender, tokio::spawn(connection)))
}

/// Formats an error with all its sources, which hyper's own message omits.
fn describe(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests;
