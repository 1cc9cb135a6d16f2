//! A query warns if it covers a gap in the history, and only then.

use platbook_parser::parse_time;
use platbook_protocol::Slot;
use serde_json::json;

use crate::analysis::import;
use crate::queries::sql;

/// Returns the line of a commit that sets a domain.
fn domain(name: &str, value: serde_json::Value) -> String {
    let name = format!("platbook.{name}");
    let domain = json!({"domain": name, "configuration": value.to_string(), "removed": false});
    json!({"domainMetadata": domain}).to_string() + "\n"
}

#[test]
fn only_a_query_that_covers_the_times_and_the_zips_of_a_gap_warns() {
    let dir = tempfile::tempdir().expect("a directory");
    let warehouse = import(dir.path(), "2026-12-01", 400_000);
    warehouse.run("compact");
    let [from, until] =
        ["2026-12-10 08:00", "2026-12-12 10:00"].map(|at| parse_time(at).unwrap().0);
    let slot = Slot::of(b"98103").0;
    let span = json!({"first": 5, "last": 9, "from": from, "until": until, "slots": [slot, slot]});
    let domains = [domain("gaps-1", json!([[5, 9]])), domain("gap-times-1", json!([span]))];
    warehouse.write_commit(warehouse.version() + 1, &domains.concat());

    let period = "from 2026-12-10T08:00:00Z until 2026-12-12T10:00:00Z";
    for (source, is_covered) in [
        ("zip_days WHERE zip = '98103' AND day = '2026-12-12'", true),
        ("zip_days WHERE zip = '98103' AND day > '2026-12-12'", false),
        ("zip_days WHERE zip = '98004'", false),
        ("listing_events WHERE month = '2026-12'", true),
        ("listing_sales WHERE month = '2026-11'", false),
        ("listing_sales", true),
        ("listing_history WHERE valid_from < '2026-12-11' AND valid_to > '2026-12-20'", true),
        ("listing_history WHERE valid_to > '2026-12-13'", true),
        ("listing_history WHERE valid_from > '2026-12-13'", false),
        ("listing_changes WHERE changed_at < '2026-12-10'", false),
        ("listings_at('2026-12-11')", true),
        ("listings_at('2026-12-11') WHERE zip = '98004'", false),
        ("listings_at('2026-12-13')", false),
    ] {
        let output = sql(&warehouse.dir, &format!("SELECT DISTINCT zip FROM {source}"), &[]);
        let log = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && log.contains(period) == is_covered, "{source}: {log}");
    }
    let query = "SELECT missing_from, missing_until FROM warehouse_gaps";
    let listed = String::from_utf8(sql(&warehouse.dir, query, &["-o", "csv"]).stdout).unwrap();
    assert!(listed.ends_with("\n2026-12-10T08:00:00Z,2026-12-12T10:00:00Z\n"), "{listed}");
    assert_eq!(warehouse.run("status")["gaps"][0]["missing_until"], until);

    // A version without a known place leaves a gap in every ZIP, without sequence numbers.
    let [from, until] = ["2026-12-20", "2026-12-22"].map(|at| parse_time(at).unwrap().0);
    warehouse.write_commit(warehouse.version() + 1, &domain("unplaced", json!([[from, until]])));
    let query = "SELECT missing_from FROM warehouse_gaps WHERE shard IS NULL \
                 AND 0 = (SELECT count(*) FROM listings_at('2026-12-21') WHERE zip = '98004')";
    let output = sql(&warehouse.dir, query, &["-o", "csv"]);
    assert!(output.stdout.ends_with(b"\n2026-12-20T00:00:00Z\n"), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("until 2026-12-22"), "{output:?}");
    let expected = json!({"missing_from": from, "missing_until": until});
    assert_eq!(warehouse.run("status")["gaps"][1], expected);
}
