//! Online backups, and recovery from the loss of the data directory.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::beside::{package_file, suggested};
use platbook_chaos_tests::wait;

use crate::service::{Alerts, TIMEOUT, client, home, run};

const BOUNCE: &str = "Content-Type: message/delivery-status\n\nReporting-MTA: dns; x\n\n\
                      Final-Recipient: rfc822; bob@example.com\nAction: failed\nStatus: 5.1.1\n";

fn assert_fails(dir: &Path, args: &str, message: &str) {
    let error = run(dir, args).unwrap_err();
    assert!(error.contains(message), "{args}: {error}");
}

fn assert_corrupt_copies_are_refused(dir: &Path, backup: &str) {
    for (text, message) in [
        (backup.replace("98103", "98104"), "checksum"),
        (backup[..backup.rfind("{\"checksum").unwrap()].to_string(), "truncated"),
        (backup.repeat(2), "extra data"),
        (backup.replace("backup\":", "backup\":9"), "upgrade"),
        (String::new(), "expected an uncompressed file"),
    ] {
        fs::write(dir.join("corrupt"), text).unwrap();
        assert_fails(dir, "restore --from corrupt --data empty", message);
        assert_eq!(fs::read_dir(dir.join("empty")).unwrap().count(), 0);
    }
}

#[test]
fn the_stored_sample_of_format_2_restores() {
    let dir = tempfile::tempdir().unwrap();
    let sample = &package_file("../../chaos-tests/system/tests/stored/alerts-2.tar.gz");
    let tar = std::process::Command::new("tar").args(["-xzf", sample]).current_dir(&dir).status();
    assert!(tar.unwrap().success());
    let output = run(dir.path(), "restore --from backup.ndjson --data new").unwrap();
    assert!(output.contains("searches: 1, accounts: 1, favourites: 1"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_restore_that_an_empty_database_suggests_fills_it() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let sample = &package_file("../../chaos-tests/system/tests/stored/alerts-2.tar.gz");
    let tar = std::process::Command::new("tar").args(["-xzf", sample]).current_dir(dir).status();
    assert!(tar.unwrap().success());
    let cluster = store(dir, 1).await.unwrap();
    let mut alerts = Alerts::on(&cluster, &dir.join("empty"), None, &[]).await;
    alerts.process.kill().unwrap();
    let log = fs::read_to_string(alerts.process.log()).unwrap();
    let restore = suggested(&log, "alerts restore").replace("BACKUP", "backup.ndjson");
    assert!(run(dir, &restore.replacen("alerts ", "", 1)).unwrap().contains("searches: 1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_searches_and_links_and_repeats_no_email() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let cluster = store(dir, 1).await.unwrap();
    let store = client(&cluster);
    let copies = format!("--backup-dir={}", dir.join("copies").display());
    let flags = [&copies, "--backup-interval=1", "--backup-keep=1"];
    let mut alerts = Alerts::start_on(super::BACKEND, &cluster, dir, &flags).await;
    alerts.subscribe("ada", "98103").await;
    alerts.subscribe("bob", "98103").await;
    alerts.call(None, "POST /v1/bounces", BOUNCE).await;
    alerts.status("PUT /v1/users/ada/account").await;
    alerts.status("PUT /v1/users/ada/favourites/last").await;
    alerts.call(None, "PUT /v1/users/ada/entries/notes/last", r#"{"text":"a\n\u0000\\"}"#).await;
    let mut before = Vec::new();
    for path in
        ["ada/entries/notes", "ada/searches", "bob/searches", "ada/favourites", "ada/account"]
    {
        before.push((path, alerts.get(&format!("/v1/users/{path}")).await));
    }
    let output = run(dir, &format!("backup --alerts http://{} --to copy", alerts.address));
    let counts = "(searches: 2, accounts: 1, favourites: 1, suppressions: 1, entries: 1)\n";
    assert_eq!(output.unwrap(), format!("wrote copy {counts}"));
    assert_eq!(fs::metadata(dir.join("copy")).unwrap().permissions().mode() & 0o777, 0o600);
    assert_corrupt_copies_are_refused(dir, &fs::read_to_string(dir.join("copy")).unwrap());
    assert!(run(dir, "restore --from copy --data other").unwrap().ends_with(counts));
    assert_fails(dir, "restore --from copy --data other", "already has user data");
    let target = match &alerts.postgres {
        Some(postgres) => format!("--database {}", postgres.url()),
        None => "--data alerts".to_string(),
    };
    assert_fails(dir, &format!("restore --from copy {target}"), "stop the service");

    store.put("before", home("98103", 1_000, "")).await.unwrap();
    let link = alerts.link(&alerts.wait_for(1).await[0]);
    let is_rotated = async || {
        let paths = fs::read_dir(dir.join("copies")).unwrap().map(|entry| entry.unwrap().path());
        let files: Vec<_> = paths.map(fs::read_to_string).collect();
        matches!(&files[..], [Ok(text)] if text.contains("favourite")).then_some(()).ok_or("no")
    };
    wait::until("only a current backup remains", TIMEOUT, is_rotated).await.unwrap();
    alerts.wait_for_metric("last_backup_timestamp_seconds", |time| time > 0.0).await;
    alerts.process.kill().unwrap();
    match &alerts.postgres {
        Some(postgres) => {
            postgres.tool("psql", &["-c", "DROP SCHEMA platbook_alerts CASCADE"]);
        }
        None => fs::remove_dir_all(dir.join("alerts")).unwrap(),
    }
    let start =
        format!("{target} --listen {} --router http://{}", alerts.address, cluster.router_address);
    let error = run(dir, &format!("{start} {copies}")).unwrap_err();
    let restore = suggested(&error, "alerts restore --from").replacen("alerts ", "", 1);

    assert!(run(dir, &format!("{restore} {target}")).unwrap().ends_with(counts));
    alerts.process.start_again().unwrap();
    alerts.ready().await;
    for (path, mut expected) in before {
        let mut found = alerts.get(&format!("/v1/users/{path}")).await;
        if path == "ada/account" {
            assert_ne!(found["generation"].take(), expected["generation"].take());
        }
        assert_eq!(found, expected);
    }
    store.put("after", home("98103", 1_000, "")).await.unwrap();
    alerts.expect_events("ada", "after:new").await;
    assert_eq!(alerts.status(&format!("POST {link}")).await, 200);
    assert_eq!(alerts.get("/v1/users/ada/searches/home").await["ended"], true);
}
