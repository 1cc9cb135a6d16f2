//! Renders the main results of a report as one table, with a column for each system.

use serde_json::Value;

use super::targets::median;
use crate::plot::shown;

const SYSTEMS: [&str; 2] = ["Platbook", "PostgreSQL"];
const RATE: &str = "listings_per_second";
const CPU: &str = "server_cpu_us_per_listing";

/// Returns whether a row of the report belongs to a metric.
type Selector = fn(&Value) -> bool;

/// The label, report part, rows and figure of each metric.
const METRICS: [(&str, &str, Selector, &str); 14] = [
    ("Batch writes per second", "ingest", is_batch, RATE),
    ("Server CPU per listing in a batch, µs", "ingest", is_batch, CPU),
    ("The same from an SQS queue, µs", "ingest", is_queue, CPU),
    ("Disk bytes per raw byte, excluding logs", "ingest", is_batch, "state_bytes_per_raw_byte"),
    ("Single writes per second, 256 clients", "ingest", is_single, RATE),
    ("Single write, one client, p50 ms", "ingest", is_single, "alone_ms_p50"),
    ("Reads by id per second, 16 readers", "reads", is_by_id, "reads_per_second"),
    ("ZIP of 5,000, uncached, p50 ms", "reads", is_uncached_zip, "read_ms_p50"),
    ("ZIP of 5,000, cached, p50 ms", "reads", is_cached_zip, "read_ms_p50"),
    ("Write at half load, p99 ms", "live", |_| true, "write_ms_p99"),
    ("Read by id at half load, p99 ms", "live", |_| true, "read_ms_p99"),
    ("Change lag at half load, p99 ms", "live", |_| true, "lag_ms_p99"),
    ("Catch-up, changes per second", "live", |_| true, "catch_up_per_second"),
    ("Ready after SIGKILL, s", "restarts", |_| true, "serves_s"),
];

fn is_queue(row: &Value) -> bool {
    row["way"] == "through the queue"
}

fn is_single(row: &Value) -> bool {
    row["batch"] == 1 && !is_queue(row)
}

fn is_batch(row: &Value) -> bool {
    row["batch"] != 1 && !is_queue(row)
}

fn is_by_id(row: &Value) -> bool {
    row["case"] == "by id" && row["readers"] == 16
}

fn is_large_zip(row: &Value) -> bool {
    row["zip_listings"] == 5_000 && row["readers"] == 1
}

fn is_uncached_zip(row: &Value) -> bool {
    is_large_zip(row) && (row["case"] == "uncached" || row["case"] == "whole")
}

fn is_cached_zip(row: &Value) -> bool {
    is_large_zip(row) && row["case"] == "asked again"
}

/// Returns the table of medians. A system with several write methods is shown with its fastest.
pub(super) fn table(report: &Value) -> String {
    let mut out = format!("| | {} |\n|---|--:|--:|\n", SYSTEMS.join(" | "));
    for (label, part, is_selected, figure) in METRICS {
        let cells = SYSTEMS.map(|system| {
            let rows = report[part].as_array().into_iter().flatten();
            let rows = rows.filter(|row| row["system"] == system && is_selected(row));
            let rate = |row: &Value| median(row, RATE).unwrap_or_default();
            let fastest = rows.max_by(|a, b| rate(a).total_cmp(&rate(b)));
            fastest.and_then(|row| cell(row, figure)).unwrap_or_default()
        });
        if cells.iter().any(|cell| !cell.is_empty()) {
            out += &format!("| {label} | {} |\n", cells.join(" | "));
        }
    }
    out
}

fn cell(row: &Value, figure: &str) -> Option<String> {
    Some(shown(median(row, figure)?) + note(row, figure))
}

/// Returns the suffix that marks a catch-up rate measured without decompressing the listings.
pub(super) fn note(row: &Value, figure: &str) -> &'static str {
    if figure == "catch_up_per_second" && row["undecoded"] == true { ", undecoded" } else { "" }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_fastest_method_supplies_every_figure_and_undecoded_rates_are_labelled() {
        let write = |way, rate: f64, cpu: f64| {
            let figures = json!({RATE: {"median": rate}, CPU: {"median": cpu}});
            json!({"system": "PostgreSQL", "way": way, "batch": 100, "figures": figures})
        };
        let figures = json!({"catch_up_per_second": {"median": 500.0}});
        let report = json!({
            "ingest": [write("fast", 900.0, 120.0), write("slow", 300.0, 110.0)],
            "live": [{"system": "Platbook", "undecoded": true, "figures": figures}],
        });
        let table = table(&report);
        let expected = [
            "| Batch writes per second |  | 900 |",
            "| Server CPU per listing in a batch, µs |  | 120 |",
            "| Catch-up, changes per second | 500, undecoded |  |",
        ];
        assert_eq!(table.lines().skip(2).collect::<Vec<_>>(), expected);
    }
}
