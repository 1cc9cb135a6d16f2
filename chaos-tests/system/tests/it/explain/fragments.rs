//! What the store does with fragments that concern an opt-out or the end of an offer.

use platbook_chaos_tests::http;
use serde_json::{Value, json};

use super::Store;

fn home() -> Value {
    json!({
        "PostalCode": "98103", "StandardStatus": "Active", "ListPrice": 500_000, "BedroomsTotal": 3,
        "LivingArea": 1_800, "YearBuilt": 1990, "City": "Kent", "UnparsedAddress": "1 Elm St",
    })
}

/// Returns whether the listing was refused because it would lift an opt-out.
async fn send(store: &Store, id: &str, hour: u64, mut listing: Value) -> bool {
    listing["ListingKey"] = id.into();
    let time = store.hour(hour);
    let line = json!({"op": "upsert", "modified": time, "sent": time, "listing": listing});
    let response = http::post(&store.router, "/v1/listings", &[], line.to_string()).await.unwrap();
    let is_refused = response.text().contains("would lift the stored opt-out");
    assert_eq!(response.status, if is_refused { 400 } else { 200 }, "{}", response.text());
    is_refused
}

async fn get(store: &Store, path: &str) -> String {
    http::get(&store.router, path, &[]).await.unwrap().text()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_opt_out_applies_in_every_order_and_a_withdrawal_needs_no_price() {
    let store = Store::start("clocked").await;
    let flag = "InternetEntireListingDisplayYN";
    let [opted_out, allowed] = [false, true].map(|is_shown| {
        let mut listing = home();
        listing[flag] = is_shown.into();
        listing
    });
    let feed = [home(), opted_out, json!({"ListPrice": 480_000}), allowed];
    for order in ["012", "021", "102", "120", "201", "210", "02121", "0213", "0321"] {
        for step in order.bytes().map(|digit| digit - b'0') {
            let listing = feed[usize::from(step)].clone();
            let is_refused = send(&store, order, u64::from(step) + 1, listing).await;
            assert!(!is_refused || step == 2, "{order}: only the fragment may be refused");
        }
        let stored = get(&store, &format!("/v1/listings/{order}")).await;
        let stored: Value = serde_json::from_str(&stored).unwrap();
        assert_eq!(stored[flag], order.contains('3'), "{order}: {stored}");
    }

    let mut withdrawn = home();
    withdrawn["StandardStatus"] = "Withdrawn".into();
    withdrawn.as_object_mut().unwrap().remove("ListPrice");
    send(&store, "ended", 1, home()).await;
    send(&store, "ended", 2, withdrawn).await;
    assert!(get(&store, "/v1/listings/ended").await.contains("Withdrawn"));
    assert!(!get(&store, "/v1/suspects").await.contains("ended"));
}
