//! Digests that are matched when they are due, and the delivery log.

use platbook_chaos_tests::Cluster;
use platbook_chaos_tests::beside::store;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::database::{extract, write_backup};
use crate::service::postgres::Postgres;
use crate::service::{Alerts, client, home, run};

pub(super) struct Site {
    pub(super) postgres: Postgres,
    pub(super) cluster: Cluster,
    pub(super) dir: TempDir,
}

impl Site {
    pub(super) async fn start() -> Site {
        let dir = tempfile::tempdir().unwrap();
        let cluster = store(dir.path(), 1).await.unwrap();
        Site { postgres: Postgres::start().await, cluster, dir }
    }

    pub(super) async fn alerts(&self, flags: &[&str]) -> Alerts {
        Alerts::on(&self.cluster, self.dir.path(), Some(&self.postgres.url()), flags).await
    }

    /// Writes listings, and waits until they have been evaluated.
    pub(super) async fn put(&self, alerts: &Alerts, listings: &[(&str, u64)]) {
        let goal = alerts.metric("evaluated_total").await + listings.len() as f64;
        for (id, price) in listings {
            let body = home("98103", *price, id).replace("Main", id);
            client(&self.cluster).put(*id, body).await.unwrap();
        }
        alerts.wait_for_metric("evaluated_total", |count| count >= goal).await;
    }

    pub(super) async fn send_digests(&self) {
        self.postgres.execute("UPDATE digests SET due = 0").await;
        self.postgres.reaches("SELECT count(*) FROM digests WHERE due = 0", 0).await;
        self.postgres.reaches("SELECT count(*) FROM outbox", 0).await;
    }
}

/// Leaves the digests as a format before 4 has stored them.
const TO_BUCKETS: &str = "DELETE FROM digests;
    WITH moved AS (DELETE FROM digest_index RETURNING bucket, search)
    INSERT INTO buckets SELECT bucket, search, 0, 65535, 0, 255 FROM moved";

