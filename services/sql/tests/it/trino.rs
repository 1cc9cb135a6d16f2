//! Every predefined query returns the same rows in Trino as in `platbook sql`.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::store::{Warehouse, client, cluster, quiet_moment, succeeded};
use http::Request;
use platbook_chaos_tests::beside::package_text;
use platbook_client::Client;
use platbook_http::Limits;
use platbook_parser::model::Date;
use platbook_parser::parse_time;
use platbook_server::Clock;
use serde_json::{Value, json};

const BINARY: &str = env!("CARGO_BIN_EXE_platbook-sql");
const LIMITS: Limits = Limits { timeout: Duration::from_secs(300), response_bytes: 1 << 24 };
const TABLES: [&str; 5] =
    ["listing_changes", "listing_history", "listing_events", "zip_days", "market_days"];
const LISTINGS: usize = 120;
/// Days before today on which snapshots were taken. The store then continues from the last one.
const SNAPSHOTS: [i32; 4] = [95, 70, 40, 12];

type Row = serde_json::Map<String, Value>;

/// A schema in the Trino that `make trino` starts.
struct Trino {
    url: String,
    schema: String,
}

impl Trino {
    async fn run(&self, statement: &str) -> Vec<Row> {
        let http = platbook_http::Client::new();
        let mut request = Request::post(format!("{}/v1/statement", self.url));
        let mut body = statement.trim().trim_end_matches(';').to_string();
        let mut rows = Vec::new();
        loop {
            let headers = request
                .header("X-Trino-User", "test")
                .header("X-Trino-Catalog", "delta")
                .header("X-Trino-Schema", &self.schema);
            let response = http.send(headers, std::mem::take(&mut body), LIMITS).await;
            let page: Value =
                serde_json::from_slice(response.expect("Trino responds").body()).expect("JSON");
            assert!(page["error"].is_null(), "{statement}\n{}", page["error"]["message"]);
            let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
            let name = |column: Value| column["name"].as_str().expect("a name").to_string();
            for row in list(&page["data"]) {
                rows.push(list(&page["columns"]).into_iter().map(name).zip(list(&row)).collect());
            }
            let Some(next) = page["nextUri"].as_str() else { return rows };
            request = Request::get(next);
        }
    }

    /// Registers the tables with the statements of the manual.
    async fn register(tables: &Path) -> Trino {
        let url = std::env::var("TRINO").expect("`make trino` sets TRINO");
        let trino = Trino { url, schema: format!("platbook_{}", Clock::system().wall()) };
        let page = package_text("../../docs/reference/sql.md");
        let example = &page[page.find("CREATE SCHEMA").expect("the manual has the statements")..];
        let example = example
            .replace("platbook", &trino.schema)
            .replace("s3://BUCKET/PREFIX", &format!("file://{}", tables.display()));
        let mut statements = example.split(';');
        trino.run(statements.next().expect("a statement")).await;
        let call = statements.next().expect("a statement");
        for table in TABLES {
            trino.run(&call.replace(TABLES[0], table)).await;
        }
        trino
    }
}

