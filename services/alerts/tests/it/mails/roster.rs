//! What the service stores for a console with members.

use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::http;
use serde_json::{Value, json};

use crate::service::{Alerts, database, run};

async fn put(alerts: &Alerts, path: &str, body: Value) -> u16 {
    let mut connection = http::Connection::to(&alerts.address);
    connection.put(path, &[], body.to_string()).await.expect("a response").status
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
    let postgres = database(super::BACKEND).await;
    let url = postgres.as_ref().map(|postgres| postgres.url());
    let target = match &url {
        Some(url) => format!("--database {url}"),
        None => "--data restored/alerts".to_string(),
    };
    run(dir.path(), &format!("restore --from copy {target}")).unwrap();
    let restored = Alerts::on(&cluster, &dir.path().join("restored"), url.as_deref(), &[]).await;
    assert_eq!(restored.get("/v1/roster").await, roster);
}
