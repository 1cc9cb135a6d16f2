//! Tests when an ingester with `--wait-for` begins to consume the queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use platbook_queue::ServeConfig;
use platbook_watch::Awaited;
use serde_json::{Value, json as value};
use tokio::sync::watch;

use crate::scripted::{Scripted, json};
use crate::setup::{Running, Setup, TIMEOUT, all_done, upsert};

fn cluster(state: &str, token: Option<&str>) -> (u16, Value) {
    let has_listings = state == "serving";
    (
        200,
        value!({"state": state, "has_listings": has_listings, "sequenced": false, "token": token}),
    )
}

/// Starts an ingester with one queued message. The router gives the first of `states` once, and
/// then the second.
async fn start(states: [(u16, Value); 2], backup: &Scripted) -> (Setup, Running) {
    let asked = AtomicUsize::new(0);
    let setup = Setup::new(ServeConfig::default(), move |call| {
        if call.path != "/v1/restore" {
            return std::future::ready(all_done(&call));
        }
        let (status, body) = states[asked.fetch_add(1, Ordering::Relaxed).min(1)].clone();
        std::future::ready(json(status, body))
    })
    .await;
    setup.send(&[upsert(1)]).await;
    let awaited = Awaited::new(&[backup.url.parse().expect("a URL")], None).expect("it is valid");
    let running = setup.ingest_after(awaited, |_| {}).await;
    (setup, running)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_gets_no_message_before_the_backup_is_ready_even_after_a_stray_write() {
    let status = Arc::new(AtomicUsize::new(503));
    let reported = status.clone();
    let (probed, mut probes) = watch::channel(0);
    let backup = Scripted::start(move |_| {
        probed.send_modify(|count| *count += 1);
        std::future::ready(json(reported.load(Ordering::Relaxed) as u16, value!({})))
    })
    .await;
    let (setup, running) = start([cluster("empty", None), cluster("serving", None)], &backup).await;
    let repeated = tokio::time::timeout(TIMEOUT, probes.wait_for(|count| *count >= 2));
    assert!(repeated.await.is_ok(), "the ingester has stopped asking");
    assert!(running.page("/readyz").await.contains("held back"));
    assert_eq!(running.metric("platbook_ingest_held_back").await, 1.0);
    assert_eq!(setup.queue.depth().await.expect("a depth").waiting, 1);

    status.store(200, Ordering::Relaxed);
    setup.until_empty().await;
    assert_eq!(running.metric("platbook_ingest_held_back").await, 0.0);
    setup.end(running).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_backup_does_not_stop_the_feed_of_a_filled_or_restored_cluster() {
    let backup = Scripted::start(async |_| json(503, value!({}))).await;
    for states in [
        [cluster("serving", None), cluster("serving", None)],
        [cluster("restoring", None), cluster("serving", Some("end"))],
    ] {
        let (setup, running) = start(states, &backup).await;
        setup.until_empty().await;
        setup.end(running).await;
    }
}