fn sql(words: &[&str]) -> String {
    let output = Command::new(BINARY).args(words).output().expect("the program runs");
    succeeded(&output);
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// Compares two cells. The engines format times and decimals differently.
fn is_same(ours: &Value, theirs: &Value) -> bool {
    let time = |value: &Value| parse_time(&value.as_str()?.replace(" UTC", "Z"));
    let number = |value: &Value| value.as_f64().or_else(|| value.as_str()?.parse().ok());
    match (ours, number(theirs)) {
        (Value::Number(ours), Some(theirs)) => ours.as_f64() == Some(theirs),
        (Value::String(text), None) if text.contains('T') && time(ours).is_some() => {
            time(ours) == time(theirs)
        }
        _ => ours == theirs,
    }
}

/// Returns a listing as of a step: the snapshots, then the rounds of changes in the store. Listings
/// are sales, leases or land, and they appear, change their price, close and disappear over time.
fn listing(number: usize, step: usize, today: i32) -> Option<Value> {
    let day = |step: usize| Date(today - SNAPSHOTS.get(step).map_or(0, |age| age + 1)).to_string();
    let first = number % 4;
    if step < first || number.is_multiple_of(11) && step > first + 1 {
        return None;
    }
    let (kind, base) = match number % 5 {
        0 | 1 => ("Residential Lease", 2_000),
        2 => ("Land", 90_000),
        _ => ("Residential", 500_000),
    };
    let closes = if number % 7 < 3 { first + 1 + number % 3 } else { usize::MAX };
    let step = step.min(closes);
    let change = base / 37 * (step - first);
    let price = base + number * 13 + if number.is_multiple_of(9) { 2 * change } else { 0 } - change;
    let mut listing = json!({
        "ListingKey": format!("L{number}"),
        "PostalCode": if number % 13 < 9 { "98103" } else { "98004" },
        "PropertyType": kind,
        "StandardStatus": if step == closes { "Closed" } else { "Active" },
        "ListPrice": (number != 18).then_some(price),
        "OnMarketDate": day(first),
        "BedroomsTotal": number % 6,
        "LivingArea": 700 + number % 30 * 7,
        "ParcelNumber": format!("0-{}", number % 30),
        "LotSizeSquareFeet": 4_000 + number,
        "UnparsedAddress": format!("{} O'Brien Street", number % 30 + 1),
    });
    if step == closes {
        listing["ClosePrice"] = json!(price - number);
        // One closing has no usable date.
        listing["CloseDate"] = if number == 1 { json!("soon") } else { json!(day(step)) };
    }
    Some(listing)
}

/// Fills the warehouse. Returns a time between two rounds of changes.
async fn fill(warehouse: &Warehouse, client: &Client, today: i32) -> u64 {
    let file = warehouse.dir.with_file_name("snapshot.ndjson");
    for (step, age) in SNAPSHOTS.into_iter().enumerate() {
        let listings = (0..LISTINGS).filter_map(|number| listing(number, step, today));
        let lines: Vec<String> = listings.map(|listing| listing.to_string()).collect();
        std::fs::write(&file, lines.join("\n")).expect("the file is written");
        let day = Date(today - age).to_string();
        warehouse.act(&["import", file.to_str().expect("UTF-8"), "--as-of", &day]);
    }
    warehouse.divide(4);
    let mut between = 0;
    for step in SNAPSHOTS.len() - 1..SNAPSHOTS.len() + 2 {
        between = quiet_moment().await;
        for number in 0..LISTINGS {
            let id = format!("L{number}");
            match listing(number, step, today) {
                Some(listing) => client.put(id, listing.to_string()).await,
                None => client.delete(id).await,
            }
            .expect("the write succeeds");
        }
        warehouse.catch_up();
    }
    warehouse.run("compact");
    between
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Trino; run `make trino`"]
async fn trino_returns_the_same_rows_for_every_predefined_query() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let warehouse = Warehouse::of(&cluster, dir.path());
    let today = Date::of(Clock::system().wall()).0;
    let between = fill(&warehouse, &client(&cluster), today).await.to_string();
    drop(cluster);
    let trino = Trino::register(&warehouse.dir).await;
    let at = warehouse.dir.to_str().expect("UTF-8");
    let compare = async |words: &[&str], statement: &str| {
        let ours = sql(&[words, &["--warehouse", at, "-o", "json"]].concat());
        let ours: Vec<Row> = serde_json::from_str(&ours).expect("JSON");
        let theirs = trino.run(statement).await;
        assert!(!ours.is_empty(), "{words:?} returns no rows");
        assert_eq!(ours.len(), theirs.len(), "{words:?}\n{ours:?}\n{theirs:?}");
        for (ours, theirs) in ours.iter().zip(&theirs) {
            let is_equal = ours.iter().all(|(name, value)| is_same(value, &theirs[name]));
            assert!(is_equal && ours.len() == theirs.len(), "{words:?}\n{ours:?}\n{theirs:?}");
        }
        ours
    };
    let events = "SELECT event, count(*) AS n FROM listing_events GROUP BY event ORDER BY event";
    let found = compare(&[events], events).await;
    for event in ["new", "closed", "price_cut", "price_rise", "removed"] {
        assert!(found.iter().any(|row| row["event"] == event), "no {event} in {found:?}");
    }
    let changes = "SELECT * FROM listing_changes ORDER BY changed_at, id, revision, zip";
    assert!(compare(&[changes], changes).await.iter().any(|row| row["op"] == "delete"));

    let past = Date(today - 50).to_string();
    let month = &Date(today - SNAPSHOTS[2]).to_string()[..7];
    let mut cases = vec![vec!["@compare", "L3", "L5", "L22", "'$1"]];
    cases.extend(
        [vec![], vec![&*past], vec![&*between]].map(|t| [vec!["@market", "98103"], t].concat()),
    );
    cases.extend(["@sale_to_list", "@resales"].map(|name| vec![name, "98103"]));
    cases.extend(["L1", "L7", "L9", "L22"].map(|id| vec!["@history", id]));
    for name in ["@prices", "@days", "@trends", "@reductions", "@cuts"] {
        let first = if name == "@cuts" { month } else { "98103" };
        cases.extend([vec![name, first], vec![name, first, "lease"], vec![name, first, "land"]]);
    }
    for words in &cases {
        compare(words, &sql(&[&words[..], &["--trino"]].concat())).await;
    }
    let help = sql(&["--help"]);
    let names = help.lines().filter_map(|line| line.split_whitespace().next());
    let names: BTreeSet<&str> = names.filter(|name| name.starts_with('@')).collect();
    assert_eq!(cases.iter().map(|words| words[0]).collect::<BTreeSet<_>>(), names);
    assert_files_are_skipped(&trino, &warehouse.dir).await;
}

/// Deletes the data files, so that a query succeeds only if their statistics exclude them all.
async fn assert_files_are_skipped(trino: &Trino, tables: &Path) {
    for (table, filter) in [
        ("listing_changes", "changed_at < TIMESTAMP '2000-01-01 00:00:00 UTC'"),
        ("listing_history", "valid_from < TIMESTAMP '2000-01-01 00:00:00 UTC'"),
        ("listing_events", "zip = '00001'"),
    ] {
        for entry in std::fs::read_dir(tables.join(table)).expect("the table exists").flatten() {
            if entry.file_name().to_string_lossy().starts_with("month=") {
                std::fs::remove_dir_all(entry.path()).expect("the partition is removed");
            }
        }
        assert!(trino.run(&format!("SELECT id FROM {table} WHERE {filter}")).await.is_empty());
    }
}
