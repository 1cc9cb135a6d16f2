//! Emails about listings as real providers write them.

use platbook_chaos_tests::beside::store;
use platbook_client::Client;
use serde_json::{Value, json};

use crate::service::{Alerts, client};

/// The ZIP, the ID and the fields that differ from an ordinary active house.
const FEED: &str = r#"
    97021 public
    97021 false "InternetEntireListingDisplayYN":false
    97021 letter "InternetEntireListingDisplayYN":"N"
    97021 yn "InternetEntireListingDisplayYn":false
    97021 snake "internet_entire_listing_display_yn":"false"
    97021 postgres "InternetEntireListingDisplayYN":"f"
    97021 address "InternetAddressDisplayYn":false,"UnparsedAddress":"77 Withheld Lane"
    97022 office "MlgCanView":true,"MlgCanUse":["BO"]
    97022 draft "StandardStatus":"Incomplete"
    97022 nullified "StandardStatus":"Delete"
    97024 sale
    97024 rental "ListPrice":1800,"PropertyType":"Residential Lease"
    97025 old "StandardStatus":"Closed","CloseDate":"2009-06-15","ClosePrice":200000
    97025 expired "StandardStatus":"Expired","ExpirationDate":"2016-01-31"
    97025 existing "StandardStatus":"Closed","ClosePrice":510000
    97025 fresh
    97027 digits "ListPrice":"430000.00","BedroomsTotal":"3"
    97027 dollars "ListPrice":"$450,000"
    97027 local "StandardStatus":null,"MlsStatus":"Active"
    97028 one "BathroomsTotalInteger":1
    97028 decimal "BathroomsTotalDecimal":2.5
    97028 integer "BathroomsTotalInteger":3,"BathroomsFull":2,"BathroomsHalf":1
    97028 parts "BathroomsFull":2,"BathroomsHalf":1
    97030 price "LivingArea":2000
    97030 blank "LivingArea":0,"Latitude":0,"Longitude":0
    97040 dry "City":"Mount Hood","YearBuilt":"recently"
    97040 mapped "City":"Mount Hood","PoolYN":"Y","ListPrice":null,"Offer":{"Amount":7}
    97041 released "City":"Mt. Hood","PoolFeatures":["InGround"]"#;
/// The user, the criteria and the events that [`FEED`] causes.
const SEARCHES: [(&str, &str, &str); 8] = [
    ("flags", r#""zip":97021"#, "public:new address:new"),
    ("licence", r#""zip":97022"#, "idx:new"),
    ("renter", r#""zip":97024,"type":["Residential Lease"]"#, "rental:new"),
    ("history", r#""zip":97025,"events":["new"]"#, "fresh:new"),
    ("forms", r#""zip":97027,"max_price":600000,"status":"Active""#, FORMS),
    ("baths", r#""zip":97028,"min_baths":2"#, "decimal:new integer:new parts:new"),
    ("zeros", r#""zip":97030"#, "price:new blank:new"),
    ("city", r#""city":"mt hood","feature":["pool"]"#, "mapped:new released:new"),
];
const FORMS: &str = "digits:new dollars:new local:new";

fn extend(mut object: Value, fields: &str) -> Value {
    let mut fields = serde_json::from_str(&format!("{{{fields}}}")).unwrap();
    object.as_object_mut().unwrap().append(&mut fields);
    object
}

async fn write(store: &Client, rows: &str) {
    for row in rows.trim().lines() {
        let (zip, rest) = row.trim().split_once(' ').unwrap();
        let (id, fields) = rest.split_once(' ').unwrap_or((rest, ""));
        let house = json!({
            "PostalCode": zip, "StandardStatus": "Active", "PropertyType": "Residential",
            "ListPrice": 500_000, "City": "Exampleton", "UnparsedAddress": "10 Sample Way",
        });
        store.put(id, extend(house, fields).to_string()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn emails_follow_the_listing_model() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let store = client(&cluster);
    write(&store, "97025 existing").await;
    let hidden = r#""City":"Mt. Hood","PoolYN":1,"MlgCanView":false,"ListPrice":654321"#;
    write(&store, &format!("97041 released {hidden}")).await;
    let config = dir.path().join("platbook.toml");
    std::fs::write(&config, "[fields]\nprice = \"/Offer/Amount\"\n").unwrap();
    let alerts = Alerts::start_on(
        super::BACKEND,
        &cluster,
        dir.path(),
        &["--pictures", "--config", config.to_str().unwrap()],
    )
    .await;
    alerts.wait_for_metric("baseline_complete", |value| value == 1.0).await;
    for (user, criteria, _) in SEARCHES {
        let search = extend(json!({"email": "ada@example.com"}), criteria);
        assert_eq!(alerts.save(&format!("{user}/searches/home"), &search).await.0, 200);
    }
    write(&store, FEED).await;
    let media = json!([
        {"Order": 0, "Permission": ["Private"], "MediaURL": "https://img.example/lockbox.jpg"},
        {"Order": 1, "Permission": ["Public"], "MediaURL": "https://img.example/front.jpg"},
    ]);
    write(&store, &format!(r#"97022 idx "MlgCanUse":["IDX","BO"],"Media":{media}"#)).await;
    for (user, _, events) in SEARCHES {
        alerts.expect_events(user, events).await;
    }

    write(&store, r#"97030 price "ListPrice":0"#).await;
    write(&store, r#"97027 local "StandardStatus":null,"MlsStatus":"Pending""#).await;
    alerts.expect_events("forms", &format!("{FORMS} local:status")).await;
    write(&store, r#"97030 price "ListPrice":"490K""#).await;
    alerts.expect_events("zeros", "price:new blank:new price:price").await;

    for (user, _, events) in SEARCHES.iter().filter(|row| !["forms", "zeros"].contains(&row.0)) {
        alerts.expect_events(user, events).await;
    }
    let mails = json!(alerts.relay.mails()).to_string();
    let cut = "Price cut: $490,000 (before: $500,000)";
    for text in ["(listing address)", "front.jpg", "$1,800/mo", "Now Pending", "New: $7", cut] {
        assert!(mails.contains(text), "{text} is missing from {mails}");
    }
    for text in ["Withheld", "lockbox", "on request", ">0 sq", "$0", "654,321"] {
        assert!(!mails.contains(text), "{text} appears in {mails}");
    }
    let (_, metrics) = alerts.call(None, "GET /metrics", "").await;
    assert!(metrics.contains("platbook_listing_warnings_total{field=\"YearBuilt\"} 1\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_home_is_mailed_once_and_only_if_it_is_an_offer() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let alerts = Alerts::start_on(super::BACKEND, &cluster, dir.path(), &[]).await;
    alerts.subscribe("buyer", "97045").await;
    let first = r#"
        97045 east "APN":"R-45","LivingArea":900,"FeedTypes":[]
        97045 vow "FeedTypes":["VOW"]
        97045 code "StandardStatus":"S"
        97045 past "StandardStatus":null,"ListPrice":null,"SoldPrice":395000"#;
    write(&client(&cluster), first).await;
    alerts.expect_events("buyer", "east:new").await;
    let second = r#"
        97045 west "APN":"R45","LivingArea":900
        97045 neighbour "APN":"R-46","LivingArea":900"#;
    write(&client(&cluster), second).await;
    alerts.expect_events("buyer", "east:new neighbour:new").await;
}
