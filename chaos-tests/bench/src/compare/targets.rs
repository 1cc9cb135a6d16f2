//! Evaluates a report against the performance targets, for terminal output.

use Bound::{AtLeast, AtMost};
use serde_json::Value;

/// A target and its result.
pub(super) struct Target {
    pub(super) what: String,
    pub(super) aim: String,
    pub(super) reached: f64,
    pub(super) is_met: bool,
}

/// The bound that a result must satisfy.
#[derive(Clone, Copy)]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// A target before evaluation. `reached` is `None` if it was not measured.
struct Row {
    what: String,
    reached: Option<f64>,
    aim: Bound,
}

impl Row {
    fn judged(self) -> Option<Target> {
        let reached = self.reached?;
        let (aim, is_met) = match self.aim {
            AtLeast(least) => (format!("at least {least}"), reached >= least),
            AtMost(most) => (format!("at most {most}"), reached <= most),
        };
        Some(Target { what: self.what, aim, reached, is_met })
    }
}

/// Returns the median of a metric in a report row.
pub(super) fn median(row: &Value, figure: &str) -> Option<f64> {
    row["figures"][figure]["median"].as_f64()
}

/// Finds the row for a system's write method.
fn written<'a>(report: &'a Value, system: &str, way: &str) -> Option<&'a Value> {
    let rows = report["ingest"].as_array()?;
    rows.iter().find(|row| row["system"] == system && row["way"] == way)
}

/// Finds the row for a read case.
fn read<'a>(
    report: &'a Value,
    system: &str,
    case: &str,
    zip_listings: u64,
    readers: u64,
) -> Option<&'a Value> {
    report["reads"].as_array()?.iter().find(|row| {
        row["system"] == system
            && row["case"] == case
            && row["zip_listings"] == zip_listings
            && row["readers"] == readers
    })
}

/// Evaluates every target for which the report has results.
pub(super) fn all(report: &Value) -> Vec<Target> {
    let rows = [ingest(report), reads(report), live(report), restarts(report)];
    rows.into_iter().flatten().filter_map(Row::judged).collect()
}

const POST: &str = "POST of 500";
const PUT: &str = "PUT one by one";
const RATE: &str = "listings_per_second";
const CPU: &str = "server_cpu_us_per_listing";

fn ingest(report: &Value) -> Vec<Row> {
    let of = |system, way, figure| written(report, system, way).and_then(|row| median(row, figure));
    let ours = |figure| of("Platbook", POST, figure);
    let peers = |figure| peers(report, "ingest", figure, |_| true);
    let single = |row: &Value| row["batch"] == 1;
    let singles = self::peers(report, "ingest", RATE, single).max_by(f64::total_cmp);
    let alone = |system, way| of(system, way, "alone_ms_p50");
    let aims = [
        ("POST of 500 vs. PostgreSQL", ratio(ours(RATE), greatest(peers(RATE))), AtLeast(1.5)),
        (
            "server CPU per listing vs. PostgreSQL",
            ratio(ours(CPU), peers(CPU).min_by(f64::total_cmp)),
            AtMost(0.7),
        ),
        ("one by one vs. PostgreSQL", ratio(of("Platbook", PUT, RATE), singles), AtLeast(1.0)),
        (
            "one client, one listing: p50 vs. PostgreSQL",
            ratio(alone("Platbook", PUT), alone("PostgreSQL", "upsert one by one")),
            AtMost(1.5),
        ),
        (
            "through the queue vs. POST of 500",
            ratio(of("Platbook", "through the queue", RATE), ours(RATE)),
            AtLeast(0.8),
        ),
        (
            "POST of 500 vs. the storage-only baseline",
            ratio(ours(RATE), median(&report["bare"], RATE)),
            AtLeast(0.45),
        ),
        (
            "disk bytes per raw byte and replica, excluding logs",
            ours("state_bytes_per_raw_byte"),
            AtMost(0.3),
        ),
    ];
    aims.map(row).into()
}

/// Returns a metric from PostgreSQL's rows in a part of the report.
fn peers<'a>(
    report: &'a Value,
    part: &str,
    figure: &'a str,
    is_wanted: impl Fn(&Value) -> bool + 'a,
) -> impl Iterator<Item = f64> + 'a {
    let rows = report[part].as_array().into_iter().flatten();
    let peers = rows.filter(move |row| row["system"] != "Platbook" && is_wanted(row));
    peers.filter_map(move |row| median(row, figure))
}

