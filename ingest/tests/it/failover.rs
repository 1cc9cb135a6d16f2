//! The ingester with several routers, of which the first one fails.

use platbook_queue::ServeConfig;

use crate::scripted::{Reply, Scripted, problem};
use crate::setup::{Setup, all_done, keys, quarantined, upsert};

/// Checks that all messages reach the second router, and that only the invalid one is quarantined.
async fn fails_over_from(first: &str) {
    let setup = Setup::new(ServeConfig::default(), async |call| match call.path.as_str() {
        "/v1/listings" => all_done(&call),
        _ => quarantined(&call),
    })
    .await;
    let bodies: Vec<String> = (0..30).map(upsert).chain(["{".to_string()]).collect();
    setup.send(&bodies).await;
    let running = setup
        .ingest(|config| {
            config.router = format!("{first}, {}", config.router);
            // A failure that counted against a message would quarantine it.
            config.failures_max = 1;
        })
        .await;
    setup.until_empty().await;
    assert_eq!(keys(&setup.lines("/v1/listings")).len(), 30);
    let quarantined = setup.lines("/v1/quarantine");
    assert!(quarantined.iter().map(|line| &line["body"]).eq(["{"]), "{quarantined:?}");
    setup.end(running).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_router_that_refuses_connections_is_skipped() {
    // The socket reserves the port without listening on it.
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.bind(crate::setup::any_port()).expect("binds");
    fails_over_from(&format!("http://{}", socket.local_addr().expect("is bound"))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_router_that_dies_during_a_request_is_skipped() {
    let first = Scripted::start(async |_| Err(std::io::Error::other("killed"))).await;
    fails_over_from(&first.url).await;
    assert!(!first.calls().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_router_that_is_not_ready_or_fails_internally_is_skipped() {
    for (status, code) in [(503, "not_ready"), (500, "internal")] {
        let first = Scripted::start(move |_| async move { problem(status, code) }).await;
        fails_over_from(&first.url).await;
        assert!(!first.calls().is_empty());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_router_that_hangs_is_skipped() {
    let first = Scripted::start(|_| std::future::pending::<Reply>()).await;
    fails_over_from(&first.url).await;
    assert!(!first.calls().is_empty());
}
