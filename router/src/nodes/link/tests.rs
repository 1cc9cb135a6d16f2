use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

use super::*;

impl Link {
    /// Starts a link that only connects directly.
    pub(crate) fn start(address: &str, dialer: Dialer) -> Link {
        Link::with_relays(address, dialer, Relays::new())
    }
}

async fn call(link: &Link) -> Result<Response<Incoming>, LinkError> {
    let request = Request::post("http://node/rpc/map").body(Full::default()).unwrap();
    link.send(Traffic::Calls, request, Instant::now() + Duration::from_secs(60)).await
}

#[tokio::test]
async fn a_hung_node_gets_no_further_call_until_it_answers() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let link = Link::start(&listener.local_addr().unwrap().to_string(), Dialer::default());
    let _first = listener.accept().await.unwrap();
    assert!(matches!(call(&link).await, Err(LinkError::Broken { .. })));

    // The router has completed its handshake when its first bytes arrive.
    let (second, _) = listener.accept().await.unwrap();
    second.peek(&mut [0]).await.unwrap();
    let error = call(&link).await.expect_err("the node is still hung");
    assert!(matches!(error, LinkError::NotSent { .. }), "{error}");

    drop(second);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let answer = |_| async { Ok::<_, Infallible>(Response::<Full<Bytes>>::default()) };
            let server = Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(stream), service_fn(answer)));
        }
    });
    link.calls.clone().wait_for(|state| matches!(state, State::Up(_))).await.unwrap();
    assert!(call(&link).await.is_ok());
}

#[tokio::test]
async fn the_backoff_grows_while_connections_are_closed_at_once() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let began = Instant::now();
    let _link = Link::start(&listener.local_addr().unwrap().to_string(), Dialer::default());
    for _ in 0..6 {
        drop(listener.accept().await.unwrap());
    }
    // Five pauses take at least 275 ms if they grow, and at most 100 ms otherwise.
    assert!(began.elapsed() >= PAUSE_MAX, "{:?}", began.elapsed());
}

#[tokio::test]
async fn a_request_to_a_dead_node_is_known_not_to_be_sent() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    drop(listener);
    let link = Link::start(&address, Dialer::default());
    let error = call(&link).await.expect_err("the port is closed");
    assert!(matches!(error, LinkError::NotSent { .. }), "{error}");
}

#[tokio::test]
async fn a_probe_needs_a_full_packet_to_arrive() {
    let (client, mut server) = tokio::io::duplex(64 << 10);
    let (sender, driver) = handshake(client, Traffic::Calls).await.unwrap();
    let _probing = tokio::spawn(probe("node", sender, driver));
    let mut jumbo_frame = [0; 9_216];
    let arrived =
        tokio::time::timeout(Duration::from_secs(60), server.read_exact(&mut jumbo_frame));
    assert!(matches!(arrived.await, Ok(Ok(_))));
}
