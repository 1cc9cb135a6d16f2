//! What the service stores for a console with members.

use std::fs;
use std::path::Path;

use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::{Cluster, http};
use serde_json::{Value, json};

use crate::service::{Alerts, client, database, home, listing_ids, run};

async fn put(alerts: &Alerts, path: &str, body: Value) -> u16 {
    let mut connection = http::Connection::to(&alerts.address);
    connection.put(path, &[], body.to_string()).await.expect("a response").status
}

async fn replace(alerts: &Alerts, roster: &Value) -> u16 {
    let version = alerts.get("/v1/roster").await["version"].take();
    put(alerts, "/v1/roster", json!({"replaces": version, "text": roster.to_string()})).await
}

/// Restores a backup into a new database, and starts a service on it.
async fn restore(cluster: &Cluster, dir: &Path, flags: &str) -> Alerts {
    let postgres = database(super::BACKEND).await;
    let url = postgres.as_ref().map(|postgres| postgres.url());
    let target = match &url {
        Some(url) => format!("--database {url}"),
        None => "--data restored/alerts".to_string(),
    };
    run(dir, &format!("restore {flags} {target}")).unwrap();
    let mut restored = Alerts::on(cluster, &dir.join("restored"), url.as_deref(), &[]).await;
    restored.postgres = postgres;
    restored
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_changes_of_the_roster_wins_and_a_backup_restores_it() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let alerts = Alerts::start_on(super::BACKEND, &cluster, dir.path(), &[]).await;
    let mut roster = alerts.get("/v1/roster").await;
    assert_eq!(roster, json!({"version": "", "text": ""}));
    // The second round is longer than any other entry can be.
    for length in [1, 5_000] {
        let change = |text: &str| {
            let body = json!({"replaces": roster["version"], "text": text.repeat(length)});
            put(&alerts, "/v1/roster", body)
        };
        let winner = match tokio::join!(change("a"), change("b")) {
            (200, 412) => "a",
            (412, 200) => "b",
            statuses => panic!("{statuses:?}"),
        };
        roster = alerts.get("/v1/roster").await;
        assert_eq!(roster["text"], winner.repeat(length));
    }
    assert_eq!(alerts.status("DELETE /v1/users/platbook%3Amembers").await, 404);
    assert_eq!(put(&alerts, "/v1/users/a/entries/roster/roster", json!({})).await, 400);

    for (user, email) in [("a", Some("Ada@Example.com")), ("b", Some("b@x.org")), ("c", None)] {
        let path = format!("/v1/users/{user}/account");
        assert_eq!(put(&alerts, &path, json!({"email": email})).await, 200);
    }
    assert_eq!(alerts.get("/v1/accounts").await["accounts"][2]["user"], "c");
    let found = &alerts.get("/v1/accounts?email=ada@example.COM").await["accounts"];
    assert_eq!((&found[0]["user"], &found[1]), (&json!("a"), &Value::Null));

    run(dir.path(), &format!("backup --alerts http://{} --to copy", alerts.address)).unwrap();
    drop(alerts);
    let restored = restore(&cluster, dir.path(), "--from copy").await;
    assert_eq!(restored.get("/v1/roster").await, roster);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_member_gets_no_queued_email_and_keeps_the_search() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let alerts = Alerts::start_on(super::BACKEND, &cluster, dir.path(), &[]).await;
    let admitting = |rules: &[&str]| json!({"admission": {"rules": rules}});
    assert_eq!(replace(&alerts, &admitting(&["@example.com"])).await, 200);
    for user in ["ada", "bob"] {
        let account = json!({"email": format!("{user}@example.com")});
        assert_eq!(put(&alerts, &format!("/v1/users/{user}/account"), account).await, 200);
        alerts.subscribe(user, "98103").await;
    }
    alerts.relay.set_reply("MAIL", "451 try again later");
    client(&cluster).put("queued", home("98103", 1_000, "")).await.unwrap();
    alerts.wait_for_metric("delayed_total", |count| count >= 2.0).await;
    assert_eq!(replace(&alerts, &admitting(&["ada@example.com"])).await, 200);
    alerts.wait_for_metric("cancelled_total", |count| count == 1.0).await;
    alerts.relay.set_reply("MAIL", "");
    let mails = alerts.wait_for_logged(1).await;
    assert!(mails.len() == 1 && listing_ids(&mails[0]) == ["queued"], "{mails:?}");

    assert_eq!(replace(&alerts, &admitting(&["@example.com"])).await, 200);
    client(&cluster).put("later", home("98103", 2_000, "").replace("Main", "Elm")).await.unwrap();
    alerts.expect_events("bob", "later:new").await;

    // Signing out ends one session, and may be repeated.
    for _ in 0..2 {
        let request = "DELETE /v1/users/bob/sessions/a%2Fb?expires=9000000000000";
        assert_eq!(alerts.status(request).await, 204);
    }
    for (query, status) in [("bob/account?session=a%2Fb", 404), ("bob/account?session=c", 200)] {
        assert_eq!(alerts.status(&format!("GET /v1/users/{query}")).await, status);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_revives_nothing_that_was_withdrawn_after_its_backup() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let cluster = store(dir, 1).await.unwrap();
    let flags = [&format!("--backup-dir={}", dir.join("copies").display())[..], "--confirm"];
    let alerts = Alerts::start_on(super::BACKEND, &cluster, dir, &flags).await;
    alerts.subscribe("unsubscribed", "98103").await;
    let link = alerts.link(&alerts.wait_for(1).await[0]).replace("/c/", "/u/");
    for user in ["ada", "erased", "paused", "deleted"] {
        alerts.subscribe(user, "98103").await;
        alerts.status(&format!("PUT /v1/users/{user}/account")).await;
        alerts.status(&format!("PUT /v1/users/{user}/entries/visits/link-1")).await;
    }
    let member = json!({"role": "member"});
    let mut roster = json!({
        "members": {"a@x": member, "b@x": member}, "removed": [],
        "keys": {"kept": {}, "revoked": {}}, "setup_link": null,
    });
    assert_eq!(replace(&alerts, &roster).await, 200);
    run(dir, &format!("backup --alerts http://{} --to copy", alerts.address)).unwrap();

    // While the record cannot be written, changes hold, but withdrawals are not reported as done.
    fs::write(dir.join("copies/withdrawals"), "").unwrap();
    roster["setup_link"] = json!({});
    assert_eq!(replace(&alerts, &roster).await, 200);
    roster = json!({
        "members": {"a@x": member}, "removed": ["b@x"], "keys": {"kept": {}}, "setup_link": null,
    });
    assert_eq!(replace(&alerts, &roster).await, 504);
    assert_eq!(alerts.status(&format!("POST {link}")).await, 504);
    let (status, body) = alerts.call(None, "DELETE /v1/users/erased", "").await;
    assert!(status == 504 && body.contains("has not reached the backup"), "{body}");
    assert_eq!(alerts.status("GET /v1/users/erased/account").await, 404);
    fs::remove_file(dir.join("copies/withdrawals")).unwrap();

    assert_eq!(replace(&alerts, &roster).await, 200);
    assert_eq!(alerts.status(&format!("POST {link}")).await, 200);
    for path in ["erased", "deleted/searches/home", "deleted/entries/visits/link-1"] {
        assert_eq!(alerts.status(&format!("DELETE /v1/users/{path}")).await, 204);
    }
    let paused = json!({"email": "paused@example.com", "zip": "98103", "paused": true});
    assert_eq!(alerts.save("paused/searches/home", &paused).await.0, 200);
    drop(alerts);

    let error = run(dir, "restore --from copy --backup-dir unmounted").unwrap_err();
    assert!(error.contains("cannot read the withdrawals"), "{error}");
    let restored = restore(&cluster, dir, "--from copy --backup-dir copies").await;
    let text = restored.get("/v1/roster").await["text"].take();
    assert_eq!(serde_json::from_str::<Value>(text.as_str().unwrap()).unwrap(), roster);
    for (path, pointer, expected) in [
        ("ada/searches", "/searches/0/ended", Some(json!(false))),
        ("ada/entries/visits", "/entries/0/id", Some(json!("link-1"))),
        ("unsubscribed/searches", "/searches/0/ended", Some(json!(true))),
        ("paused/searches", "/searches/0/paused", Some(json!(true))),
        ("deleted/account", "/user", Some(json!("deleted"))),
        ("deleted/searches", "/searches/0", None),
        ("deleted/entries/visits", "/entries/0", None),
        ("erased/searches", "/searches/0", None),
        ("erased/entries/visits", "/entries/0", None),
    ] {
        let found = restored.get(&format!("/v1/users/{path}")).await;
        assert_eq!(found.pointer(pointer), expected.as_ref(), "{path}");
    }
    assert_eq!(restored.status("GET /v1/users/erased/account").await, 404);
}
