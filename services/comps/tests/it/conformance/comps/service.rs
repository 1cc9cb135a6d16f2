//! Estimates, opportunities and their changes, across kills and replicas.

use platbook_chaos_tests::beside::package_file;
use rand::SeedableRng;
use rand::seq::SliceRandom;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_was_killed_agrees_with_a_rebuild_and_a_backtest() {
    let store = Store::start().await;
    let mut closed = sales("9807");
    let latest = closed.split_off(closed.len() - 100);
    let mut feed: Vec<_> =
        latest.iter().map(|sale| offer(sale, 0.85)).chain(closed.clone()).collect();
    feed.shuffle(&mut rand::rngs::StdRng::seed_from_u64(1));
    let mut killed = store.comps("killed", "");
    for batch in feed.chunks(500) {
        beside::ready(&killed.address).await.unwrap();
        store.write(batch).await;
        killed.process.kill().unwrap();
        killed.process.start_again().unwrap();
    }
    killed.fit().await;
    let position = killed.get("/v1/opportunities/changes").await;
    let rebuilt = store.comps("rebuilt", "");
    rebuilt.settle().await;
    let found = rebuilt.opportunities("").await;
    assert!(
        found.len() > 20 && found.is_sorted_by(|a, b| a["score"].as_f64() >= b["score"].as_f64())
    );
    // Only the replica that was running saw the refits at which some flags appeared.
    let undated = |all: &[Value]| -> Vec<Value> {
        all.iter().map(|one| with(one, json!({"flagged_at": one["flagged_at"].is_u64()}))).collect()
    };
    assert_eq!(undated(&found), undated(&killed.opportunities("").await));
    found.iter().for_each(assert_grid_reproduces);

    let sold = &closed[900];
    let valuation = rebuilt.estimate(sold, "comparables=100").await;
    assert_grid_reproduces(&valuation);
    std::fs::write(store.dir.path().join("sales"), ndjson(&closed)).unwrap();
    run(store.dir.path(), "backtest sales --estimates out").unwrap();
    let cells = ["p02", "p10", "estimate", "p90"].map(|name| valuation[name].to_string());
    let estimates = std::fs::read_to_string(store.dir.path().join("out")).unwrap();
    assert!(estimates.contains(&format!("{},{}\n", id(sold), cells.join(","))), "{valuation}");

    check_pages_and_commands(&store, &rebuilt, &found).await;
    let sale = latest.iter().find(|sale| id(sale) == id(&found[10])).unwrap();
    check_changes(&store, [&rebuilt, &killed], position, sale).await;
    store.write(&[with(sold, json!({"ClosePrice": 123_000}))]).await;
    rebuilt.settle().await;
    assert_eq!(rebuilt.estimate(sold, "").await["estimate"], valuation["estimate"]);
    assert_eq!(rebuilt.get("/v1/comps/status").await["accuracy"]["scored"], 1);
}

