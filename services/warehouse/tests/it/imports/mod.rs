//! Imports, erasure, and maintenance of files that other engines have rewritten.

mod archive;
mod statistics;

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::store;
use crate::store::{Warehouse, client, cluster, put};
use platbook_chaos_tests::operator::timestamp;
use platbook_server::Clock;
use platbook_warehouse::month::Month;
use serde_json::{Value, json};

/// Writes a snapshot with the given ids and prices as NDJSON.
fn snapshot(dir: &Path, name: &str, listings: &[(usize, usize)]) -> String {
    let path = dir.join(name);
    let line = |(number, price): &(usize, usize)| {
        let zip = store::ZIPS[number % store::ZIPS.len()];
        json!({"ListingKey": store::id(*number), "PostalCode": zip, "ListPrice": price}).to_string()
    };
    std::fs::write(&path, listings.iter().map(line).collect::<Vec<_>>().join("\n"))
        .expect("writes");
    path.display().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn imports_become_history_and_forget_erases_a_listing() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let warehouse = Warehouse::of(&cluster, dir.path());
    let import = |name: &str, day: &str, listings: &[(usize, usize)]| {
        let file = snapshot(dir.path(), name, listings);
        let report = warehouse.act(&["import", &file, "--as-of", day, "--max-deletes", "1"]);
        [&report["listings"], &report["unchanged"], &report["gone"]]
            .map(|n| n.as_u64().unwrap_or(99))
    };
    assert_eq!(import("a", "2024-05-01", &[(1, 10), (2, 20), (3, 30)]), [3, 0, 0]);
    assert_eq!(import("b", "2024-06-02", &[(1, 10), (2, 21), (4, 40)]), [3, 1, 1]);
    assert_eq!(import("b", "2024-06-02", &[(1, 10), (2, 21), (4, 40)]), [3, 3, 0]);
    // Only one of the listings still exists when the warehouse starts.
    let client = client(&cluster);
    put(&client, 2, 22).await;
    warehouse.catch_up();
    let prices = |at: &str| {
        warehouse.query(&format!(
            "SELECT id, list_price FROM listing_history WHERE valid_from <= TIMESTAMPTZ '{at}' \
             AND valid_to > TIMESTAMPTZ '{at}' ORDER BY id"
        ))
    };
    assert_eq!(prices("2024-04-30 00:00:00+00"), json!([]));
    let may = json!([["L00001", 10], ["L00002", 20], ["L00003", 30]]);
    assert_eq!(prices("2024-05-20 00:00:00+00"), may);
    let summer = json!([["L00001", 10], ["L00002", 21], ["L00004", 40]]);
    assert_eq!(prices("2024-08-20 00:00:00+00"), summer);
    assert_eq!(prices("9000-01-01 00:00:00+00"), json!([["L00002", 22]]));

    let forgotten = warehouse.act(&["forget", "L00001"]);
    assert_eq!(forgotten["rows"], 2, "{forgotten}: expected an upsert and a deletion");
    for table in ["listing_changes", "listing_history"] {
        let left = warehouse.query(&format!("SELECT count(*) FROM {table} WHERE id = 'L00001'"));
        assert_eq!(left, json!([[0]]), "{table}");
    }
    let others = warehouse.query("SELECT count(DISTINCT id) FROM listing_changes");
    assert_eq!(others, json!([[3]]) as Value);
}

#[test]
fn an_import_does_not_bring_a_forgotten_listing_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let warehouse = Warehouse::offline(dir.path());
    import_part(&warehouse, 0..2);
    let report = warehouse.act(&["forget", "L00000"]);
    assert!(report["not_reached"][0].as_str().is_some_and(|copy| copy.contains("--backup")));
    import_part(&warehouse, 0..3);
    let ids = warehouse.query("SELECT DISTINCT id FROM listing_changes ORDER BY id");
    assert_eq!(ids, json!([["L00001"], ["L00002"]]));
}

#[test]
fn a_listing_that_looks_like_an_operation_is_imported_verbatim_and_then_recognized() {
    let dir = tempfile::tempdir().expect("a directory");
    let warehouse = Warehouse::offline(dir.path());
    let file = dir.path().join("export.ndjson").display().to_string();
    let import = |day: &str, price: u32, flags: &[&str]| {
        let plain = json!({"ListingKey": "A", "PostalCode": "98101", "ListPrice": 500_000});
        let marked =
            json!({"ListingKey": "B", "PostalCode": "98101", "ListPrice": price, "Removed": "Y"});
        std::fs::write(&file, format!("{plain}\n{marked}\n")).expect("is written");
        let report = warehouse.act(&[&["import", &file, "--as-of", day], flags].concat());
        ["listings", "unchanged", "gone", "unreadable"].map(|name| report[name].clone())
    };
    assert_eq!(import("2024-05-01", 400_000, &[]), [1, 0, 0, 1]);
    assert_eq!(import("2024-05-02", 400_000, &["--verbatim"]), [2, 1, 0, 0]);
    assert_eq!(import("2024-05-03", 400_000, &[]), [2, 2, 0, 0]);
    assert_eq!(import("2024-05-04", 390_000, &["--partial"]), [1, 1, 0, 1]);
}

