//! Bulk retries, drops and clears, and the gauges of both lists.

use platbook_chaos_tests::{Scrape, http, wait};
use serde_json::json;

use super::{Store, TIMEOUT};

async fn gauge_reaches(store: &Store, name: &str, count: f64) {
    let reached = wait::until("the gauge changes", TIMEOUT, async || {
        let page = http::get(&store.node, "/metrics", &[]).await.unwrap().text();
        let value = Scrape::parse(&page).sum(name, "");
        (value == count).then_some(()).ok_or(value)
    });
    reached.await.expect(name);
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_retried_and_dropped_by_id_by_code_or_all_at_once() {
    let store = Store::start("clocked").await;
    let gauge = "platbook_node_quarantined_messages";
    // More than one page of the list.
    let valid = (0..600).map(|n| json!({"ListingKey": format!("L{n}"), "PostalCode": "98103"}));
    store.quarantine("internal", valid).await;
    store.quarantine("bad_json", ["{"; 4]).await;
    store.quarantine("no_id", [r#"{"a":1}"#]).await;
    store.delete("L9", 2).await;
    for words in ["quarantine drop", "quarantine drop no_id-0 --all", "quarantine retry"] {
        store.run(words, 2);
    }
    store.run("quarantine retry --all --body -", 1);
    let refusal = String::from_utf8(store.run("quarantine drop --all", 1).stderr).unwrap();
    assert!(refusal.contains("4 bad_json, 600 internal, 1 no_id"), "{refusal}");
    assert_eq!(store.json("quarantine drop --code misspelled --yes", 0)["selected"], 0);
    gauge_reaches(&store, gauge, 605.0).await;

    assert_eq!(store.json("quarantine retry internal-0", 0)["outcome"], "applied");
    assert_eq!(store.json("quarantine retry internal-1 internal-2", 0)["done"]["applied"], 2);
    let failed = json!({"bad_json": 4, "no_id": 1});
    let summary = json!({"selected": 602, "done": {"applied": 596, "stale": 1}, "failed": failed});
    assert_eq!(store.json("quarantine retry --all", 1), summary);
    store.explains("L599", "live", &[]);
    store.explains("L9", "deleted", &[]);

    let summary = json!({"selected": 2, "done": {"dropped": 1}, "failed": {"not_found": 1}});
    assert_eq!(store.json("quarantine drop bad_json-0 absent", 1), summary);
    assert_eq!(store.json("quarantine drop --code bad_json --yes", 0)["done"]["dropped"], 3);
    gauge_reaches(&store, gauge, 1.0).await;
    store.run("quarantine drop --all --yes", 0);
    assert_eq!(store.json("quarantine list", 0), json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn suspects_are_counted_and_cleared_without_changing_listings() {
    let store = Store::start("clocked").await;
    for id in ["A", "B", "C", "D"] {
        store.update(id, 9, 1).await;
    }
    store.delete("E", 5).await;
    store.update("E", 1, 6).await;
    store.run("suspects clear", 2);
    store.run("suspects clear --all", 1);
    gauge_reaches(&store, "platbook_node_suspects", 5.0).await;
    for (selection, cleared) in
        [("A B", 2), ("--reason modified_ahead --yes", 2), ("--all --yes", 1)]
    {
        assert_eq!(
            store.json(&format!("suspects clear {selection}"), 0)["done"]["cleared"],
            cleared
        );
    }
    gauge_reaches(&store, "platbook_node_suspects", 0.0).await;
    store.explains("A", "live", &[]);
    store.explains("E", "deleted", &[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrected_body_counts_as_mapped_unless_it_lacks_the_prefix_of_its_source() {
    let store = Store::start("clocked").await;
    for id in ["command", "route"] {
        let message = json!({
            "message_id": id, "code": "bad_field", "detail": "rejected by the mapping",
            "body": "{}", "sent": store.hour(1), "attributes": {"platbook.unmapped": "x-"},
        });
        store.post("/v1/quarantine", message).await;
    }
    let listing = |id: &str| json!({"ListingKey": id, "PostalCode": "98103", "ListPrice": 500_000});
    let file = tempfile::NamedTempFile::new().unwrap();
    let retry = |id: &str, code| {
        std::fs::write(&file, listing(id).to_string()).unwrap();
        let words = format!("quarantine retry command --body {}", file.path().display());
        String::from_utf8(store.run(&words, code).stderr).unwrap()
    };
    store.run("quarantine retry command", 1);
    assert!(retry("1", 1).contains(r#"lacks the prefix "x-""#));
    assert!(retry("x-1", 0).contains("taken to be mapped"));
    store.post("/v1/quarantine/route/retry", listing("x-2")).await;
    store.explains("x-1", "live", &[]);
    store.explains("x-2", "live", &[]);
    assert_eq!(store.json("quarantine list", 0), json!([]));
}
