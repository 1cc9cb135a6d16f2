//! Tests of the deadline of request bodies.

use std::convert::Infallible;
use std::time::Duration;

use axum::Router;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::Request;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use platbook_server::{Limits, RequestBody, Security, Server};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{Instant, advance};
use tokio_util::sync::CancellationToken;

/// Lets `seconds` of the paused clock pass.
async fn pass(seconds: u64) {
    let never = std::future::pending::<()>();
    tokio::time::timeout(Duration::from_secs(seconds), never).await.expect_err("it never ends");
}

/// Reads chunks, each given as a pause in seconds and a size, and works for `busy_seconds` after
/// each. Returns the second at which the body fails, if it does.
async fn failure(chunks: Vec<(u64, usize)>, busy_seconds: u64) -> Option<u64> {
    let frames = stream::iter(chunks).then(|(seconds, bytes)| async move {
        pass(seconds).await;
        Ok::<_, Infallible>(Frame::data(Bytes::from(vec![b' '; bytes])))
    });
    let (request, _) = RequestBody::of(Request::new(StreamBody::new(Box::pin(frames))));
    let mut body = request.into_body();
    let started = Instant::now();
    while let Some(frame) = body.frame().await {
        if frame.is_err() {
            return Some(started.elapsed().as_secs());
        }
        pass(busy_seconds).await;
    }
    None
}

#[tokio::test(start_paused = true)]
async fn a_trickle_ends_after_a_minute_whatever_came_before() {
    let trickle = vec![(20, 1); 100];
    assert_eq!(failure(trickle.clone(), 0).await, Some(60));
    assert_eq!(failure([vec![(0, 1 << 20)], trickle].concat(), 0).await, Some(60));
    assert_eq!(failure(vec![(1, 0); 100], 0).await, Some(60), "empty frames earn nothing");
}

#[tokio::test(start_paused = true)]
async fn a_slow_link_a_pausing_producer_and_a_busy_service_have_all_the_time_they_need() {
    assert_eq!(failure(vec![(10, 1_400); 1_000], 0).await, None, "a slow link");
    assert_eq!(failure(vec![(29, 3_000); 100], 0).await, None, "a pause between records");
    assert_eq!(failure(vec![(29, 40); 2], 0).await, None, "small records, in a router's deadline");
    assert_eq!(failure(vec![(1, 1); 10], 600).await, None, "back pressure");
}

#[tokio::test]
async fn a_late_body_gets_408_and_loses_its_connection() {
    let (sender, mut reading) = mpsc::channel(1);
    let routes = Router::new().fallback(move |request: axum::extract::Request| async move {
        let mut body = std::pin::pin!(request.into_body().collect());
        assert!(futures_util::FutureExt::now_or_never(body.as_mut()).is_none());
        sender.send(()).await.expect("the test waits");
        body.await.map(drop).map_err(|_| http::StatusCode::BAD_REQUEST)
    });
    let address = ([127, 0, 0, 1], 0).into();
    let server = Server::bind(address, Security::default(), Limits::default()).await.unwrap();
    let mut client = TcpStream::connect(server.address()).await.unwrap();
    tokio::spawn(server.serve(routes, CancellationToken::new()));
    let request = b"POST /upload HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n";
    client.write_all(request).await.unwrap();
    reading.recv().await.expect("the service reads");
    // A paused clock would jump while the kernel delivers bytes, so it is paused only to advance.
    tokio::time::pause();
    advance(Duration::from_secs(61)).await;
    tokio::time::resume();
    let mut response = String::new();
    client.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 408 "), "{response}");
    assert!(response.contains(r#""code":"request_timeout""#), "{response}");
}
