//! The lifecycle of a connection: TLS detection, request authorization and graceful shutdown.

use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use http::header::DATE;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::Body;
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use platbook_tls::{DetectedProtocol, PeerCertificate, Stream};
use tokio::io::AsyncWriteExt;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tower::Service;
use tracing::debug;

use crate::access::audit::AuditRecord;
use crate::access::gate::{Gate, Needs};
use crate::access::guarded_body::{GuardedBody, guarded};
use crate::access::revocation::RevocationId;
use crate::clock::Clock;
use crate::limits::Limits;
use crate::metrics::Gauge;
use crate::net::{TcpStream, set_user_timeout};
use crate::renewal::Renewal;
use crate::request_body::RequestBody;
use crate::tasks::Tasks;
use crate::timed_stream::TimedStream;

/// A callback that receives the source address and the error of each malformed HTTP connection.
pub(crate) type OnMalformed = dyn Fn(IpAddr, &str) + Send + Sync;

pub(crate) type BoxError = Box<dyn Error + Send + Sync>;

/// The timeout of a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The client of a connection, available as an extension of each request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The client's address.
    pub address: SocketAddr,
    /// Whether the connection is encrypted.
    pub is_encrypted: bool,
    /// The client certificate, if one was presented.
    pub certificate: Option<Arc<PeerCertificate>>,
}

/// An accepted connection.
pub(crate) struct Connection {
    pub(crate) tcp: TcpStream,
    pub(crate) from: SocketAddr,
    pub(crate) gate: Arc<Gate>,
    pub(crate) limits: Arc<Limits>,
    pub(crate) on_malformed: Arc<OnMalformed>,
    pub(crate) place: ConnectionPermit,
    pub(crate) tasks: Tasks,
    pub(crate) stop: CancellationToken,
}

impl Connection {
    /// Serves requests until the client disconnects, or until in-flight requests complete after
    /// `stop`.
    pub(crate) async fn serve<S, B>(self, service: S)
    where
        S: Service<Request<RequestBody>, Response = Response<B>, Error = Infallible>,
        S: Clone + Send + 'static,
        S::Future: Send,
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let Connection { tcp, from, gate, limits, on_malformed, place, tasks, stop } = self;
        let (stream, peer, key) = match open(tcp, from, &gate, &limits).await {
            Ok(opened) => opened,
            Err(error) => return debug!(%from, %error, "connection setup failed"),
        };
        let builder = limits.http(tasks);
        let renewed = Renewal::due(&limits, &peer, gate.now());
        let revoked = {
            let (gate, peer) = (gate.clone(), peer.clone());
            async move { gate.revoked(&peer, key).await }
        };
        let begun = Arc::new(Renewal::default());
        let (renewal, clock) = (begun.clone(), Clock::system());
        let service = service_fn(move |request: Request<Incoming>| {
            let (service, gate, peer) = (service.clone(), gate.clone(), peer.clone());
            let (renewal, clock) = (renewal.clone(), clock.clone());
            async move {
                let version = request.version();
                let mut audit = AuditRecord::begin(&gate, &request);
                let admitted = gate.admit(request, &peer, key).await;
                if let Some(audit) = &mut audit {
                    audit.on_admitted(admitted.as_ref().map_err(|refusal| refusal.reason));
                }
                let mut response = match admitted {
                    Ok(request) => respond(service, request, gate.needs).await,
                    Err(refusal) => refusal.into_response().map(Either::Left),
                };
                renewal.on_response(version, response.headers_mut());
                set_date(response.headers_mut(), &clock);
                if let Some(audit) = audit {
                    audit.write(&peer, &response, gate.audits_reads());
                }
                Ok::<_, Infallible>(response)
            }
        });
        let mut serving = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), service));
        let (mut renewed, mut revoked) = (std::pin::pin!(renewed), std::pin::pin!(revoked));
        let (mut is_stopping, mut is_renewed) = (false, false);
        let ended = loop {
            tokio::select! {
                biased;
                ended = serving.as_mut() => break ended,
                // A graceful shutdown would leave streams and links between nodes open.
                () = revoked.as_mut() => return debug!(%from, "client certificate revoked"),
                () = stop.cancelled(), if !is_stopping => {
                    is_stopping = true;
                    serving.as_mut().graceful_shutdown();
                }
                () = renewed.as_mut(), if !is_renewed => {
                    is_renewed = true;
                    if begun.begin() {
                        serving.as_mut().graceful_shutdown();
                    }
                }
            }
        };
        drop(place);
        match ended {
            Ok(()) => {}
            Err(error) if is_malformed(&*error) => on_malformed(from.ip(), &error.to_string()),
            Err(error) => debug!(%from, %error, "connection ended"),
        }
    }
}

