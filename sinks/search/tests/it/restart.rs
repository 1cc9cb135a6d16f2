//! The readiness of an embedded index after a restart.

use platbook_chaos_tests::beside::store;

use crate::service::{Service, client};

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_index_is_ready_only_with_the_changes_that_it_missed() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let client = client(&cluster);
    for total in [20, 40] {
        for number in total - 20..total {
            client.put(format!("L{number}"), r#"{"PostalCode":"98103"}"#).await.unwrap();
        }
        let service = Service::with_engine(&cluster, dir.path(), Vec::new(), &[]);
        service.ready().await;
        assert_eq!(service.get("/v1/search?body=false").await["total"], total);
    }
}
