//! Archives of dated versions, and the order of snapshots.

use std::process::{Command, Output, Stdio};

use platbook_chaos_tests::beside::{package_file, program};
use platbook_server::Clock;
use serde_json::{Value, json};

use crate::store::{Warehouse, python, succeeded};

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
const ROWS: &str = "SELECT zip, op, list_price FROM listing_changes ORDER BY revision, op";

/// Tables in a directory of their own, which is the current one of each command.
struct Site {
    dir: tempfile::TempDir,
    tables: Warehouse,
    /// The start of the day that is 20 days ago.
    start: u64,
}

impl Site {
    fn new() -> Site {
        let dir = tempfile::tempdir().expect("a directory");
        let start = (Clock::system().wall().0 / DAY_MS - 20) * DAY_MS;
        Site { tables: Warehouse::offline(dir.path()), dir, start }
    }

    fn write(&self, name: &str, records: &[Value]) {
        let lines: Vec<String> = records.iter().map(Value::to_string).collect();
        self.write_text(name, &lines.join("\n"));
    }

    fn write_text(&self, name: &str, text: &str) {
        std::fs::write(self.dir.path().join(name), text).expect("is written");
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(program("platbook-warehouse"));
        command.args(line.split(' ')).args(["--warehouse", "warehouse"]).current_dir(&self.dir);
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().expect("the program runs")
    }

    fn report(&self, line: &str) -> Value {
        let output = self.run(line);
        succeeded(&output);
        serde_json::from_slice(&output.stdout).expect("a report")
    }

    fn failure(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(!output.status.success(), "{line}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    fn time(&self, day: u64) -> String {
        platbook_chaos_tests::operator::timestamp(self.start + day * DAY_MS)
    }

    fn upsert(&self, day: u64, zip: &str, price: u32) -> Value {
        json!({"op": "upsert", "sent": self.start + day * DAY_MS, "listing": home("A", zip, price)})
    }

    fn delete(&self, day: u64) -> Value {
        json!({"op": "delete", "id": "A", "sent": self.start + day * DAY_MS})
    }
}

fn home(id: &str, zip: &str, price: u32) -> Value {
    json!({"ListingKey": id, "PostalCode": zip, "StandardStatus": "Active", "ListPrice": price})
}

/// `VERSIONS=1000000` and `SEED` select another archive.
#[test]
fn shuffled_and_killed_parts_give_the_oracles_events_and_statistics() {
    let dir = tempfile::tempdir().unwrap();
    let setting = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.into());
    let mut script = python();
    script.arg(package_file("tests/python/archive.py")).arg(program("platbook-warehouse"));
    script.arg(dir.path()).args([setting("VERSIONS", "2000"), setting("SEED", "1")]);
    assert!(script.status().unwrap().success());
}

#[test]
fn archives_and_snapshots_complete_each_other() {
    let site = Site::new();
    site.write("snapshot", &[home("A", "98101", 500_000)]);
    site.report(&format!("import snapshot --as-of {}", site.time(1)));
    // Until the second archive, the upsert only repeats the snapshot.
    site.write("recent", &[site.delete(9), site.upsert(7, "98101", 500_000)]);
    assert_eq!(site.report("import-versions recent")["rows"], 1);
    site.report("compact -o json");
    site.write("older", &[site.upsert(3, "98102", 480_000)]);
    site.report("import-versions older");
    let rows = json!([
        ["98101", "upsert", 500_000],
        ["98101", "moved", null],
        ["98102", "upsert", 480_000],
        ["98102", "moved", null],
        ["98101", "upsert", 500_000],
        ["98101", "delete", null],
    ]);
    assert_eq!(site.tables.query(ROWS), rows);
    let events = json!([
        ["98101", "first_seen"],
        ["98101", "removed"],
        ["98102", "price_cut"],
        ["98101", "shown"],
        ["98101", "price_rise"],
        ["98102", "removed"],
        ["98101", "removed"],
    ]);
    for command in ["compact -o json", "rebuild"] {
        site.report(command);
        let found =
            site.tables.query("SELECT zip, event FROM listing_events ORDER BY day, zip, ordinal");
        assert_eq!(found, events, "{command}");
    }
}

