//! The ingester between a real feed and a scripted router.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::scripted::{Call, json, problem};
use crate::setup;
use crate::setup::{
    Setup, TIMEOUT, all_done, any_port, key_of, keys, lines_of, quarantined, queue_config, upsert,
};
use platbook_ingest::Ingester;
use platbook_ingest::config::IngestConfig;
use platbook_ingest::queue::Depth;
use platbook_queue::ServeConfig;
use serde_json::json as value;
use tokio::sync::Semaphore;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_poison_message_is_quarantined_without_blocking_the_others() {
    let setup = Setup::new(ServeConfig::default(), |call| async move {
        match call.path.as_str() {
            "/v1/listings" => all_done(&call),
            _ => quarantined(&call),
        }
    })
    .await;
    let mut bodies: Vec<String> = (0..9).map(upsert).collect();
    bodies.insert(4, "{\"op\":".to_string());
    setup.send(&bodies).await;
    let running = setup.ingest(|_| {}).await;
    setup.until_empty().await;
    let lines = setup.lines("/v1/listings");
    assert_eq!(keys(&lines).len(), 9);
    assert!(lines.iter().all(|line| line["sent"].as_u64().is_some_and(|sent| sent > 0)));
    let promised = |call: &Call| call.headers["platbook-resend"] == "promised";
    let posts = setup.router.calls().into_iter().filter(|call| call.path == "/v1/listings");
    assert!(posts.collect::<Vec<_>>().iter().all(promised));
    let quarantined = setup.lines("/v1/quarantine");
    assert_eq!(quarantined.len(), 1);
    assert_eq!(quarantined[0]["code"], "bad_json");
    assert_eq!(quarantined[0]["body"], "{\"op\":");
    assert!(quarantined[0]["sent"].as_u64().is_some_and(|sent| sent > 0));
    setup.end(running).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_feed_with_every_fault_ends_empty_and_nothing_is_lost() {
    let faults = ServeConfig {
        seed: 7,
        shuffle: 50,
        duplicate: 0.2,
        resurrect: 0.2,
        fail_delete: 0.2,
        ..ServeConfig::default()
    };
    let setup = Setup::new(faults, |call| async move { all_done(&call) }).await;
    let bodies: Vec<String> = (0..500).map(upsert).collect();
    setup.send(&bodies).await;
    let running = setup.ingest(|_| {}).await;
    setup.until_empty().await;
    assert_eq!(keys(&setup.lines("/v1/listings")).len(), 500);
    setup.end(running).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_and_unavailable_lines_are_retried_and_never_quarantined() {
    let setup = Setup::new(ServeConfig::default(), |call| async move {
        assert_eq!(call.path, "/v1/listings", "nothing is quarantined");
        let first = lines_of(&call).len() as u64;
        match call.number {
            1 => json(200, value!({"busy": (1..=first).collect::<Vec<_>>()})),
            _ => all_done(&call),
        }
    })
    .await;
    setup.send(&[upsert(1)]).await;
    // With one delivery allowed, any delivery that counted would send it to quarantine.
    let running = setup.ingest(|config| config.failures_max = 1).await;
    setup.until_empty().await;
    assert_eq!(setup.lines("/v1/listings").len(), 2);
    assert_eq!(running.metric("platbook_ingest_messages_received_total").await, 1.0);
    setup.end(running).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_fails_its_batch_is_isolated_and_quarantined() {
    let setup = Setup::new(ServeConfig::default(), |call| async move {
        match call.path.as_str() {
            "/v1/listings" if keys(&lines_of(&call)).contains("13") => problem(400, "bad_field"),
            "/v1/listings" => all_done(&call),
            _ => quarantined(&call),
        }
    })
    .await;
    setup.send(&(0..40).map(upsert).collect::<Vec<_>>()).await;
    let running = setup.ingest(|config| config.failures_max = 1).await;
    setup.until_empty().await;
    let quarantined = setup.lines("/v1/quarantine");
    assert_eq!(quarantined.len(), 1);
    assert_eq!(quarantined[0]["code"], "bad_field");
    assert_eq!(quarantined[0]["body"], upsert(13));
    assert_eq!(keys(&setup.lines("/v1/listings")).len(), 40);
    setup.end(running).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_line_is_quarantined_only_if_it_is_its_own_fault() {
    let setup = Setup::new(ServeConfig::default(), |call| async move {
        if call.path != "/v1/listings" {
            return quarantined(&call);
        }
        let line = lines_of(&call).iter().position(|line| key_of(line) == "3");
        let rejected = line.map(|at| value!({"line": at + 1, "code": "too_old", "detail": "old"}));
        let applied = lines_of(&call).len() - rejected.iter().len();
        json(
            200,
            value!({"applied": applied, "rejected": rejected.into_iter().collect::<Vec<_>>()}),
        )
    })
    .await;
    setup.send(&(0..5).map(upsert).collect::<Vec<_>>()).await;
    let running = setup.ingest(|_| {}).await;
    setup.until_empty().await;
    let quarantined = setup.lines("/v1/quarantine");
    assert_eq!(quarantined.len(), 1);
    assert_eq!(
        (&quarantined[0]["code"], &quarantined[0]["detail"]),
        (&"too_old".into(), &"old".into())
    );
    setup.end(running).await;
}

/// Regression test: each unresponsive object delayed the other messages by 20 seconds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_object_does_not_block_other_messages() {
    let posted = Arc::new(Semaphore::new(0));
    let setup = Setup::new(ServeConfig::default(), move |call| {
        let posted = Arc::clone(&posted);
        async move {
            if call.path == "/v1/listings" {
                posted.add_permits(lines_of(&call).len());
                return all_done(&call);
            }
            let key = call.path.trim_start_matches("/bucket/");
            if key == "0" {
                drop(posted.acquire_many(2).await.expect("is never closed"));
            }
            json(200, value!({"op": "upsert", "listing": {"ListingKey": key}}))
        }
    })
    .await;
    let pointer = |key: usize| {
        let class = "software.amazon.payloadoffloading.PayloadS3Pointer";
        value!([class, {"s3BucketName": "bucket", "s3Key": key.to_string()}]).to_string()
    };
    setup.send(&[pointer(0), upsert(1), pointer(2)]).await;
    let objects = setup.router.url.clone();
    let running = setup
        .ingest(|config| {
            config.consumers = 1;
            config.s3_endpoint_url = Some(objects);
        })
        .await;
    setup.until_empty().await;
    assert_eq!(keys(&setup.lines("/v1/listings")), ["0", "1", "2"].map(String::from).into());
    setup.end(running).await;
}

/// Regression test: any success status counted as done, and the messages were deleted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_response_does_not_delete_messages() {
    let setup = Setup::new(ServeConfig::default(), |call| async move {
        match (call.number, call.path.as_str()) {
            // Simulate a proxy's success page and then a redirect.
            (1..=2, _) => json(200, value!({"welcome": "to the proxy"})),
            (3..=4, _) => problem(301, ""),
            (_, "/v1/listings") => all_done(&call),
            _ => quarantined(&call),
        }
    })
    .await;
    setup.send(&[upsert(1), "{\"op\":".to_string()]).await;
    let running = setup.ingest(|config| config.failures_max = 1).await;
    setup.until_empty().await;
    let calls = setup.router.calls();
    for path in ["/v1/listings", "/v1/quarantine"] {
        let last = calls.iter().rfind(|call| call.path == path).expect("it was asked");
        assert!(last.number > 4, "{path}: the message left at call {}", last.number);
    }
    setup.end(running).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn visibility_is_extended_for_slow_messages() {
    let gate = Arc::new(Semaphore::new(0));
    let opened = Arc::clone(&gate);
    let setup = Setup::new(ServeConfig::default(), move |call| {
        let gate = Arc::clone(&gate);
        async move {
            drop(gate.acquire().await.expect("is never closed"));
            all_done(&call)
        }
    })
    .await;
    setup.send(&[upsert(1)]).await;
    let running = setup.ingest(|config| config.visibility_seconds = 4).await;
    let extended = async {
        // Each extension is half a visibility timeout after the one before.
        while running.metric("platbook_ingest_visibility_extensions_total").await < 3.0 {}
    };
    tokio::time::timeout(TIMEOUT, extended).await.expect("is extended");
    opened.add_permits(100);
    setup.until_empty().await;
    assert_eq!(running.metric("platbook_ingest_messages_received_total").await, 1.0);
    setup.end(running).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hung_router_stops_polling_and_a_drain_returns_all_messages() {
    let held = Arc::new(Mutex::new(0));
    let seen = Arc::clone(&held);
    let setup = Setup::new(ServeConfig::default(), move |call| {
        *seen.lock().expect("no panic") += lines_of(&call).len();
        std::future::pending()
    })
    .await;
    setup.send(&(0..60).map(upsert).collect::<Vec<_>>()).await;
    let running = setup
        .ingest(|config| {
            config.held_messages_max = 20;
            config.drain_seconds = 1;
        })
        .await;
    let depth = setup.until(|depth| depth.in_flight == 20).await;
    assert_eq!(depth.waiting, 40);
    // Wait for all polls to complete. Messages still in transit return only by timeout.
    let received =
        async { while running.metric("platbook_ingest_messages_received_total").await < 20.0 {} };
    tokio::time::timeout(setup::TIMEOUT, received).await.expect("they arrive");
    running.stop.cancel();
    running.task.await.expect("no panic").expect("no failure");
    assert!(*held.lock().expect("no panic") <= 20);
    setup.until(|depth| depth == Depth { waiting: 60, in_flight: 0 }).await;
    setup.stop_feed.cancel();
    setup.feed.await.expect("no panic").expect("no failure");
}

#[tokio::test]
async fn the_ingester_becomes_ready_with_an_empty_queue() {
    let setup = Setup::new(ServeConfig::default(), async |_| json(200, value!({}))).await;
    let running = setup.ingest(|_| ()).await;
    let ready = async {
        let mut looks = tokio::time::interval(Duration::from_millis(20));
        while !running.page("/readyz").await.starts_with("HTTP/1.1 200") {
            looks.tick().await;
        }
    };
    // A long poll of an empty queue lasts 20 s.
    tokio::time::timeout(TIMEOUT, ready).await.expect("it is ready soon");
    setup.end(running).await;
}

#[tokio::test]
async fn limits_that_allow_no_progress_are_refused() {
    let bind = |change: fn(&mut IngestConfig)| {
        let queue = queue_config("http://127.0.0.1:9/000000000000/listings");
        let mut config = IngestConfig { queue, listen: any_port(), ..IngestConfig::default() };
        change(&mut config);
        Ingester::bind(config, None)
    };
    let error = bind(|config| config.held_bytes_max = 1 << 20).await.err().expect("refused");
    assert!(error.to_string().contains("held_bytes_max"), "{error}");
    let error = bind(|config| config.held_messages_max = 10).await.err().expect("refused");
    assert!(error.to_string().contains("held_messages_max"), "{error}");
    let error = bind(|config| config.router = "ftp://x".into()).await.err().expect("refused");
    assert!(error.to_string().contains("ftp://x"), "{error}");
}
