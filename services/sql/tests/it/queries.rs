//! `platbook sql` agrees with DuckDB, and with the store at earlier points in time.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use crate::store::{Warehouse, client, cluster, id, put, quiet_moment};
use platbook_chaos_tests::beside::{package_text, program, suggested};
use platbook_parser::model::Date;
use platbook_server::Clock;
use serde_json::{Value, json};

const BINARY: &str = env!("CARGO_BIN_EXE_platbook-sql");

/// Returns the CSV results of `platbook sql` and of DuckDB for the `--duckdb` statements.
pub(crate) fn both(tables: &Path, words: &[&str]) -> (String, String) {
    let text = |output: Output| {
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{words:?}: {error}");
        String::from_utf8(output.stdout).expect("UTF-8")
    };
    let typed = text(sql(tables, words[0], &[&words[1..], &["--duckdb"]].concat()));
    let quiet = "SET enable_progress_bar = false";
    let args = ["-csv", "-bail", "-nullvalue", "", "-cmd", quiet, "-c", &typed];
    let duckdb = Command::new("duckdb").args(args).output();
    let ours = text(sql(tables, words[0], &[&words[1..], &["-o", "csv"]].concat()));
    (ours, text(duckdb.expect("make setup installs it")))
}

pub(crate) fn sql(tables: &Path, query: &str, flags: &[&str]) -> Output {
    let mut command = Command::new(BINARY);
    command
        .arg(query)
        .arg("--warehouse")
        .arg(tables)
        .args(flags)
        .output()
        .expect("the program runs")
}

/// Returns the result rows as arrays.
fn rows(tables: &Path, query: &str) -> Value {
    let output = sql(tables, query, &["-o", "json"]);
    assert!(output.status.success(), "{query}: {}", String::from_utf8_lossy(&output.stderr));
    let rows: Vec<BTreeMap<String, Value>> = serde_json::from_slice(&output.stdout).expect("JSON");
    rows.into_iter().map(|row| row.into_values().collect::<Value>()).collect()
}

/// Checks that each predefined query returns rows, and as many as in DuckDB.
fn predefined_queries(warehouse: &Warehouse) {
    let tables = warehouse.dir.as_path();
    let there = id(39);
    let gone = id(0);
    let month = &warehouse.query("SELECT max(month) FROM zip_days")[0][0];
    let month = month.as_str().expect("a month");
    for words in [
        &["@prices", "98004"][..],
        &["@days", "98004"],
        &["@cuts", month],
        &["@trends", "98004"],
        &["@history", &there],
        &["@compare", &there, &gone],
        &["SELECT count(*) AS n FROM listing_changes WHERE id = $1", "'; DROP TABLE zip_days; --"],
    ] {
        let (ours, theirs) = both(tables, words);
        let rows = |text: &str| text.lines().count();
        assert!(rows(&ours) > 1 && rows(&ours) == rows(&theirs), "{words:?}: {ours}{theirs}");
    }
    let market = sql(tables, "@market", &["98004", "-o", "csv"]);
    let market = String::from_utf8_lossy(&market.stdout).into_owned();
    let there = "SELECT count(*) AS n FROM listings_at() WHERE zip = '98004'";
    assert_eq!(rows(tables, there), json!([[market.lines().count() - 1]]), "{market}");
    let drawn = sql(tables, "@compare", &[&id(39), "--plot"]);
    assert!(String::from_utf8_lossy(&drawn.stdout).contains("</svg>"), "{drawn:?}");
}

/// Checks that a reader such as `head` may close the pipe.
fn closed_pipes(tables: &Path) {
    for format in ["csv", "json", "ndjson"] {
        let mut command = Command::new(BINARY);
        command.args(["SELECT * FROM range(200000)", "-o", format, "--warehouse"]).arg(tables);
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = child.expect("the program runs");
        child.stdout.take().expect("a pipe").read_exact(&mut [0; 100]).expect("the first rows");
        let output = child.wait_with_output().expect("the program ends");
        assert!(output.status.success() && output.stderr.is_empty(), "{format}: {output:?}");
    }
}

