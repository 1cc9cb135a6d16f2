//! Takes unfamiliar sources through the commands and services, none of which shares a mapping.

use std::path::Path;
use std::process::Command;

use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{beside, http, wait};
use platbook_listing::Date;
use serde_json::{Value, json};

use super::spellings::{run, start};

fn file(dir: &Path, name: &str, text: &str) -> String {
    std::fs::write(dir.join(name), text).expect("a file");
    dir.join(name).display().to_string()
}

fn report(args: &[&str]) -> Value {
    serde_json::from_str(&run(args)).expect("a JSON report")
}

/// Polls until the response has `expected` at a JSON pointer, and returns the response.
async fn expect(address: &str, path: &str, pointer: &str, expected: Value) -> Value {
    let poll = async || {
        let response = http::get(address, path, &[]).await.map_err(|error| error.to_string())?;
        let page = response.json();
        if page.pointer(pointer) == Some(&expected) { Ok(page) } else { Err(response.text()) }
    };
    wait::until(path, TIMEOUT, poll).await.expect("the expected value")
}

/// Returns 150 sales with coordinates in one ZIP and 150 without in another, at $250 per foot.
fn register() -> String {
    let row = |n: i32| {
        let area = 1_200 + n * 37 % 1_600;
        let place = if n % 2 == 0 { format!("97045,45.5{n:04},-122.6") } else { "97041,,".into() };
        format!("R-1{n},{},{},{area},{place}\n", Date(19_000 + n / 10), area * (243 + n % 15))
    };
    (0..300)
        .map(row)
        .fold("PARID,DEED_DT,SALEAMT,FINSQFT,SITE_ZIP,LAT,LON\n".into(), |all, row| all + &row)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_register_without_a_key_is_loaded_valued_and_imported_with_its_suggested_mapping() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let cluster = beside::store(dir, 1).await.expect("a store");
    let router = &format!("http://{}", cluster.router_address);
    let sales = &file(dir, "sales.csv", &register());
    let mut load = Command::new(crate::platbook_path());
    let refused = load.args(["load", sales, "--router", router]).output().expect("it runs");
    let advice = beside::suggested(&String::from_utf8_lossy(&refused.stderr), "load FILE");
    let advice = advice.replace("FILE", sales);
    let mapping = &file(dir, "mapping.toml", &run(&advice.split(' ').collect::<Vec<_>>()));

    let loaded = report(&["load", sales, "--mapping", mapping, "--router", router]);
    assert_eq!(
        ["applied", "sales", "offers", "repeated_keys"].map(|name| &loaded[name]),
        [300, 300, 0, 0]
    );
    assert_eq!(
        report(&["reconcile", sales, "--mapping", mapping, "--router", router])["equal"],
        300
    );
    let tables = &dir.join("warehouse").display().to_string();
    let import = [
        "warehouse",
        "import",
        sales,
        "--mapping",
        mapping,
        "--as-of=2024-01-01",
        "--warehouse",
        tables,
    ];
    assert_eq!(report(&import)["listings"], 300);
    assert_eq!(
        report(&["comps", "backtest", sales, "--mapping", mapping, "-o", "json"])["sales"],
        300
    );

    let offers = "ListingKey,Zip,APN,Address,SqFt,Price,Lat,Lon\n\
        east,97045,7,1 Elm St #1,2000,380000,45.5,-122.6\n\
        west,97045,7,1 Elm Street Unit 1,2000,380000,45.5,-122.6\n\
        unit,97045,7,1 Elm St #2,2000,380000,45.5,-122.6\n\
        unlocated,97041,8,2 Elm St,2000,380000,,\n";
    run(&["load", &file(dir, "offers.csv", offers), "--router", router]);
    let (_comps, comps) =
        start(dir, router, &["comps", "--data", &format!("{tables}-comps")]).await;
    expect(&comps, "/v1/opportunities", "/total", json!(2)).await;
    let found = expect(&comps, "/v1/estimates/unlocated", "/confidence", json!("low")).await;
    assert!((475_000..525_000).contains(&found["estimate"].as_u64().unwrap()), "{found}");
    assert!(found["reasons"].to_string().contains("zip_only"), "{found}");
    assert!(found["level"].is_null() && found["comparables"][0]["zip_only"] == true, "{found}");
}

#[tokio::test(flavor = "multi_thread")]
async fn search_finds_only_what_the_records_really_say() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let cluster = beside::store(dir, 1).await.expect("a store");
    let router = &format!("http://{}", cluster.router_address);
    let export = "\
        ML#,Zip,Status,Price,Beds,PropertyType,PropertySubType,City,AssociationYN,FeedTypes\n\
        studio,97052,Active,5,0,Residential,Condominium,Cañon City,Y,[]\n\
        lot,97052,,5,0,Land,,Canon City,,\n\
        two,97052,OTHER,5,4,ResidentialIncome,Duplex,,,\n\
        four,97052,Pending,5,8,ResidentialIncome,Quadruplex,,,\n\
        made,97052,,,2,Residential,ManufacturedOnLand,,,\n\
        house,97052,Sold,5,3,Residential,SingleFamilyResidence,,,\n\
        vow,97052,Active,5,3,Residential,,,,VOW\n";
    let loaded = report(&["load", &file(dir, "export.csv", export), "--router", router]);
    let counts = ["offers", "sales", "hidden_listings", "unrecognised_statuses"];
    assert_eq!(counts.map(|name| &loaded[name]), [3, 1, 1, 1]);
    let data = dir.join("search").display().to_string();
    let (_search, search) = start(dir, router, &["search", "--data", &data]).await;
    for (query, expected) in [
        ("q=for+sale", "lot studio"),
        ("q=for+sale+no+hoa", "lot"),
        ("city=Canon+City", "lot studio"),
        ("q=studio", "studio"),
        ("q=multi+family", "four two"),
        ("q=fourplex", "four"),
        ("q=manufactured", "made"),
        ("q=house", "house"),
    ] {
        let count = json!(expected.split(' ').count());
        let page = expect(&search, &format!("/v1/search?{query}"), "/total", count).await;
        let mut ids: Vec<_> =
            page["hits"].as_array().unwrap().iter().filter_map(|hit| hit["id"].as_str()).collect();
        ids.sort_unstable();
        assert_eq!(ids.join(" "), expected, "{query}");
    }
}
