//! A price that looks mistyped waits in the queue. `mails::waits` covers its correction.

use platbook_chaos_tests::beside::store;

use crate::service::postgres::Postgres;
use crate::service::{Alerts, client, home};

#[tokio::test(flavor = "multi_thread")]
async fn a_tenfold_cut_is_emailed_once_it_has_stood_for_a_day() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let postgres = Postgres::start().await;
    let store = client(&cluster);
    store.put("home", home("98103", 500_000, "")).await.unwrap();
    let alerts = Alerts::on(&cluster, dir.path(), Some(&postgres.url()), &[]).await;
    alerts.subscribe("ada", "98103").await;
    store.put("home", home("98103", 50_000, "")).await.unwrap();
    postgres.reaches("SELECT count(*) FROM transitions WHERE json LIKE '%held_since%'", 1).await;

    // The service uses the system's clock, so the row is aged instead.
    let age = r#"UPDATE transitions
        SET due = 0, json = regexp_replace(json, '"held_since":\d+', '"held_since":1')"#;
    postgres.execute(age).await;
    let text = alerts.expect_events("ada", "home:price").await;
    assert!(text.contains("$50,000 (before: $500,000)"), "{text}");
    assert_eq!(postgres.number("SELECT count(*) FROM transitions").await, 0);
}
