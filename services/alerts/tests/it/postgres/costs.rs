//! What matches and digests cost in PostgreSQL, in units that do not depend on the machine.

use platbook_chaos_tests::http;
use platbook_chaos_tests::operator::now_ms;
use serde_json::{Value, json};

use super::digests::Site;
use crate::service::{Alerts, Relay, TIMEOUT, client, home};

/// Writes listings in one request, and waits until they have been evaluated.
async fn post(site: &Site, alerts: &Alerts, count: usize, fields: impl Fn(usize) -> Value) {
    let goal = alerts.metric("evaluated_total").await + count as f64;
    let line = |number: usize| {
        let mut home = json!({
            "ListingKey": format!("H{number}"), "StandardStatus": "Active", "PostalCode": "60001",
            "ListPrice": 500_000, "UnparsedAddress": format!("{} Oak Street", number + 1),
            "LivingArea": 1_500, "ParcelNumber": format!("17{number}"),
        });
        home.as_object_mut().unwrap().extend(fields(number).as_object().unwrap().clone());
        format!("{home}\n")
    };
    let body: String = (0..count).map(line).collect();
    let response = http::post(&site.cluster.router_address, "/v1/listings", &[], body).await;
    assert_eq!(response.unwrap().status, 200);
    alerts.wait_for_metric("evaluated_total", |evaluated| evaluated >= goal).await;
}

async fn save(alerts: &Alerts, user: &str, mut search: Value) {
    search["email"] = "ada@example.com".into();
    assert_eq!(alerts.save(&format!("{user}/searches/home"), &search).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn matches_are_packed_and_bounded_and_a_search_stays_small() {
    const SEARCHES: i64 = 40;
    const LISTINGS: usize = 200;
    let site = Site::start().await;
    let alerts = site.alerts(&[]).await;
    let hour = now_ms() / 3_600_000;
    let quiet = format!("{}-{}", (hour + 23) % 24, (hour + 3) % 24);
    save(&alerts, "dear", json!({"zip": "60001", "min_price": 900_000})).await;
    post(&site, &alerts, LISTINGS, |_| json!({})).await;
    let logged = async |price: u64| {
        let position = "SELECT (pg_current_wal_insert_lsn() - '0/0')::bigint";
        let before = site.postgres.number(position).await;
        post(&site, &alerts, LISTINGS, |_| json!({"ListPrice": price})).await;
        site.postgres.number(position).await - before
    };
    let without_matches = logged(490_000).await;
    for user in 0..SEARCHES {
        save(&alerts, &format!("u{user}"), json!({"zip": "60001", "quiet": quiet})).await;
    }
    let mut other = json!({"email": "ada@example.com", "zip": "60001", "quiet": quiet});
    assert_eq!(alerts.save("u0/searches/other", &other).await.0, 200);
    let per_match = (logged(480_000).await - without_matches) / SEARCHES / LISTINGS as i64;
    // A row for each match logs over 300 bytes.
    assert!(per_match < 75, "{per_match} bytes of WAL per match");
    site.postgres.reaches("SELECT count(*) FROM inboxes WHERE is_scheduled", SEARCHES + 1).await;
    // Further cuts merge with the first, instead of growing the inbox.
    let size = "SELECT max(length(older) + length(recent))::bigint FROM inboxes";
    let first = site.postgres.number(size).await;
    logged(470_000).await;
    assert!(site.postgres.number(size).await <= first + 1_500);
    assert_eq!(alerts.relay.count(), 0);

    // The end of the quiet hours releases everything in one email.
    save(&alerts, "u0", json!({"zip": "60001"})).await;
    let mail = alerts.wait_for_logged(1).await.remove(0);
    let text = mail["text"].as_str().unwrap();
    assert!(text.starts_with("200 updates") && text.contains("(before: $490,000)"), "{text}");
    let shown = "SELECT max(length(shown) + length(homes))::bigint FROM schedules";
    assert!((20 * 10..20 * 17).contains(&site.postgres.number(shown).await));

    // The email of the user's other search is filled with listings that have not been shown.
    other.as_object_mut().unwrap().remove("quiet");
    assert_eq!(alerts.save("u0/searches/other", &other).await.0, 200);
    alerts.wait_for_logged(2).await;
    let entry = alerts.get("/v1/users/u0/mails").await["mails"][0].take();
    assert_eq!(entry["subject"], "180 updates for your search: other");
    // The log names every listing that the subject counts, and has the state of the shown ones.
    let listings = entry["listings"].as_array().unwrap();
    let shown = listings.iter().take_while(|listing| !listing["shown"].is_null()).count();
    assert_eq!((listings.len(), shown), (180, 20));
}

#[tokio::test(flavor = "multi_thread")]
async fn digests_of_overlapping_areas_read_each_history_once() {
    const DIGESTS: usize = 32;
    const LISTINGS: usize = 100;
    let site = Site::start().await;
    let mut alerts = site.alerts(&[]).await;
    for user in 0..DIGESTS {
        // All areas contain every listing, and only the last one accepts any.
        let margin = user as f64 * 0.000_5;
        let bounds = format!("{},-88.0,41.85,{}", 41.72 - margin, -87.85 + margin);
        let search = json!({
            "bounds": bounds, "when": "daily", "hour": (now_ms() / 3_600_000 + 12) % 24,
            "max_price": if user + 1 == DIGESTS { 500_001 } else { 400_000 },
        });
        save(&alerts, &format!("u{user}"), search).await;
    }
    let place = |number: usize| {
        let offset = number as f64 * 0.001;
        let price = 500_000 + number;
        json!({"Latitude": 41.73 + offset, "Longitude": -87.99 + offset, "ListPrice": price})
    };
    post(&site, &alerts, LISTINGS, place).await;
    let spread = "SELECT max(due) - min(due) FROM digests";
    assert!(site.postgres.number(spread).await < 64);
    // A session reports its statistics when it ends.
    let reads = async |alerts: &mut Alerts| {
        alerts.process.terminate(TIMEOUT).await.unwrap();
        let sessions = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'alerts'";
        site.postgres.reaches(sessions, 0).await;
        let sql = "SELECT idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'histories'";
        site.postgres.number(sql).await
    };
    let before = reads(&mut alerts).await;
    alerts.process.start_again().unwrap();
    alerts.ready().await;
    site.send_digests().await;
    alerts.expect_events(&format!("u{}", DIGESTS - 1), "H0:new H1:new").await;
    let read = (reads(&mut alerts).await - before) as usize;
    assert!((LISTINGS..=2 * LISTINGS).contains(&read), "{read} histories were read");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_change_that_may_be_half_of_a_move_awaits_a_resolved_time() {
    let site = Site::start().await;
    let store = client(&site.cluster);
    store.put("edited", home("98103", 9_000, "")).await.unwrap();
    let dir = site.dir.path();
    let relay = Relay::start(dir, &[]).await;
    let smtp = format!("smtp://{}", relay.address);
    let flags = ["--wait", "3600", "--smtp", &smtp, "--database", &site.postgres.url()];
    let alerts = Alerts::launch(&site.cluster, dir, relay, &flags, &[]).await;
    alerts.subscribe("ada", "98103").await;
    for (id, price) in [("inserted", 9_000), ("inserted", 8_000), ("edited", 8_000)] {
        store.put(id, home("98103", price, "")).await.unwrap();
    }
    let queued = "SELECT count(*) FROM transitions WHERE (at = 0) = (listing = 'edited')";
    site.postgres.reaches(queued, 2).await;
}