#[test]
fn a_row_keeps_its_sequence_number() {
    let site = Site::new();
    let mut messages = [site.upsert(1, "98101", 500_000), site.delete(2)];
    (1..).zip(&mut messages).for_each(|(number, message)| message["sequence"] = number.into());
    site.write("archive", &messages);
    site.report("import-versions archive");
    // The bytes 1 and 129 precede each number.
    let origins = site.tables.query("SELECT origin FROM listing_changes ORDER BY revision");
    assert_eq!(origins, json!([["AYEB"], ["AYEC"]]));
}

#[test]
fn a_history_with_only_dates_keeps_the_order_of_its_rows() {
    let site = Site::new();
    let write = |name, rows: &[(&str, u32, u32)]| {
        let line = |(id, price, day): &_| format!("{id},98103,Active,{price}000,2024-06-0{day}\n");
        let header = "ListingKey,PostalCode,StandardStatus,ListPrice,ModificationTimestamp";
        site.write_text(name, &format!("{header}\n{}", String::from_iter(rows.iter().map(line))));
    };
    write("a.csv", &[("A", 500, 1), ("A", 490, 2), ("A", 480, 2), ("A", 470, 2)]);
    // Only the rows of B show that this file lists the newest first.
    write("b.csv", &[("B", 490, 2), ("B", 500, 1), ("C", 480, 3), ("C", 490, 3), ("C", 500, 3)]);
    for rows in [9, 0] {
        let report = site.report("import-versions a.csv b.csv");
        assert_eq!([&report["rows"], &report["unordered_ties"]], [rows, 0]);
    }
    assert_eq!(site.report("status -o json")["gaps"], json!([]));
    write("c.csv", &[("B", 485, 2), ("B", 480, 4)]);
    assert_eq!(site.report("import-versions c.csv")["unordered_ties"], 1);
    let (from, until) = (1_717_286_400_000_u64, 1_717_286_400_000 + 2 * DAY_MS);
    let gap = json!([{"missing_from": from, "missing_until": until}]);
    assert_eq!(site.report("status -o json")["gaps"], gap, "from June 2 until June 4");
    site.report("compact -o json");
    let query = "SELECT event, count(*) FROM listing_events WHERE event LIKE 'price%' GROUP BY 1";
    assert_eq!(site.tables.query(query), json!([["price_cut", 8]]));
}

#[test]
fn a_sale_that_returns_in_another_zip_counts_once() {
    let site = Site::new();
    let sale = |day, zip| {
        let mut message = site.upsert(day, zip, 500_000);
        message["listing"]["StandardStatus"] = "Closed".into();
        message["listing"]["CloseDate"] = site.time(0).into();
        message
    };
    site.write("archive", &[sale(1, "98101"), site.delete(2), sale(3, "98102")]);
    site.report("import-versions archive");
    site.report("compact -o json");
    let found = site.tables.query("SELECT zip, event FROM listing_events");
    assert_eq!(found, json!([["98102", "closed"]]));
}

#[test]
fn a_fragment_ends_no_opt_out() {
    let site = Site::new();
    let flagged = |day, is_public: bool| {
        let mut message = site.upsert(day, "98101", 500_000);
        message["listing"]["InternetEntireListingDisplayYN"] = is_public.into();
        message
    };
    let fragment = |day: u64| {
        let mut message = site.upsert(day, "98101", 490_000 - day as u32);
        message["listing"].as_object_mut().expect("an object").remove("StandardStatus");
        message
    };
    // The opt-out is in a snapshot, in the same archive, and in an earlier one.
    site.write("snapshot", &[flagged(1, false)["listing"].take()]);
    site.report(&format!("import snapshot --as-of {}", site.time(1)));
    site.write("first", &[fragment(2), flagged(3, true), fragment(5), flagged(4, false)]);
    site.write("second", &[fragment(6), flagged(7, true), fragment(8)]);
    site.report("import-versions first");
    site.report("import-versions second");
    let query = "SELECT visibility, list_price FROM listing_changes ORDER BY revision";
    let [hidden, public] = ["hidden", "public"].map(|visibility| json!([visibility, 500_000]));
    assert_eq!(
        site.tables.query(query),
        json!([hidden, public, hidden, public, ["public", 489_992]])
    );
}

