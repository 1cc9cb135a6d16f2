//! Tests of the server's lifecycle and limits.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Request;
use platbook_server::metrics::{Gauge, Page};
use platbook_server::{
    FullResponse, Limits, Peer, RequestBody, Security, Server, Status, WithStatus, text,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

const SOON: Duration = Duration::from_secs(10);
/// How long to wait when checking that an event does not occur.
const BRIEF: Duration = Duration::from_millis(100);

/// A service that blocks requests until the test releases them.
#[derive(Clone)]
struct Slow {
    arrived: mpsc::Sender<Peer>,
    go: Arc<Notify>,
}

impl Slow {
    async fn respond(self, request: Request<RequestBody>) -> Result<FullResponse, Infallible> {
        let peer = request.extensions().get::<Peer>().expect("every request has its peer");
        self.arrived.send(peer.clone()).await.expect("the test waits for it");
        self.go.notified().await;
        Ok(text(200, "done\n"))
    }
}

impl Status for Slow {
    fn unready(&self) -> Option<String> {
        Some("never ready".to_string())
    }

    fn metrics(&self) -> FullResponse {
        let mut page = Page::default();
        page.put("slow_seconds", 1.5);
        page.into_response()
    }
}

/// A server of [`Slow`].
struct Running {
    address: SocketAddr,
    arrived: mpsc::Receiver<Peer>,
    go: Arc<Notify>,
    open: Arc<Gauge>,
    malformed: Arc<Mutex<Vec<String>>>,
    stop: CancellationToken,
    serving: JoinHandle<()>,
}

impl Running {
    async fn start(limits: Limits) -> Running {
        let server = Server::bind(([127, 0, 0, 1], 0).into(), Security::default(), limits)
            .await
            .expect("binds");
        let (address, go) = (server.address(), Arc::new(Notify::new()));
        let (open, malformed) = (Arc::new(Gauge::default()), Arc::new(Mutex::new(Vec::new())));
        let noted = malformed.clone();
        let server = server
            .count_connections(open.clone())
            .on_malformed(move |_, error| noted.lock().unwrap().push(error.to_string()));
        let (sender, arrived) = mpsc::channel(16);
        let slow = Slow { arrived: sender, go: go.clone() };
        let responses = slow.clone();
        let routes = tower::service_fn(move |request| responses.clone().respond(request));
        let stop = CancellationToken::new();
        let serving = tokio::spawn(server.serve(WithStatus::new(slow, routes), stop.clone()));
        Running { address, arrived, go, open, malformed, stop, serving }
    }

    /// Sends a request without reading the response.
    async fn send(&self, path: &str) -> TcpStream {
        let mut client = TcpStream::connect(self.address).await.expect("it listens");
        let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
        client.write_all(request.as_bytes()).await.expect("it reads");
        client
    }

    async fn get(&self, path: &str) -> String {
        read(self.send(path).await).await
    }
}

/// Reads until the server closes the connection.
async fn read(mut client: TcpStream) -> String {
    let mut response = Vec::new();
    let reading = tokio::time::timeout(SOON, client.read_to_end(&mut response));
    // An aborted connection may end with an error.
    let _ = reading.await.expect("the server closes");
    String::from_utf8(response).expect("text")
}

#[tokio::test]
async fn status_endpoints_are_served_alongside_the_service() {
    let mut running = Running::start(Limits::default()).await;
    assert!(running.get("/healthz").await.ends_with("\r\n\r\nok\n"));
    let unready = running.get("/readyz").await;
    assert!(unready.starts_with("HTTP/1.1 503 ") && unready.ends_with("never ready\n"));
    let metrics = running.get("/metrics").await;
    assert!(metrics.contains("content-type: text/plain; version=0.0.4\r\n"), "{metrics}");
    assert!(metrics.ends_with("\r\n\r\n# TYPE slow_seconds gauge\nslow_seconds 1.5\n"));
    running.go.notify_one();
    assert!(running.get("/other").await.ends_with("done\n"));
    let peer = running.arrived.recv().await.expect("a request came");
    assert!(peer.address.ip().is_loopback());
}

#[tokio::test]
async fn shutdown_closes_the_listener_and_drains_even_at_the_connection_limit() {
    let mut running = Running::start(Limits { connections_max: 1, ..Limits::default() }).await;
    let asked = running.send("/").await;
    running.arrived.recv().await.expect("it came");
    assert_eq!(running.open.get(), 1);
    running.stop.cancel();
    let refused = async { while TcpStream::connect(running.address).await.is_ok() {} };
    tokio::time::timeout(SOON, refused).await.expect("the listener is closed");
    running.go.notify_one();
    assert!(read(asked).await.ends_with("done\n"));
    running.serving.await.expect("it ends");
    assert_eq!(running.open.get(), 0);
}

#[tokio::test]
async fn the_drain_timeout_aborts_requests_and_releases_the_service() {
    let limits = Limits { drain_timeout: Duration::from_millis(50), ..Limits::default() };
    let mut running = Running::start(limits).await;
    let asked = running.send("/").await;
    running.arrived.recv().await.expect("it came");
    running.stop.cancel();
    tokio::time::timeout(SOON, running.serving).await.expect("in time").expect("it ends");
    assert_eq!(read(asked).await, "");
    assert_eq!(running.arrived.recv().await, None, "the service was dropped");
    assert_eq!(running.open.get(), 0);
}

#[tokio::test]
async fn a_server_that_is_dropped_leaves_nothing_behind() {
    let mut running = Running::start(Limits::default()).await;
    let asked = running.send("/").await;
    running.arrived.recv().await.expect("it came");
    running.serving.abort();
    assert_eq!(read(asked).await, "");
    let released = tokio::time::timeout(SOON, running.arrived.recv()).await;
    assert_eq!(released.expect("in time"), None, "the service was dropped");
}

#[tokio::test]
async fn a_client_beyond_the_limit_is_served_when_another_one_leaves() {
    let mut running = Running::start(Limits { connections_max: 1, ..Limits::default() }).await;
    let first = running.send("/first").await;
    running.arrived.recv().await.expect("it came");
    let second = running.send("/second").await;
    let early = tokio::time::timeout(BRIEF, running.arrived.recv()).await;
    assert!(early.is_err(), "it waits in the listen queue");
    running.go.notify_one();
    assert!(read(first).await.ends_with("done\n"));
    let arrived = tokio::time::timeout(SOON, running.arrived.recv()).await;
    arrived.expect("in time").expect("the queued request is served");
    assert_eq!(running.open.get(), 1);
    running.go.notify_one();
    assert!(read(second).await.ends_with("done\n"));
}

#[tokio::test]
async fn malformed_http_is_reported_but_a_disconnect_is_not() {
    let running = Running::start(Limits::default()).await;
    for bytes in
        ["", "GET / HT", "GET / HTTP/1.1\r\n", "\u{16}\u{3}\u{1} is no request line\r\n\r\n"]
    {
        let mut client = TcpStream::connect(running.address).await.expect("it listens");
        client.write_all(bytes.as_bytes()).await.expect("it reads");
        client.shutdown().await.expect("it is open");
        read(client).await;
    }
    running.stop.cancel();
    running.serving.await.expect("it ends");
    let malformed = running.malformed.lock().unwrap().clone();
    assert_eq!(malformed.len(), 1, "{malformed:?}");
}

#[tokio::test]
async fn cancelling_many_requests_at_once_keeps_the_connection() {
    let (headers, reset, settings, ping, go_away) = (1, 3, 4, 6, 7);
    let frame = |kind: u8, flags: u8, stream: u32, payload: &[u8]| {
        [&[0, 0, payload.len() as u8, kind, flags], &stream.to_be_bytes()[..], payload].concat()
    };
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    bytes.extend(frame(settings, 0, 0, &[]));
    for stream in (1..200).step_by(2) {
        // `GET http://a/`, and its cancellation.
        bytes.extend(frame(headers, 5, stream, b"\x82\x86\x84\x01\x01a"));
        bytes.extend(frame(reset, 0, stream, &8_u32.to_be_bytes()));
    }
    bytes.extend(frame(ping, 0, 0, &[0; 8]));
    let running = Running::start(Limits::default()).await;
    let mut client = TcpStream::connect(running.address).await.expect("it listens");
    client.write_all(&bytes).await.expect("it reads");
    let mut head = [0; 9];
    while head[3] != ping {
        client.read_exact(&mut head).await.expect("the connection is open");
        assert_ne!(head[3], go_away);
        client.read_exact(&mut vec![0; head[2].into()]).await.expect("the frame is whole");
    }
}

#[tokio::test]
async fn a_page_of_another_site_does_not_reach_the_service() {
    let mut running = Running::start(Limits::default()).await;
    let post = format!(
        "POST / HTTP/1.1\r\nHost: {}\r\nOrigin: https://x.test\r\nConnection: close\r\n\r\n",
        running.address
    );
    let mut client = TcpStream::connect(running.address).await.expect("it listens");
    client.write_all(post.as_bytes()).await.expect("it reads");
    let refused = read(client).await;
    assert!(refused.starts_with("HTTP/1.1 403 "), "{refused}");
    assert!(refused.contains("\"code\":\"forbidden\""), "{refused}");
    running.arrived.try_recv().expect_err("nothing arrived");
}

#[tokio::test]
async fn a_non_loopback_address_is_rejected_by_default() {
    let everywhere = SocketAddr::from(([0, 0, 0, 0], 0));
    let bound = Server::bind(everywhere, Security::default(), Limits::default()).await;
    let error = bound.expect_err("it is not loopback").to_string();
    assert!(error.starts_with("refusing to listen on 0.0.0.0:0 without TLS"), "{error}");
}
