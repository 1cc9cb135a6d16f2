//! Measures CPU time per estimate and per sale, and memory per listing, with the service's engine.
//!
//! All listings are in one metropolitan area: 80% are comparable sales and 20% are on the market.

use platbook_program::output;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::{NOW, TODAY, Tenure, open, update};
use crate::sink::BATCH_UPDATES_MAX;

const SIZES: [usize; 2] = [100_000, 1_000_000];
const SPREAD_DEGREES: f64 = 0.5;
const ESTIMATES: usize = 10_000;
const SALES: usize = 50;

/// Returns the first number after `label` in a file.
fn number(path: &str, label: &str) -> f64 {
    let text = std::fs::read_to_string(path).unwrap();
    text.split_once(label).unwrap().1.split_whitespace().next().unwrap().parse().unwrap()
}

#[test]
#[ignore = "takes minutes; run `make bench-comps`"]
fn comps_benchmark_cpu_and_memory() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, position) = open(dir.path());
    let mut random = StdRng::seed_from_u64(1);
    let mut listings = (0..).map(|id| {
        update(&mut random, id, 1, if id % 5 == 0 { "Active" } else { "Closed" }, SPREAD_DEGREES)
    });
    let subjects = listings.by_ref().take(ESTIMATES);
    let subjects: Vec<_> = subjects.map(|update| update.row.unwrap().sale.home).collect();
    let cpu_ms = || number("/proc/thread-self/schedstat", "") / 1e6;
    let [small, large] = SIZES.map(|size| {
        while engine.state().position.listings < size as u64 {
            // As in a snapshot, these sales are not scored.
            engine.suspend();
            let batch = listings.by_ref().take(BATCH_UPDATES_MAX).collect();
            engine.commit(batch, position.clone()).unwrap();
        }
        engine.refit_pending(NOW).unwrap();
        // Memory peaks when a fit holds the old and the new copy of every block, as after a load.
        engine.invalidate_all();
        let started = cpu_ms();
        engine.refit_pending(NOW).unwrap();
        let refitted = cpu_ms();
        assert!(subjects.iter().all(|home| {
            engine.market(Tenure::Sale, home, TODAY).unwrap().interval(home).is_some()
        }));
        let peak = number("/proc/self/status", "VmHWM:") * 1_024.0;
        let report = format!(
            "{size} listings: {:.3} ms of CPU per estimate (target 0.2), {:.1} s per full refit, \
             {:.0} MB peak RSS",
            (cpu_ms() - refitted) / ESTIMATES as f64,
            (refitted - started) / 1e3,
            peak / 1e6
        );
        output::line(&report).unwrap();
        let started = cpu_ms();
        for id in size..size + SALES {
            let sale =
                update(&mut StdRng::seed_from_u64(id as u64), 9 * id, 1, "Closed", SPREAD_DEGREES);
            engine.commit(vec![sale], position.clone()).unwrap();
        }
        assert!(engine.state().pending().is_empty());
        let each = (cpu_ms() - started) / SALES as f64;
        output::line(&format!("{size} listings: {each:.1} ms of CPU per sale")).unwrap();
        peak
    });
    let bytes = (large - small) / (SIZES[1] - SIZES[0]) as f64;
    output::line(&format!("{bytes:.0} bytes per additional listing (target 256)")).unwrap();
    assert!(bytes <= 256.0);
}
