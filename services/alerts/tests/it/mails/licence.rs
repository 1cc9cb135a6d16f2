//! What an email may show, and what happens to one that waits while its listings or search change.

use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::{Cluster, http};
use serde_json::{Value, json};

use crate::service::{Alerts, client, listing_ids};

/// Each of these users has a search in a ZIP of their own, and a listing with the same name.
const USERS: [&str; 11] = [
    "control",
    "hidden",
    "deleted",
    "address",
    "several",
    "paused",
    "moved",
    "removed",
    "erased",
    "bounced",
    OVERLAPPING,
];
/// This user's listing also matches the searches that [`save_overlapping`] adds.
const OVERLAPPING: &str = "overlapping";

fn zip(user: &str) -> String {
    (60_001 + USERS.iter().position(|known| *known == user).unwrap()).to_string()
}

fn extend(mut object: Value, more: Value) -> Value {
    object.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    object
}

fn home(user: &str, id: &str, more: Value) -> Value {
    let home = json!({
        "ListingKey": id, "PostalCode": zip(user), "ListPrice": 500_000, "StandardStatus": "Active",
        "UnparsedAddress": format!("1 {id} Street"), "ParcelNumber": format!("45-{id}"),
        "LivingArea": 900, "ListOfficeName": "Sample Realty", "AttributionContact": "555-0100",
        "Media": [{"MediaURL": "https://img.example/front.jpg"}],
    });
    extend(home, more)
}

fn hidden(user: &str, id: &str) -> Value {
    home(user, id, json!({"InternetEntireListingDisplayYN": false}))
}

async fn write(cluster: &Cluster, listings: &[Value]) {
    let body: String = listings.iter().map(|listing| format!("{listing}\n")).collect();
    let response = http::post(&cluster.router_address, "/v1/listings", &[], body).await.unwrap();
    assert_eq!(response.json()["applied"], listings.len());
}

async fn save(alerts: &Alerts, user: &str, more: Value) {
    let search = extend(json!({"email": format!("{user}@example.com"), "zip": zip(user)}), more);
    assert_eq!(alerts.save(&format!("{user}/searches/home"), &search).await.0, 200);
}

async fn save_overlapping(alerts: &Alerts, name: &str, paused: bool) {
    let email = format!("{OVERLAPPING}@example.com");
    let search = json!({"email": email, "zip": zip(OVERLAPPING), "paused": paused});
    assert_eq!(alerts.save(&format!("{OVERLAPPING}/searches/{name}"), &search).await.0, 200);
}

