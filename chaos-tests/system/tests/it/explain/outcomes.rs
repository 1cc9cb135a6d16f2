//! Every state, ruling and reason that the store reports.

use serde_json::json;

use super::Store;

#[tokio::test(flavor = "multi_thread")]
async fn the_winning_message_is_named_with_both_clocks() {
    let store = Store::start("clocked").await;
    store.explains("a/b?é", "unknown", &["Listing a/b?é is unknown", "No service was checked"]);

    store.update("A", 2, 3).await;
    store.update("A", 1, 4).await;
    let phrases = ["live in ZIP 98103", "(provider's clock) and sent at", "there is no delete"];
    let live = store.explains("A", "live", &phrases);
    assert!(live["modified"] == store.hour(2) && live["sent"] == store.hour(3), "{live}");
    assert!(live["revision"].is_string() && live["revision"] == live["readable_revision"]);
    store.delete("A", 3).await;
    store.explains("A", "deleted", &["A is deleted", "deletes win ties"]);
    store.delete("A", 6).await;
    let deleted = store.explains("A", "deleted", &["delete won because it was sent after"]);
    assert!(deleted["deleted"] == store.hour(6) && deleted["readable_revision"].is_null());
    store.update("A", 7, 7).await;
    store.explains("A", "live", &["update won because it was sent after", "also counts as"]);

    store.delete("B", 5).await;
    assert!(store.explains("B", "deleted", &["the store has no update"])["revision"].is_null());
    store.update("B", 1, 6).await;
    let suspect = store.explains("B", "suspect", &["B is deleted", "a relisting", "To relist"]);
    assert!(suspect["suspect"] == "modified_before_delete" && suspect["live"] == false);

    store.update("C", 9, 1).await;
    store.explains("C", "suspect", &["C is live", "modification time in the future"]);
    store.update("D", 2, 2).await;
    store.delete("D", 3).await;
    store.update("D", 1, 4).await;
    assert_eq!(store.explains("D", "suspect", &["but lost to one"])["suspect"], "outranked");

    let local = json!({"ListingKey": "E", "ModificationTimestamp": "2020-01-02T03:04:05", "a": 1});
    store.post("/v1/listings", local).await;
    store.explains(
        "E",
        "live",
        &["no valid ZIP", "2020-01-02T03:04:05 (provider's clock, no zone)"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn sequence_numbers_are_not_shown_as_times() {
    let store = Store::start("sequenced").await;
    let listing = json!({"ListingKey": "A", "PostalCode": "98103"});
    store.post("/v1/listings", json!({"op": "upsert", "sequence": 7, "listing": listing})).await;
    store.explains("A", "live", &["update has sequence number 7", "update won because its number"]);
    store.post("/v1/listings", json!({"op": "delete", "sequence": 8, "id": "A"})).await;
    let phrases = ["delete has sequence number 8", "delete won because its number"];
    assert_eq!(store.explains("A", "deleted", &phrases)["sequenced"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn quarantined_messages_are_found_by_their_listing() {
    let store = Store::start("clocked").await;
    store.quarantine("bad_json", [r#"{"ListingKey":"Q1","ListPrice":"#; 12]).await;
    let phrases = ["Q1 is quarantined", "(bad_json: odd [2J)", "of its 12 quarantined messages"];
    let found = store.explains("Q1", "quarantined", &phrases);
    let newest: Vec<_> = (2..12).rev().map(|number| format!("bad_json-{number}")).collect();
    assert!(found["quarantined"] == json!(newest) && found["quarantine_searched"] == true);
    store.explains("Q", "unknown", &[]);
    store.update("Q1", 1, 1).await;
    store.explains("Q1", "live", &["Message bad_json-11, sent at"]);
    assert_eq!(store.json("quarantine list", 0)[0]["listing_id"], "Q1");
    assert!(store.run("quarantine list -o table", 0).stdout.ends_with(b"  Q1\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reason_why_a_listing_is_hidden_or_no_offer_is_given() {
    let store = Store::start("clocked").await;
    for (field, value, hidden, is_offer, phrase) in [
        ("StandardStatus", "Active", None, true, "It is public.\nIt is an offer"),
        ("StandardStatus", "Sold", None, false, "not an offer because its status is Closed"),
        ("StandardStatus", "Zzz", None, false, "\"Zzz\" is not recognized"),
        ("ListPrice", "", None, false, "none could be inferred"),
        ("InternetAddressDisplayYN", "N", None, true, "without its address"),
        ("InternetAutomatedValuationDisplayYN", "N", None, true, "no valuation may be shown"),
        ("InternetEntireListingDisplayYN", "N", Some("opt_out"), true, "the seller opted out"),
        ("HideFromWeb", "Y", Some("opt_out"), true, "\"/HideFromWeb\", which is \"Y\""),
        ("Private", "Y", Some("unmapped_flag"), true, "Map or ignore it under [display]"),
        ("MlgCanView", "N", Some("revoked"), true, "revoked it (MlgCanView).\nIt would otherwise"),
        ("MlgCanUse", "VOW", Some("not_licensed"), true, "not licensed"),
        ("MlgCanView", "perhaps", Some("unreadable"), true, "cannot be interpreted"),
        ("StandardStatus", "Incomplete", Some("draft"), false, "as a draft"),
        ("StandardStatus", "Delete", Some("deleted"), false, "entered in error"),
    ] {
        let id = format!("{field}={value}");
        let mut listing = json!({"ListingKey": id, "PostalCode": "98103", "ListPrice": 500_000});
        listing[field] = value.into();
        store.post("/v1/listings", listing).await;
        let found = store.explains(&id, "live", &[phrase]);
        assert!(found["hidden"].as_str() == hidden && found["offer"] == is_offer, "{found}");
    }
}
