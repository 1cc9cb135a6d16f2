//! `platbook sql` opens only the files that a filter can match, and loses no rows by doing so.

use std::path::Path;
use std::process::Command;

use crate::store::{Warehouse, python, succeeded};
use platbook_chaos_tests::operator::timestamp;
use platbook_server::Clock;
use serde_json::Value;

const BINARY: &str = env!("CARGO_BIN_EXE_platbook-sql");
const MONTHS: usize = 8;

/// Imports a snapshot on the 15th of each month from January 2025. Each adds a listing in a new
/// ZIP, from 10001, so that every month of `listing_changes` has one file with one ZIP.
fn warehouse(dir: &Path) -> Warehouse {
    let warehouse = Warehouse::offline(dir);
    let file = dir.join("snapshot.csv");
    let mut listings = "ListingKey,PostalCode,StandardStatus,ListPrice,OnMarketDate\n".to_string();
    for month in 1..=MONTHS {
        listings += &format!("L{month},1000{month},Active,{month}00000,2025-0{month}-01\n");
        std::fs::write(&file, &listings).expect("the file is written");
        let day = format!("2025-0{month}-15");
        warehouse.act(&["import", file.to_str().expect("UTF-8"), "--as-of", &day]);
    }
    warehouse.run("compact");
    warehouse
}

/// Returns the data files of the public tables that a query opens.
fn opened(warehouse: &Warehouse, words: &[&str]) -> Vec<String> {
    opened_anywhere(warehouse, words).into_iter().filter(|file| !file.starts_with('_')).collect()
}

/// Returns the data files that a query opens, including those of the private tables.
pub(crate) fn opened_anywhere(warehouse: &Warehouse, words: &[&str]) -> Vec<String> {
    let mut command = python();
    if let Ok(requests) = std::fs::File::open(warehouse.dir.with_file_name("requests")) {
        command.stdin(requests);
    }
    command.args(["-c", include_str!("../opened_files.py")]).arg(&warehouse.dir).arg(BINARY);
    let output =
        command.args(words).arg("--warehouse").arg(&warehouse.dir).output().expect("Python runs");
    succeeded(&output);
    String::from_utf8_lossy(&output.stdout).lines().map(String::from).collect()
}

/// Checks each filter against a scan of the whole table, and that it matches something.
fn assert_complete(warehouse: &Warehouse, table: &str, filters: &[&str]) {
    let select = |column: &dyn Fn(&str) -> String, rest: &str| {
        let columns = filters.iter().enumerate();
        let columns: Vec<_> = columns.map(|(at, f)| format!("{} AS c{at}", column(f))).collect();
        let mut command = Command::new(BINARY);
        command.arg(format!("SELECT {} {rest}", columns.join(", "))).arg("--warehouse");
        let output = command.arg(&warehouse.dir).output().expect("the program runs");
        succeeded(&output);
        serde_json::from_slice::<Value>(&output.stdout).expect("JSON")
    };
    let pruned = select(&|filter| format!("(SELECT count(*) FROM {table} WHERE {filter})"), "");
    let scanned =
        select(&|filter| format!("count(CASE WHEN {filter} THEN 1 END)"), &format!("FROM {table}"));
    for (at, filter) in filters.iter().enumerate() {
        let column = format!("c{at}");
        assert!(scanned[&column].as_u64() > Some(0), "no row of {table} matches {filter}");
        assert_eq!(pruned[&column], scanned[&column], "{table}: {filter}");
    }
}

#[test]
fn a_query_opens_only_the_files_that_can_match() {
    let dir = tempfile::tempdir().expect("a directory");
    let warehouse = warehouse(dir.path());
    let many_zips: Vec<String> = (10_007..10_100).map(|zip| format!("'{zip}'")).collect();
    for (filter, files) in [
        ("true", MONTHS),
        ("zip = '10003'", 1),
        ("zip = '99999'", 0),
        (&format!("zip IN ({})", many_zips.join(", ")), 2),
        ("changed_at >= '2025-03-01' AND changed_at < '2025-05-01'", 2),
        ("changed_at > now() - INTERVAL '1 day'", 0),
        ("month = '2025-02' OR zip = '10005'", 2),
    ] {
        let query = format!("SELECT id FROM listing_changes WHERE {filter}");
        assert_eq!(opened(&warehouse, &[&query]).len(), files, "{filter}");
    }
    let bound = ["SELECT id FROM listing_changes WHERE zip = $1", "10003"];
    assert_eq!(opened(&warehouse, &bound).len(), 1);
    let request = r#"[1,["@timeline","L3","10003"]]"#;
    std::fs::write(dir.path().join("requests"), request).expect("the file is written");
    assert_eq!(opened(&warehouse, &["@pipe"]).len(), 1);
    assert_eq!(opened(&warehouse, &["@market", "99999"]), [] as [&str; 0]);
    for query in [
        "SELECT active FROM zip_days WHERE day BETWEEN '2025-03-01' AND '2025-03-31'",
        "SELECT id FROM listing_events WHERE day = '2025-03-01'",
        "SELECT id FROM listing_history \
         WHERE valid_from <= '2025-03-20' AND valid_to > '2025-03-20'",
    ] {
        let files = opened(&warehouse, &[query]);
        let is_march = |file: &String| file.contains("month=2025-03");
        assert!(!files.is_empty() && files.iter().all(is_march), "{query}: {files:?}");
    }
}