/// Waits until the outbox is empty, and returns the emails and the sorted listings in them.
async fn drain(alerts: &Alerts) -> (Vec<Value>, Vec<String>) {
    alerts.wait_for_metric("outbox", |queued| queued == 0.0).await;
    let mails = alerts.relay.mails();
    let mut ids: Vec<String> = mails.iter().flat_map(listing_ids).collect();
    ids.sort();
    (mails, ids)
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_relay_outage_emails_show_only_what_is_still_permitted() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let flags = ["--disclaimer=Deemed reliable"];
    let alerts = Alerts::start_on(super::BACKEND, &cluster, dir.path(), &flags).await;
    alerts.relay.set_reply("MAIL", "451 try again later");
    let mut listings = vec![home("several", "other", json!({}))];
    for user in USERS {
        save(&alerts, user, json!({})).await;
        listings.push(home(user, user, json!({})));
    }
    for name in ["paused", "third", "fourth"] {
        save_overlapping(&alerts, name, false).await;
    }
    write(&cluster, &listings).await;
    alerts.wait_for_metric("outbox", |queued| queued >= (USERS.len() + 3) as f64).await;

    let withheld = home("address", "address", json!({"InternetAddressDisplayYN": false}));
    write(&cluster, &[hidden("hidden", "hidden"), hidden("several", "several"), withheld]).await;
    client(&cluster).delete("deleted").await.unwrap();
    save(&alerts, "paused", json!({"paused": true})).await;
    save(&alerts, "paused", json!({})).await;
    save(&alerts, "moved", json!({"email": "new@example.com"})).await;
    assert_eq!(alerts.status("DELETE /v1/users/removed/searches/home").await, 204);
    assert_eq!(alerts.status("DELETE /v1/users/erased").await, 204);
    assert_eq!(alerts.status("DELETE /v1/users/overlapping/searches/home").await, 204);
    save_overlapping(&alerts, "paused", true).await;
    let report = "Content-Type: message/delivery-status\n\nAction: failed\nStatus: 5.1.1\n\
                  Final-Recipient: rfc822; bounced@example.com\n";
    assert_eq!(alerts.call(None, "POST /v1/bounces", report).await.0, 200);
    alerts.end_outage().await;

    let (mails, ids) = drain(&alerts).await;
    assert_eq!(ids, ["address", "control", "other", OVERLAPPING]);
    // One of the two remaining searches has sent the change, and names the other.
    let text = alerts.expect_events(OVERLAPPING, "overlapping:new").await;
    let named = ["home", "paused", "third", "fourth"].map(|it| text.contains(&format!("\"{it}\"")));
    assert_eq!(named, [false, false, true, true], "{text}");
    for part in mails.iter().flat_map(|mail| [&mail["text"], &mail["html"]]) {
        let part = part.as_str().unwrap();
        assert!(part.contains("Listed by Sample Realty · 555-0100"), "{part}");
        assert!(part.contains("Deemed reliable") && !part.contains("img.example"), "{part}");
    }
    let mut shown = json!(mails).to_string();
    for user in USERS {
        shown += &alerts.get(&format!("/v1/users/{user}/mails")).await.to_string();
    }
    assert!(shown.contains("1 other Street"), "{shown}");
    for id in ["hidden", "deleted", "address", "several"] {
        assert!(!shown.contains(&format!("1 {id} Street")), "{id} in {shown}");
    }

    // The home was never shown, so another listing of it is still news.
    write(&cluster, &[home("deleted", "deleted", json!({"ListingKey": "relisted"}))]).await;
    alerts.expect_events("deleted", "relisted:new").await;

    // The log follows the choices that sellers make after an email.
    let withheld = home("several", "other", json!({"InternetAddressDisplayYN": false}));
    write(&cluster, &[hidden("control", "control"), withheld]).await;
    client(&cluster).delete("relisted").await.unwrap();
    for (user, listed) in [("control", 0), ("several", 1), ("deleted", 0)] {
        let entry = alerts.get(&format!("/v1/users/{user}/mails")).await["mails"][0].take();
        assert!(entry["withheld"] == true && !entry.to_string().contains("Street"), "{entry}");
        assert_eq!(entry["listings"].as_array().unwrap().len(), listed, "{entry}");
    }
    let text = alerts.expect_events("address", "address:new").await;
    assert!(text.contains("Sample Realty"), "it was sent without the address: {text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_email_is_checked_after_a_stall_and_waits_for_an_unreachable_store() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = store(dir.path(), 1).await.unwrap();
    let flags = ["--smtp-timeout=3600", "--smtp-connections=2", "--deadline-ms=2000"];
    let alerts = Alerts::start_on(super::BACKEND, &cluster, dir.path(), &flags).await;
    alerts.relay.set_reply("RCPT", "stall");
    // Two of the emails stall in the relay, and the third waits for a connection.
    let users = ["control", "hidden", "paused"];
    for user in users {
        save(&alerts, user, json!({})).await;
    }
    write(&cluster, &users.map(|user| home(user, user, json!({})))).await;
    alerts.wait_for_metric("outbox", |queued| queued == 3.0).await;
    // An email that had not reached the relay would wait for the store instead.
    alerts.wait_for_metric("delivery_stalled_seconds", |seconds| seconds > 0.0).await;
    write(&cluster, &[hidden("hidden", "hidden")]).await;
    save(&alerts, "paused", json!({"paused": true})).await;
    save(&alerts, "paused", json!({})).await;
    cluster.router.kill().unwrap();
    let stalled = alerts.metric("delivery_stalled_seconds").await;
    alerts.wait_for_metric("delivery_stalled_seconds", |seconds| seconds > stalled + 1.0).await;

    alerts.relay.set_reply("RCPT", "");
    alerts.wait_for_metric("postponed_total", |count| count >= 2.0).await;
    assert_eq!(alerts.relay.count(), 0);
    cluster.router.start_again().unwrap();
    assert_eq!(drain(&alerts).await.1, ["control"]);
    assert_eq!(alerts.metric("delayed_total").await, 0.0, "waiting uses up no attempt");
    assert_eq!(alerts.metric("in_flight").await, 0.0);
    cluster.router.kill().unwrap();
    assert_eq!(alerts.status("GET /v1/users/control/mails").await, 503);
}
