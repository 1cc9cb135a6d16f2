//! Digests are matched when they are due, in the same way on both back ends.

use platbook_chaos_tests::beside::store;
use serde_json::json;

use super::BACKEND;
use crate::service::{Alerts, client, home};

#[tokio::test(flavor = "multi_thread")]
async fn a_digest_applies_its_current_criteria_to_its_own_period() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let store = client(&cluster);
    let mut alerts = Alerts::start_on(BACKEND, &cluster, dir.path(), &[]).await;
    // Half a day away, a digest is sent only by becoming instant.
    let hour = (platbook_chaos_tests::operator::now_ms() / 3_600_000 + 12) % 24;
    let save = async |alerts: &Alerts, user: &str, when: &str, min_price: u64| {
        let search = json!({
            "email": "ada@example.com", "city": "Seattle", "when": when, "hour": hour,
            "min_price": min_price,
        });
        assert_eq!(alerts.save(&format!("{user}/searches/home"), &search).await.0, 200);
    };
    let put = async |alerts: &Alerts, id: &str, price: u64| {
        let goal = alerts.metric("evaluated_total").await + 1.0;
        store.put(id, home("98103", price, "").replace("Main", id)).await.unwrap();
        alerts.wait_for_metric("evaluated_total", |count| count >= goal).await;
    };
    save(&alerts, "widened", "daily", 2_500).await;
    save(&alerts, "both", "daily", 1).await;
    let instant = json!({"email": "ada@example.com", "city": "Seattle", "min_price": 2_500});
    assert_eq!(alerts.save("both/searches/instant", &instant).await.0, 200);
    put(&alerts, "elm", 2_000).await;
    put(&alerts, "oak", 3_000).await;
    save(&alerts, "late", "daily", 1).await;
    put(&alerts, "elm", 1_000).await;
    alerts.expect_events("both", "oak:new").await;
    assert_eq!(alerts.relay.count(), 1);
    alerts.process.kill().unwrap();
    alerts.process.start_again().unwrap();
    alerts.ready().await;

    // The digest of `both` leaves out what its other search has sent. Other users are unaffected.
    let all = "elm:new oak:new";
    for (user, events) in [("widened", all), ("late", "elm:price"), ("both", all)] {
        save(&alerts, user, "instant", 1).await;
        alerts.expect_events(user, events).await;
    }
    store.put("oak", home("98103", 2_900, "").replace("Main", "oak")).await.unwrap();
    alerts.expect_events("late", "elm:price oak:price").await;
}
