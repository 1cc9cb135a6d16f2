//! Runs the feed benchmark at a small scale, and checks the arguments of the others.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

const BINARY: &str = env!("CARGO_BIN_EXE_platbook-bench");

fn bench(args: &[&str]) -> Value {
    let output = Command::new(BINARY).args(args).args(["-o", "json"]).output();
    let output = output.expect("the binary runs");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {error}");
    serde_json::from_slice(&output.stdout).expect("a report")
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
fn feed_drains_the_queue_in_every_phase() {
    let script = platbook_chaos_tests::beside::package_file("../../ops/setup/postgresql.sh");
    let bin = Command::new(script).output().expect("it runs").stdout;
    let bin = String::from_utf8_lossy(&bin);
    let small = ["--listings", "200", "--bytes", "2000", "--seconds", "1"];
    let report = bench(&[&["feed", "--postgres", bin.trim()], &small[..]].concat());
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
