//! The readiness of an embedded index after a restart.

use std::time::{Duration, Instant};

use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::http;

use crate::service::{Service, client};

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_index_is_ready_only_with_the_changes_that_it_missed() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = store(dir.path(), 1).await.unwrap();
    let client = client(&cluster);
    for total in [20, 40] {
        for number in total - 20..total {
            client.put(format!("L{number}"), r#"{"PostalCode":"98103"}"#).await.unwrap();
        }
        let service = Service::with_engine(&cluster, dir.path(), Vec::new(), &[]);
        service.ready().await;
        assert_eq!(service.get("/v1/search?body=false").await["total"], total);
    }

    // A silent store is no evidence, even after the consumer's timeout of 15 seconds.
    client.put("missed", r#"{"PostalCode":"98103"}"#).await.unwrap();
    cluster.nodes[0].kill().unwrap();
    let service = Service::with_engine(&cluster, dir.path(), Vec::new(), &[]);
    let (started, mut poll) = (Instant::now(), tokio::time::interval(Duration::from_millis(500)));
    while started.elapsed() < Duration::from_secs(18) {
        poll.tick().await;
        let probe = http::get(&service.address, "/readyz", &[]).await;
        assert!(!probe.is_ok_and(|response| response.status == 200), "it lacks a listing");
    }
    cluster.restart_node(0).await.unwrap();
    service.ready().await;
    assert_eq!(service.get("/v1/search?body=false").await["total"], 41);
}
