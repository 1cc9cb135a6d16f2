//! Strategies, in the analyst's market. Its sales state a tax, and its offers do not.

use super::*;

const RESALE: &str = "plan=resale&months=6&holding=900&interest=11&selling=6&margin=15";
const RENTAL: &str = "plan=rental&vacancy=5&upkeep=15&insurance=1200&down=25&mortgage=6";
const LOAN: &str = "plan=home&down=20&mortgage=6&insurance=1200";

async fn rank(service: &Service, query: &str) -> Value {
    service.get(&format!("/v1/offers?zip=98074&{query}")).await
}

fn ids(page: &Value) -> Vec<&str> {
    page["offers"].as_array().unwrap().iter().map(id).collect()
}

pub(super) async fn check(store: &Store, service: &Service, fresh: &Value) {
    let home = |name: &str, fields| {
        with(&with(fresh, json!({"ListingKey": name, "ParcelNumber": format!("{name}1")})), fields)
    };
    let taxed = |status: &str, price: u64| {
        let origin = json!({"OriginatingSystemName": "Metro MLS", "ListOfficeName": "Oak & Co."});
        let fields = json!({"StandardStatus": status, "ListPrice": price, "TaxAnnualAmount": 9e3});
        home("taxed", with(&origin, fields))
    };
    let hidden = home("hidden", json!({"InternetEntireListingDisplayYN": false}));
    let opted_out = home("opted-out", json!({"InternetAutomatedValuationDisplayYN": false}));
    store.write(&[hidden, opted_out, taxed("Pending", 2_200_000)]).await;
    let pending = service.get("/v1/estimates/taxed").await;
    assert!(pending["value"]["discount"].is_number() && pending["activity"].is_null(), "{pending}");
    for price in [2_200_000, 2_100_000, 2_000_000] {
        store.write(&[taxed("Active", price)]).await;
        service.settle().await;
    }
    check_agreement(service).await;
    check_order(service).await;
    for (query, expected) in [
        ("min_cuts=2&back_on_market=true", &["taxed"][..]),
        ("min_cuts=3", &[]),
        // Its versions state neither the cuts nor the return, so search does not know them.
        ("min_cuts=1&source=metro-mls&history=listing", &[]),
        ("back_on_market=true&source=metro-mls&history=listing", &[]),
        ("source=coast&source=metro-mls&office=oak+co", &["taxed"]),
        ("source=coast&office=oak+co", &[]),
        ("sold_within_days=30", &[]),
        ("min_days_on_market=60&sort=payment", &["stale", "new"]),
    ] {
        assert_eq!(ids(&rank(service, &format!("{LOAN}&{query}")).await), expected, "{query}");
    }
    assert_eq!(Vec::from_iter(service.opportunities("min_cuts=2").await.iter().map(id)), ["stale"]);
    let stated = service.opportunities("min_cuts=1&history=listing").await;
    assert!(stated.iter().any(|it| id(it) == "stale"));
    assert!(service.opportunities("office=nobody").await.is_empty());
    let repaired = service.get(&format!("/v1/estimates/ruin?{RESALE}&set_condition=good")).await;
    assert_eq!(repaired["offer"]["missing"], json!(["repairs"]));
    for query in ["sort=profit", "level=strong", "min_profit=1", "tax=1", "limit=10001"] {
        let response =
            http::get(&service.address, &format!("/v1/offers?{LOAN}&{query}"), &[]).await;
        assert_eq!(response.unwrap().status, 400, "{query}");
    }
    check_relisting(store, service, fresh).await;
    check_stated_figures(store, service, fresh).await;
    check_gaps(store, service, fresh).await;
}

