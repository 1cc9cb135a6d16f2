//! How long changes wait for their email.

use platbook_chaos_tests::beside::store;

use super::BACKEND;
use crate::service::postgres::Postgres;
use crate::service::{Alerts, Relay, client, database, home};

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_does_not_wait_for_a_minute_but_a_listing_that_returns_within_one_is_not_new() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let store = client(&cluster);
    let put = async |id: &str, price: u64| {
        store.put(id, home("98103", price, "").replace("Main", id)).await.unwrap();
    };
    put("elm", 2_000).await;
    put("oak", 3_000).await;
    let postgres = database(BACKEND).await;
    let url = postgres.as_ref().map(Postgres::url);
    let relay = Relay::start(dir.path(), &[]).await;
    let smtp = format!("smtp://{}", relay.address);
    let env = Vec::from_iter(url.as_deref().map(|url| ("PLATBOOK_DATABASE", url)));
    let alerts = Alerts::launch(&cluster, dir.path(), relay, &["--smtp", &smtp], &env).await;
    alerts.subscribe("ada", "98103").await;

    // The email for a new listing shows that all earlier changes have been resolved.
    store.delete("elm").await.unwrap();
    put("oak", 2_900).await;
    put("ash", 4_000).await;
    alerts.expect_events("ada", "ash:new oak:price").await;
    put("elm", 2_000).await;
    put("fir", 5_000).await;
    alerts.expect_events("ada", "ash:new fir:new oak:price").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistyped_price_waits_and_a_repeated_one_is_not_emailed() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let store = client(&cluster);
    let put = async |id: &str, price: u64| {
        store.put(id, home("98103", price, "").replace("Main", id)).await.unwrap();
    };
    put("elm", 500_000).await;
    put("oak", 500_000).await;
    let alerts = Alerts::start_on(BACKEND, &cluster, dir.path(), &[]).await;
    alerts.subscribe("ada", "98103").await;

    put("elm", 49_500).await;
    put("oak", 490_000).await;
    alerts.expect_events("ada", "oak:price").await;
    put("oak", 500_000).await;
    put("ash", 400_000).await;
    alerts.expect_events("ada", "ash:new oak:price").await;
    // The correction is a cut from the price before the slip, although it is a rise.
    put("oak", 490_000).await;
    put("elm", 495_000).await;
    alerts.expect_events("ada", "ash:new elm:price oak:price").await;
}
