//! Late messages correct the answers of `platbook sql`, of DuckDB and for the console alike.

use std::process::Command;

use platbook_protocol::TimeMs;
use platbook_server::Clock;
use serde_json::{Value, json};

use crate::queries::both;
use crate::store::{Warehouse, client, cluster};

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// Returns the prices with which `@pipe` answers a request.
fn timeline(warehouse: &Warehouse, words: &[&str]) -> Vec<Value> {
    let path = warehouse.dir.with_file_name("request");
    std::fs::write(&path, json!([1, words]).to_string()).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_platbook-sql"));
    command
        .args(["@pipe", "--warehouse"])
        .arg(&warehouse.dir)
        .stdin(std::fs::File::open(path).unwrap());
    let text = String::from_utf8(command.output().unwrap().stdout).unwrap();
    let rows = text.strip_suffix("1 .\n").expect(&text).lines();
    let rows = rows.map(|line| line[2..].parse::<Value>().unwrap());
    let bodies = rows.map(|row| row["body"].as_str().unwrap().parse::<Value>().unwrap());
    bodies.map(|body| body["ListPrice"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_version_in_another_zip_is_history_until_it_is_forgotten() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    let warehouse = Warehouse::of(&cluster, dir.path());
    warehouse.catch_up();
    let now = Clock::system().wall().0;
    let send = async |days_ago: u64, zip: &str, price: u32| {
        let body = json!({"PostalCode": zip, "ListPrice": price, "StandardStatus": "Active"});
        client.put("a", body.to_string()).at(TimeMs(now - days_ago * DAY_MS)).await.unwrap();
    };
    // The repeat overtakes both its original and the version between them.
    send(2, "98103", 500_000).await;
    send(40, "98103", 500_000).await;
    send(20, "98004", 480_000).await;
    warehouse.catch_up();
    let at = |days: u32| {
        format!("SELECT {days} AS ago, zip FROM listings_at(now() - INTERVAL '{days} days')")
    };
    let known = "SELECT -1, zip FROM listings_known_at(now() - INTERVAL '1 day') \
                 UNION ALL SELECT 0, zip FROM listings_known_at() ORDER BY 1";
    let query = [at(41), at(39), at(19), at(1), known.to_string()].join(" UNION ALL ");
    let expected = "ago,zip\n0,98103\n1,98103\n19,98004\n39,98103\n".to_string();
    assert_eq!(both(&warehouse.dir, &[&query]), (expected.clone(), expected));
    for request in [&["@timeline", "a"][..], &["@timeline", "a", "98103"]] {
        assert_eq!(timeline(&warehouse, request), [500_000, 480_000, 500_000]);
    }
    let (cuts, _) = both(&warehouse.dir, &["@reductions", "98103"]);
    assert!(cuts.ends_with(",a,500000,480000,4.0,98004\n"), "{cuts}");
    assert_eq!(warehouse.verify()["listings"], 1);
    assert!(warehouse.run("status")["complete_until"].as_u64() >= Some(now));

    client.delete("a").await.unwrap();
    warehouse.catch_up();
    let (history, duckdb) = both(&warehouse.dir, &["@history", "a"]);
    let events = Vec::from_iter(history.lines().skip(1).filter_map(|row| row.split(',').nth(1)));
    assert_eq!(events, ["new", "moved", "price_cut", "moved", "shown", "price_rise", "removed"]);
    assert!(history.lines().eq(duckdb.lines()), "{duckdb}");
    warehouse.act(&["forget", "a"]);
    send(10, "98004", 470_000).await;
    warehouse.catch_up();
    let status = warehouse.run("status");
    assert_eq!([&status["rows"], &status["derived"][0]["rows"]], [0, 0]);
}