fn greatest(figures: impl Iterator<Item = f64>) -> Option<f64> {
    figures.max_by(f64::total_cmp)
}

fn reads(report: &Value) -> Vec<Row> {
    const LARGE: u64 = 5_000;
    let ours =
        |case, figure| read(report, "Platbook", case, LARGE, 1).and_then(|row| median(row, figure));
    let is_large =
        |row: &Value| row["case"] == "whole" && row["zip_listings"] == LARGE && row["readers"] == 1;
    let rows = "rows_per_second";
    let whole = greatest(peers(report, "reads", rows, is_large));
    let by_id = |system: &str| {
        let found = report["reads"].as_array()?.iter().find(|row| {
            row["system"] == system && row["case"] == "by id" && row["readers"] == BY_ID_READERS
        });
        median(found?, "reads_per_second")
    };
    let by_id = ratio(by_id("Platbook"), by_id("PostgreSQL"));
    let aims = [
        (
            "ZIP of 5,000, one reader, uncached: rows/s vs. PostgreSQL",
            ratio(ours("uncached", rows), whole),
            AtLeast(2.0),
        ),
        (
            "ZIP of 5,000, uncached, first row, ms",
            ours("uncached", "first_row_ms_p50"),
            AtMost(5.0),
        ),
        ("by id, 16 readers, vs. PostgreSQL", by_id, AtLeast(1.0)),
    ];
    aims.map(row).into()
}

/// The reader count to which the read-by-id targets apply.
const BY_ID_READERS: u64 = 16;

fn live(report: &Value) -> Vec<Row> {
    let rows = report["live"].as_array();
    let of = |system: &str, figure: &str| {
        median(rows?.iter().find(|row| row["system"] == system)?, figure)
    };
    let beside_postgres = |figure| ratio(of("Platbook", figure), of("PostgreSQL", figure));
    let aims = [
        ("at half load, writes: p99 vs. PostgreSQL", beside_postgres("write_ms_p99"), AtMost(1.0)),
        (
            "at half load, reads by id: p99 vs. PostgreSQL",
            beside_postgres("read_ms_p99"),
            AtMost(1.0),
        ),
        ("changes at half load, lag p99, ms", of("Platbook", "lag_ms_p99"), AtMost(100.0)),
        (
            "catching up with changes vs. PostgreSQL",
            beside_postgres("catch_up_per_second"),
            AtLeast(1.5),
        ),
    ];
    aims.map(row).into()
}

fn restarts(report: &Value) -> Vec<Row> {
    let rows = report["restarts"].as_array();
    let ours = rows.and_then(|rows| rows.iter().find(|row| row["system"] == "Platbook"));
    let Some(ours) = ours else { return Vec::new() };
    let what = |does: &str| {
        let listings = &ours["listings"];
        format!("a killed node with {listings} listings {does}, s (the target is for 2,000,000)")
    };
    let aims = [
        (what("votes"), median(ours, "votes_s"), AtMost(3.0)),
        (what("serves"), median(ours, "serves_s"), AtMost(5.0)),
    ];
    aims.map(row).into()
}

fn row((what, reached, aim): (impl Into<String>, Option<f64>, Bound)) -> Row {
    Row { what: what.into(), reached, aim }
}

fn ratio(ours: Option<f64>, theirs: Option<f64>) -> Option<f64> {
    Some(ours? / theirs?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn missed_targets_are_reported_and_unmeasured_ones_are_omitted() {
        let row = |system, way, batch, rate: f64| {
            let figures = json!({"listings_per_second": {"median": rate}});
            json!({"system": system, "way": way, "batch": batch, "figures": figures})
        };
        let report = json!({"ingest": [
            row("Platbook", POST, 500, 20_000.0),
            row("Platbook", PUT, 1, 6_000.0),
            row("PostgreSQL", "upsert one by one", 1, 4_000.0),
            row("PostgreSQL", "upserts of 100 rows", 100, 16_000.0),
        ]});
        let found = all(&report);
        let shown: Vec<_> = found.iter().map(|one| (one.reached, one.is_met)).collect();
        assert_eq!(shown, [(1.25, false), (1.5, true)]);
    }
}
