//! Measures the CPU time and memory of the bridge.

use std::time::Duration;

use platbook_chaos_tests::Process;
use platbook_chaos_tests::beside::package_text;
use serde_json::json;

use crate::bridge::{Setting, TOPIC, logged, setting};

const LISTINGS: usize = 500;
const ROUNDS: usize = 12;
const REMARKS_BYTES: usize = 10_000;
const PARTS: [&str; 4] = ["0/4", "1/4", "2/4", "3/4"];

/// Returns the CPU time of a process. Linux reports it in hundredths of a second.
fn cpu_time(process: &Process) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", process.pid())).expect("it runs");
    let fields = stat.rsplit(')').next().expect("a name").split_whitespace().skip(11).take(2);
    Duration::from_millis(fields.map(|ticks| 10 * ticks.parse::<u64>().expect("a number")).sum())
}

fn peak_memory(process: &Process) -> String {
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.pid()));
    let status = status.expect("it runs");
    status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("a size").trim().to_string()
}

/// Writes one version of `LISTINGS` new listings, with text that compresses like prose.
async fn load(setting: &Setting, round: usize) {
    let page = package_text("../../docs/warehouse.md");
    let words: Vec<&str> = page.split(' ').collect();
    let line = |number: usize| {
        let mut remarks = String::new();
        let mut at = number;
        while remarks.len() < REMARKS_BYTES {
            at = at.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            remarks.extend([words[(at >> 33) % words.len()], " "]);
        }
        let zip = format!("98{:03}", number % 500);
        let id = format!("L{number}");
        json!({"ListingKey": id, "PostalCode": zip, "PublicRemarks": remarks}).to_string() + "\n"
    };
    let lines: String = (round * LISTINGS..(round + 1) * LISTINGS).map(line).collect();
    setting.client.post(lines).await.expect("the listings are written");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a benchmark; run `make bench-kafka`"]
#[expect(clippy::print_stdout, reason = "the benchmark reports its measurement")]
async fn cpu_time_per_change() {
    for parts in [&["0/1"][..], &PARTS] {
        let setting = setting().await;
        // The mock keeps only 5 MB per partition.
        setting.brokers.create_topic(TOPIC, 24, 1).expect("the topic is created");
        let start = |(at, part): (usize, &&str)| setting.start(&at.to_string(), &["--part", part]);
        let mut bridges: Vec<Process> = parts.iter().enumerate().map(start).collect();
        for bridge in &mut bridges {
            logged(bridge, "publishing changes").await;
        }
        let before: Duration = bridges.iter().map(cpu_time).sum();
        for round in 0..ROUNDS {
            load(&setting, round).await;
        }
        let report = setting.run(&["verify"], TOPIC, &["--within", "300"]);
        let used = bridges.iter().map(cpu_time).sum::<Duration>() - before;
        assert!(report.status.success(), "{report:?}");
        let report: serde_json::Value = serde_json::from_slice(&report.stdout).expect("JSON");
        assert_eq!(report["listings"], ROUNDS * LISTINGS);
        println!(
            "{} parts: {:?} of CPU per change in total; peak memory of one part: {}",
            parts.len(),
            used / (ROUNDS * LISTINGS) as u32,
            peak_memory(&bridges[0])
        );
    }
}
