//! Tests what a load says about its changes, and that it stops at an older export.

use std::io::Write;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use platbook_chaos_tests::{Cluster, beside};
use serde_json::{Value, json};

use crate::installation::{command, report};

const HEADER: &str = "MLS #,Status,Zip,List Price\n";

/// Returns the rows of the homes `K{number}`.
fn rows(numbers: Range<u32>, status: &str, price: u32) -> String {
    numbers.map(|number| format!("K{number},{status},97085,{price}\n")).collect()
}

fn export(dir: &Path, name: &str, rows: &[String]) -> PathBuf {
    let path = dir.join(name);
    std::fs::write(&path, format!("{HEADER}{}", rows.concat())).expect("a file");
    path
}

fn load(cluster: &Cluster, file: &Path, flags: &[&str]) -> Output {
    super::load(cluster, file, flags).output().expect("the command runs")
}

fn pipe(cluster: &Cluster, file: &Path, flags: &[&str]) -> Output {
    let mut load = super::load(cluster, Path::new("-"), flags);
    load.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = load.spawn().expect("the command runs");
    let text = std::fs::read(file).expect("the export");
    child.stdin.take().expect("a pipe").write_all(&text).expect("written");
    child.wait_with_output().expect("the command ends")
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Returns the new, cheaper, sold, reopened and absent homes of a command that has succeeded.
fn changes(output: &Output) -> Value {
    assert!(output.status.success(), "{}", stderr(output));
    let changes = &report(output)["changes"];
    json!(["new", "cheaper", "sold", "reopened", "absent"].map(|name| &changes[name]))
}

fn listings(cluster: &Cluster) -> String {
    let output = command(cluster, "zip").arg("97085").output().expect("the command runs");
    String::from_utf8(output.stdout).expect("UTF-8")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_and_a_load_count_the_same_changes_and_only_absent_offers_of_the_source() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let cluster = beside::store(dir, 1).await.expect("a store");
    let first = [rows(0..40, "Active", 500_000), rows(40..50, "Closed", 500_000)];
    let first = export(dir, "first.csv", &first);
    assert_eq!(changes(&load(&cluster, &first, &[])), json!([50, 0, 0, 0, null]));
    let mapping = dir.join("coast.toml");
    std::fs::write(&mapping, "id_prefix = 'coast-'\nfields.id = '/MLS #'").expect("a file");
    let coast = ["--mapping", mapping.to_str().expect("text")];
    assert_eq!(changes(&load(&cluster, &first, &coast))[0], 50);

    // The offers K0 to K3 have left the export, and so has the sale K49.
    let second = [
        rows(4..7, "Active", 480_000),
        rows(7..9, "Closed", 500_000),
        rows(9..41, "Active", 500_000),
        rows(41..49, "Closed", 500_000),
        rows(50..55, "Active", 500_000),
    ];
    let second = export(dir, "second.csv", &second);
    for flags in [&["--dry-run"][..], &[], &coast] {
        let output = load(&cluster, &second, flags);
        assert_eq!(changes(&output), json!([5, 3, 2, 1, 4]), "{flags:?}");
        for warning in ["4 stored offers are absent", "the input reopens 1 sold home"] {
            assert!(stderr(&output).contains(warning), "{}", stderr(&output));
        }
    }
    for (name, rows, reason) in [
        ("cut.csv", rows(9..11, "Active", 470_000), "too small a part"),
        ("sales.csv", rows(41..49, "Closed", 500_000), "has no offers"),
        ("short.csv", rows(9..40, "Active", 500_000) + "K40,Act", "ends in the middle of a row"),
    ] {
        let changes =
            &report(&load(&cluster, &export(dir, name, &[rows]), &["--dry-run"]))["changes"];
        assert!(changes["absent"].is_null(), "{changes}");
        assert!(changes["absent_unknown"].to_string().contains(reason), "{changes}");
    }
    for flags in [&["--overwrite"][..], &["--overwrite", "--dry-run"]] {
        let report = report(&load(&cluster, &second, flags));
        assert_eq!((&report["compared"], &report["changes"]), (&json!(false), &Value::Null));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_export_changes_nothing_until_it_is_confirmed() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let cluster = beside::store(dir, 1).await.expect("a store");
    // The sales are in the last batch, after one whose prices the older export would raise.
    let newer = [rows(0..10, "Active", 480_000), rows(10..20, "Closed", 500_000)];
    let newer = export(dir, "newer.csv", &newer);
    let older = export(dir, "older.csv", &[rows(0..20, "Active", 500_000)]);
    changes(&load(&cluster, &newer, &[]));
    let before = listings(&cluster);
    // A refusal must not leave a checkpoint, with which the second attempt would pass as resumed.
    for flags in [&["--batch=10"][..], &["--batch=10"], &["--dry-run"]] {
        let output = load(&cluster, &older, flags);
        assert_eq!(output.status.code(), Some(1));
        for text in ["reopen 10 sold homes", "pass --allow-older"] {
            assert!(stderr(&output).contains(text), "{}", stderr(&output));
        }
    }
    let backdated = load(&cluster, &older, &["--as-of=2026-01-01T00:00:00Z"]);
    assert_eq!(report(&backdated)["stale"], 20, "{}", stderr(&backdated));
    assert_eq!(listings(&cluster), before);

    let piped = pipe(&cluster, &older, &["--batch=10"]);
    assert_eq!(piped.status.code(), Some(1));
    assert!(stderr(&piped).contains("stopped after 10 lines"), "{}", stderr(&piped));
    assert_eq!(listings(&cluster).matches("Closed").count(), 10);

    for flag in ["--allow-older", "--copy-wins", "--overwrite"] {
        changes(&load(&cluster, &older, &[flag]));
        assert!(!listings(&cluster).contains("Closed"), "{flag}");
        assert_eq!(changes(&pipe(&cluster, &newer, &[])), json!([0, 10, 10, 0, 0]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undated_export_that_only_steps_back_stops_but_a_next_week_loads() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let cluster = beside::store(dir, 1).await.expect("a store");
    let mark = &["--mark-absent"];
    let offers = |numbers| rows(numbers, "Active", 500_000);
    let first = export(dir, "first.csv", &[offers(0..30)]);
    // K25 to K29 leave, and K30 to K34 are new.
    let second = [rows(0..6, "Active", 485_000), offers(6..25), offers(30..35)];
    let second = export(dir, "second.csv", &second);
    // These are of another city, which has an export of its own.
    let other = export(dir, "other.csv", &[offers(90..95).replace("97085", "97086")]);
    changes(&load(&cluster, &first, &[]));
    changes(&load(&cluster, &other, &[]));
    let output = load(&cluster, &second, mark);
    assert_eq!(changes(&output), json!([5, 6, 0, 0, 5]));
    let text = stderr(&output);
    assert!(text.contains("ZIP of 5 stored offers") && !text.contains("--complete"), "{text}");

    let before = listings(&cluster);
    for output in [load(&cluster, &first, mark), pipe(&cluster, &first, &[])] {
        assert_eq!(output.status.code(), Some(1));
        let evidence = "bring back 5 absent homes and raise 6 prices, while no listing is new";
        assert!(stderr(&output).contains(evidence), "{}", stderr(&output));
    }
    assert_eq!(listings(&cluster), before);

    // Three prices rise and three homes return, but K35 is new.
    let third = [offers(0..3), rows(3..6, "Active", 485_000), offers(6..28), offers(30..36)];
    let output = load(&cluster, &export(dir, "third.csv", &third), mark);
    assert_eq!(changes(&output), json!([1, 0, 0, 3, 0]));
    assert_eq!(report(&output)["changes"]["price_rises"], 3);
    assert!(stderr(&output).contains("3 reopened, 3 price rises, 0 absent"));
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_with_later_modification_times_reopen_sales_without_a_confirmation() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = beside::store(dir.path(), 1).await.expect("a store");
    let file = dir.path().join("dated.csv");
    let dated = |status, day| {
        let rows = rows(0..20, status, 500_000).replace('\n', &format!(",2026-01-0{day}\n"));
        let header = HEADER.replace('\n', ",ModificationTimestamp\n");
        std::fs::write(&file, header + &rows).expect("a file");
        load(&cluster, &file, &[])
    };
    changes(&dated("Closed", 2));
    assert_eq!(report(&dated("Active", 1))["stale"], 20);
    assert!(stderr(&dated("Active", 2)).contains("--allow-older"), "equal times decide nothing");
    assert_eq!(changes(&dated("Active", 3)), json!([0, 0, 0, 20, 0]));
}

/// Returns the number of listings that the store's own filter finds with a status.
fn with_status(cluster: &Cluster, status: &str) -> usize {
    let output = command(cluster, "zip").args(["97085", "--status", status]).output();
    String::from_utf8_lossy(&output.expect("the command runs").stdout).lines().count()
}

/// Returns the number of offers that a command has taken off the market. It must have succeeded.
fn marked(output: &Output) -> Value {
    assert!(output.status.success(), "{}", stderr(output));
    report(output)["changes"]["marked_absent"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn absent_offers_leave_the_market_only_on_complete_evidence_and_within_the_limit() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let cluster = beside::store(dir, 1).await.expect("a store");
    let offers = |first| rows(first..40, "Active", 500_000);
    let sales = rows(40..50, "Closed", 500_000);
    let mark = |rows: &[String], flags: &[&str]| {
        load(&cluster, &export(dir, "week.csv", rows), &[&["--mark-absent"], flags].concat())
    };
    let soon = rows(50..51, "Coming Soon", 500_000);
    assert_eq!(marked(&mark(&[offers(0), sales.clone(), soon], &[])), 0);
    let before = listings(&cluster);
    assert_eq!(marked(&mark(&[sales], &[])), 0, "a file without offers");
    for (rows, reason) in [
        (offers(2) + ",Active,97085,1\n", "1 record is unreadable"),
        (rows(2..39, "Active", 500_000) + "K39,Act", "ends in the middle of a row"),
        (offers(12), "lacks 12 of its source's 40 offers; if the export is complete, pass --max-"),
        (offers(38), "pass --max-absent 38"),
    ] {
        for flags in [&["--dry-run"][..], &[]] {
            let output = mark(std::slice::from_ref(&rows), flags);
            assert_eq!(output.status.code(), Some(1));
            let is_rejected = flags.len() == 1 && stderr(&output).contains("would be rejected");
            assert!(is_rejected || stderr(&output).contains(reason), "{}", stderr(&output));
        }
    }
    assert!(mark(&[offers(2)], &["--dry-run"]).status.success());
    assert_eq!(listings(&cluster), before);

    assert_eq!(marked(&mark(&[offers(2)], &[])), 2);
    let again = mark(&[offers(2)], &[]);
    assert_eq!(marked(&again), 0, "they are no longer offers");
    let kept = r#"does not cover the status of 1 stored offer ("K50")"#;
    for text in [kept, "--complete to take every offer that it lacks off the market"] {
        assert!(stderr(&again).contains(text), "{}", stderr(&again));
    }
    assert_eq!(marked(&mark(&[offers(12)], &["--max-absent=10"])), 10);
    assert_eq!(marked(&mark(&[offers(12)], &["--complete"])), 1, "the only one of its status");
    let counts = ["Active", "Off the market", "Closed"].map(|name| with_status(&cluster, name));
    assert_eq!(counts, [28, 13, 10]);
    let all = export(dir, "all.csv", &[offers(0), rows(50..51, "Coming Soon", 500_000)]);
    assert_eq!(changes(&load(&cluster, &all, &[])), json!([0, 0, 0, 13, 0]));
    assert_eq!(listings(&cluster), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_absent_offer_returns_with_its_modification_time_but_not_with_an_earlier_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = beside::store(dir.path(), 1).await.expect("a store");
    let file = dir.path().join("dated.csv");
    let dated = |numbers, day: u32, flags: &[&str]| {
        let rows = rows(numbers, "Active", 500_000).replace('\n', &format!(",2026-01-0{day}\n"));
        let header = HEADER.replace('\n', ",ModificationTimestamp\n");
        std::fs::write(&file, header + &rows).expect("a file");
        load(&cluster, &file, flags)
    };
    // With --copy-wins, the store orders the listings by a later time than their own.
    for flags in [&[][..], &["--copy-wins"]] {
        changes(&dated(0..20, 2, flags));
        assert_eq!(marked(&dated(2..20, 2, &[flags, &["--mark-absent"]].concat())), 2);
        dated(0..20, 1, &[]);
        assert_eq!(with_status(&cluster, "Active"), 18, "{flags:?}");
        changes(&dated(0..20, 2, &[]));
        assert_eq!(with_status(&cluster, "Active"), 20, "{flags:?}");
        // An earlier export says nothing about the listings that have changed since.
        for flags in [&["--mark-absent"][..], &["--mark-absent", "--as-of=2026-01-01T12:00:00Z"]] {
            assert_eq!(report(&dated(2..20, 1, flags))["changes"]["marked_absent"], 0);
        }
    }

    // These times are only in the messages, and the store does not return them.
    let file = dir.path().join("messages.ndjson");
    let wrapped = |numbers: Range<u32>, day: u32, flags: &[&str]| {
        let message = |number| {
            let listing = json!({"ListingKey": format!("M{number}"), "PostalCode": "97085",
                "Status": "Active", "ListPrice": 500_000 - day, "SourceSystemName": "Coast"});
            let modified = (20_454 + u64::from(day)) * 86_400_000;
            format!("{}\n", json!({"op": "upsert", "modified": modified, "listing": listing}))
        };
        std::fs::write(&file, String::from_iter(numbers.map(message))).expect("a file");
        load(&cluster, &file, flags)
    };
    changes(&wrapped(0..20, 2, &[]));
    assert_eq!(marked(&wrapped(2..20, 2, &["--mark-absent"])), 2);
    for (day, absent) in [(1, 2), (2, 0)] {
        wrapped(0..20, day, &[]);
        assert_eq!(with_status(&cluster, "Off the market"), absent, "day {day}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_observed_cut_outlasts_later_loads_and_is_no_difference_from_the_export() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let cluster = beside::store(dir, 1).await.expect("a store");
    let week = |price| export(dir, "week.csv", &[rows(0..1, "Active", price)]);
    changes(&load(&cluster, &week(520_000), &[]));
    changes(&load(&cluster, &week(500_000), &[]));
    assert!(!listings(&cluster).contains("@platbook"));

    assert_eq!(changes(&load(&cluster, &week(470_000), &["--track-history"]))[1], 1);
    let tracked = listings(&cluster);
    assert!(tracked.contains(r#""first_price":500000,"cuts":1,"#), "{tracked}");
    assert_eq!(report(&load(&cluster, &week(470_000), &[]))["applied"], 0);
    assert_eq!(listings(&cluster), tracked);
    let compared = command(&cluster, "reconcile").arg(week(470_000)).output().expect("it runs");
    assert_eq!(report(&compared)["equal"], 1, "{}", report(&compared));

    changes(&load(&cluster, &week(450_000), &[]));
    assert!(listings(&cluster).contains(r#""first_price":500000,"cuts":2,"#));

    let mut repair = command(&cluster, "reconcile");
    let repaired = repair.arg(week(440_000)).arg("--apply").output().expect("it runs");
    assert!(listings(&cluster).contains(r#""first_price":500000,"cuts":3,"#), "{repaired:?}");
}
