//! The JSON report, with the minimum, median and maximum of each metric across rounds.

use std::time::Duration;

use anyhow::Context;
use platbook_chaos_tests::operator::{now_ms, timestamp};
use platbook_chaos_tests::quantiles::quantile;
use serde_json::{Map, Value, json};

use super::live::{self, Live};
use super::restart::Restart;
use super::ways::{Round, WriteMethod};
use super::zips::Measured;
use super::{CompareArgs, Scale, machine};
use crate::bare::Bare;
use crate::ingest::spread;
use crate::reads::ReadLoop;

/// A report under construction.
pub(super) struct Report {
    value: Map<String, Value>,
    versions: Map<String, Value>,
}

impl Report {
    /// Records the test conditions. `disk` contains sync latencies in ascending order.
    pub(super) fn new(args: &CompareArgs, scale: &Scale, ratio: f64, disk: &[Duration]) -> Report {
        let conditions = json!({
            "at": timestamp(now_ms()),
            "optimised": !cfg!(debug_assertions),
            "quick": args.quick,
            "machine": machine::facts(),
            "sync_ms": {"p50": ms(quantile(disk, 50)), "p99": ms(quantile(disk, 99))},
            "listing_bytes": args.bytes,
            "zstd_ratio": ratio,
            "rounds": scale.rounds,
            "listings": scale.load,
            "shards": args.shards,
            "seed": args.seed,
        });
        let value = [("conditions".to_string(), conditions)].into_iter().collect();
        Report { value, versions: Map::new() }
    }

    /// Records a system's version.
    pub(super) fn add_version(&mut self, system: &str, version: String) {
        self.versions.insert(system.to_string(), version.into());
    }

    /// Adds the write results.
    pub(super) fn add_ingest(&mut self, ways: &[WriteMethod], rounds: &[Vec<Round>]) {
        let row = |(way, rounds): (&WriteMethod, &Vec<Round>)| {
            let synced = rounds.iter().find_map(|round| round.synced.clone());
            json!({
                "system": way.system.name(), "way": way.name,
                "clients": way.clients, "batch": way.batch,
                "figures": figures(&WRITTEN, rounds),
                "synced": synced.map(|synced| json!({"puts": synced.puts, "calls": synced.calls})),
            })
        };
        let rows = ways.iter().zip(rounds).map(row).collect();
        self.value.insert("ingest".to_string(), rows);
    }

    /// Adds the storage-only baseline.
    pub(super) fn add_bare(&mut self, ceilings: &[Bare]) {
        self.value.insert("bare".to_string(), json!({"figures": figures(&BARE, ceilings)}));
    }

    /// Adds the read results.
    pub(super) fn add_reads(&mut self, measured: &[Measured]) {
        let row = |one: &Measured| {
            json!({
                "system": one.system, "case": one.case.name(),
                "zip_listings": one.zip_listings, "readers": one.readers,
                "figures": figures(&READ, &one.rounds),
            })
        };
        self.value.insert("reads".to_string(), measured.iter().map(row).collect());
    }

    /// Returns a part of the report, or null if it has not been added.
    pub(super) fn part(&self, name: &str) -> &Value {
        self.value.get(name).unwrap_or(&Value::Null)
    }

    /// Adds the half-load results.
    pub(super) fn add_live(&mut self, measured: &[live::Measured]) {
        let row = |one: &live::Measured| {
            let figures = figures(&LIVE, &one.rounds);
            // Only Platbook compresses changes, and its consumer reads them lazily.
            json!({"system": one.system, "undecoded": one.system == "Platbook", "figures": figures})
        };
        self.value.insert("live".to_string(), measured.iter().map(row).collect());
    }

    /// Adds the restart results.
    pub(super) fn add_restarts(&mut self, listings: usize, rounds: &[Restart]) {
        let figures = figures(&RESTARTED, rounds);
        let rows = json!([{"system": "Platbook", "listings": listings, "figures": figures}]);
        self.value.insert("restarts".to_string(), rows);
    }

    /// Returns the complete report.
    pub(super) fn finish(mut self) -> Value {
        self.value.insert("versions".to_string(), self.versions.into());
        self.value.into()
    }
}

/// The optional result sections of a report.
const PARTS: [&str; 5] = ["ingest", "bare", "reads", "live", "restarts"];