/// The neighbours pay 1% of their prices in tax.
async fn check_stated_figures(store: &Store, service: &Service, fresh: &Value) {
    let fields = json!({"ListingKey": "let", "ParcelNumber": "8", "BedroomsTotal": 9,
        "TotalActualRent": 4_100, "TaxAnnualAmount": 300,
        "PropertyCondition": ["Grade 7", "To Be Built"]});
    let home = with(fresh, fields);
    store.write(std::slice::from_ref(&home)).await;
    service.settle().await;
    let ranked = &rank(service, &format!("{RENTAL}&min_beds=9")).await["offers"][0];
    let valued = service.estimate(&home, RENTAL).await;
    assert_eq!(
        (&ranked["offer"], &ranked["doubts"]),
        (&valued["offer"], &json!(["implausible_tax"]))
    );
    assert_eq!(ranked["offer"]["figures"]["rent"], 12 * 4_100);
    assert!(valued["reasons"].to_string().contains("condition is unknown: “Grade 7”"), "{valued}");
    assert!(valued["reasons"].to_string().contains("May not be built yet"), "{valued}");
    let this_year = 1970 + now_ms() / 31_556_952_000;
    for (built, is_renovated) in [(1990, true), (this_year, false)] {
        let valued = service.estimate(fresh, &format!("set_year_built={built}")).await;
        assert_eq!(valued["renovated"].is_object(), is_renovated, "{valued}");
    }
    let table = format!("{RENTAL}&set_beds=2&rent_table=98074---2500");
    assert_eq!(service.estimate(fresh, &table).await["offer"]["figures"]["rent"], 12 * 2_500);

    let page = rank(service, &format!("{RESALE}&without_caveat=any")).await;
    let sound = page["offers"].as_array().unwrap().iter().filter(|it| it["doubts"] == json!([]));
    let figures = Vec::from_iter(sound.map(|it| &it["offer"]["figures"]));
    assert!(figures.iter().rev().map(|it| it["return_on_cost"].as_f64()).is_sorted(), "{page}");
    assert!(figures[0]["break_even_repairs"].is_i64(), "{page}");
    assert!(page["meets_margin"] == 0 && figures[0]["needed_discount"].as_f64() > Some(0.0));
}

/// A ranking reads rows and a valuation reads the listing, but their figures are the same.
async fn check_agreement(service: &Service) {
    for plan in [RESALE, RENTAL, LOAN] {
        let query = format!("{plan}&repairs_per_sqft=30&local_estimates=true");
        let page = rank(service, &query).await;
        assert!(!page.to_string().contains("Elm St") && !ids(&page).contains(&"hidden"), "{page}");
        // The share has neither a value nor a local tax, and the seller who opted out has no value.
        assert_eq!(page["incomplete"], if plan == LOAN { 1 } else { 2 }, "{page}");
        for ranked in page["offers"].as_array().unwrap() {
            let valued = service.estimate(ranked, &query).await;
            assert_eq!(valued["offer"], ranked["offer"], "{}", id(ranked));
            assert_eq!(valued["value"], ranked["market_value"], "{}", id(ranked));
            assert_eq!(valued["activity"], ranked["activity"], "{}", id(ranked));
        }
    }
}

/// The dearest home comes first, because only its payment is complete.
async fn check_order(service: &Service) {
    let all = rank(service, LOAN).await;
    assert_eq!(ids(&all)[0], "taxed");
    let first = rank(service, &format!("{LOAN}&limit=4")).await;
    let rest = rank(service, &format!("{LOAN}&cursor={}", first["cursor"].as_str().unwrap())).await;
    assert_eq!([ids(&first), ids(&rest)].concat(), ids(&all));
    let limited = rank(service, &format!("{LOAN}&max_payment=20000")).await;
    assert_eq!((ids(&limited), &limited["undecided"]), (vec!["taxed"], &all["incomplete"]));
    let csv = http::get(&service.address, &format!("/v1/offers?{LOAN}&format=csv"), &[]).await;
    let csv = csv.unwrap().text();
    assert!(csv.contains(",asking_price,payment_per_month,"), "{csv}");
    assert!(csv.contains(",2000000,10443,400000,1600000,,,,") && csv.contains(",,tax,,"), "{csv}");
}

