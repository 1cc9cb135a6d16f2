//! Tests how a store outage affects the messages in the queue.

use std::time::Duration;

use crate::scripted::{Call, Reply, json};
use crate::setup::{Setup, TIMEOUT, key_of, keys, lines_of, upsert};
use platbook_queue::ServeConfig;
use serde_json::{Value, json as value};

/// Accepts all lines except those with even keys, whose shard is unavailable.
fn half_is_away(call: &Call) -> Reply {
    let lines = lines_of(call);
    let is_away = |line: &Value| key_of(line).parse::<u64>().is_ok_and(|key| key % 2 == 0);
    let away = lines.iter().zip(1..).filter(|(line, _)| is_away(line));
    let rejected: Vec<Value> = away
        .map(|(_, at)| value!({"line": at, "code": "shard_unavailable", "detail": "no leader"}))
        .collect();
    json(200, value!({"applied": lines.len() - rejected.len(), "rejected": rejected}))
}

/// Regression test: every retry counted as a receive, until the message was dead-lettered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_of_many_visibility_timeouts_costs_a_message_one_receive() {
    let setup = Setup::new(ServeConfig::default(), async |call| half_is_away(&call)).await;
    setup.send(&[upsert(2)]).await;
    let running = setup.ingest(|config| config.visibility_seconds = 4).await;
    let outage = async {
        // Each extension is half a visibility timeout after the one before.
        while running.metric("platbook_ingest_visibility_extensions_total").await < 8.0 {}
    };
    tokio::time::timeout(TIMEOUT, outage).await.expect("the visibility timeout is extended");
    assert!(setup.lines("/v1/listings").len() > 1, "it is tried again meanwhile");
    assert_eq!(running.metric("platbook_ingest_messages_retrying").await, 1.0);
    running.stop.cancel();
    running.task.await.expect("no panic").expect("no failure");
    let back = setup.queue.receive(20, 30).await.expect("answers");
    assert_eq!(back[0].receive_count, 2, "one receive by the ingester, one by the test");
    setup.stop_feed.cancel();
    setup.feed.await.expect("no panic").expect("no failure");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unavailable_shard_does_not_block_messages_for_other_shards() {
    let setup = Setup::new(ServeConfig::default(), async |call| half_is_away(&call)).await;
    setup.send(&(0..60).map(upsert).collect::<Vec<_>>()).await;
    let running = setup
        .ingest(|config| {
            config.consumers = 1;
            config.held_messages_max = 20;
        })
        .await;
    setup.until(|depth| depth.waiting + depth.in_flight == 30).await;
    let given_back =
        async { while running.metric("platbook_ingest_messages_given_back_total").await < 20.0 {} };
    tokio::time::timeout(TIMEOUT, given_back).await.expect("excess messages are returned");
    assert!(running.metric("platbook_ingest_messages_retrying").await <= 10.0);
    assert_eq!(keys(&setup.lines("/v1/listings")).len(), 60);
    setup.end(running).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_as_old_as_the_retention_is_a_possible_loss_even_without_checkpoints() {
    let retention = Duration::from_secs(4 * 24 * 60 * 60);
    let setup =
        Setup::with_age(retention, ServeConfig::default(), async |call| half_is_away(&call)).await;
    setup.send(&[upsert(2)]).await;
    let running = setup.ingest(|_| {}).await;
    let source = platbook_watch::queue_source(&setup.queue_url);
    let gap = format!("platbook_ingest_queue_gap{{source=\"{source}\"}}");
    let page = running.until_metric(&gap, 1.0).await;
    assert!(page.contains("may have expired unread"), "{page}");
    running.until_metric("platbook_ingest_gap_store_unavailable", 1.0).await;
    let limit = running.metric("platbook_ingest_queue_retention_seconds").await;
    assert_eq!(limit, retention.as_secs_f64());
    assert!(running.metric("platbook_ingest_queue_unread_seconds").await >= limit);
    setup.end(running).await;
}
