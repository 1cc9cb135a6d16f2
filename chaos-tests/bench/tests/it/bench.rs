//! Runs each benchmark at a small scale and checks that it reports real reads and writes.

use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;

const BINARY: &str = env!("CARGO_BIN_EXE_platbook-bench");

fn bench(args: &[&str]) -> (Output, Value) {
    let output = Command::new(BINARY).args(args).args(["-o", "json"]).output();
    let output = output.expect("the binary runs");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {error}");
    let report = serde_json::from_slice(&output.stdout).expect("a report");
    (output, report)
}

#[test]
fn help_and_errors_use_the_platbook_bench_command_name() {
    // Both programs come out of one build of the workspace.
    let platbook = Path::new(BINARY).with_file_name("platbook");
    let run = |words: &[&str]| Command::new(&platbook).args(words).output().expect("it runs");
    let help = run(&["bench", "growth", "--help"]);
    let text = String::from_utf8_lossy(&help.stdout);
    assert!(help.status.success() && text.contains("Usage: platbook bench growth"), "{text}");
    let refused = run(&["bench", "growth", "--speed"]);
    let text = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(2), "{text}");
    assert!(text.contains("--speed") && text.contains("Usage: platbook bench growth"), "{text}");
}

#[test]
fn ingest_reports_syncs_and_cpu_time() {
    let args = ["--listings", "300", "--rounds", "1", "--batch", "50", "--clients", "3"];
    let (_, report) = bench(&[&["ingest", "--shards", "2"], &args[..]].concat());
    let figures = &report["results"][0]["figures"];
    assert_eq!(figures["listings"]["median"], 300.0, "{report}");
    for figure in ["listings_per_second", "server_cpu_us_per_listing", "request_ms_p99"] {
        assert!(figures[figure]["median"].as_f64() > Some(0.0), "{figure}: {report}");
    }
    let syncs = figures["syncs_per_listing_and_node"]["median"].as_f64();
    assert!(syncs > Some(0.0) && syncs < Some(1.0), "acknowledged writes are synced: {report}");
}

#[test]
fn feed_drains_the_queue_in_every_phase() {
    let script = platbook_chaos_tests::beside::package_file("../../ops/setup/postgresql.sh");
    let bin = Command::new(script).output().expect("it runs").stdout;
    let bin = String::from_utf8_lossy(&bin);
    let small = ["--listings", "200", "--bytes", "2000", "--seconds", "1"];
    let (_, report) = bench(&[&["feed", "--postgres", bin.trim()], &small[..]].concat());
    assert_eq!(report["node_settings"], "tuned");
    for system in ["platbook", "postgresql", "postgresql_same_job"] {
        let rate = |name: &str| report[system][name].as_f64().expect(name);
        let settled = rate("reload_settled_per_second");
        assert!(settled > 0.0 && settled <= rate("reload_per_second"), "{system}: {report}");
    }
    let figure = |name: &str| report["platbook"][name].as_f64().expect(name);
    for name in ["load_per_second", "update_consumer_cpu_us", "mixed_gzip_zips_per_second"] {
        assert!(figure(name) > 0.0, "{name}: {report}");
    }
    assert_eq!(figure("load_cached_keys_percent"), 100.0, "{report}");
    assert!(figure("update_cache_hit_percent") > 90.0, "{report}");
    let reads = report["reads"].as_array().expect("the read cases");
    assert!(reads.len() == 11 && reads.iter().all(|read| read["platbook"].is_number()), "{report}");
    assert!(reads.iter().all(|read| read["same_job"].is_number()), "{report}");
    assert!(figure("reload_log_bytes") > 0.0 && figure("node_peak_memory_mib") < 512.0, "{report}");
}

#[test]
fn paired_measures_every_phase_of_both_builds() {
    let platbook = Path::new(BINARY).with_file_name("platbook").display().to_string();
    let small = ["--listings", "200", "--shards", "2", "--idle-shards", "2"];
    let short = ["--rounds", "1", "--seconds", "1"];
    let case = ["--feed-shards", "2", "--cached-keys", "25", "--skewed"];
    let paired = ["paired", "--baseline", &platbook];
    let (_, report) = bench(&[&paired[..], &small, &short, &case].concat());
    assert_eq!(report["case"]["cached_keys"], 25);
    let phases = report["phases"].as_array().expect("the phases");
    let names: Vec<_> = phases.iter().map(|phase| &phase["phase"]).collect();
    assert_eq!(names, ["load", "update", "reload", "idle_2", "trickle"]);
    for phase in phases {
        let figures = phase["figures"].as_array().expect("the figures");
        let nodes = figures.iter().find(|figure| figure["figure"] == "nodes").expect("the nodes");
        assert!(nodes["ratio"].as_f64() > Some(0.0), "{phase}");
        assert!(nodes["error"].is_null(), "one round cannot show its error: {phase}");
    }
}