#[test]
fn a_page_and_a_zip_query_open_few_files_of_a_divided_warehouse() {
    let dir = tempfile::tempdir().expect("a directory");
    let warehouse = Warehouse::offline(dir.path());
    let file = dir.path().join("snapshot.csv");
    for month in 1..=6 {
        // Every listing changes in every month, but its price only once.
        let row = |at| format!("L{at},{},{},{month}\n", 10_000 + at, 500_000 - month / 4);
        let rows: String = (0..40).map(row).collect();
        std::fs::write(&file, format!("ListingKey,PostalCode,ListPrice,PhotosCount\n{rows}"))
            .expect("it is written");
        warehouse.act(&[
            "import",
            file.to_str().expect("UTF-8"),
            "--as-of",
            &format!("2026-0{month}-15"),
        ]);
    }
    warehouse.divide(4);
    warehouse.run("compact");
    assert_eq!(warehouse.run("status")["files"], 24);
    assert_eq!(
        opened(&warehouse, &["SELECT id FROM listing_changes WHERE zip = '10020'"]).len(),
        6
    );
    let filters = [
        "zip IN ('10001', '10002', '10003', '10004')",
        "zip = '10001' OR id = 'L9'",
        "zip <> '10001'",
    ];
    assert_complete(&warehouse, "listing_history", &filters);
    std::fs::write(dir.path().join("requests"), r#"[1,["@timeline","L20","10020"]]"#)
        .expect("it is written");
    let files = opened(&warehouse, &["@pipe"]);
    assert!(files.len() == 2 && files[1].contains("2026-04"), "{files:?}");
    assert_eq!(warehouse.act(&["forget", "L20"])["rows"], 6);
    assert_eq!(warehouse.query("SELECT count(DISTINCT id) FROM listing_history")[0][0], 39);
    warehouse.count_rows();
}

#[test]
fn reductions_open_the_events_of_only_one_range() {
    let dir = tempfile::tempdir().expect("a directory");
    let warehouse = Warehouse::offline(dir.path());
    let file = dir.path().join("snapshot.csv");
    let rows: String =
        (10_000..10_040).map(|zip| format!("L{zip},{zip},Active,500000\n")).collect();
    std::fs::write(&file, format!("ListingKey,PostalCode,StandardStatus,ListPrice\n{rows}"))
        .expect("it is written");
    let recently = timestamp(Clock::system().wall().0 - 60_000);
    warehouse.act(&["import", file.to_str().expect("UTF-8"), "--as-of", &recently]);
    warehouse.divide(4);
    warehouse.run("compact");
    let files = opened(&warehouse, &["@reductions", "10020"]);
    assert_eq!(files.iter().filter(|it| it.contains("listing_events")).count(), 1, "{files:?}");
}

#[test]
fn pruning_loses_no_rows_at_bounds_or_with_unreliable_statistics() {
    let dir = tempfile::tempdir().expect("a directory");
    let warehouse = warehouse(dir.path());
    let script = include_str!("../other_files.py");
    succeeded(&python().args(["-c", script]).arg(&warehouse.dir).output().expect("Python runs"));
    let changes = [
        "zip = '10001'",
        "zip >= '10008'",
        "zip <= '10001'",
        "zip <> '10003'",
        "zip NOT IN ('10001', '20003')",
        "zip IN ('20001', '20002', '20003', '20004', '20005')",
        "zip LIKE '2000%'",
        "zip NOT LIKE '1%'",
        "CAST(zip AS INT) > 9999",
        "zip = '10002' OR list_price = 7",
        "NOT (zip > '10002')",
        "moved_to IS NULL",
        "list_price IS NOT NULL",
        "changed_at = '2025-03-15'",
        "changed_at <= '2025-03-15T01:00:00+01:00'",
        "changed_at > '2020-01-05T12:00:00.000800Z'",
        "CAST(changed_at AS DATE) = '2025-08-15'",
        &format!("id = '{}'", "x".repeat(40)),
        "month <= '2020-01'",
    ];
    assert_complete(&warehouse, "listing_changes", &changes);
    let history = [
        "valid_from <= '2025-03-01' AND valid_to > '2025-03-01'",
        "valid_from >= '2025-03-15'",
        "valid_to <= '2025-04-01'",
        "valid_to > now() AND zip = '10008'",
    ];
    assert_complete(&warehouse, "listing_history", &history);
    let days = ["day = '2025-03-01'", "day = '2025-03-31'", "day < '2025-02-02'", "zip = '10008'"];
    assert_complete(&warehouse, "market_days", &days);
    assert_complete(&warehouse, "listing_events", &["day = '2025-03-01'", "day >= '2025-08-01'"]);
}
