//! What follows a home across its listings, and what is decided when an email is sent.

use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::operator::now_ms;
use platbook_client::Client;
use serde_json::{Value, json};

use super::BACKEND;
use crate::service::postgres::Postgres;
use crate::service::{Alerts, client, database, run};

/// Writes a listing of the home that the first letter of its ID names.
async fn put(store: &Client, id: &str, status: &str, price: u64) {
    let home = json!({
        "PostalCode": "98103", "UnparsedAddress": format!("{} Oak Street", id.as_bytes()[0]),
        "LivingArea": 1_500, "StandardStatus": status, "ListPrice": price,
    });
    store.put(id, home.to_string()).await.unwrap();
}

async fn evaluated(alerts: &Alerts, write: impl Future<Output = ()>) {
    let before = alerts.metric("evaluated_total").await;
    write.await;
    alerts.wait_for_metric("evaluated_total", |count| count > before).await;
}

async fn save(alerts: &Alerts, path: &str, mut search: Value) {
    search["email"] = "ada@example.com".into();
    assert_eq!(alerts.save(path, &search).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn work_and_alerts_follow_a_home_whose_listing_is_deleted_even_through_a_backup() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let cluster = store(dir, 1).await.unwrap();
    let store = client(&cluster);
    put(&store, "a0", "Expired", 5_500).await;
    put(&store, "a1", "Active", 5_000).await;
    put(&store, "b1", "Active", 5_000).await;
    let alerts = Alerts::start_on(BACKEND, &cluster, &dir.join("old"), &[]).await;
    let search = json!({"favourites": true, "events": ["price", "status"]});
    save(&alerts, "ada/searches/shortlist", search).await;
    for path in ["favourites/a1", "entries/notes/a1"] {
        assert_eq!(alerts.status(&format!("PUT /v1/users/ada/{path}")).await, 204);
    }
    alerts.expect_listings("ada/entries/notes", &["a1", "a0"]).await;
    alerts.expect_listings("ada/entries/notes?visible_zips=0,9", &["a1", "a0"]).await;
    let limited = alerts.get("/v1/users/ada/favourites?visible_zips=0").await;
    assert!(limited["favourites"][0]["id"] == "a1" && !limited.to_string().contains("a0"));
    put(&store, "a1", "Canceled", 5_000).await;
    alerts.expect_events("ada", "a1:status").await;
    store.delete("a1").await.unwrap();
    alerts.expect_listings("ada/favourites", &["a0", "a1"]).await;
    put(&store, "b2", "Active", 5_000).await;
    put(&store, "a2", "Active", 5_000).await;
    let text = alerts.expect_events("ada", "a2:status").await;
    assert!(text.starts_with("Back on the market: $5,000"), "{text}");

    run(dir, &format!("backup --alerts http://{} --to backup", alerts.address)).unwrap();
    drop(alerts);
    let postgres = database(BACKEND).await;
    let url = postgres.as_ref().map(Postgres::url);
    let target = url.as_ref().map_or("--data alerts".into(), |url| format!("--database {url}"));
    run(dir, &format!("restore --from backup {target}")).unwrap();
    let alerts = Alerts::on(&cluster, dir, url.as_deref(), &[]).await;
    alerts.expect_listings("ada/entries/notes", &["a2", "a1", "a0"]).await;
    put(&store, "a2", "Active", 4_000).await;
    alerts.expect_events("ada", "a2:price").await;
    put(&store, "a2", "Canceled", 4_000).await;
    alerts.expect_events("ada", "a2:price a2:status").await;
    // This is also how a listing appears whose first two versions were combined.
    put(&store, "a3", "Pending", 4_000).await;
    let text = alerts.expect_events("ada", "a2:price a2:status a3:status").await;
    assert!(text.starts_with("Now Pending"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_leaves_one_email_per_search_which_says_only_what_is_then_news() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let store = client(&cluster);
    for id in ["a1", "b1", "c1", "c2"] {
        put(&store, id, "Active", 5_000).await;
    }
    let alerts = Alerts::start_on(BACKEND, &cluster, dir.path(), &[]).await;
    let hour = now_ms() / 3_600_000;
    let elsewhere = json!({"zip": "10001", "when": "daily", "hour": (hour + 12) % 24});
    save(&alerts, "bob/searches/home", elsewhere).await;
    let search = json!({"zip": "98103"});
    save(&alerts, "ada/searches/home", search.clone()).await;
    alerts.relay.set_reply("MAIL", "451 try again later");
    put(&store, "a1", "Active", 4_500).await;
    alerts.wait_for_metric("delayed_total", |count| count > 0.0).await;
    // The third home is still for sale under its other listing.
    for (id, status) in [("a1", "Active"), ("c1", "Canceled"), ("b1", "Pending")] {
        evaluated(&alerts, put(&store, id, status, 4_300)).await;
    }
    assert_eq!(alerts.metric("outbox").await, 1.0);

    // The relay returns in quiet hours, during which a digest that has gained this ZIP is sent.
    let quiet = format!("{}-{}", (hour + 23) % 24, (hour + 3) % 24);
    save(&alerts, "ada/searches/home", json!({"zip": "98103", "quiet": quiet})).await;
    alerts.end_outage().await;
    save(&alerts, "bob/searches/home", search.clone()).await;
    alerts.expect_events("bob", "a1:price b1:status").await;
    alerts.expect_events("ada", "").await;

    save(&alerts, "ada/searches/home", search).await;
    let text = alerts.expect_events("ada", "a1:price b1:status").await;
    assert!(text.contains("Price cut: $4,300 (before: $5,000)"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_email_neither_shows_a_mistyped_price_nor_loses_the_cut_before_it() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let store = client(&cluster);
    for (id, status) in [("a1", "Active"), ("b1", "Pending"), ("c1", "Active")] {
        put(&store, id, status, 450_000).await;
    }
    let alerts = Alerts::start_on(BACKEND, &cluster, dir.path(), &[]).await;
    let hour = now_ms() / 3_600_000;
    let quiet = format!("{}-{}", (hour + 23) % 24, (hour + 3) % 24);
    let mut search = json!({"zip": "98103", "min_price": 400_000, "quiet": quiet});
    save(&alerts, "ada/searches/home", search.clone()).await;
    evaluated(&alerts, put(&store, "a1", "Active", 440_000)).await;
    evaluated(&alerts, put(&store, "b1", "Active", 45)).await;
    let sold = json!({"PostalCode": "98103", "Status": "Sold", "Price": 45_000}).to_string();
    evaluated(&alerts, async { _ = store.put("c1", sold).await.unwrap() }).await;
    put(&store, "a1", "Active", 44_000).await;

    search.as_object_mut().unwrap().remove("quiet");
    save(&alerts, "ada/searches/home", search).await;
    let text = alerts.expect_events("ada", "a1:price b1:status c1:status").await;
    for line in [
        "Price cut: $440,000 (before: $450,000)",
        "Back on the market: Price to be confirmed",
        "Now Closed: Price to be confirmed",
    ] {
        assert!(text.contains(line), "{text}");
    }
}