#[test]
fn undated_records_are_rejected_and_the_others_are_imported() {
    let site = Site::new();
    let seconds = json!({"op": "delete", "id": "A", "sent": site.start / 1_000});
    let undated = [home("B", "98101", 400_000), json!({"op": "delete", "id": "A"})];
    let others = [seconds, site.delete(400), site.upsert(1, "98101", 500_000)];
    site.write("archive", &[&undated[..], &others].concat());
    let log = site.failure("import-versions archive");
    for reason in ["is undated", "is in 1970", "in the future", "rejected 4 records"] {
        assert!(log.contains(reason), "{reason}: {log}");
    }
    assert_eq!(site.tables.query(ROWS), json!([["98101", "upsert", 500_000]]));

    site.write_text("private.csv", "ListingKey,ListPrice,Private,sent\nC,500000,Y,2024-05-06\n");
    assert!(site.failure("import-versions private.csv").contains("display flag"));
    assert!(site.failure("import-versions absent").contains("cannot read absent"));
    assert!(site.failure("import-versions archive --part 0/2").contains("a number from 1"));
}

#[test]
fn a_mapping_keeps_the_times_of_deletes_and_of_envelopes() {
    let site = Site::new();
    site.write_text(
        "m.toml",
        "id_prefix = 'x-'\nenvelope = '/data'\ndeletes = { '/action' = 'gone' }",
    );
    let rows = [("listed", 1), ("gone", 5)]
        .map(|(action, day)| format!("A,98101,Active,500000,{action},{}\n", site.time(day)));
    let header = "ListingKey,PostalCode,StandardStatus,ListPrice,action,ModificationTimestamp";
    site.write_text("a.csv", &format!("{header}\n{}", rows.concat()));
    site.write(
        "b.ndjson",
        &[json!({"sent": site.start + DAY_MS * 3, "data": home("A", "98101", 490_000)})],
    );
    site.report("import-versions a.csv b.ndjson --mapping m.toml");
    let query = format!(
        "SELECT id, op, (epoch_ms(effective_at) - {}) // {DAY_MS} \
         FROM listing_changes ORDER BY revision",
        site.start
    );
    let expected = json!([["x-A", "upsert", 1], ["x-A", "upsert", 3], ["x-A", "delete", 5]]);
    assert_eq!(site.tables.query(&query), expected);
}

#[test]
fn a_version_that_was_modified_before_forget_is_never_imported() {
    let site = Site::new();
    let mut stale = home("A", "98101", 480_000);
    stale["ModificationTimestamp"] = site.time(2).into();
    site.write("a", &[site.upsert(1, "98101", 500_000)]);
    site.write_text("b", "");
    // The first part has been staged when the listing is forgotten.
    site.report("import-versions a b --part 1/2");
    assert!(site.failure("forget A").contains("an unfinished import has staged the listing"));
    let now = Clock::system().wall().0;
    site.write("b", &[json!({"op": "upsert", "sent": now, "listing": stale})]);
    let report = site.report("import-versions a b --part 2/2");
    assert_eq!([&report["forgotten"], &report["rows"]], [1, 0]);
    assert_eq!(site.report("forget A")["rows"], 0);
    site.write("snapshot", &[stale]);
    let as_of = platbook_chaos_tests::operator::timestamp(now);
    assert_eq!(site.report(&format!("import snapshot --as-of {as_of}"))["listings"], 0);
}

