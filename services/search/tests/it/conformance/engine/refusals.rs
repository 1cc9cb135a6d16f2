//! Tests of the service against engines that work, but refuse a request or replicate differently.

use platbook_chaos_tests::operator::now_ms;
use serde_json::json;

use super::faults::{Site, TIMEOUT, expect_ids};

#[tokio::test(flavor = "multi_thread")]
async fn an_unsupported_engine_and_a_refused_query_are_not_reported_as_outages() {
    let site = Site::start().await;
    let reason = "Settings [index.gc_deletes] are not available when running in serverless mode";
    let refusal = json!({"error": {"type": "illegal_argument_exception", "reason": reason}});
    site.engine
        .script(move |call| call.body.contains("gc_deletes").then(|| (400, refusal.clone())));
    let mut service = site.spawn("");
    assert!(!service.process.ended_within(TIMEOUT).await.unwrap().success());
    let log = std::fs::read_to_string(service.process.log()).unwrap();
    assert!(log.contains("Elastic Cloud Serverless is not supported"), "{log}");

    site.engine.script(|_| None);
    let service = site.spawn("");
    service.ready().await;
    for (status, kind, expected) in [
        (400, "search_phase_execution_exception", 500),
        (400, "index_closed_exception", 503),
        (503, "search_phase_execution_exception", 503),
    ] {
        let reply = (status, json!({"error": {"type": kind}}));
        site.engine.script(move |call| call.uri.path().ends_with("_search").then(|| reply.clone()));
        assert_eq!(service.error("/v1/search").await.0, expected, "{status} {kind}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_segment_replication_a_search_does_not_use_a_lagging_replica() {
    let site = Site::start().await;
    let template = json!({"settings": {"replication": {"type": "SEGMENT"}}});
    let template = json!({"index_patterns": ["NAME-*"], "template": template});
    site.engine.call("PUT /_index_template/NAME", template).await;
    // The replicas have not received any segment.
    site.engine.script(|call| {
        let is_primary = call.uri.query().is_some_and(|query| query.contains("=_primary"));
        let nothing = json!({"hits": {"total": {"value": 0}, "hits": []}});
        (call.uri.path().ends_with("/_search") && !is_primary).then_some((200, nothing))
    });
    site.put("a", "Seattle").await;
    let written = now_ms();
    let service = site.spawn("");
    expect_ids(&service, "a").await;
    assert_eq!(service.ids(&format!("min_at={written}")).await.0, ["a"]);
    assert!(service.verify(&[]).0);
}
