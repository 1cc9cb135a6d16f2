//! Caveats, kinds of opportunity, rents and overrides, in one market.

use super::*;

const RUIN: &str = "Fire damage, uninhabitable. Sold AS-IS, but not a short sale.";

#[tokio::test(flavor = "multi_thread")]
async fn an_analyst_can_tell_bargains_from_problems_and_edit_a_valuation() {
    let store = Store::start().await;
    let mut closed = sales("98074");
    let at = closed.iter().position(|sale| id(sale) == "20150508-0629811340").unwrap();
    let sale = closed.remove(at);
    for (index, sale) in closed.iter_mut().enumerate() {
        let text = if index % 5 == 0 { "A fixer with potential. Cash." } else { "New granite." };
        let asking = sale["ClosePrice"].as_u64().unwrap() * (100 + index as u64 % 5) / 100;
        *sale = with(
            sale,
            json!({"PublicRemarks": text, "ListPrice": asking,
            "TaxAnnualAmount": asking / 100}),
        );
    }
    let home = |name: &str, factor, fields| {
        let own = json!({"ListingKey": name, "ParcelNumber": format!("{name}1"),
            "PropertyCondition": null});
        with(&with(&offer(&sale, factor), own), fields)
    };
    let remarks = |text: &str| json!({"PublicRemarks": text});
    let homes = [
        home("fresh", 0.75, json!({"PrivateRemarks": RUIN})),
        home("ruin", 0.55, remarks(RUIN)),
        home("stale", 0.7, json!({"DaysOnMarket": 90})),
        home("fixer", 0.8, remarks("Needs a complete renovation.")),
        home("auction", 0.7, remarks("Online auction ends Friday.")),
        home("share", 0.7, remarks("Own a 1/2 share.")),
        home("hint", 0.6, remarks("So much Potential! Cash preferred.")),
        home("nowhere", 0.6, json!({"Latitude": null})),
        home(
            "withheld",
            1.5,
            json!({"PublicRemarks": "12 Elm St needs work.",
            "UnparsedAddress": "12 Elm St", "InternetAddressDisplayYN": false}),
        ),
    ];
    store.write(&[&closed[..], &homes].concat()).await;
    let service = store.comps("comps", "");
    service.settle().await;
    check_briefs(&service, &homes).await;
    check_lists(&store, &service, &homes[2]).await;
    check_reasons(&store, &service, &homes).await;
    check_overrides(&service, &homes[0], &closed).await;
    check_rents(&store, &service, &homes[0], &closed).await;
    strategy::check(&store, &service, &homes[0]).await;
    service::check_documentation(&service, "ruin").await;
}

/// A map draws briefs and a card draws the valuation, so their values must be the same.
async fn check_briefs(service: &Service, homes: &[Value]) {
    let page = service.get("/v1/opportunities?kind=all&format=brief&with_value=true").await;
    let briefs = page["briefs"].as_array().unwrap();
    assert_eq!(briefs.len(), 5, "{page}");
    for brief in briefs {
        let home = homes.iter().find(|home| home["ListingKey"] == brief["id"]).unwrap();
        let valuation = service.estimate(home, "").await;
        assert_eq!(brief["value"], valuation["value"]["price"], "{brief}");
        assert_eq!(brief["after_repair"], valuation["after_repair"]["value"]["price"], "{brief}");
        assert_eq!(brief["doubtful"], !["fresh", "stale"].contains(&id(home)), "{brief}");
    }
}

async fn check_lists(store: &Store, service: &Service, stale: &Value) {
    let ids = async |query: &str| {
        service.opportunities(query).await.iter().map(id).collect::<Vec<_>>().join(" ")
    };
    for (query, expected) in [
        ("", "fresh stale hint ruin"),
        ("sort=score", "ruin hint stale fresh"),
        ("kind=bargain", "fresh stale hint"),
        ("kind=renovation", "ruin fixer"),
        ("kind=renovation&confidence=high", "ruin fixer"),
        ("kind=all&without_caveat=as_is", "fresh stale hint fixer"),
        ("caveat=distressed,fractional", "auction"),
    ] {
        assert_eq!(ids(query).await, expected, "{query}");
    }
    let before = service.estimate(stale, "").await;
    let price = stale["ListPrice"].as_u64().unwrap() - 1_000;
    let since = now_ms();
    let new = json!({"ListingKey": "new", "ParcelNumber": "new1"});
    store.write(&[with(stale, json!({"ListPrice": price})), with(stale, new)]).await;
    service.settle().await;
    assert_eq!(ids("").await, "stale fresh new hint ruin");
    assert_eq!(ids(&format!("flagged_since={since}")).await, "new");
    assert!(ids("sort=newest").await.starts_with("new "));
    let after = service.estimate(stale, "").await;
    assert!(["flagged_at", "estimate"].iter().all(|name| after[name] == before[name]), "{after}");
}

