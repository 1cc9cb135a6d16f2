//! Searches for favourites and keywords, pausing, and the entries of a user.

use platbook_chaos_tests::beside::store;
use serde_json::{Value, json};

use crate::service::{Alerts, client};

#[tokio::test(flavor = "multi_thread")]
async fn favourites_keywords_and_pauses_decide_the_emails_and_entries_end_with_their_user() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let store = client(&cluster);
    let alerts = Alerts::start_on(super::BACKEND, &cluster, dir.path(), &[]).await;
    let save = async |user: &str, mut search: Value| {
        search["email"] = format!("{user}@example.com").into();
        assert_eq!(alerts.save(&format!("{user}/searches/mine"), &search).await.0, 200);
    };
    let put_all = async |price: u64| {
        for (id, remarks) in [("gone", "Plain"), ("early", "Two porches"), ("late", "Plain")] {
            let home = json!({"PostalCode": "98103", "StandardStatus": "Active",
                "ListPrice": price, "PublicRemarks": remarks});
            store.put(id, home.to_string()).await.unwrap();
        }
    };
    alerts.status("PUT /v1/users/ada/favourites/early").await;
    alerts.status("PUT /v1/users/ada/favourites/gone").await;
    save("ada", json!({"favourites": true, "events": ["price"]})).await;
    alerts.status("PUT /v1/users/ada/favourites/late").await;
    alerts.status("DELETE /v1/users/ada/favourites/gone").await;
    save("bob", json!({"zip": "98103", "keywords": ["-porch"]})).await;
    save("eve", json!({"zip": "98103", "keywords": ["porch"], "paused": true})).await;
    put_all(500_000).await;
    alerts.expect_events("bob", "gone:new late:new").await;
    save("eve", json!({"zip": "98103", "keywords": ["porch"]})).await;
    put_all(450_000).await;
    alerts.expect_events("ada", "early:price late:price").await;
    alerts.expect_events("eve", "early:price").await;

    for (path, body, status) in [
        ("ada/entries/dismissals/a", json!({"text": "Noisy", "price": 5}), 204),
        ("adam/entries/dismissals/a", json!({"price": 6}), 204),
        ("ada/entries/dismissals/b", json!({"text": "No price"}), 400),
        ("ada/entries/notes/a", json!({"text": "x".repeat(4_001)}), 400),
        ("ada/entries/other/a", json!({}), 400),
    ] {
        let found = alerts.call(None, &format!("PUT /v1/users/{path}"), &body.to_string()).await;
        assert_eq!(found.0, status, "{path}: {}", found.1);
    }
    let entries =
        async |path: &str| alerts.get(&format!("/v1/users/{path}")).await["entries"].take();
    assert_eq!(entries("ada/entries/dismissals").await[0]["text"], "Noisy");
    assert_eq!(entries("ada/entries/notes").await, json!([]));
    alerts.status("DELETE /v1/users/ada").await;
    assert_eq!(entries("ada/entries/dismissals").await, json!([]));
    assert_eq!(entries("adam/entries/dismissals").await[0]["price"], 6);
}
