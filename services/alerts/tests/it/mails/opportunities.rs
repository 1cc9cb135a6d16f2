//! Opportunity alerts, with the real comps service.

use std::path::Path;

use platbook_chaos_tests::beside::{program, store};
use platbook_chaos_tests::{Cluster, Process, Program, http, wait};
use platbook_client::Client;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::service::{Alerts, Backend, TIMEOUT, client, free_address};

const SALES: usize = 400;

/// Returns a house that is worth about $500,000.
fn house(price: u64) -> Value {
    json!({
        "PostalCode": "98103", "City": "Seattle", "UnparsedAddress": "1 Main St",
        "PropertyType": "Residential", "StandardStatus": "Active", "ListPrice": price,
        "LivingArea": 2_000, "BedroomsTotal": 3, "BathroomsTotalInteger": 2, "YearBuilt": 1980,
        "Latitude": 47.67, "Longitude": -122.34,
    })
}

async fn put(store: &Client, id: &str, price: u64) {
    let mut house = house(price);
    house["UnitNumber"] = id.into();
    store.put(id, house.to_string()).await.unwrap();
}

/// Loads a year of sales at about $250 per square foot.
async fn load_sales(cluster: &Cluster) {
    let mut random = StdRng::seed_from_u64(5);
    let sales = (0..SALES).map(|number| {
        let area: f64 = random.random_range(1_500..2_500).into();
        let mut sale = house(0);
        sale["ListingKey"] = format!("sale{number}").into();
        sale["UnparsedAddress"] = format!("{} Elm St", number + 1).into();
        sale["StandardStatus"] = "Closed".into();
        sale["LivingArea"] = area.into();
        sale["ClosePrice"] = (area * random.random_range(240.0..260.0)).round().into();
        sale["CloseDate"] = format!("2024-{:02}-{:02}", 1 + number % 12, 1 + number % 27).into();
        sale["Latitude"] = random.random_range(47.66..47.68).into();
        sale["Longitude"] = random.random_range(-122.35..-122.33).into();
        format!("{sale}\n")
    });
    let body: String = sales.collect();
    let response = http::post(&cluster.router_address, "/v1/listings", &[], body).await.unwrap();
    assert_eq!(response.json()["applied"], SALES);
}

fn start_comps(cluster: &Cluster, dir: &Path, address: &str) -> Process {
    let router = format!("http://{}", cluster.router_address);
    let data = dir.join("comps").display().to_string();
    let process = Process::start(Program::new(
        "comps",
        program("platbook-comps"),
        ["--router", &router, "--listen", address, "--data", &data],
        dir.join("logs"),
    ));
    process.expect("platbook-comps is built")
}

async fn wait_for_model(address: &str) {
    let check = async || {
        let response = http::get(address, "/v1/comps/status", &[]).await;
        let status = response.map_err(|error| error.to_string())?.json();
        let is_fitted = status["ready"] == true && status["pending_markets"] == 0;
        is_fitted.then_some(()).ok_or(status.to_string())
    };
    wait::until("the market is fitted", TIMEOUT, check).await.unwrap();
}

async fn save_kinds(alerts: &Alerts) {
    for (user, beds, kind) in
        [("analyst", 3, "bargain"), ("family", 5, "all"), ("builder", 3, "renovation")]
    {
        let search = json!({
            "email": "ada@example.com", "zip": "98103", "min_beds": beds, "events": ["opportunity"],
            "kind": kind,
        });
        assert_eq!(alerts.save(&format!("{user}/searches/leads"), &search).await.0, 200);
    }
}

