//! Email content, confirmation and unsubscribe links, and unusual input.

use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::http;
use serde_json::{Value, json};

use crate::service::{Alerts, TIMEOUT, client, home};

fn subject(mail: &Value) -> &str {
    mail["headers"]["subject"].as_str().expect("a subject")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_email_describes_the_change_and_its_link_unsubscribes() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = store(dir.path(), 1).await.unwrap();
    let store = client(&cluster);
    store.put("old", home("98103", 450_000, "existing")).await.unwrap();
    let alerts = Alerts::start_on(super::BACKEND, &cluster, dir.path(), &[]).await;
    let search =
        json!({"email": "ada@example.com", "zip": ["98103", "98115"], "max_price": 500_000});
    let name = "ada/searches/Caf%C3%A9%20%3Cb%3E%20%22near%22";
    let (status, saved) = alerts.save(name, &search).await;
    assert_eq!((status, &saved["name"]), (200, &json!("Café <b> \"near\"")));

    let remarks = "<script>alert(1)</script>";
    store.put("a/1", home("98103", 480_000, remarks)).await.unwrap();
    store.put("expensive", home("98103", 900_000, "")).await.unwrap();
    store.put("far", home("98004", 400_000, "")).await.unwrap();
    let mails = alerts.wait_for(1).await;
    let first = &mails[0];
    assert_eq!(subject(first), "New: $480,000, 12 Main, Seattle, WA 98103");
    assert_eq!(first["defects"], json!([]));
    let html = first["html"].as_str().expect("HTML");
    assert!(html.contains("homes.example.com&#x2f;a%2F1") && !html.contains("<b>"), "{html}");
    let text = first["text"].as_str().unwrap();
    assert!(text.contains("Café <b> \"near\"") && text.contains("3 beds"), "{text}");

    // Only the price cut causes a notification, not the edit or the move.
    store.put("a/1", home("98103", 480_000, "corrected")).await.unwrap();
    store.put("old", home("98115", 450_000, "moved")).await.unwrap();
    store.put("a/1", home("98103", 470_000, "corrected")).await.unwrap();
    let mails = alerts.wait_for_logged(2).await;
    assert_eq!(subject(&mails[1]), "Price cut: $470,000, 12 Main, Seattle, WA 98103");
    let log = alerts.get("/v1/users/ada/mails").await;
    let because = &log["mails"][0]["listings"][0]["because"];
    assert_eq!((&because["kind"], &because["price_before"]), (&json!("price"), &json!(480_000)));

    // One POST unsubscribes (RFC 8058). Opening the page does not.
    let link = first["headers"]["list-unsubscribe"].as_str().expect("a link");
    let path = link.trim_matches(['<', '>']).split(&alerts.address).nth(1).expect("a path");
    let page = http::get(&alerts.address, path, &[]).await.unwrap();
    assert!(page.text().contains("Café &lt;b&gt;"), "{}", page.text());
    assert_eq!(alerts.get("/v1/users/ada/searches").await["searches"][0]["ended"], false);
    let ended = http::post(&alerts.address, path, &[], "List-Unsubscribe=One-Click").await;
    assert_eq!(ended.unwrap().status, 200);
    store.put("late", home("98103", 1_000, "")).await.unwrap();
    // A new search can match a change that is still in transit, so this one excludes `late`.
    let again = json!({"email": "ada@example.com", "zip": "98103", "min_price": 2_000});
    assert_eq!(alerts.save("ada/searches/second", &again).await.0, 200);
    store.put("later", home("98103", 2_000, "")).await.unwrap();
    let mails = alerts.wait_for(3).await;
    assert_eq!(mails.len(), 3);
    assert!(subject(&mails[2]).contains("$2,000"), "{}", subject(&mails[2]));
}

#[tokio::test(flavor = "multi_thread")]
async fn addresses_are_confirmed_and_unknown_recipients_are_suppressed() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = store(dir.path(), 1).await.unwrap();
    let store = client(&cluster);
    let alerts = Alerts::start_on(super::BACKEND, &cluster, dir.path(), &["--confirm"]).await;
    for name in ["ada", "gone"] {
        let search = json!({"email": format!("{name}@example.com"), "zip": "98103"});
        let (status, saved) = alerts.save(&format!("{name}/searches/home"), &search).await;
        assert_eq!((status, &saved["confirmed"]), (200, &json!(false)));
    }
    let mails = alerts.wait_for(1).await;
    let text = mails[0]["text"].as_str().unwrap();
    let path = text.split(&alerts.address).nth(1).and_then(|rest| rest.split_whitespace().next());
    let path = path.expect("a link");
    let response = http::post(&alerts.address, path, &[], "").await.unwrap();
    assert_eq!(response.status, 200);
    store.put("a", home("98103", 2_000, "")).await.unwrap();
    let mails = alerts.wait_for_logged(2).await;
    assert!(subject(&mails[1]).contains("$2,000"), "{}", subject(&mails[1]));
    let gone = alerts.get("/v1/users/gone/searches/home").await;
    assert!(
        gone["undeliverable"].as_str().is_some_and(|why| why.contains("no such user")),
        "{gone}"
    );
    let report = "Content-Type: message/delivery-status\n\nReporting-MTA: dns; x\n\n\
                  Final-Recipient: rfc822; ada@example.com\nAction: failed\nStatus: 5.1.1\n";
    let response = http::post(&alerts.address, "/v1/bounces", &[], report).await.unwrap();
    assert_eq!(response.json(), json!({"unreachable": ["ada@example.com"]}));

    let preview = json!({"zip": "98103", "max_price": 1_500}).to_string();
    let response = http::post(&alerts.address, "/v1/searches/preview", &[], preview).await;
    assert_eq!(response.unwrap().json()["total"], 0, "the listing has no listing date");
    let mut connection = http::Connection::to(&alerts.address);
    let response = connection.delete("/v1/users/ada", &[]).await.unwrap();
    assert_eq!(response.status, 204);
    assert_eq!(alerts.get("/v1/users/ada/mails").await, json!({"mails": []}));
    assert_eq!(alerts.get("/v1/users/ada/searches").await, json!({"searches": []}));
}