#[test]
fn invalid_records_are_counted_and_logged_with_their_line() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("copy.ndjson");
    let tables = dir.path().join("tables");
    let lines =
        "{\"ListingKey\":\"A\",\"PostalCode\":\"98101\"}\n{\"ListingKey\":\"B\",\n{\"id\":\"C\"}\n";
    std::fs::write(&file, lines).expect("is written");
    let mut import = Command::new(store::program("platbook-warehouse"));
    import
        .args(["import", "--as-of", "2024-05-01", "--partial"])
        .arg(&file)
        .arg("--warehouse")
        .arg(&tables);
    let output = import.output().expect("the program runs");
    let report: Value = serde_json::from_slice(&output.stdout).expect("a report");
    assert_eq!([&report["listings"], &report["unreadable"]], [1, 2], "{report}");
    let log = String::from_utf8_lossy(&output.stderr);
    let names = |line: &str, reason: &str| {
        log.lines().any(|entry| entry.contains(line) && entry.contains(reason))
    };
    assert!(names("line=2", "JSON") && names("line=3", "deletes a listing"), "{log}");
    assert!(!log.contains("contains no listings"), "{log}");

    std::fs::write(&file, "ListingKey,ListPrice,Private\nA,500000,Y\n").expect("is written");
    let output = import.output().expect("the program runs");
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && log.contains("display flag"), "{log}");

    std::fs::write(&file, "").expect("is written");
    let output = import.output().expect("the program runs");
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(log.contains("contains no listings"), "{log}");
}

#[test]
fn a_snapshot_deletes_nothing_from_another_source_or_from_a_missing_page() {
    let dir = tempfile::tempdir().expect("a directory");
    let import = |day: &str, prefix: &str, count: usize, next: Option<&str>| {
        let listing = |key: usize| json!({"ListingKey": key.to_string(), "ListPrice": 1});
        let page = json!({"value": Vec::from_iter((0..count).map(listing)), "next": next});
        std::fs::write(dir.path().join("page"), page.to_string()).expect("is written");
        std::fs::write(dir.path().join("m"), format!("id_prefix = '{prefix}'"))
            .expect("is written");
        let mut command = Command::new(store::program("platbook-warehouse"));
        command.args(["import", "page", "--mapping=m", "--warehouse=tables", "--as-of", day]);
        let output = command.current_dir(&dir).output().expect("the program runs");
        serde_json::from_slice::<Value>(&output.stdout).ok().map(|report| report["gone"].clone())
    };
    assert_eq!(import("2024-05-01", "coast-", 2, None), Some(json!(0)));
    assert_eq!(import("2024-05-02", "metro-", 9, None), Some(json!(0)));
    assert_eq!(import("2024-05-03", "metro-", 8, Some("more")), None);
    assert_eq!(import("2024-05-03", "metro-", 8, None), Some(json!(1)));
}

#[test]
fn a_piped_snapshot_records_moves_and_only_the_last_of_two_duplicates() {
    let dir = tempfile::tempdir().expect("a directory");
    let warehouse = Warehouse::offline(dir.path());
    let import = |day: &str, listings: &[(&str, &str, u32)]| {
        let mut command = Command::new(store::program("platbook-warehouse"));
        command.args(["import", "/dev/stdin", "--as-of", day, "--warehouse"]).arg(&warehouse.dir);
        let command = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut process = command.spawn().expect("the program starts");
        let mut pipe = process.stdin.take().expect("is piped");
        for (id, zip, price) in listings {
            let listing = json!({"ListingKey": id, "PostalCode": zip, "ListPrice": price});
            writeln!(pipe, "{listing}").expect("is written");
        }
        drop(pipe);
        process.wait().expect("it ends").success()
    };
    assert!(import("2024-05-01", &[("a", "98004", 11), ("b", "", 20), ("a", "98103", 10)]));
    assert!(import("2024-05-02", &[("b", "98004", 20), ("a", "98103", 12), ("a", "98103", 10)]));
    let rows =
        "SELECT id, zip, op, moved_to, list_price FROM listing_changes ORDER BY revision, id, op";
    let expected = json!([
        ["a", "98103", "upsert", null, 10],
        ["b", "unknown", "upsert", null, 20],
        ["b", "unknown", "moved", "98004", null],
        ["b", "98004", "upsert", null, 20],
    ]);
    assert_eq!(warehouse.query(rows), expected);
}

