//! Tests an ingester against the regions and permissions of SQS.

use platbook_ingest::config::QueueConfig;
use platbook_ingest::queue::QueueClient;
use platbook_queue::{Action, Policy, ServeConfig, Server};
use serde_json::json as value;
use tokio_util::sync::CancellationToken;

use crate::scripted::json;
use crate::setup::{Setup, all_done, any_port, upsert};

#[tokio::test]
async fn one_process_reads_each_queue_in_the_region_of_its_url() {
    let server = Server::bind(ServeConfig { listen: any_port(), ..ServeConfig::default() }).await;
    let server = server.expect("binds").with_policy(Policy::new(Some("eu-west-1".into())));
    let endpoint = format!("http://{}", server.local_addr());
    let stop = CancellationToken::new();
    let serving = tokio::spawn(server.run(stop.clone()));
    for (region, is_found) in [("eu-west-1", true), ("us-east-1", false)] {
        for no_sign_request in [false, true] {
            let queue_url = format!("https://sqs.{region}.amazonaws.com/123456789012/listings");
            let endpoint_url = Some(endpoint.clone());
            let config = QueueConfig { queue_url, endpoint_url, no_sign_request };
            let depth = QueueClient::connect(&config).await.depth().await;
            assert_eq!(depth.is_ok(), is_found, "{region}: {depth:?}");
        }
    }
    stop.cancel();
    serving.await.expect("no panic").expect("no failure");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denied_delete_is_named_and_not_counted_as_done() {
    let setup = Setup::new(ServeConfig::default(), async |call| all_done(&call)).await;
    setup.send(&[upsert(1)]).await;
    setup.policy.deny(&[Action::DeleteMessage]);
    let running = setup.ingest(|config| config.visibility_seconds = 4).await;
    let page = running.until_metric("platbook_ingest_queue_delete_refused", 1.0).await;
    assert!(page.contains("allow sqs:DeleteMessage on the queue"), "{page}");
    assert_eq!(running.metric("platbook_ingest_messages_done_total").await, 0.0);

    setup.policy.deny(&[]);
    running.until_metric("platbook_ingest_messages_done_total", 1.0).await;
    assert_eq!(running.metric("platbook_ingest_queue_delete_refused").await, 0.0);
    setup.end(running).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denied_attributes_are_named_and_messages_are_still_applied() {
    let setup = Setup::new(ServeConfig::default(), async |call| all_done(&call)).await;
    setup.send(&[upsert(1)]).await;
    setup.policy.deny(&[Action::GetQueueAttributes]);
    let running = setup.ingest(|_| {}).await;
    let page = running.until_metric("platbook_ingest_queue_depth_unknown", 1.0).await;
    assert!(page.contains("allow sqs:GetQueueAttributes on the queue"), "{page}");
    running.until_metric("platbook_ingest_messages_done_total", 1.0).await;
    setup.end(running).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denied_receive_or_change_of_visibility_is_named() {
    // The message stays in flight, so its visibility timeout has to be extended.
    let setup = Setup::new(ServeConfig::default(), async |_| json(503, value!({}))).await;
    setup.send(&[upsert(1)]).await;
    setup.policy.deny(&[Action::ReceiveMessage]);
    let running = setup
        .ingest(|config| {
            config.visibility_seconds = 4;
            config.drain_seconds = 0;
        })
        .await;
    let page = running.until_metric("platbook_ingest_queue_unavailable", 1.0).await;
    assert!(page.contains("allow sqs:ReceiveMessage on the queue"), "{page}");
    setup.policy.deny(&[Action::ChangeMessageVisibility]);
    let page = running.until_metric("platbook_ingest_queue_visibility_refused", 1.0).await;
    assert!(page.contains("allow sqs:ChangeMessageVisibility on the queue"), "{page}");
    setup.end(running).await;
}
