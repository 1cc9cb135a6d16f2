//! Standbys, logical replication, poolers and self-signed certificates.

use std::path::Path;
use std::process::Command;

use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::wait;

use super::database::extract;
use crate::service::postgres::Postgres;
use crate::service::{Alerts, TIMEOUT, client, home, listing_ids, run};

fn migrate(dir: &Path, url: &str) -> Result<String, String> {
    extract(dir, "format-2.tar.gz", "*/alerts.redb");
    run(dir, &format!("migrate --data . --database {url}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn published_tables_fail_over_from_a_hung_primary_to_its_standby() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let primary = Postgres::with(&["fsync=off", "wal_level=logical"], &[]).await;
    let publish = "CREATE PUBLICATION everything FOR ALL TABLES";
    primary.connect("alerts").await.batch_execute(publish).await.unwrap();
    let standby = primary.standby().await;
    let hosts = format!("{},{}", primary.address, standby.address);
    let url = primary.url().replace(&primary.address, &hosts);
    let alerts = Alerts::on(&cluster, dir.path(), Some(&url), &[]).await;
    alerts.subscribe("ada", "98103").await;
    let unidentified = "SELECT count(*) FROM pg_class AS c
        WHERE relnamespace = 'platbook_alerts'::regnamespace AND relkind = 'r'
        AND relreplident = 'd'
        AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary)";
    assert_eq!(primary.number(unidentified).await, 0);
    let reader = standby.connect("alerts").await;
    let replicated = async || reader.query_one("SELECT FROM searches", &[]).await;
    wait::until("the standby has the search", TIMEOUT, replicated).await.unwrap();

    primary.signal_all("STOP");
    standby.administer(&["SELECT pg_promote()"]).await;
    client(&cluster).put("home", home("98103", 2_000, "")).await.unwrap();
    assert_eq!(listing_ids(&alerts.wait_for(1).await[0]), ["home"]);
}

#[tokio::test]
async fn a_self_signed_certificate_is_trusted_only_itself_and_for_its_name() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    for name in ["own", "other"] {
        let words = format!(
            "req -x509 -nodes -subj /CN=database -addext subjectAltName=IP:127.0.0.1 \
             -keyout {name}.key -out {name}.crt"
        );
        let done = Command::new("openssl").args(words.split(' ')).current_dir(dir).output();
        assert!(done.unwrap().status.success());
    }
    let settings = ["fsync=off", "ssl=on", "ssl_cert_file=../own.crt", "ssl_key_file=../own.key"];
    let postgres = Postgres::with(&settings, &[&dir.join("own.crt"), &dir.join("own.key")]).await;
    let url = format!("{}?sslrootcert=own.crt", postgres.url());
    let renamed = url.replace("127.0.0.1", "other.invalid") + "&hostaddr=127.0.0.1";
    for url in [url.replace("own.crt", "other.crt"), renamed] {
        assert!(migrate(dir, &url).unwrap_err().contains("certificate"), "{url}");
    }
    migrate(dir, &url).unwrap();
}

#[tokio::test]
#[ignore = "needs PgBouncer; run `make test-postgres`"]
async fn pgbouncer_is_accepted_only_in_session_mode() {
    let dir = tempfile::tempdir().unwrap();
    let postgres = Postgres::start().await;
    let (_pooler, url) = postgres.pooler("transaction").await;
    let error = migrate(dir.path(), &url).unwrap_err();
    assert!(error.contains("pool_mode = session"), "{error}");
    let (_pooler, url) = postgres.pooler("session").await;
    migrate(dir.path(), &url).unwrap();
}