/// Runs the example queries of the manual.
fn documented_queries(warehouse: &Warehouse) {
    let page = package_text("../../docs/sql.md");
    let examples = page.split("```sql").nth(1).and_then(|rest| rest.split("```").next());
    let examples = examples.expect("the page has queries").split(';').map(str::trim);
    let examples: Vec<&str> = examples.filter(|example| !example.is_empty()).collect();
    assert!(examples.len() > 4, "{examples:?}");
    for example in examples {
        rows(&warehouse.dir, example);
        both(&warehouse.dir, &[example]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn results_match_duckdb_and_the_history_of_the_store() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    let warehouse = Warehouse::of(&cluster, dir.path());
    warehouse.catch_up();
    let mut listings = BTreeMap::new();
    let mut moments = Vec::new();
    for round in 0..6 {
        for number in (round..40).step_by(round + 1) {
            put(&client, number, 1_000 * round + number).await;
            listings.insert(id(number), 1_000 * round + number);
        }
        client.delete(id(round * 3)).await.expect("is deleted");
        listings.remove(&id(round * 3));
        moments.push((quiet_moment().await, listings.clone()));
        if round % 2 == 1 {
            warehouse.catch_up();
        }
    }
    let tables = warehouse.dir.as_path();
    let queries = [
        "SELECT id AS a, list_price AS b FROM listing_changes ORDER BY shard, seq",
        "SELECT zip AS a, count(*) AS b, sum(list_price) AS c FROM listing_history \
         GROUP BY zip ORDER BY zip",
        "SELECT zip AS a, active AS b, median_list_price AS c FROM zip_days ORDER BY zip",
        "SELECT city AS a, count(DISTINCT month) AS b FROM listing_changes \
         WHERE zip = '98004' GROUP BY city ORDER BY 1",
    ];
    for when in ["as written", "merged"] {
        for query in queries {
            let found = rows(tables, query);
            assert!(found.as_array().is_some_and(|rows| !rows.is_empty()), "{query}");
            assert_eq!(found, warehouse.query(query), "{when}: {query}");
        }
        for (at, listings) in &moments {
            let query = format!(
                "SELECT id AS a, list_price AS b \
                 FROM listings_at(to_timestamp_millis({at})) ORDER BY id"
            );
            let there = listings.iter().map(|(id, price)| json!([id, price]));
            assert_eq!(rows(tables, &query), there.collect::<Value>(), "{when}: at {at}");
        }
        warehouse.run("compact");
    }
    documented_queries(&warehouse);
    predefined_queries(&warehouse);
    closed_pipes(&warehouse.dir);
    let gaps = "SELECT count(*) AS n, sum(last - first) AS o FROM warehouse_gaps";
    assert_eq!(rows(tables, gaps), json!([[0, null]]));
    let ago = "SELECT count(*) AS n FROM listings_at(now() - INTERVAL '1 day')";
    assert_eq!(rows(tables, ago), json!([[0]]));
    let copy = format!("COPY listing_changes TO '{}'", dir.path().join("copy.csv").display());
    for change in
        ["DROP TABLE zip_days", "CREATE TABLE x AS SELECT 1", "DELETE FROM zip_days", &copy]
    {
        let output = sql(tables, change, &[]);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains("not supported"), "{change}: {error}");
    }
    assert!(!dir.path().join("copy.csv").exists());
    assert_eq!(warehouse.run("status")["files"], 1, "small files were merged");
}

#[test]
fn predefined_queries_use_event_dates_closing_prices_and_markets() {
    let dir = tempfile::tempdir().expect("a directory");
    let warehouse = Warehouse::offline(dir.path());
    let day = Date(Date::of(Clock::system().wall()).0 - 1).to_string();
    let listings = format!(
        "ListingKey,PostalCode,StandardStatus,ListPrice,OnMarketDate,CloseDate,ClosePrice,\
         PreviousListPrice,PriceChangeTimestamp
a,97024,Closed,699000,2015-05-01,2015-06-10,660000,,
b,97024,Closed,,,2015-06-10,700000,,
c,97024,Closed,,,2015-06-20,100000,,
d,97025,Closed,9000,2015-05-01,soon,8000,,
cut,97024,Active,500000,,,,600000,{day}
pending,97024,Pending,300000,,,,400000,{day}
rent,97024,For Rent,2400,,,,2500,{day}"
    );
    let file = dir.path().join("listings.csv");
    std::fs::write(&file, listings).expect("the file is written");
    warehouse.act(&["import", file.to_str().expect("UTF-8"), "--as-of", &day]);
    let missing = sql(&warehouse.dir, "SELECT * FROM zip_days", &[]);
    let compact = suggested(&String::from_utf8_lossy(&missing.stderr), "warehouse compact");
    let compacted = Command::new(program("platbook")).args(compact.split(' ')).output();
    assert!(compacted.expect("it runs").status.success(), "{compact}");
    for (words, expected) in [
        (&["@prices", "97024"][..], ",500000.0\n"),
        (&["@prices", "97024", "lease"], ",2400.0\n"),
        (&["@history", "a"], "\n2015-06-10,closed,660000,,Closed,sale,,97024\n"),
        (&["@history", "d"], "\n,undated,8000,,Closed,sale,,97025\n"),
        (&["@trends", "97024"], "\n2015-06,0,3,0,660000.0,,40.0,,\n"),
    ] {
        let output = sql(&warehouse.dir, words[0], &[&words[1..], &["-o", "csv"]].concat());
        assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{output:?}");
    }
    let (ours, duckdb) = both(&warehouse.dir, &["@reductions", "97024"]);
    assert_eq!(
        ours,
        format!("day,id,price_before,price,percent,zip\n{day},cut,600000,500000,16.7,97024\n")
    );
    assert!(ours.lines().eq(duckdb.lines()), "{duckdb}");
}

#[test]
fn a_directory_without_tables_names_the_command_that_creates_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let output = sql(dir.path(), "SELECT 1", &[]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("platbook warehouse"), "{error}");
}