/// Merges reports, with later parts overriding earlier ones. The first report supplies
/// `conditions`; the parts and conditions of the others are listed under `apart`.
pub(super) fn merged(reports: Vec<Value>) -> anyhow::Result<Value> {
    let mut reports = reports.into_iter();
    let mut all = reports.next().context("at least one report is required")?;
    for mut report in reports {
        let has = |part: &&str| report.get(part).is_some();
        let parts: Vec<&str> = PARTS.into_iter().filter(has).collect();
        for part in &parts {
            all[part] = report[part].take();
        }
        for (system, version) in report["versions"].as_object().into_iter().flatten() {
            all["versions"][system] = version.clone();
        }
        let mut apart = all["apart"].as_array().cloned().unwrap_or_default();
        apart.push(json!({"parts": parts, "conditions": report["conditions"]}));
        all["apart"] = apart.into();
    }
    Ok(all)
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

/// A metric's name and the function that extracts it from a round.
type Figure<R> = (&'static str, fn(&R) -> Option<f64>);

const WRITTEN: [Figure<Round>; 13] = [
    ("listings_per_second", |r| Some(r.measured.rate())),
    ("request_ms_p50", |r| request_ms(r, 50)),
    ("request_ms_p99", |r| request_ms(r, 99)),
    ("alone_ms_p50", |r| Some(ms(r.alone.as_ref()?.latency(50)))),
    ("alone_ms_p99", |r| Some(ms(r.alone.as_ref()?.latency(99)))),
    ("server_cpu_us_per_listing", |r| Some(per_listing(r, r.cpu.as_secs_f64() * 1e6))),
    ("load_cpu_us_per_listing", |r| Some(per_listing(r, r.load_cpu.as_secs_f64() * 1e6))),
    ("syncs_per_listing_and_node", |r| Some(per_listing(r, r.syncs) / 3.0)),
    ("memory_mib", |r| Some(r.memory_bytes as f64 / f64::from(1 << 20))),
    ("disk_mib", |r| Some(r.disk_bytes as f64 / f64::from(1 << 20))),
    ("disk_bytes_per_raw_byte", |r| Some(r.disk_bytes as f64 / 3.0 / r.raw_bytes as f64)),
    ("state_bytes_per_raw_byte", |r| Some(r.state_bytes as f64 / 3.0 / r.raw_bytes as f64)),
    ("listings", |r| Some(r.measured.listings as f64)),
];

const BARE: [Figure<Bare>; 4] = [
    ("listings_per_second", |b| Some(b.listings as f64 / b.took.as_secs_f64())),
    ("cpu_us_per_listing", |b| Some(b.cpu.as_secs_f64() * 1e6 / b.listings as f64)),
    ("syncs_per_listing_and_node", |b| Some(b.syncs as f64 / b.listings as f64)),
    ("frame_bytes", |b| Some(b.frame_bytes as f64 / b.listings as f64)),
];

const LIVE: [Figure<Live>; 8] = [
    ("written_per_second", |l| Some(l.rate)),
    ("lag_ms_p50", |l| Some(ms(quantile(&l.lags, 50)))),
    ("lag_ms_p99", |l| Some(ms(quantile(&l.lags, 99)))),
    ("catch_up_per_second", |l| Some(l.catch_up)),
    ("write_ms_p50", |l| Some(ms(quantile(&l.writes, 50)))),
    ("write_ms_p99", |l| Some(ms(quantile(&l.writes, 99)))),
    ("read_ms_p50", |l| Some(ms(quantile(&l.reads, 50)))),
    ("read_ms_p99", |l| Some(ms(quantile(&l.reads, 99)))),
];

const RESTARTED: [Figure<Restart>; 2] =
    [("votes_s", |r| Some(r.votes?.as_secs_f64())), ("serves_s", |r| Some(r.serves.as_secs_f64()))];

const READ: [Figure<ReadLoop>; 6] = [
    ("rows_per_second", |r| Some(r.rows as f64 / r.took.as_secs_f64())),
    ("reads_per_second", |r| Some(r.reads as f64 / r.took.as_secs_f64())),
    ("mib_per_second", |r| Some(r.bytes as f64 / f64::from(1 << 20) / r.took.as_secs_f64())),
    ("read_ms_p50", |r| Some(ms(quantile(&r.latencies, 50)))),
    ("read_ms_p99", |r| Some(ms(quantile(&r.latencies, 99)))),
    ("first_row_ms_p50", |r| Some(ms(*r.firsts.get(r.firsts.len() / 2)?))),
];

/// Returns a latency percentile, or `None` if the method does not time individual requests.
fn request_ms(round: &Round, per_cent: usize) -> Option<f64> {
    let latencies = &round.measured.latencies;
    (!latencies.is_empty()).then(|| ms(round.measured.latency(per_cent)))
}

fn per_listing(round: &Round, value: f64) -> f64 {
    value / round.measured.listings as f64
}

fn figures<R>(figures: &[Figure<R>], rounds: &[R]) -> Value {
    let mut found = Map::new();
    for (name, read) in figures {
        if let Some([low, middle, high]) = spread(rounds.iter().filter_map(read).collect()) {
            let spread = json!({"min": low, "median": middle, "max": high});
            found.insert((*name).to_string(), spread);
        }
    }
    found.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_keeps_the_last_run_of_each_part_and_its_conditions() {
        let run = |at: u32, part: &str| {
            json!({
                "conditions": {"at": at}, "versions": {"PostgreSQL": at}, part: [{"of": at}],
            })
        };
        let runs = vec![run(1, "ingest"), run(2, "reads"), run(3, "reads")];
        let all = merged(runs).unwrap();
        assert_eq!(all["conditions"]["at"], 1);
        assert_eq!((&all["ingest"][0]["of"], &all["reads"][0]["of"]), (&json!(1), &json!(3)));
        assert_eq!(all["apart"][1], json!({"parts": ["reads"], "conditions": {"at": 3}}));
        assert_eq!(all["versions"]["PostgreSQL"], 3);
        assert!(merged(Vec::new()).is_err());
    }
}
