//! The statistics of real sales, of mapped exports and of tables from earlier releases.

use std::path::Path;
use std::process::Command;

use platbook_chaos_tests::beside::{package_file, program, suggested};
use platbook_listing::Date;
use platbook_server::Clock;
use serde_json::json;

use crate::store::{Warehouse, python, succeeded};

fn project_file(path: &str) -> String {
    package_file(&format!("../../{path}"))
}

fn days_ago(days: i32) -> String {
    Date(Date::of(Clock::system().wall()).0 - days).to_string()
}

fn extract(archive: &str, dir: &Path) -> Warehouse {
    let mut tar = Command::new("tar");
    tar.args(["-xzf", &project_file(archive), "./warehouse"]).current_dir(dir);
    succeeded(&tar.output().expect("tar runs"));
    Warehouse::offline(dir)
}

#[test]
fn daily_statistics_match_duckdb_over_the_raw_input() {
    let dir = tempfile::tempdir().unwrap();
    let warehouse = Warehouse::offline(dir.path());
    let reference = |command: &str, args: &[String]| {
        let script = project_file("services/warehouse/tests/python/reference_statistics.py");
        succeeded(&python().args([&script, command]).arg(dir.path()).args(args).output().unwrap());
    };
    reference("write", &[project_file("ops/demo/data/king-county-sales.csv.gz"), "20".into()]);
    let days = [days_ago(33), days_ago(1)];
    for (name, day) in ["1.ndjson", "2.ndjson"].into_iter().zip(&days) {
        warehouse.act(&["import", dir.path().join(name).to_str().unwrap(), "--as-of", day]);
        warehouse.run("compact");
    }
    reference("check", &days);
}

#[test]
fn a_rebuild_keeps_every_change_of_the_released_sample() {
    let dir = tempfile::tempdir().unwrap();
    let warehouse = extract("chaos-tests/system/tests/stored/format-2.tar.gz", dir.path());
    let changes = "SELECT zip, id, revision, epoch_ms(changed_at), op, reason, shard, seq, digest, \
                   price_before, status_before, list_price, body FROM listing_changes ORDER BY ALL";
    let released = warehouse.query(changes);
    assert_eq!(warehouse.act(&["rebuild"])["files"], 2);
    assert_eq!(warehouse.query(changes), released);
    // The release ignored the listing dates of its first snapshot, and counted no listing as new.
    let totals = "SELECT sum(new), sum(price_cuts), sum(active) FROM zip_days \
                  WHERE day = '2026-12-25'";
    assert_eq!(warehouse.query(totals), json!([[48, 12, 47]]));
    assert_eq!(warehouse.act(&["rebuild"])["files"], 0);
}

#[test]
fn maintenance_corrects_level_1_tables_and_continues_later_ones() {
    let days = "SELECT day, active, median_list_price, median_close_price FROM zip_days \
                WHERE day <= '2026-12-01' ORDER BY day";
    let correct =
        json!([["2009-06-15", null, null, 200_000.0], ["2026-12-01", 1, 500_000.0, null]]);
    for level in [1, 2, 3] {
        let dir = tempfile::tempdir().unwrap();
        let archive = format!("services/warehouse/tests/stored/columns-{level}.tar.gz");
        let warehouse = extract(&archive, dir.path());
        assert_eq!(warehouse.query(days) == correct, level >= 2);
        warehouse.run("compact");
        assert_eq!(warehouse.query(days), correct, "level {level}");
        // Only a rebuild computes the new columns for rows of level 2.
        assert_eq!(warehouse.act(&["rebuild"])["files"] != 0, level == 2);
        warehouse.act(&["forget", "sold"]);
        assert_eq!(warehouse.query("FROM listing_events WHERE id = 'sold'"), json!([]));
    }
}

#[test]
fn imports_use_the_field_mapping_and_only_a_rebuild_applies_a_new_one() {
    let dir = tempfile::tempdir().unwrap();
    let warehouse = Warehouse::offline(dir.path());
    let file = dir.path().join("portal.csv");
    std::fs::write(&file, "MLS#,ZIP OR POSTAL CODE,STATUS,OFFER\na,97033,Active,410000\n").unwrap();
    let config = dir.path().join("platbook.toml");
    let keys = "[router.fields]\nid = '/MLS#'\nzip = '/ZIP OR POSTAL CODE'\n";
    std::fs::write(&config, keys).unwrap();
    let run = |line: &str| {
        let mut command = Command::new(program("platbook"));
        command.args(line.replace("LOCATION", "warehouse").split(' ')).current_dir(&dir);
        let output = command.env("PLATBOOK_CONFIG", &config).output().unwrap();
        succeeded(&output);
        [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap())
    };
    let [_, log] =
        run(&format!("warehouse import portal.csv --warehouse LOCATION --as-of {}", days_ago(1)));
    let rebuild = suggested(&log, "warehouse rebuild");
    std::fs::write(&config, format!("{keys}price = '/OFFER'\n")).unwrap();
    assert_eq!(run(&rebuild)[0].parse::<serde_json::Value>().unwrap()["files"], 1);
    warehouse.run("compact");
    let prices = warehouse.query("SELECT DISTINCT zip, median_list_price FROM zip_days");
    assert_eq!(prices, json!([["97033", 410_000.0]]));
}

#[test]
fn portal_exports_and_workbook_sheets_are_imported() {
    let dir = tempfile::tempdir().unwrap();
    let warehouse = Warehouse::offline(dir.path());
    let redfin = project_file("ingest/input/tests/exports/redfin.csv");
    let workbook = project_file("ingest/input/tests/exports/two-sheets.xlsx");
    warehouse.act(&["import", &redfin, &workbook, "--sheet", "Sold", "--as-of", "2024-06-01"]);
    let prices = warehouse.query("SELECT list_price, close_price FROM listing_changes ORDER BY 1");
    assert_eq!(prices, json!([[410_000, null], [450_000, null], [null, 690_000]]));
}