/// Neither the end of a listing nor a new ID raises the value of a home.
async fn check_relisting(store: &Store, service: &Service, fresh: &Value) {
    let first =
        with(fresh, json!({"ListingKey": "first", "ParcelNumber": "7", "DaysOnMarket": 80}));
    let value = async |fields| {
        let listing = with(&first, fields);
        store.write(std::slice::from_ref(&listing)).await;
        service.estimate(&listing, &format!("{RESALE}&min_at={}", now_ms())).await
    };
    let before = value(json!({})).await;
    let old = value(json!({"StandardStatus": "Expired", "ExpirationDate": "2015-01-01"})).await;
    assert_eq!(old["value"]["asking_weight"], 0.0);
    assert_eq!(old["inputs"]["price"], old["value"]["price"]);
    let paid = fresh["ListPrice"].as_u64().unwrap() + 1_000;
    let sold = value(json!({"StandardStatus": "Closed", "ClosePrice": paid})).await;
    assert!(sold["value"]["asking_weight"].as_f64() > Some(0.5), "{sold}");
    assert_eq!(sold["inputs"]["price"], paid);
    for fields in [
        json!({"StandardStatus": "Withdrawn"}),
        json!({"StandardStatus": "Canceled"}),
        json!({"@platbook.absent_since": "2026-01-01T00:00:00Z"}),
        json!({"ListingKey": "second", "DaysOnMarket": 0, "StandardStatus": "Pending"}),
        json!({"ListingKey": "second", "DaysOnMarket": 0}),
    ] {
        assert_eq!(value(fields.clone()).await["offer"], before["offer"], "{fields}");
    }
    let filter = "back_on_market=true&min_days_on_market=80";
    let page = rank(service, &format!("{RESALE}&{filter}")).await;
    assert_eq!((ids(&page), &page["offers"][0]["offer"]), (vec!["second"], &before["offer"]));
    assert_eq!(Vec::from_iter(service.opportunities(filter).await.iter().map(id)), ["second"]);
    for (filter, is_selected) in [(filter, false), ("max_days_on_market=0", true)] {
        let filter = format!("{filter}&history=listing");
        let page = rank(service, &format!("{RESALE}&{filter}")).await;
        let flagged = service.opportunities(&filter).await.iter().any(|it| id(it) == "second");
        assert_eq!([ids(&page).contains(&"second"), flagged], [is_selected; 2], "{filter}");
    }
}

/// A market without sales, in which one home has no area and all have a high fee.
async fn check_gaps(store: &Store, service: &Service, fresh: &Value) {
    let moved = |home: &Value| {
        let fields = json!({"ListingKey": format!("M{}", id(home)), "PostalCode": "97001",
            "Latitude": home["Latitude"].as_f64().unwrap() - 3.0, "HOA": 901});
        with(home, fields)
    };
    let mut homes: Vec<_> = sales("98074").iter().map(|it| moved(&offer(it, 1.0))).collect();
    let bare = with(
        &moved(fresh),
        json!({"LivingArea": null, "AboveGradeFinishedArea": null, "ListPrice": 90_000}),
    );
    homes.push(bare.clone());
    store.write(&homes).await;
    service.settle().await;
    let rank = async |query: &str| service.get(&format!("/v1/offers?zip=97001&{query}")).await;
    let terms = format!("{LOAN}&tax_rate=1");
    let page = rank(&terms).await;
    let valued = service.estimate(&bare, &terms).await;
    assert_eq!(valued["abstained"]["reason"], "no_area");
    for field in ["id", "offer", "activity"] {
        assert_eq!(page["offers"][0][field], valued[field], "{page}");
    }
    assert!(page["without_area"] == 0 && !page.to_string().contains("asking_prices_only"));
    let page = rank(RESALE).await;
    assert_eq!(page["without_area"], 1);
    let doubts = page["offers"][0]["doubts"].to_string();
    assert!(doubts.ends_with(r#""fee_exceeds_holding","asking_prices_only"]"#), "{page}");
}