async fn check_reasons(store: &Store, service: &Service, homes: &[Value; 9]) {
    let [fresh, ruin, _, _, auction, _, hint, nowhere, withheld] = homes;
    let found = service.estimate(hint, "").await;
    assert_eq!(found["suspect_words"], json!(["Potential", "Cash"]));
    assert!(found["reasons"].to_string().contains("need work: “Potential”, “Cash”"), "{found}");
    let close = found["likely_close"]["price"].as_f64().unwrap();
    assert!((close * 1.02 / hint["ListPrice"].as_f64().unwrap() - 1.0).abs() < 1e-4, "{found}");
    assert!(service.estimate(auction, "").await["likely_close"].is_null());
    let found = service.estimate(ruin, "").await;
    assert_eq!(found["caveats"], json!(["needs_work", "as_is"]));
    assert!(found["confidence"] == "medium" && found["facts"]["condition"] == "poor", "{found}");
    let repaired = service.estimate(ruin, "set_condition=good").await;
    let listed = service.estimate(ruin, "").await;
    let ascending = ["/asking_price", "/value/price", "/after_repair/value/price"];
    assert_grid_reproduces(&listed["after_repair"]);
    assert_eq!(listed["after_repair"]["comparables"], repaired["comparables"]);
    assert!(ascending.map(|at| listed.pointer(at).unwrap().as_u64()).is_sorted(), "{listed}");
    assert_eq!(repaired["value"], listed["after_repair"]["value"]);
    assert_eq!(found["after_repair"]["estimate"], repaired["estimate"]);
    assert!(found["after_repair"]["p10"].as_u64() < repaired["p10"].as_u64());
    assert_eq!(found["confidence_reason"], "The home needs an unknown amount of work.");
    assert!(repaired["estimate"].as_u64() > found["estimate"].as_u64());
    for words in ["estimate ruin -o table", "opportunities -o table", "opportunities -o csv"] {
        let text = run(store.dir.path(), &format!("{words} --comps http://{}", service.address));
        let text = text.unwrap();
        assert!(text.contains("Sold as is: “Sold AS-IS”"), "{text}");
        assert!(words.ends_with("csv") || text.contains("After repair"), "{text}");
        assert!(words != "opportunities -o table" || text.contains("% below"), "{text}");
    }
    assert_eq!(service.estimate(fresh, "view=full").await["caveats"], json!([]));
    for (view, is_quoted) in [("view=public", false), ("view=full", true)] {
        let found = service.estimate(withheld, view).await;
        assert_eq!(found["caveats"], json!(["needs_work"]));
        assert_eq!(found["after_repair"]["comparables"][0].is_object(), is_quoted);
        assert_eq!(found.to_string().contains("needs work"), is_quoted);
    }
    let found = service.estimate(nowhere, "").await;
    assert_grid_reproduces(&found);
    assert!(found["level"].is_null() && found["reasons"].to_string().contains("zip_only"));
}

async fn check_overrides(service: &Service, home: &Value, closed: &[Value]) {
    let usual = service.estimate(home, "").await;
    let [added, excluded] = [&closed[0], &usual["comparables"][0]].map(id);
    let choice = format!("include={added}&exclude={excluded}&exclude=x&comparables=100");
    let limits = "max_km=1.5&max_age_days=200&max_area_difference=0.2";
    let edited = service.estimate(home, &format!("{choice}&{limits}&set_area=3000")).await;
    assert_grid_reproduces(&edited);
    let listed = json!({"included": [added], "excluded": [excluded], "ignored": 1,
        "max_km": 1.5, "max_age_days": 200, "max_area_difference": 0.2,
        "facts": {"area": {"from": usual["facts"]["area"], "to": 3_000}},
        "unedited_estimate": usual["estimate"]});
    assert_eq!(edited["overrides"], listed);
    let rows = edited["comparables"].as_array().unwrap().iter();
    let (own, found): (Vec<_>, Vec<_>) = rows.partition(|row| row["added"] == true);
    assert!(id(own[0]) == added && own[0]["weight"].as_f64() > Some(0.099) && found.len() > 5);
    for row in found {
        assert!(row["distance_km"].as_f64() <= Some(1.5) && row["date"].as_str() > Some("2014-10"));
        assert!((2_400..=3_600).contains(&row["facts"]["area"].as_u64().unwrap()), "{row}");
    }
    let skipping = "include=stale&include=unknown&skip_unavailable=true";
    let skipped = service.estimate(home, skipping).await;
    assert!(skipped["overrides"]["unavailable"] == 2 && skipped["estimate"] == usual["estimate"]);
    let kept = service.estimate(home, &format!("{skipping}&include={added}")).await;
    assert_eq!(kept["overrides"]["included"], json!([added]));
    let reasons =
        service.estimate(home, "set_pool=true&set_view=true").await["reasons"].to_string();
    assert!(reasons.contains("records it: pool\"") && reasons.contains("old_sales"), "{reasons}");
    assert_eq!(service.estimate(home, "max_km=0.01").await["abstained"]["reason"], "few_sales");
    for query in ["include=stale", "set_area=5", "set_price=1", "set_condition=new", "max_km=NaN"] {
        let response =
            http::get(&service.address, &format!("/v1/estimates/fresh?{query}"), &[]).await;
        assert_eq!(response.unwrap().status, 400, "{query}");
    }
}

async fn check_rents(store: &Store, service: &Service, home: &Value, closed: &[Value]) {
    let before = service.estimate(home, "").await;
    assert_eq!(before["rent_abstained"]["reason"], "few_leases");
    let lease = |sale: &Value| {
        let fields = json!({"ListingKey": format!("L{}", id(sale)),
            "PropertyType": "Residential Lease", "LeaseAmountFrequency": "Annually",
            "ClosePrice": sale["ClosePrice"].as_u64().unwrap() / 20});
        with(sale, fields)
    };
    store.write(&closed[200..].iter().map(lease).collect::<Vec<_>>()).await;
    service.settle().await;
    let after = service.estimate(home, "").await;
    assert_eq!(after["estimate"], before["estimate"]);
    assert_grid_reproduces(&after["rent"]);
    let number = |path| after.pointer(path).unwrap().as_f64().unwrap();
    let yearly = 12.0 * number("/rent/estimate");
    assert!((0.045..0.055).contains(&(yearly / number("/estimate"))), "{after}");
    assert!((yearly / number("/asking_price") - number("/rent/gross_yield")).abs() < 1e-4);
}