async fn save(alerts: &Alerts, user: &str, fields: Value) {
    // Half a day away, the digest is due only when the test says so.
    let hour = (platbook_chaos_tests::operator::now_ms() / 3_600_000 + 12) % 24;
    let mut search =
        json!({"email": "ada@example.com", "zip": "98103", "when": "daily", "hour": hour});
    search.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    assert_eq!(alerts.save(&format!("{user}/searches/home"), &search).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_active_digest_shows_when_it_is_due() {
    let site = Site::start().await;
    let alerts = site.alerts(&[]).await;
    let shown = async |fields| {
        save(&alerts, "ada", fields).await;
        alerts.get("/v1/users/ada/searches/home").await["next_digest"].take()
    };
    let due = shown(json!({"next_digest": 1})).await;
    assert_eq!(due, site.postgres.number("SELECT due FROM digests").await);
    // An upgrade keeps the time that the earlier release has scheduled.
    site.postgres.execute("UPDATE digests SET due = due - 1").await;
    assert_eq!(shown(json!({})).await, due.as_u64().unwrap() - 1);
    assert!(shown(json!({"paused": true})).await.is_null());
    assert!(shown(json!({"when": "instant"})).await.is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_stored_once_and_each_digest_reports_its_own_period() {
    let site = Site::start().await;
    let alerts = site.alerts(&[]).await;
    for user in ["all", "edited", "switched", "paused"] {
        save(&alerts, user, json!({})).await;
    }
    save(&alerts, "both", json!({})).await;
    let instant = json!({"email": "ada@example.com", "zip": "98103", "max_price": 1_500});
    assert_eq!(alerts.save("both/searches/instant", &instant).await.0, 200);
    save(&alerts, "cheap", json!({"max_price": 1_500})).await;
    save(&alerts, "words", json!({"keywords": ["oak"]})).await;
    site.put(&alerts, &[("elm", 2_000), ("oak", 3_000)]).await;
    assert_eq!(site.postgres.number("SELECT count(*) FROM inboxes").await, 0);
    assert_eq!(site.postgres.number("SELECT count(*) FROM histories").await, 2);

    save(&alerts, "late", json!({})).await;
    save(&alerts, "edited", json!({"min_price": 2_500})).await;
    save(&alerts, "paused", json!({"paused": true})).await;
    save(&alerts, "switched", json!({"when": "instant"})).await;
    alerts.expect_events("switched", "elm:new oak:new").await;
    site.put(&alerts, &[("elm", 1_000)]).await;
    alerts.expect_events("both", "elm:new").await;
    site.send_digests().await;
    site.put(&alerts, &[("oak", 2_900)]).await;
    site.send_digests().await;
    for (user, events) in [
        ("all", "elm:new oak:new oak:price"),
        ("both", "elm:new oak:new oak:price"),
        ("cheap", "elm:new"),
        ("words", "oak:new oak:price"),
        ("edited", "oak:new oak:price"),
        ("late", "elm:price oak:price"),
        ("switched", "elm:new oak:new elm:price oak:price"),
        ("paused", ""),
    ] {
        alerts.expect_events(user, events).await;
    }
    assert_eq!(site.postgres.number("SELECT count(*) FROM digests").await, 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_digest_of_an_earlier_format_keeps_its_matches_and_sends_one_email() {
    let site = Site::start().await;
    let mut alerts = site.alerts(&[]).await;
    save(&alerts, "ada", json!({})).await;
    site.put(&alerts, &[("elm", 2_000)]).await;
    alerts.process.terminate(crate::service::TIMEOUT).await.unwrap();
    // Such a format has queued the match, and has scheduled the search for its digest.
    let queued = r#"INSERT INTO notifications SELECT id, 'elm',
            '{"kind":"new","price_before":null,"status_before":null,"at":1}' FROM searches;
        UPDATE schedules SET pending = 1, due = (SELECT due FROM digests)"#;
    site.postgres.execute(&format!("{queued}; {TO_BUCKETS}")).await;
    alerts.process.start_again().unwrap();
    site.postgres.reaches("SELECT count(*) FROM buckets", 0).await;
    let session = site.postgres.connect("alerts").await;
    assert!(session.batch_execute("UPDATE lease SET term = 1").await.is_err());
    site.put(&alerts, &[("oak", 3_000)]).await;
    site.send_digests().await;
    alerts.expect_events("ada", "elm:new oak:new").await;
    assert_eq!(alerts.relay.count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_digest_that_an_earlier_release_has_just_sent_is_not_repeated_within_the_hour() {
    let site = Site::start().await;
    let alerts = site.alerts(&[]).await;
    let now = platbook_chaos_tests::operator::now_ms();
    // Whatever its minute, a digest in one of these two hours is due within 60 minutes.
    for ahead in 0..2 {
        save(&alerts, &format!("u{ahead}"), json!({"hour": (now / 3_600_000 + ahead) % 24})).await;
    }
    let sent = format!("UPDATE schedules SET sent = '[{now}]'; {TO_BUCKETS}");
    site.postgres.execute(&sent).await;
    site.postgres.reaches("SELECT count(*) FROM digests", 2).await;
    let early = format!("SELECT count(*) FROM digests WHERE due < {now} + 3600000");
    assert_eq!(site.postgres.number(&early).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_digest_that_becomes_instant_during_an_upgrade_sends_its_matches() {
    let site = Site::start().await;
    let alerts = site.alerts(&[]).await;
    save(&alerts, "moved", json!({})).await;
    site.put(&alerts, &[("elm", 2_000)]).await;

    // An earlier release edits a search without touching its digest.
    let edit = "UPDATE searches SET json = replace(json, 'daily', 'instant');
        INSERT INTO buckets SELECT bucket, search, 0, 65535, 0, 255 FROM digest_index";
    site.postgres.execute(edit).await;
    alerts.expect_events("moved", "elm:new").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stored_sample_of_format_4_sends_its_digest_and_expires_its_log() {
    let site = Site::start().await;
    extract(site.dir.path(), "alerts-6.tar.gz", "postgres.sql");
    let dump = site.dir.path().join("postgres.sql").display().to_string();
    site.postgres.tool("psql", &["--set=ON_ERROR_STOP=1", "-c", "SET ROLE alerts", "-f", &dump]);
    let nine_days_ago = "slot = (floor(extract(epoch FROM now()) / 86400)::int - 9) / 3 % 13,
        at = (extract(epoch FROM now()) - 9 * 86400) * 1000";
    let reset = format!(
        "DELETE FROM metadata WHERE key = 'position';
        UPDATE log_entries SET {nine_days_ago}; UPDATE log_texts SET {nine_days_ago}"
    );
    site.postgres.execute(&reset).await;
    client(&site.cluster).put("H0", home("98103", 350_000, "")).await.unwrap();
    let mut alerts = site.alerts(&[]).await;
    let logged = alerts.get("/v1/users/instant/mails").await["mails"][0].take();
    assert!(logged["text"].as_str().unwrap().starts_with("Opportunity: $350,000"), "{logged}");
    site.send_digests().await;
    alerts.expect_events("weekly", "H0:new").await;

    alerts.process.terminate(crate::service::TIMEOUT).await.unwrap();
    site.postgres.execute("UPDATE histories SET written = now() - interval '2 days'").await;
    let alerts = site.alerts(&["--log-text-days=3"]).await;
    site.postgres.reaches("SELECT count(*) FROM log_texts", 1).await;
    site.postgres.reaches("SELECT count(*) FROM history_places", 0).await;
    let shortened = &alerts.get("/v1/users/instant/mails").await["mails"][0];
    assert!(shortened["text"] == "" && shortened["listings"] == logged["listings"], "{shortened}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instant_alert_does_not_wait_behind_10_000_digests() {
    let site = Site::start().await;
    write_backup(&site.dir.path().join("backup"), 10_000, 1, "weekly");
    run(site.dir.path(), &format!("restore --from backup --database {}", site.postgres.url()))
        .unwrap();
    // At this rate, the digests take over half an hour.
    let alerts = site.alerts(&["--smtp-rate=5", "--smtp-connections=2"]).await;
    alerts.subscribe("ada", "98103").await;
    client(&site.cluster).put("digested", home("10000", 1_000, "")).await.unwrap();
    alerts.wait_for_metric("evaluated_total", |count| count == 1.0).await;
    site.postgres.execute("UPDATE digests SET due = 0").await;
    alerts.wait_for_metric("outbox", |queued| queued > 1_000.0).await;
    site.put(&alerts, &[("elm", 2_000)]).await;
    alerts.expect_events("ada", "elm:new").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sequences_that_logical_replication_has_reset_are_advanced() {
    let site = Site::start().await;
    let alerts = site.alerts(&[]).await;
    site.postgres.execute("SELECT setval('stamps', 1000)").await;
    save(&alerts, "ada", json!({})).await;
    drop(alerts);
    let reset = "ALTER SEQUENCE stamps RESTART; ALTER TABLE searches ALTER id RESTART;
        ALTER TABLE outbox ALTER id RESTART";
    site.postgres.execute(reset).await;
    let alerts = site.alerts(&[]).await;
    save(&alerts, "bob", json!({})).await;
    site.put(&alerts, &[("elm", 2_000)]).await;
    site.send_digests().await;
    for user in ["ada", "bob"] {
        alerts.expect_events(user, "elm:new").await;
    }
}