/// Only a house at $360,000 meets this strategy, and only without an unknown land rent.
async fn save_strategy(alerts: &Alerts) {
    let strategy = "plan=home&down=50&mortgage=0&years=15&insurance=0&tax_rate=0&max_payment=1000";
    let search = json!({
        "email": "p@example.com", "zip": "98103", "min_price": 360_000, "strategy": strategy,
    });
    assert_eq!(alerts.save("planner/searches/budget", &search).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_opportunity_is_emailed_once_with_three_comparables() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let store = client(&cluster);
    load_sales(&cluster).await;
    put(&store, "existing", 350_000).await;
    let address = free_address();
    let mut comps = start_comps(&cluster, dir.path(), &address);
    wait_for_model(&address).await;
    let alerts = Alerts::start(&cluster, dir.path(), &[&format!("--comps=http://{address}")]).await;
    save_kinds(&alerts).await;
    alerts.subscribe("buyer", "98103").await;
    save_strategy(&alerts).await;
    alerts.subscribe("both", "98103").await;
    let leads = json!({"email": "both@example.com", "zip": "98103", "events": ["opportunity"]});
    assert_eq!(alerts.save("both/searches/leads", &leads).await.0, 200);

    let mut opted_out = house(350_000);
    opted_out["InternetAutomatedValuationDisplayYN"] = false.into();
    store.put("private", opted_out.to_string()).await.unwrap();
    put(&store, "fair", 500_000).await;
    put(&store, "typo", 50_000).await;
    let mut lead = house(360_000);
    lead["UnitNumber"] = "lead".into();
    lead["LandLeaseYN"] = true.into();
    store.put("lead", lead.to_string()).await.unwrap();
    let text = alerts.expect_events("analyst", "lead:opportunity").await;
    assert!(text.starts_with("Opportunity: $360,000, 1 Main St"), "{text}");
    assert!(text.contains("% below market value\nOpportunity: $360,000\n"), "{text}");
    assert!(text.contains("Market value $") && text.contains("appraisal"), "{text}");
    assert!(text.contains(" as of 20") && text.contains("Leased land"), "{text}");
    assert!(!text.contains(": sold for $"), "the log cannot check comparables: {text}");
    let mut mails = alerts.relay.mails();
    mails.retain(|mail| mail["headers"]["x-to"] == "ada@example.com");
    assert_eq!(json!(mails).to_string().matches("<li>").count(), 3);
    let ordinary = "private:new fair:new typo:new lead:new";
    alerts.expect_events("buyer", ordinary).await;
    // A new listing that is an opportunity is reported once, with its valuation.
    let merged = "private:new fair:new typo:new lead:opportunity";
    let text = alerts.expect_events("both", merged).await;
    assert!(text.contains("Market value $") && text.contains("\"leads\""), "{text}");

    // Other alerts continue during an outage. Afterwards, the rebuild and the small cut send
    // nothing, and the large cut is not lost.
    comps.kill().unwrap();
    std::fs::remove_dir_all(dir.path().join("comps")).unwrap();
    put(&store, "lead", 355_000).await;
    put(&store, "fair", 360_000).await;
    alerts.expect_events("buyer", &format!("{ordinary} lead:price fair:price")).await;
    alerts.expect_events("both", &format!("{merged} lead:price fair:price")).await;
    comps.start_again().unwrap();
    alerts.expect_events("analyst", "lead:opportunity fair:opportunity").await;
    // The email about the cut had no valuation, so the opportunity is still news.
    alerts.expect_events("both", &format!("{merged} lead:price fair:price fair:opportunity")).await;
    assert!(alerts.metric("comps_errors_total").await > 0.0);
    assert!(alerts.expect_events("planner", "fair:price").await.contains("payment: $1,000"));

    // A renovation is judged by its value after repair, whose confidence is only medium.
    let mut ruin = house(380_000);
    ruin["UnitNumber"] = "ruin".into();
    ruin["PublicRemarks"] = "Fire damage, not a short sale. Sold as-is.".into();
    store.put("ruin", ruin.to_string()).await.unwrap();
    put(&store, "lead", 342_000).await;
    let text = alerts.expect_events("builder", "ruin:opportunity").await;
    assert!(text.starts_with("Renovation candidate: $380,000") && text.contains("after repair"));
    assert!(text.contains("Needs work: “Fire damage”. Sold as is: “Sold as-is”"), "{text}");
    let events = "lead:opportunity fair:opportunity lead:opportunity";
    assert!(alerts.expect_events("analyst", events).await.starts_with("Opportunity: $342,000"));
    alerts.expect_events("family", "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_under_a_hold_gives_a_search_one_email_with_only_its_news() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let store = client(&cluster);
    load_sales(&cluster).await;
    put(&store, "known", 350_000).await;
    put(&store, "cut", 500_000).await;
    let address = free_address();
    let _comps = start_comps(&cluster, dir.path(), &address);
    wait_for_model(&address).await;
    let alerts = Alerts::start(&cluster, dir.path(), &[&format!("--comps=http://{address}")]).await;
    let events = ["new", "price", "opportunity"];
    let search = json!({"email": "ada@example.com", "zip": "98103", "events": events});
    assert_eq!(alerts.save("ada/searches/all", &search).await.0, 200);
    let search = json!({
        "email": "bo@example.com", "zip": "98103", "office": "elm", "min_cuts": 1,
        "min_days_on_market": 7,
    });
    assert_eq!(alerts.save("bo/searches/cuts", &search).await.0, 200);
    let write = async |id: &str, price: u64, office: &str, cuts: u8| {
        let mut home = house(price);
        home["UnitNumber"] = id.into();
        home["DaysOnMarket"] = 7.into();
        home["ListOfficeName"] = office.into();
        home["@platbook.history"] = json!({"cuts": cuts});
        store.put(id, home.to_string()).await.unwrap();
    };

    assert_eq!(alerts.status("PUT /v1/hold").await, 204);
    write("cut", 490_000, "Elm", 1).await;
    alerts.wait_for_metric("evaluated_total", |count| count >= 1.0).await;
    write("known", 350_000, "Elm", 0).await;
    write("other", 510_000, "Oak", 1).await;
    alerts.wait_for_metric("evaluated_total", |count| count >= 2.0).await;
    write("lead", 360_000, "Elm", 0).await;
    assert_eq!(alerts.status("DELETE /v1/hold").await, 204);
    alerts.expect_events("ada", "cut:price other:new lead:opportunity").await;
    let text = alerts.expect_events("bo", "cut:price").await;
    assert!(text.contains(" market value\nPrice cut: $490,000"), "{text}");
    assert_eq!(alerts.relay.count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_opportunity_is_valued_again() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let store = client(&cluster);
    load_sales(&cluster).await;
    let address = free_address();
    let mut comps = start_comps(&cluster, dir.path(), &address);
    wait_for_model(&address).await;
    let alerts = Alerts::start(&cluster, dir.path(), &[&format!("--comps=http://{address}")]).await;
    alerts.relay.set_reply("MAIL", "451 try again later");
    for (user, price) in [("kept", 350_000), ("withheld", 360_000)] {
        let search = json!({
            "email": "a@example.com", "zip": "98103", "events": ["opportunity"],
            "min_price": price, "max_price": price,
        });
        assert_eq!(alerts.save(&format!("{user}/searches/leads"), &search).await.0, 200);
        put(&store, user, price).await;
    }
    alerts.wait_for_metric("outbox", |queued| queued == 2.0).await;

    let mut withheld = house(360_000);
    withheld["InternetAutomatedValuationDisplayYN"] = false.into();
    store.put("withheld", withheld.to_string()).await.unwrap();
    comps.kill().unwrap();
    alerts.wait_for_metric("cancelled_total", |count| count == 1.0).await;
    alerts.wait_for_metric("postponed_total", |count| count > 0.0).await;
    alerts.relay.set_reply("MAIL", "");
    comps.start_again().unwrap();
    let text = alerts.expect_events("kept", "kept:opportunity").await;
    assert!(text.contains("Market value $"), "{text}");
    assert_eq!(alerts.relay.count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_digest_on_postgresql_reports_an_opportunity_once() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = store(dir.path(), 1).await.unwrap();
    let store = client(&cluster);
    load_sales(&cluster).await;
    let address = free_address();
    let _comps = start_comps(&cluster, dir.path(), &address);
    wait_for_model(&address).await;
    let flag = format!("--comps=http://{address}");
    let alerts = Alerts::start_on(Backend::Postgres, &cluster, dir.path(), &[&flag]).await;
    for when in ["instant", "weekly"] {
        let search = json!({
            "email": "a@example.com", "zip": "98103", "events": ["opportunity"], "when": when,
        });
        assert_eq!(alerts.save(&format!("{when}/searches/leads"), &search).await.0, 200);
    }
    for (id, price, events) in
        [("a", 360_000, "a:opportunity"), ("b", 359_000, "a:opportunity b:opportunity")]
    {
        put(&store, "a", price).await;
        put(&store, id, price).await;
        alerts.expect_events("instant", events).await;
        alerts.postgres.as_ref().unwrap().execute("UPDATE digests SET due = 0").await;
        alerts.expect_events("weekly", events).await;
    }

    // A digest that falls due during an upload waits for all of it.
    assert_eq!(alerts.status("PUT /v1/hold").await, 204);
    let evaluated = alerts.metric("evaluated_total").await;
    alerts.postgres.as_ref().unwrap().execute("UPDATE digests SET due = 0").await;
    put(&store, "c", 358_000).await;
    alerts.wait_for_metric("evaluated_total", |count| count > evaluated).await;
    put(&store, "d", 357_000).await;
    assert_eq!(alerts.status("DELETE /v1/hold").await, 204);
    alerts.expect_events("weekly", "a:opportunity b:opportunity c:opportunity d:opportunity").await;
}
