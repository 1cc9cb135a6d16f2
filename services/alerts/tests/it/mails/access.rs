//! Saved searches are private to their user, and respect ZIP limits.
//!
//! The service runs without `--auth`: tokens are enforced, and requests without one act as a back
//! end.

use std::path::Path;

use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::{Cluster, http, wait};
use serde_json::json;

use crate::service::{Alerts, TIMEOUT, certs, client, home, listing_ids};

const LIMIT: &str = "[issuers.platbook.subjects.limited]\nzips = [\"981\"]\n";

/// Starts a service that limits the subject `limited` to the ZIPs 981xx.
async fn start(dir: &Path, flags: &[&str]) -> (Cluster, Alerts) {
    let cluster = store(dir, 1).await.unwrap();
    certs(dir, "init ca");
    certs(dir, "issue client alerts --ca ca --out tls");
    let tls = dir.join("tls").display().to_string();
    let access = dir.join("access.toml").display().to_string();
    std::fs::write(&access, LIMIT).unwrap();
    let flags = [&["--tls", &tls, "--access", &access], flags].concat();
    let alerts = Alerts::start(&cluster, dir, &flags).await;
    (cluster, alerts)
}

fn token(dir: &Path, subject: &str, allow: &str) -> String {
    certs(dir, &format!("token {subject} --ca ca --allow {allow}"))
}

/// Replaces the access file, and waits until a preview outside 981xx with `token` has `status`.
async fn set_access(alerts: &Alerts, dir: &Path, text: &str, token: &str, status: u16) {
    std::fs::write(dir.join("access.toml"), text).unwrap();
    let bearer = format!("Bearer {token}");
    let headers = [("authorization", &bearer[..])];
    let check = async || {
        // The reload aborts a request that is under way.
        let body = r#"{"zip": "10001"}"#.to_string();
        let response = http::post(&alerts.address, "/v1/searches/preview", &headers, body).await;
        let found = response.map_err(|error| error.to_string())?.status;
        if found == status { Ok(()) } else { Err(found.to_string()) }
    };
    wait::until("the access file is reloaded", TIMEOUT, check).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_owner_and_back_ends_can_access_an_account() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, alerts) = start(dir.path(), &[]).await;
    let search = json!({"email": "ada@example.com", "zip": "98103"}).to_string();
    for (subject, allow, acts_for_ada, is_back_end) in [
        ("ada", "account", true, false),
        ("site", "write", false, false),
        ("site", "users", true, true),
        ("limited", "users", false, false),
        ("ada", "read", false, false),
        ("bob", "read,follow,account", false, false),
        ("limited", "read,write,account", false, false),
    ] {
        let token = token(dir.path(), subject, allow);
        for (request, success, is_allowed) in [
            ("PUT /v1/users/ada/searches/home", 200, acts_for_ada),
            ("GET /v1/users/ada/searches/home", 200, acts_for_ada),
            ("GET /v1/users/%61da/searches", 200, acts_for_ada),
            ("GET /v1/users/ada/mails", 200, acts_for_ada),
            ("DELETE /v1/users/ada/searches/home", 204, acts_for_ada),
            ("DELETE /v1/users/ada", 204, acts_for_ada),
            ("GET /v1/users/ada%2Fother/searches", 200, is_back_end),
            ("DELETE /v1/users/ada/sessions/one?expires=1", 204, is_back_end),
            ("POST /v1/bounces", 200, is_back_end),
            ("GET /v1/suppressions", 200, is_back_end),
            ("DELETE /v1/suppressions?reason=x", 200, is_back_end),
            ("DELETE /v1/suppressions/ada@example.com", 204, is_back_end),
        ] {
            let (status, body) = alerts.call(Some(&token), request, &search).await;
            let expected = if is_allowed { success } else { 403 };
            assert_eq!(status, expected, "{subject} with {allow}: {request}: {body}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_zip_limit_applies_to_searches_previews_and_the_delivery_log() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, alerts) = start(dir.path(), &[]).await;
    let token = token(dir.path(), "limited", "browse,account");
    let save = "PUT /v1/users/limited/searches/home";
    let log = async || alerts.call(Some(&token), "GET /v1/users/limited/mails", "").await.1;
    for mut search in [json!({"zip": ["98103", "10001"]}), json!({"bounds": "40,-75,41,-73"})] {
        search["email"] = "limited@example.com".into();
        for request in [save, "POST /v1/searches/preview"] {
            assert_eq!(alerts.call(Some(&token), request, &search.to_string()).await.0, 403);
        }
    }
    let inside = r#"{"zip": "98103"}"#;
    assert_eq!(alerts.call(Some(&token), "POST /v1/searches/preview", inside).await.0, 200);
    set_access(&alerts, dir.path(), "", &token, 200).await;
    alerts.subscribe("limited", "10001").await;
    client(&cluster).put("outside", home("10001", 1_000, "")).await.unwrap();
    alerts.wait_for_logged(1).await;
    assert!(alerts.get("/v1/users/limited/mails").await.to_string().contains("outside"));
    set_access(&alerts, dir.path(), LIMIT, &token, 403).await;
    assert_eq!(log().await, r#"{"mails":[]}"#);

    let search = json!({"email": "limited@example.com", "zip": "98103"}).to_string();
    assert_eq!(alerts.call(Some(&token), save, &search).await.0, 200);
    // The store reads this postal code as 98103, so the listing is inside the limit.
    client(&cluster).put("inside", home("98103 1234", 1_000, "")).await.unwrap();
    assert_eq!(listing_ids(&alerts.wait_for_logged(2).await[1]), ["inside"]);
    let entries = log().await;
    assert!(entries.contains("inside") && !entries.contains("outside"), "{entries}");

    // Searches that were saved before a limit or a revocation send nothing outside it.
    let search = json!({"email": "limited@example.com", "zip": ["98103", "10001"]});
    assert_eq!(alerts.save("limited/searches/home", &search).await.0, 200);
    client(&cluster).put("far", home("10001", 2_000, "").replace("Main", "Oak")).await.unwrap();
    client(&cluster).put("near", home("98103", 2_000, "").replace("Main", "Elm")).await.unwrap();
    assert_eq!(listing_ids(&alerts.wait_for_logged(3).await[2]), ["near"]);
    set_access(&alerts, dir.path(), "revoked.subjects = [\"limited\"]", &token, 401).await;
    let cancelled = alerts.metric("cancelled_total").await;
    client(&cluster).put("late", home("98103", 3_000, "").replace("Main", "Ash")).await.unwrap();
    alerts.wait_for_metric("cancelled_total", |count| count > cancelled).await;
    assert_eq!(alerts.relay.count(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_cannot_confirm_the_address_of_someone_else() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, alerts) = start(dir.path(), &["--confirm"]).await;
    alerts.subscribe("ada", "98103").await;
    let own_link = alerts.link(&alerts.wait_for(1).await[0]);
    let search = json!({"email": "bob@example.com", "zip": "98103"});
    assert_eq!(alerts.save("ada/searches/home", &search).await.0, 200);
    let other_link = alerts.link(&alerts.wait_for_logged(2).await[1]);

    alerts.call(None, &format!("POST {own_link}"), "").await;
    assert_eq!(alerts.get("/v1/users/ada/searches/home").await["confirmed"], false);
    let token = token(dir.path(), "ada", "account");
    let (_, log) = alerts.call(Some(&token), "GET /v1/users/ada/mails", "").await;
    assert!(log.contains("bob@example.com") && !log.contains(&other_link), "{log}");
}