#[test]
fn an_import_obeys_modification_times_and_explicit_deletes_but_not_bare_keys() {
    let dir = tempfile::tempdir().expect("a directory");
    let warehouse = Warehouse::offline(dir.path());
    let file = dir.path().join("export.ndjson").display().to_string();
    let import = |day: &str, records: &[Value]| {
        let lines: Vec<String> = records.iter().map(Value::to_string).collect();
        std::fs::write(&file, lines.join("\n")).expect("is written");
        warehouse.act(&["import", &file, "--partial", "--as-of", day])
    };
    let home = |id: &str, day: u32| {
        let modified = format!("2024-04-{day}T00:00:00Z");
        json!({"ListingKey": id, "ListPrice": day, "ModificationTimestamp": modified})
    };
    let delete = |id: &str| json!({"op": "delete", "id": id});
    let first = [home("a", 20), home("a", 10), home("b", 10), delete("b"), home("c", 10)];
    assert_eq!(import("2024-05-01", &first)["unreadable"], 0);
    let report = import("2024-05-02", &[delete("c"), json!({"ListingKey": "a"})]);
    assert_eq!([&report["gone"], &report["unreadable"]], [1, 1]);
    let rows = "SELECT id, op, list_price FROM listing_changes ORDER BY revision, id";
    let expected = json!([["a", "upsert", 20], ["c", "upsert", 10], ["c", "delete", null]]);
    assert_eq!(warehouse.query(rows), expected);
}

#[test]
fn derived_tables_continue_after_another_engine_has_optimized_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let warehouse = Warehouse::offline(dir.path());
    let import = |number: usize, price: usize, minutes_ago: u64| {
        let file = snapshot(dir.path(), "part", &[(0, 1_000), (number, price)]);
        let at = Clock::system().wall().0 - minutes_ago * 60_000;
        warehouse.act(&["import", &file, "--partial", "--as-of", &timestamp(at)]);
        warehouse.run("compact");
    };
    import(1, 10, 30);
    import(1, 11, 20);
    warehouse.modify("optimize-history");
    import(1, 12, 10);
    let prices = "SELECT list_price, count(*) FILTER (valid_to > now()) FROM listing_history \
                  GROUP BY 1 ORDER BY 1";
    assert_eq!(warehouse.query(prices), json!([[10, 0], [11, 0], [12, 1], [1_000, 1]]));
}

#[test]
fn files_that_another_engine_rewrote_stay_usable() {
    for rewrite in ["optimize", "shuffle"] {
        let dir = tempfile::tempdir().expect("a directory");
        let warehouse = Warehouse::offline(dir.path());
        import_part(&warehouse, 0..3);
        import_part(&warehouse, 3..6);
        warehouse.modify(rewrite);
        import_part(&warehouse, 6..9);
        assert_eq!(warehouse.run("compact")["into"], 1, "{rewrite}");
        assert_eq!(warehouse.act(&["forget", "L00000"])["rows"], 1, "{rewrite}");
        // DuckDB skips a file whose statistics exclude the ZIP.
        let counts = store::ZIPS.map(|zip| {
            format!(
                "(SELECT count(*) FROM listing_changes WHERE zip = '{zip}' AND changed_at < now())"
            )
        });
        let counts = warehouse.query(&format!("SELECT {}", counts.join(", ")));
        assert_eq!(counts, json!([[2, 3, 3]]), "{rewrite}");
    }
}

#[test]
fn an_old_file_is_kept_for_seven_days_after_its_removal() {
    let dir = tempfile::tempdir().expect("a directory");
    let warehouse = Warehouse::offline(dir.path());
    import_part(&warehouse, 0..3);
    import_part(&warehouse, 3..6);
    warehouse.modify("age");
    let report = warehouse.run("compact");
    assert_eq!([&report["merged"], &report["deleted"]], [2, 0]);
    // The second run reads the tombstones from a checkpoint.
    assert_eq!(warehouse.run("compact")["deleted"], 0);
}

/// Adds one data file to the current month.
fn import_part(warehouse: &Warehouse, numbers: std::ops::Range<usize>) {
    let listings: Vec<(usize, usize)> = numbers.map(|number| (number, 1_000)).collect();
    let file = snapshot(warehouse.dir.parent().expect("a parent"), "part", &listings);
    let month = Month::of(Clock::system().wall());
    warehouse.act(&["import", &file, "--partial", "--as-of", &format!("{month}-01")]);
}
