//! Migration to PostgreSQL, connection security, and evaluations that span several transactions.

use std::io::{BufWriter, Write};
use std::path::Path;
use std::process::Command;

use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::beside::{package_file, suggested};
use platbook_chaos_tests::wait;
use serde_json::{Value, json};

use crate::service::postgres::{PASSWORD, Postgres};
use crate::service::{Alerts, TIMEOUT, certs, client, free_address, home, run};

/// Writes a backup with `count` searches, which are spread over `zips` ZIPs from 10000 on.
pub(crate) fn write_backup(path: &Path, count: u64, zips: u64, when: &str) {
    let mut file = BufWriter::new(std::fs::File::create(path).unwrap());
    let mut hasher = blake3::Hasher::new();
    let searches = (0..count).map(|number| {
        let hash = blake3::hash(&number.to_le_bytes()).to_hex();
        let (user, link) = hash.split_at(32);
        let zip = 10_000 + number % zips;
        format!(
            r#"{{"search":{{"user":"email-{user}","name":"home","email":"u{number}@example.com",
            "criteria":[["zip","{zip}"],["max_price","900000"],["min_beds","2"]],"when":"{when}",
            "events":["new","status","price"],"hour":8,"time_zone":"America/New_York","quiet":null,
            "created":1780272000000,"link":"{link}","is_confirmed":true,"is_ended":false}}}}"#
        )
        .replace('\n', "")
    });
    let header = json!({"platbook_alerts_backup": 2, "at": 0}).to_string();
    for line in std::iter::once(header).chain(searches) {
        hasher.update(line.as_bytes());
        writeln!(file, "{line}").unwrap();
    }
    writeln!(file, "{}", json!({"checksum": hasher.finalize().to_string()})).unwrap();
}

pub(super) fn extract(dir: &Path, sample: &str, pattern: &str) {
    let archive = package_file(&format!("../../chaos-tests/system/tests/stored/{sample}"));
    let args = ["-xzf", &archive, "--transform=s,.*/,,", "--wildcards", pattern];
    assert!(Command::new("tar").args(args).current_dir(dir).status().unwrap().success());
}