async fn check_pages_and_commands(store: &Store, service: &Service, all: &[Value]) {
    let first = service.get("/v1/opportunities?limit=7").await;
    assert_eq!(first["total"], all.len());
    let rest = format!("cursor={}", first["cursor"].as_str().unwrap());
    assert_eq!(service.opportunities(&rest).await, all[7..]);
    let command =
        |words: &str| run(store.dir.path(), &format!("{words} --comps http://{}", service.address));
    let csv = command("opportunities --zip 98074 --level strong --limit 500 -o csv").unwrap();
    let expected = all.iter().filter(|one| one["zip"] == "98074" && one["level"] == "strong");
    assert!(csv.lines().skip(1).filter_map(|line| line.split(',').next()).eq(expected.map(id)));
    assert!(csv.contains("Price cut by $") && csv.contains("12 days on the market"), "{csv}");
    let [first, second] = [0, 1].map(|index| id(&all[0]["comparables"][index]));
    let grid = command(&format!("estimate {} --exclude {first} -o table", id(&all[0]))).unwrap();
    assert!(grid.contains(second) && !grid.contains(first), "{grid}");
    std::fs::write(store.dir.path().join("home"), r#"{"PropertyType":"Land"}"#).unwrap();
    assert!(command("estimate --file home").unwrap_err().contains("unsupported_type"));
    for query in ["?limit=0", "?min_discount=NaN", "?cursor=1", "?x=1", "/changes?cursor=x"] {
        let response = http::get(&service.address, &format!("/v1/opportunities{query}"), &[]).await;
        assert_eq!(response.unwrap().status, 400, "{query}");
    }
}

/// Alternates between the replicas, starting at a position from before the rebuild.
async fn check_changes(store: &Store, replicas: [&Service; 2], mut page: Value, sale: &Value) {
    let path = |page: &Value| {
        format!("/v1/opportunities/changes?cursor={}", page["cursor"].as_str().unwrap())
    };
    assert_eq!(replicas[0].get(&path(&page)).await["changes"], json!([]));
    let estimate = replicas[0].estimate(sale, "").await["estimate"].take();
    let steps = [
        (offer(sale, 1.5), "leave"),
        (offer(sale, 0.84), "enter"),
        (offer(sale, 0.8), "update"),
        (sale.clone(), "leave"),
    ];
    for (step, (listing, op)) in steps.into_iter().enumerate() {
        store.write(&[listing]).await;
        page = replicas[step % 2].get(&format!("{}&wait={}", path(&page), step / 2 * 20)).await;
        let [change] = &page["changes"].as_array().unwrap()[..] else { panic!("{page}") };
        assert_eq!((id(change), change["op"].as_str()), (id(sale), Some(op)));
        assert!(op == "leave" || change["opportunity"]["estimate"] == estimate, "{change}");
    }
    let other = Store::start().await;
    let elsewhere = other.comps("elsewhere", "");
    elsewhere.settle().await;
    assert_eq!(elsewhere.get(&path(&page)).await["gap"], true);
}

pub(super) async fn check_documentation(service: &Service, listing: &str) {
    let python = std::env::var("PLATBOOK_PYTHON").expect("`make test` sets PLATBOOK_PYTHON");
    let script = &package_file("tests/comps/openapi.py");
    let output = Command::new(python).args([script, &service.address, listing]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let manual = &package_file("../../docs/reference/comps.md");
    let manual = std::fs::read_to_string(manual).unwrap();
    let metrics = http::get(&service.address, "/metrics", &[]).await.unwrap().text();
    let names = metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    let names: Vec<_> = names.filter(|name| name.starts_with("platbook_comps_")).collect();
    assert!(!names.is_empty() && names.iter().all(|name| manual.contains(name)), "{names:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feed_without_closing_prices_uses_a_sales_file_or_else_asking_prices() {
    let store = Store::start().await;
    let mut closed = sales("9807");
    let offers: Vec<_> = closed.split_off(1_000).iter().map(|sale| offer(sale, 1.0)).collect();
    store.write(&offers).await;
    std::fs::write(store.dir.path().join("sales"), ndjson(&closed)).unwrap();
    for (flags, basis, source) in [("--sales=DIR/sales", "sales", "file"), ("", "asking", "store")]
    {
        let mut service = store.comps("same-directory", flags);
        service.settle().await;
        let stored = service.estimate(&offers[0], "").await;
        assert!(
            stored["basis"] == basis && stored["comparables"][0]["source"] == source,
            "{stored}"
        );
        assert_grid_reproduces(&stored);
        let body = with(&offers[0], json!({"ListingKey": null, "ListPrice": 1})).to_string();
        let posted = http::post(&service.address, "/v1/estimates", &[], body).await.unwrap().json();
        assert!(!posted["comparables"].to_string().contains(id(&offers[0])));
        assert!(basis == "asking" || posted["estimate"] == stored["estimate"], "{posted}");
        assert!(service.process.terminate(TIMEOUT).await.unwrap().success());
    }
}