#[test]
fn the_paths_of_peers_are_checked_before_any_measurement() {
    let dir = tempfile::tempdir().expect("a directory");
    for (name, flag, message) in [
        ("feed", "--postgres", "has no initdb"),
        ("paired", "--baseline", "--baseline:"),
        ("warehouse", "--postgres", "has no initdb"),
        ("compare", "--postgres", "has no initdb"),
    ] {
        let mut command = Command::new(BINARY);
        command.args([name, "--listings", "100", flag]).arg(dir.path().join("missing"));
        let output = command.output().expect("it runs");
        let log = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && log.contains(message), "{name}: {log}");
        assert_eq!(log.lines().count(), 1, "{name}: {log}");
    }
}

#[test]
fn readers_reports_the_latency_of_a_large_zip() {
    let args = ["readers", "--listings", "400", "--readers", "6"];
    let (_, report) = bench(&args);
    assert_eq!((&report["listings"], &report["readers"]), (&400.into(), &6.into()));
    assert!(report["first_byte_ms"].as_f64() > Some(0.0), "{report}");
    assert!(report["first_byte_ms"].as_f64() <= report["whole_zip_ms"].as_f64(), "{report}");
}

#[test]
fn a_comparison_measures_every_part_and_writes_it_into_the_documentation() {
    let docs = tempfile::tempdir().expect("a directory");
    let page = docs.path().join("benchmarks.md");
    let marks = "# Title\n<!-- bench compare: begin -->\nold\n<!-- bench compare: end -->\nrest\n";
    std::fs::write(&page, marks).expect("a page");
    let to = docs.path().display().to_string();
    let small = ["--quick", "--listings", "500", "--restart-listings", "500", "--shards", "2"];
    let (_, report) = bench(&[&["compare", "--docs", &to], &small[..]].concat());

    let ways = report["ingest"].as_array().expect("ways of writing");
    assert_eq!(ways.len(), 3, "{report}");
    for way in ways {
        assert_eq!(way["figures"]["listings"]["median"], 500.0, "{way}");
        assert!(way["figures"]["server_cpu_us_per_listing"]["median"].as_f64() > Some(0.0));
    }
    let synced = &ways[1]["synced"];
    let calls = synced["calls"].as_array().expect("a count for every node");
    let (calls, puts) =
        (calls.iter().filter_map(Value::as_u64).sum::<u64>(), synced["puts"].as_u64());
    assert!(puts > Some(0) && Some(calls) >= puts.map(|puts| 2 * puts), "on two disks: {synced}");
    let whole = report["reads"].as_array().expect("reads").iter().find(|row| {
        row["case"] == "uncached" && row["zip_listings"] == 5_000 && row["readers"] == 16
    });
    assert!(whole.expect("a case")["figures"]["rows_per_second"]["min"].as_f64() > Some(0.0));
    assert!(report["live"][0]["figures"]["lag_ms_p99"]["median"].is_f64(), "{report}");
    assert!(report["restarts"][0]["figures"]["serves_s"]["median"].as_f64() > Some(0.0));

    let text = std::fs::read_to_string(&page).expect("the page");
    assert!(text.starts_with("# Title\n") && text.ends_with("rest\n") && !text.contains("old"));
    assert!(text.contains("| Batch writes per second |") && text.contains("undecoded"), "{text}");
    for file in ["compare.json", "ingest.svg", "zip.svg"] {
        assert!(docs.path().join("benchmarks").join(file).exists(), "{file}");
    }
}

#[test]
fn consumers_receive_every_change_even_after_a_stall() {
    let few = ["--listings", "300", "--shards", "2", "--lag-seconds", "1", "--followers", "3"];
    let short = ["--idle-seconds", "1", "--stall-changes", "200", "--stall-seconds", "1"];
    let (_, report) = bench(&[&["changes"], &few[..], &short[..]].concat());
    assert!(report["catch_up_changes"].as_u64() >= Some(300), "{report}");
    for figure in ["catch_up_binary_per_s", "catch_up_lines_per_s", "catch_up_client_library_per_s"]
    {
        assert!(report[figure].as_f64() > Some(0.0), "{figure}: {report}");
    }
    assert!(report["catch_up_binary_mib"].as_f64() < report["catch_up_lines_mib"].as_f64());
    assert!(report["lag_ms_p50"].as_f64() <= report["lag_ms_p99"].as_f64(), "{report}");
    assert!(report["stall_caught_up_changes"].as_u64() >= Some(200), "{report}");
    assert_eq!(report["idle_followers"], 3, "{report}");
}