async fn snapshot(alerts: &Alerts) -> Vec<Value> {
    let mut found = vec![alerts.get("/v1/suppressions").await];
    for list in ["searches", "favourites", "account", "mails", "entries/notes"] {
        found.push(alerts.get(&format!("/v1/users/ada/{list}")).await);
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn the_migration_that_an_empty_database_suggests_fills_it() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let cluster = store(dir, 1).await.unwrap();
    client(&cluster).put("home", home("98103", 2_000, "")).await.unwrap();
    let postgres = Postgres::start().await;
    let mut old = Alerts::on(&cluster, dir, None, &[]).await;
    old.subscribe("ada", "98103").await;
    old.process.kill().unwrap();
    let mut new = Alerts::on(&cluster, dir, Some(&postgres.url()), &[]).await;
    new.process.kill().unwrap();
    let log = std::fs::read_to_string(new.process.log()).unwrap();
    let migrate = suggested(&log, "alerts migrate").replacen("alerts ", "", 1);
    let migrate = migrate.replace("--database URL", &format!("--database {}", postgres.url()));
    assert!(run(dir, &migrate).unwrap().contains("searches: 1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_keeps_links_sessions_queues_and_the_position() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let cluster = store(dir, 1).await.unwrap();
    let store = client(&cluster);
    let postgres = Postgres::start().await;
    let migrate = format!("migrate --data alerts --database {}", postgres.url());
    let mut old = Alerts::on(&cluster, dir, None, &[]).await;
    old.subscribe("ada", "98103").await;
    old.subscribe("bob", "98115").await;
    let digest = json!({"email": "ada@example.com", "zip": "98115", "when": "weekly"});
    assert_eq!(old.save("ada/searches/a%5C%22%C3%A9", &digest).await.0, 200);
    old.status("PUT /v1/users/ada/account").await;
    old.status("PUT /v1/users/ada/favourites/%5CN").await;
    old.call(None, "PUT /v1/users/ada/entries/notes/%5CN", r#"{"text":"a\tb"}"#).await;
    let recipients = json!([{"emailAddress": "eve@example.com"}]);
    let complaint = json!({"complaintFeedbackType": "a\tb\n", "complainedRecipients": recipients});
    old.post("/v1/bounces", json!({"complaint": complaint})).await;
    let request = json!({"email": "a@b.c", "url": "https://a.example/{token}", "send": false});
    let token = old.post("/v1/sign-in-links", request).await.1["token"].clone();
    store.put("sent", home("98103", 2_000, "")).await.unwrap();
    let link = old.link(&old.wait_for_logged(1).await[0]);
    old.relay.set_reply("DATA", "stall");
    store.put("queued", home("98115", 2_000, "")).await.unwrap();
    old.wait_for_metric("in_flight", |count| count == 1.0).await;
    let before = snapshot(&old).await;
    assert!(run(dir, &migrate).unwrap_err().contains("stop the service"));
    old.process.kill().unwrap();
    store.put("missed", home("98115", 2_000, "")).await.unwrap();

    let output = run(dir, &migrate).unwrap();
    assert!(output.contains("searches: 3, accounts: 1, queued emails: 1, listings: 2"), "{output}");
    assert!(run(dir, &migrate).unwrap_err().contains("already has user data"));
    let start = format!(
        "--data alerts --listen {} --router http://{}",
        old.address, cluster.router_address
    );
    assert!(run(dir, &start).unwrap_err().contains("was migrated"));
    let without_relay = format!("{start} --database {}", postgres.url());
    assert!(run(dir, &without_relay).unwrap_err().contains("requires --smtp"));
    let empty = Postgres::with(&["fsync=off"], &[]).await;
    let again = run(dir, &format!("migrate --data alerts --database {}", empty.url()));
    assert!(again.unwrap_err().contains("was migrated before"));
    let new = Alerts::on(&cluster, &dir.join("new"), Some(&postgres.url()), &[]).await;
    assert_eq!(snapshot(&new).await, before);
    new.expect_events("bob", "queued:new missed:new").await;
    postgres.execute("UPDATE digests SET due = 0").await;
    new.expect_events("ada", "sent:new queued:new missed:new").await;
    assert_eq!(new.post("/v1/sign-ins", json!({"token": token})).await.0, 200);
    new.subscribe("carol", "98103").await;
    store.put("sent", home("98103", 1_000, "")).await.unwrap();
    new.expect_events("ada", "sent:new queued:new missed:new sent:price").await;
    assert_eq!(new.status(&format!("POST {link}")).await, 200);
    assert_eq!(new.get("/v1/users/ada/searches/home").await["ended"], true);
    assert_eq!(new.metric("searches").await, 3.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_file_migrates_over_verified_tls() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    certs(dir, "init ca");
    certs(dir, "init other");
    certs(dir, "issue router database --host 127.0.0.1 --ca ca --out tls");
    let settings = ["fsync=off", "ssl=on", "ssl_cert_file=../tls.crt", "ssl_key_file=../tls.key"];
    let postgres =
        Postgres::with(&settings, &[&dir.join("tls/tls.crt"), &dir.join("tls/tls.key")]).await;
    let url = format!("{}?sslrootcert=ca/ca.crt", postgres.url());
    for (url, message) in [
        (url.replace("ca/", "other/"), "certificate"),
        (url.replace("127.0.0.1", "other.invalid") + "&hostaddr=127.0.0.1", "certificate"),
        (format!("{}?sslmode=require", postgres.url()), "certificate"),
        (url.replace(PASSWORD, "hunter2"), "password authentication failed"),
        (format!("{url}&hunter2=1"), "invalid --database"),
    ] {
        let router = format!("--router http://{}", free_address());
        let error = run(dir, &format!("{router} --listen {} --database {url}", free_address()))
            .unwrap_err();
        assert!(error.contains(message) && !error.contains("hunter2"), "{url}: {error}");
    }
    extract(dir, "format-2.tar.gz", "*/alerts.redb");
    let output = run(dir, &format!("migrate --data . --database {url}&channel_binding=require"));
    assert!(output.unwrap().contains("searches: 2,"));
    assert_eq!(postgres.number("SELECT count(*) FROM notifications").await, 1);
    postgres
        .connect("alerts")
        .await
        .batch_execute("UPDATE metadata SET json = '99' WHERE key = 'format'")
        .await
        .unwrap();
    let error = run(dir, &format!("migrate --data . --database {url}")).unwrap_err();
    assert!(error.contains("upgrade Platbook"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_evaluation_neither_repeats_nor_skips_a_search() {
    const SEARCHES: i64 = 3_500;
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let postgres = Postgres::start().await;
    write_backup(&dir.path().join("backup"), SEARCHES as u64, 1, "instant");
    run(dir.path(), &format!("restore --from backup --database {}", postgres.url())).unwrap();
    // The notifications stay in their inboxes, where they can be counted.
    let claim = "INSERT INTO inboxes SELECT id, 0, 'infinity' FROM searches";
    postgres.execute(claim).await;
    let alerts = Alerts::on(&cluster, dir.path(), Some(&postgres.url()), &[]).await;
    // This lock holds up the evaluation's second transaction.
    let session = postgres.connect("alerts").await;
    let lock = format!("BEGIN; SELECT FROM inboxes WHERE search = {SEARCHES} FOR UPDATE");
    session.batch_execute(&lock).await.unwrap();
    client(&cluster).put("a", home("10000", 1_000, "")).await.unwrap();
    let observer = postgres.connect("alerts").await;
    let wait_for = async |sql: &str| {
        let check = async || {
            let holds: bool = observer.query_one(sql, &[]).await.unwrap().get(0);
            holds.then_some(()).ok_or_else(|| alerts.log())
        };
        wait::until(sql, TIMEOUT, check).await.unwrap();
    };
    wait_for("SELECT EXISTS (SELECT FROM inboxes WHERE recent <> '')").await;
    let interrupt = "SELECT count(pg_terminate_backend(pid)) > 0 FROM pg_stat_activity
        WHERE wait_event_type = 'Lock'";
    wait_for(interrupt).await;
    let clear = "UPDATE inboxes SET recent = '' WHERE recent <> ''";
    let first = session.execute(clear, &[]).await.unwrap() as i64;
    session.batch_execute("COMMIT").await.unwrap();
    wait_for("SELECT NOT EXISTS (SELECT FROM evaluations)").await;
    assert!(0 < first && first < SEARCHES);
    let notified = "SELECT count(*) FROM inboxes WHERE recent <> ''";
    assert_eq!(postgres.number(notified).await, SEARCHES - first);

    // A failover to a lagging standby would also change the version behind the consumer's back.
    session.batch_execute("UPDATE stream SET version = 0").await.unwrap();
    client(&cluster).put("b", home("98103", 1_000, "")).await.unwrap();
    wait_for("SELECT EXISTS (SELECT FROM profiles WHERE listing = 'b')").await;
    assert!(alerts.log().contains("lost recent commits"), "{}", alerts.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stored_sample_of_the_schema_opens() {
    check_sample("alerts-4.tar.gz", "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stored_schema_and_backup_of_format_3_keep_their_entries() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let postgres = Postgres::start().await;
    extract(dir.path(), "alerts-5.tar.gz", "*");
    let restored = run(dir.path(), "restore --from backup.ndjson --data restored").unwrap();
    assert!(restored.contains("entries: 1"), "{restored}");
    let dump = dir.path().join("postgres.sql").display().to_string();
    postgres.tool("psql", &["--set=ON_ERROR_STOP=1", "-c", "SET ROLE alerts", "-f", &dump]);
    let alerts = Alerts::on(&cluster, dir.path(), Some(&postgres.url()), &[]).await;
    assert_eq!(alerts.get("/v1/users/ada/entries/dismissals").await["entries"][0]["price"], 2_500);
}

#[tokio::test(flavor = "multi_thread")]
async fn format_1_is_upgraded_and_its_accented_cities_are_indexed_again() {
    let accent = "UPDATE searches SET json = replace(json, 'Kent', 'Ként');
        UPDATE buckets SET bucket = bucket + 1";
    check_sample("alerts-3.tar.gz", accent).await;
}

async fn check_sample(sample: &str, edit: &str) {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let postgres = Postgres::start().await;
    extract(dir.path(), sample, "postgres.sql");
    let dump = dir.path().join("postgres.sql").display().to_string();
    postgres.tool("psql", &["--set=ON_ERROR_STOP=1", "-c", "SET ROLE alerts", "-f", &dump]);
    // The position belongs to another cluster, and the queued price cut may not be due yet.
    let reset =
        "DELETE FROM metadata WHERE key = 'position'; UPDATE transitions SET due = 0, at = 0";
    postgres.connect("alerts").await.batch_execute(&format!("{reset}; {edit}")).await.unwrap();
    let listing = r#"{"PostalCode":"98030","City":"Kent","PoolYN":"Y","Price":"2400/mo"}"#;
    client(&cluster).put("A", listing).await.unwrap();
    let alerts = Alerts::on(&cluster, dir.path(), Some(&postgres.url()), &[]).await;
    assert_eq!(alerts.get("/v1/users/ada/account").await["email"], "ada@example.com");
    assert_eq!(alerts.get("/v1/users/ada/favourites").await["favourites"][0]["id"], "A");
    assert_eq!(alerts.status("PUT /v1/users/ada/entries/visits/page").await, 204);
    assert!(alerts.expect_events("ada", "A:price").await.contains("$2,500"));
}