#[tokio::test(flavor = "multi_thread")]
async fn unusual_input_finds_nothing_and_ses_notifications_suppress() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = store(dir.path(), 1).await.unwrap();
    let alerts = Alerts::start_on(
        super::BACKEND,
        &cluster,
        dir.path(),
        &["--bounce-secret=0123456789abcdef"],
    )
    .await;
    alerts.subscribe("o'neil", "98103").await;
    for (request, status) in [
        ("GET /v1/users/%00/searches", 200),
        ("GET /v1/users/%00/mails", 200),
        ("GET /v1/users/%00/favourites", 200),
        ("GET /v1/users/%00/account", 404),
        ("DELETE /v1/users/%25", 204),
        ("DELETE /v1/users/%00", 204),
        ("DELETE /v1/users/%00/sessions", 204),
        ("DELETE /v1/users/o'neil/searches/%00", 404),
        ("DELETE /v1/users/o'neil/favourites/%00", 204),
        ("DELETE /v1/suppressions/%00", 204),
        ("POST /u/%00", 200),
        ("POST /b/0123456789abcdeF", 404),
    ] {
        assert_eq!(alerts.status(request).await, status, "{request}");
    }
    assert_eq!(alerts.post("/v1/sign-ins", json!({"token": "\0"})).await.0, 404);

    let recipients = json!([
        {"emailAddress": "o'neil@example.com", "status": "5.1.1", "diagnosticCode": "550 \0"},
        {"emailAddress": "o'neil@example.com", "status": "5.1.1"},
        {"emailAddress": format!("{}@example.com", "a".repeat(9_000))},
    ]);
    let bounce = json!({"bounceType": "Permanent", "bouncedRecipients": recipients});
    let event = json!({"notificationType": "Bounce", "bounce": bounce});
    let envelope = json!({"Type": "Notification", "Message": event.to_string()});
    assert_eq!(alerts.post("/b/0123456789abcdef", envelope).await.0, 200);
    let search = alerts.get("/v1/users/o'neil/searches/home").await;
    assert_eq!(search["undeliverable"], "SES bounce: 5.1.1");
    for (reason, lifted) in [("%25", 0), ("SES%20bounce", 1)] {
        let request = format!("DELETE /v1/suppressions?reason={reason}");
        assert_eq!(alerts.call(None, &request, "").await.1, json!({"lifted": lifted}).to_string());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn matches_beyond_the_limit_of_a_search_are_counted() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = store(dir.path(), 1).await.unwrap();
    let mut alerts = Alerts::start_on(super::BACKEND, &cluster, dir.path(), &[]).await;
    alerts.subscribe("ada", "98103").await;
    // The changes accumulate while the service is stopped, so they are evaluated together.
    alerts.process.terminate(TIMEOUT).await.unwrap();
    let line = |id| format!("{{\"ListingKey\":\"{id}\",\"PostalCode\":\"98103\",\"Price\":5}}\n");
    let body: String = (0..2_100).map(line).collect();
    assert_eq!(
        http::post(&cluster.router_address, "/v1/listings", &[], body).await.unwrap().status,
        200
    );
    alerts.process.start_again().unwrap();
    let count = |mail: &Value| subject(mail).split(' ').next().unwrap().parse::<u32>().unwrap_or(1);
    let mut mails = alerts.wait_for(1).await;
    // Matches that exceed the limit while an email is being drafted are counted in the next one.
    assert_eq!(
        http::post(&cluster.router_address, "/v1/listings", &[], line(2_100)).await.unwrap().status,
        200
    );
    while mails.iter().map(count).sum::<u32>() < 2_101 {
        mails = alerts.wait_for(mails.len() + 1).await;
    }
    assert_eq!(mails.iter().map(count).sum::<u32>(), 2_101);
}