#[test]
fn the_pods_of_a_job_share_the_merge() {
    let site = Site::new();
    let homes = (0..50).map(|number| {
        let listing = home(&number.to_string(), "98101", 500_000);
        json!({"op": "upsert", "sent": site.start, "listing": listing})
    });
    let homes: Vec<Value> = homes.collect();
    site.write("a", &homes[..30]);
    site.write("b", &homes[20..]);
    assert_eq!(site.report("import-versions a b --pod 1/2")["missing_parts"], json!([1]));
    let log = site.failure("import-versions a b --part 1/2 --step merge");
    assert!(log.contains("part 1 has not finished"), "{log}");
    assert_eq!(site.report("import-versions b a --pod 0/2")["rows"], 0);
    // The second merger runs twice, as it does if Kubernetes loses sight of its pod.
    let mergers = ["2/2", "3/2", "3/2"].map(|pod| {
        let mut command = site.command(&format!("import-versions a b --pod {pod}"));
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    });
    let rows = mergers.map(|merger| {
        let output = merger.wait_with_output().unwrap();
        succeeded(&output);
        serde_json::from_slice::<Value>(&output.stdout).unwrap()["rows"].as_u64().unwrap()
    });
    assert!(rows.iter().sum::<u64>() == 50 && rows[0] > 0 && rows[0] < 50, "{rows:?}");
    let status = site.report("status -o json");
    assert_eq!([&status["rows"], &status["unfinished_imports"]], [&json!(50), &json!([])]);
}

#[test]
fn an_older_snapshot_is_refused_only_if_it_would_falsify_a_later_one() {
    let site = Site::new();
    let import = |day: u64, homes: &[(&str, &str, u32)], flag: &str| {
        site.write("export", &Vec::from_iter(homes.iter().map(|it| home(it.0, it.1, it.2))));
        let output = site.run(&format!("import export --as-of {}{flag}", site.time(day)));
        let is_refused = String::from_utf8_lossy(&output.stderr).contains("oldest first");
        assert_ne!(output.status.success(), is_refused);
        !is_refused
    };
    let [a, b] = [("A", "98101", 500_000), ("B", "98101", 400_000)];
    assert!(import(1, &[a, b], "") && import(9, &[a, ("B", "98101", 380_000)], ""));
    // Day 9 has no row of A, and none that would end C, or B in another ZIP.
    assert!(!import(5, &[("A", "98101", 490_000), b], ""));
    assert!(!import(5, &[a, b, ("C", "98101", 300_000)], ""));
    assert!(!import(5, &[a, ("B", "98102", 400_000)], ""));
    assert!(!import(5, &[b], " --max-deletes 1"));
    assert!(import(5, &[a, ("B", "98101", 390_000)], ""));
    // A partial snapshot says nothing about the listings that it lacks.
    assert!(import(15, &[a], " --partial") && import(12, &[("D", "98103", 300_000)], " --partial"));
    assert!(!import(12, &[("A", "98101", 490_000)], " --partial"));
}

#[test]
fn the_staged_parts_of_level_1_are_merged() {
    let site = Site::new();
    let mut tar = Command::new("tar");
    tar.args(["-xzf", &package_file("tests/stored/archive-1.tar.gz")]).current_dir(&site.dir);
    succeeded(&tar.output().unwrap());
    // An attempt that is killed while it writes leaves such a file.
    let folder = "warehouse/_archive/1/staged/79590665d30a2efa-2/1";
    site.write_text(&format!("{folder}/0-0#1"), "a body");
    assert_eq!(site.report("import-versions a.ndjson b.ndjson --part 2/2")["is_merged"], true);
    assert_eq!(std::fs::read_dir(site.dir.path().join(folder)).unwrap().count(), 0);
    // The delete is kept from an earlier archive, the first upsert is staged, and the next is new.
    let rows = json!([
        ["98103", "upsert", 500_000],
        ["98103", "upsert", 480_000],
        ["98103", "delete", null]
    ]);
    assert_eq!(site.tables.query(ROWS), rows);
}
