//! Sign-in links, favourites and account deletion.

use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::http;
use serde_json::{Value, json};

use crate::service::Alerts;

const URL: &str = "https://homes.example.com/sign-in#{token}";

async fn issue(alerts: &Alerts, email: &str, send: bool) -> (u16, Value) {
    let request = json!({"email": email, "url": URL, "next": "/saved", "send": send});
    alerts.post("/v1/sign-in-links", request).await
}

async fn sign_in(alerts: &Alerts, token: &Value) -> (u16, Value) {
    alerts.post("/v1/sign-ins", json!({"token": token})).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_signs_in_once_and_deletion_erases_the_account() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let mut alerts = Alerts::start_on(super::BACKEND, &cluster, dir.path(), &["--confirm"]).await;
    let (status, link) = issue(&alerts, "Ada@Example.com", true).await;
    assert_eq!((status, &link["token"]), (202, &Value::Null));
    let mail = alerts.wait_for(1).await.remove(0);
    let text = mail["text"].as_str().unwrap().split_once('#').unwrap().1;
    let token = text.split_whitespace().next().unwrap();
    alerts.process.kill().unwrap();
    let stored = match &alerts.postgres {
        Some(postgres) => postgres.tool("pg_dump", &[]).into_bytes(),
        None => std::fs::read(dir.path().join("alerts/alerts.redb")).unwrap(),
    };
    let stored = String::from_utf8_lossy(&stored).into_owned() + alerts.log().as_str();
    assert!(stored.contains("ada@example.com") && !stored.contains(&token[33..]));
    alerts.process.start_again().unwrap();
    alerts.ready().await;

    let token = json!(token);
    let mut results: [_; 2] =
        tokio::join!(sign_in(&alerts, &token), sign_in(&alerts, &token)).into();
    results.sort_by_key(|(status, _)| *status);
    let [(200, account), (404, _)] = &results else { panic!("{results:?}") };
    assert_eq!([&account["email"], &account["next"]], ["ada@example.com", "/saved"]);
    let user = format!("/v1/users/{}", account["user"].as_str().unwrap());

    let mut connection = http::Connection::to(&alerts.address);
    for (name, to, status, confirmed) in
        [("a", "ada", 200, Some(true)), ("a", "bob", 412, None), ("b", "bob", 200, Some(false))]
    {
        let search = json!({"email": format!("{to}@example.com"), "city": "Kent"}).to_string();
        let path = format!("{user}/searches/{name}");
        let response = connection.put(&path, &[("if-none-match", "*")], search).await.unwrap();
        assert_eq!((response.status, response.json()["confirmed"].as_bool()), (status, confirmed));
    }
    assert_eq!(alerts.get(&format!("{user}/searches/a")).await["email"], "ada@example.com");
    for (method, id) in [("PUT", "a%2F1"), ("PUT", "a%2F1"), ("PUT", "b"), ("DELETE", "b")] {
        assert_eq!(alerts.status(&format!("{method} {user}/favourites/{id}")).await, 204);
    }
    assert_eq!(alerts.status(&format!("PUT {user}x/favourites/other")).await, 204);
    let found = &alerts.get(&format!("{user}/favourites")).await["favourites"];
    assert_eq!((&found[0]["id"], &found[1]), (&json!("a/1"), &Value::Null));
    assert_eq!(alerts.status(&format!("DELETE {user}/sessions")).await, 204);
    let revoked = alerts.get(&format!("{user}/account")).await;
    assert_ne!(revoked["generation"], account["generation"]);

    let (_, unused) = issue(&alerts, "ada@example.com", false).await;
    assert_eq!(alerts.status(&format!("DELETE {user}")).await, 204);
    assert_eq!(alerts.status(&format!("GET {user}/account")).await, 404);
    assert_eq!(sign_in(&alerts, &unused["token"]).await.0, 404);
    for list in ["searches", "favourites", "mails"] {
        assert_eq!(alerts.get(&format!("{user}/{list}")).await[list], json!([]));
    }
    assert_eq!(alerts.get(&format!("{user}x/favourites")).await["favourites"][0]["id"], "other");
    let (_, link) = issue(&alerts, "ada@example.com", false).await;
    let (_, again) = sign_in(&alerts, &link["token"]).await;
    assert_eq!(again["user"], account["user"]);
    assert_ne!(again["generation"], revoked["generation"]);

    alerts.relay.process.kill().unwrap();
    for status in [503, 503, 503, 503, 503, 429] {
        assert_eq!(issue(&alerts, "eve@example.com", true).await.0, status);
    }
}
