//! The stored samples of the schema, and what replicas of an earlier release leave.

use serde_json::json;

use super::database::extract;
use super::digests::Site;
use crate::service::{client, home, run};

/// Ends all quiet hours, as the passing of time would, without rescheduling anything.
const END_QUIET: &str = r#"UPDATE searches SET json = json::jsonb || '{"quiet": null}'"#;

fn load(site: &Site, sample: &str) {
    extract(site.dir.path(), sample, "postgres.sql");
    let dump = site.dir.path().join("postgres.sql").display().to_string();
    site.postgres.tool("psql", &["--set=ON_ERROR_STOP=1", "-c", "SET ROLE alerts", "-f", &dump]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stored_sample_of_format_5_sends_its_inbox_and_its_draft_and_remembers_its_homes() {
    let site = Site::start().await;
    load(&site, "alerts-7.tar.gz");
    assert_eq!(
        site.postgres.number("SELECT count(*) FROM positions WHERE marked <> token").await,
        1
    );
    // This is how the previous release finds emails, which it would send without rendering them.
    let visible = "SELECT count(*) FROM outbox WHERE claimed_until < now()";
    assert_eq!(site.postgres.number(visible).await, 0);
    // The position belongs to another cluster.
    let reset = "DELETE FROM positions; DELETE FROM metadata WHERE key = 'position';
        UPDATE inboxes SET due = 0; UPDATE outbox SET due = 0";
    site.postgres.execute(reset).await;
    site.postgres.execute(END_QUIET).await;
    let store = client(&site.cluster);
    store.put("A", home("98103", 350_000, "").replace("}", r#","LivingArea":900}"#)).await.unwrap();
    let alerts = site.alerts(&[]).await;
    site.send_digests().await;
    for user in ["instant", "quiet", "daily"] {
        alerts.expect_events(user, "A:new").await;
    }
    store
        .put("twin", home("98103", 350_000, "").replace("}", r#","LivingArea":900}"#))
        .await
        .unwrap();
    site.put(&alerts, &[("elm", 2_000)]).await;
    alerts.expect_events("instant", "A:new elm:new").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stored_sample_of_format_6_sends_its_draft_and_its_held_match_and_knows_its_homes() {
    let site = Site::start().await;
    extract(site.dir.path(), "alerts-8.tar.gz", "alerts.ndjson");
    let restored = run(site.dir.path(), "restore --from alerts.ndjson --data restored").unwrap();
    assert!(restored.contains("searches: 2") && restored.contains("entries: 2"), "{restored}");
    load(&site, "alerts-8.tar.gz");
    let reset = "DELETE FROM metadata WHERE key = 'position'; UPDATE outbox SET due = 0;
        UPDATE log_entries SET slot = floor(extract(epoch FROM now()) / 86400)::int / 3 % 13,
            at = extract(epoch FROM now()) * 1000";
    site.postgres.execute(reset).await;
    for (id, street) in [("B", "Main"), ("C", "Elm")] {
        let body = home("98103", 340_000, "").replace("}", r#","LivingArea":900}"#);
        client(&site.cluster).put(id, body.replace("Main", street)).await.unwrap();
    }
    let alerts = site.alerts(&[]).await;
    alerts.expect_events("ada", "B:new C:new").await;
    alerts.expect_listings("ada/entries/notes", &["B", "A"]).await;
    // The log shows a listing only while the store has it.
    client(&site.cluster).put("A", home("10001", 350_000, "")).await.unwrap();
    let first = &alerts.get("/v1/users/ada/mails").await["mails"][2];
    assert_eq!(first["listings"][0]["shown"]["price"], 350_000);
    assert!(alerts.get("/v1/users/ada/searches/budget").await["strategy"].is_string());
    assert_eq!(alerts.get("/v1/roster").await["text"], "{}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_yields_to_a_backup_and_merges_the_queues_of_both_releases() {
    let site = Site::start().await;
    load(&site, "alerts-6.tar.gz");
    site.postgres.execute("DELETE FROM metadata WHERE key = 'position'").await;
    let backup = site.postgres.connect("alerts").await;
    backup.batch_execute("BEGIN; SELECT FROM reported").await.unwrap();
    let finish_backup = async {
        let added = "SELECT count(*) FROM information_schema.columns WHERE column_name = 'shown'";
        site.postgres.reaches(added, 1).await;
        let waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted";
        site.postgres.reaches(waiting, 1).await;
        // The upgrade gives way, so a running replica can still write.
        site.postgres.execute("SET lock_timeout = '3s'; UPDATE reported SET price = price").await;
        backup.batch_execute("COMMIT").await.unwrap();
    };
    let (alerts, ()) = tokio::join!(site.alerts(&[]), finish_backup);

    let hour = platbook_chaos_tests::operator::now_ms() / 3_600_000;
    let quiet = format!("{}-{}", (hour + 23) % 24, (hour + 3) % 24);
    let search = json!({"email": "ada@example.com", "zip": "98103", "quiet": quiet});
    site.put(&alerts, &[("elm", 2_000)]).await;
    assert_eq!(alerts.save("ada/searches/home", &search).await.0, 200);
    site.put(&alerts, &[("oak", 3_000)]).await;
    // A replica of the previous release has matched the other listing, and finds its email due.
    let earlier = r#"INSERT INTO notifications SELECT id, 'elm',
            '{"kind":"new","price_before":null,"status_before":null,"at":1}'
            FROM searches WHERE user_id = 'ada';
        UPDATE schedules SET due = 0, pending = 1
            FROM searches WHERE id = search AND user_id = 'ada'"#;
    site.postgres.execute(&format!("{END_QUIET}; {earlier}")).await;
    alerts.expect_events("ada", "elm:new oak:new").await;
    assert_eq!(alerts.get("/v1/users/ada/mails").await["mails"].as_array().unwrap().len(), 1);
    let left = "SELECT (SELECT count(*) FROM notifications) + (SELECT count(*) FROM inboxes)";
    site.postgres.reaches(left, 0).await;
}