/// Passes an admitted request to the service, and reports a body that came too slowly.
async fn respond<S, B>(
    service: S,
    request: Request<Incoming>,
    needs: Needs,
) -> Response<Either<Full<Bytes>, GuardedBody<B>>>
where
    S: Service<Request<RequestBody>, Response = Response<B>, Error = Infallible>,
{
    let (request, deadline) = RequestBody::of(request);
    let response = guarded(service, request, needs).await;
    let refusal = deadline.refusal(response.status());
    refusal.map_or(response.map(Either::Right), |late| late.map(Either::Left))
}

/// Dates a response. The date that hyper adds never falls, even after the clock is corrected.
fn set_date(headers: &mut HeaderMap, clock: &Clock) {
    let date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(clock.wall().0));
    if let Ok(date) = HeaderValue::try_from(date) {
        headers.insert(DATE, date);
    }
}

/// Detects TLS from the first bytes of a connection, and performs the handshake if needed.
async fn open(
    mut tcp: TcpStream,
    address: SocketAddr,
    gate: &Gate,
    limits: &Limits,
) -> io::Result<(TimedStream<Stream<TcpStream>>, Peer, Option<RevocationId>)> {
    // Nagle's algorithm would delay the last segment of a response.
    tcp.set_nodelay(true)?;
    if let Some(silence) = limits.idle_timeout {
        set_user_timeout(&tcp, silence)?;
    }
    let mut peer = Peer { address, is_encrypted: false, certificate: None };
    let plain = |tcp| TimedStream::new(Stream::Plain(tcp), limits);
    let Some(identity) = &gate.security.identity else { return Ok((plain(tcp), peer, None)) };
    let (mut first, peeked) = ([0; DetectedProtocol::BYTES], &mut tcp);
    let seen = timeout(limits.header_timeout, peeked.peek(&mut first)).await??;
    match DetectedProtocol::of(&first[..seen]) {
        DetectedProtocol::Plain => return Ok((plain(tcp), peer, None)),
        DetectedProtocol::OldTls => return Err(refuse_old(tcp).await),
        DetectedProtocol::Tls => {}
    }
    let (stream, shown) = timeout(HANDSHAKE_TIMEOUT, identity.accept(tcp)).await??;
    peer.is_encrypted = true;
    peer.certificate = shown.map(Arc::new);
    let key = stream.peer_certificate().as_ref().map(RevocationId::of_certificate);
    Ok((TimedStream::new(stream, limits), peer, key))
}

/// Sends an alert to a client that does not support TLS 1.2 or later.
async fn refuse_old(mut tcp: TcpStream) -> io::Error {
    let responding = async {
        tcp.write_all(&DetectedProtocol::TOO_OLD).await?;
        tcp.shutdown().await?;
        // Closing a socket with unread data resets it, and the client would lose the alert.
        tokio::io::copy(&mut tcp, &mut tokio::io::sink()).await
    };
    // The client may already have disconnected.
    let _ = timeout(HANDSHAKE_TIMEOUT, responding).await;
    io::Error::other("unsupported TLS version; use TLS 1.2 or later")
}

/// Returns whether `error` is a protocol error, as opposed to a disconnect or a timeout.
fn is_malformed(error: &(dyn Error + 'static)) -> bool {
    let mut cause = Some(error);
    while let Some(found) = cause {
        let has_left = found.downcast_ref::<hyper::Error>().is_some_and(|error| {
            error.is_incomplete_message() || error.is_timeout() || error.is_canceled()
        });
        if has_left || found.is::<io::Error>() {
            return false;
        }
        cause = found.source();
    }
    true
}

/// Holds a connection permit and counts the connection as open until dropped.
pub(crate) struct ConnectionPermit {
    _permit: OwnedSemaphorePermit,
    open: Arc<Gauge>,
}

impl ConnectionPermit {
    pub(crate) fn take(permit: OwnedSemaphorePermit, open: Arc<Gauge>) -> ConnectionPermit {
        open.add(1);
        ConnectionPermit { _permit: permit, open }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.open.add(-1);
    }
}
