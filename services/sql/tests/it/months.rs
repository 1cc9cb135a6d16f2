//! Questions about one ZIP or listing open few files, however long the history is, and have the
//! same answers as without the private tables.

use std::path::Path;

use platbook_parser::model::Date;
use platbook_server::Clock;
use serde_json::{Value, json};

use crate::pruning::opened_anywhere;
use crate::queries::{both, sql};
use crate::store::{Warehouse, succeeded};

const SALES_SQL: &str = include_str!("../../src/queries/listing_sales.sql");
const BY_MONTH: &str = "SELECT month, count(*) AS n, sum(list_price) AS asked, min(home) AS home \
                        FROM listing_sales GROUP BY month ORDER BY month";
const QUERIES: [&[&str]; 7] = [
    &["@trends", "98103"],
    &["@prices", "98103"],
    &["@sale_to_list", "98103"],
    &[BY_MONTH],
    &["@market", "98103"],
    &["@history", "stays"],
    &["@history", "moves"],
];

fn days_ago(days: i32) -> String {
    Date(Date::of(Clock::system().wall()).0 - days).to_string()
}

fn offer(id: &str, zip: &str, price: u32) -> Value {
    json!({"ListingKey": id, "PostalCode": zip, "StandardStatus": "Active", "ListPrice": price})
}

fn sale(number: i32, price: i32) -> Value {
    json!({
        "ListingKey": format!("sale{number}"), "PostalCode": "98103", "StandardStatus": "Closed",
        "ListPrice": price, "ClosePrice": 400_000 + number, "ParcelNumber": format!("12{number}"),
        "CloseDate": days_ago(30 * number + 5),
    })
}

fn import(warehouse: &Warehouse, age_days: i32, listings: &[Value]) {
    let file = warehouse.dir.with_file_name("snapshot.ndjson");
    let lines: Vec<String> = listings.iter().map(Value::to_string).collect();
    std::fs::write(&file, lines.join("\n")).expect("the file is written");
    warehouse.act(&["import", file.to_str().expect("UTF-8"), "--as-of", &days_ago(age_days)]);
}

/// Creates a history of `months` with a sale in each. One listing moves to another ZIP. Another is
/// removed, and returns in another ZIP. A snapshot's listings are returned for a later one.
fn warehouse(dir: &Path, months: i32) -> (Warehouse, Vec<Value>) {
    let warehouse = Warehouse::offline(dir);
    let first = ["stays", "moves", "returns"].map(|id| offer(id, "98103", 500_000));
    import(&warehouse, 30 * months, &first);
    let mut listings = vec![offer("stays", "98103", 490_000), offer("moves", "98004", 500_000)];
    import(&warehouse, 15 * months, &listings);
    listings.push(offer("returns", "98004", 500_000));
    listings.extend((1..months).map(|number| sale(number, 410_000)));
    import(&warehouse, 33, &listings);
    warehouse.run("compact");
    (warehouse, listings)
}

fn answer(warehouse: &Warehouse, words: &[&str]) -> String {
    let output = sql(&warehouse.dir, words[0], &[&words[1..], &["-o", "csv"]].concat());
    succeeded(&output);
    let text = String::from_utf8(output.stdout).expect("UTF-8");
    assert!(text.lines().count() > 1, "{words:?} returns no rows");
    text
}

#[test]
fn ten_times_the_months_at_most_double_the_opened_files() {
    let [few, many] = [3, 30].map(|months| {
        let dir = tempfile::tempdir().expect("a directory");
        let (warehouse, _) = warehouse(dir.path(), months);
        QUERIES.map(|words| opened_anywhere(&warehouse, words))
    });
    for ((words, few), many) in QUERIES.iter().zip(few).zip(many) {
        assert!(!few.is_empty() && many.len() <= 2 * few.len(), "{words:?}: {few:?} {many:?}");
    }
}

#[test]
fn answers_are_the_same_with_outdated_or_lost_copies_and_without_any() {
    let dir = tempfile::tempdir().expect("a directory");
    let (warehouse, mut listings) = warehouse(dir.path(), 8);
    let private = warehouse.dir.join("_by_zip");
    let outdated = dir.path().join("outdated");
    let copy = std::process::Command::new("cp").arg("-r").arg(&private).arg(&outdated).output();
    succeeded(&copy.expect("cp runs"));
    // An old sale gets another asking price, another date and so another month.
    listings[5] = sale(3, 420_000);
    listings[5]["CloseDate"] = days_ago(160).into();
    import(&warehouse, 2, &listings);
    warehouse.run("compact");

    let queries = [QUERIES[0], QUERIES[3]];
    let answers = || queries.map(|words| answer(&warehouse, words));
    let current = answers();
    let every_row = SALES_SQL.replace("valid_from = version_from AND ", "");
    assert_ne!(every_row, SALES_SQL);
    let plain = BY_MONTH.replace("listing_sales", &format!("({every_row}) AS sales"));
    assert_eq!(answer(&warehouse, &[&plain]), current[1]);
    for (id, event) in [("stays", "price_cut"), ("moves", "moved"), ("returns", "removed")] {
        // DuckDB runs the portable query on the public tables.
        let (ours, duckdb) = both(&warehouse.dir, &["@history", id]);
        assert!(ours.contains(event) && ours.lines().eq(duckdb.lines()), "{ours}{duckdb}");
    }

    std::fs::remove_dir_all(&private).expect("the copies are removed");
    assert_eq!(answers(), current, "no copies");
    std::fs::rename(outdated, &private).expect("the copies are restored");
    assert_eq!(answers(), current, "outdated copies");
    std::fs::remove_dir_all(private.join("1/month=1970-01")).expect("the files are removed");
    assert_eq!(answers(), current, "lost files");
}
