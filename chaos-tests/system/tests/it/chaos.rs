//! Short runs of `platbook chaos` against real processes.

use std::process::{Command, Output, Stdio};
use std::time::Duration;

use crate::installation;
use platbook_chaos_tests::beside::package_text;
use platbook_chaos_tests::{Cluster, http, wait};

/// Runs a scenario to completion.
fn run(args: &[&str]) -> Output {
    Command::new(crate::platbook_path())
        .arg("chaos")
        .args(args)
        // If the test is killed, the kernel also kills the run and its cluster.
        .env("PLATBOOK_PARENT", std::process::id().to_string())
        .stdin(Stdio::null())
        .output()
        .expect("the binary runs")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Returns the scenario's output. A violation fails the test and reports the seed.
fn chaos(args: &[&str]) -> String {
    let ended = run(args);
    let (output, error) = (text(&ended.stdout), text(&ended.stderr));
    assert!(ended.status.success(), "{args:?}: {}\n{output}\n{error}", ended.status);
    output
}

fn says(output: &str, words: &[&str]) {
    for word in words {
        assert!(output.contains(word), "`{word}` is missing in\n{output}");
    }
}

#[test]
fn killing_all_nodes_loses_nothing_and_ingestion_resumes() {
    let output = chaos(&["restart", "--rounds", "3", "--sales-per-round", "600"]);
    says(&output, &["round 3/3", "acknowledged ones lost: 0", "stale: 0", "in 70 ZIPs"]);
    says(&output, &["replicas      are identical"]);
}

#[test]
fn killed_leaders_are_replaced_and_no_acknowledged_write_is_lost() {
    // Kill each node once. The bound is generous to allow for busy machines; `make chaos` measures
    // the actual failover time.
    let output = chaos(&["failover", "--kills", "3", "--max-resume", "5s"]);
    says(&output, &["kill 3/3", "acknowledged ones lost: 0", "stale: 0", "p99"]);
    says(&output, &["shards whose leader was spared: none", "are identical"]);
}

#[test]
fn rewound_disks_are_noticed_and_their_replicas_converge() {
    let output = chaos(&["run", "--faults", "rewind", "--for", "1s", "--shards", "2"]);
    says(&output, &["a majority of the disks", "restarting the router", "faults     4"]);
}

#[test]
fn what_a_damaged_leader_has_decided_is_undone_or_reported() {
    let output = chaos(&["run", "--faults", "redelivery", "--for", "1s", "--shards", "2"]);
    // Five upserts and one delete are redelivered.
    says(&output, &["applied 6 old messages", "rows and registers agree"]);
}

#[test]
fn the_disaster_rehearsals_run_every_command_of_the_runbook() {
    let rehearse = |extent| {
        chaos(&["disaster", "--destroy", extent, "--shards=2", "--listings=500", "--after=1s"])
    };
    let restore = std::thread::spawn(move || rehearse("cluster"));
    let output = rehearse("quorum") + &restore.join().expect("the restore succeeds");
    says(&output, &["was fenced", "writes resumed after", "backup, alerts, search, warehouse"]);
    let page = package_text("../../docs/recovery.md");
    let survivors = package_text("../../docs/recovery-survivors.md");
    // The rehearsals use neither the chart nor `setup`, whose steps the production test follows.
    let (before, rest) = page.split_once("### With `platbook setup`").expect("a section");
    let (_, after) = rest.split_once("### By hand").expect("further sections");
    let page = format!("{before}{after}{survivors}");
    let blocks = page.split("```").skip(1).step_by(2);
    let commands: Vec<_> = blocks.flat_map(|block| block.trim_end().lines().skip(1)).collect();
    assert!(commands.len() > 10, "{commands:?}");
    commands.iter().for_each(|command| says(&output, &[&format!("$ {}\n", command.trim())]));
}

#[test]
fn a_rolling_restart_under_load_fails_no_call() {
    let output = chaos(&["rolling", "--rounds", "1"]);
    says(&output, &["node 3 drained", "none failed", "none stale", "are identical"]);
}

#[test]
fn adding_and_removing_nodes_under_load_fails_no_request() {
    let output = chaos(&["grow", "--shards", "4"]);
    says(&output, &["node 5 joined", "node 1 was drained and removed", "0 refused, 0 unknown"]);
    says(&output, &["none stale", "no gap, no duplicates", "are identical"]);
}

#[test]
fn enabling_and_disabling_tls_fails_no_request() {
    let output = chaos(&["encrypt", "--shards", "2"]);
    says(&output, &["node-3 requires mTLS", "node-3 is not encrypted", "none failed"]);
}

#[test]
fn a_consumer_of_changes_that_is_killed_misses_and_repeats_nothing() {
    let output = chaos(&["changes", "--kills", "50", "--kills-per-node", "25"]);
    says(&output, &["consumer 50, nodes 2", "gaps     0", "equals the store's in 32 ZIPs"]);
}

#[test]
fn the_history_stays_linearizable_under_successive_faults() {
    // This is long enough to inject most faults once; `make chaos` covers all of them.
    let dir = tempfile::tempdir().expect("a temporary directory");
    let page = dir.path().join("report.html");
    let page_arg = page.to_str().expect("the path is UTF-8");
    let output = chaos(&["run", "--for=40s", "--seed=3", "--tiny-log", "--report", page_arg]);
    says(&output, &["12 are linearizable", "lost 0", "stale 0", "all replicas are identical"]);
    says(&output, &["feed: ", "match byte for byte", "follower 2: received", "no duplicates"]);
    let page = std::fs::read_to_string(page).expect("a report");
    says(&page, &["no violations", "calls answered", "<svg"]);
    let json = std::fs::read(dir.path().join("report.json")).expect("beside it");
    let report: serde_json::Value = serde_json::from_slice(&json).expect("JSON");
    let faults = report["faults"].as_array().expect("a list").len();
    assert!(faults >= 5, "{faults} faults in 40 s");
}

/// Each node has a separate disk that loses unsynced data, and packets get lost.
#[test]
#[ignore = "needs permission to mount disks and create networks: run `make test-privileged`"]
fn acknowledged_writes_survive_power_loss_and_packet_loss() {
    let faults = ["power", "power-all", "turns", "loss"];
    let wanted = faults.join(",");
    let ended = run(&["run", "--for", "35s", "--seed", "1", "--faults", &wanted]);
    let (output, error) = (text(&ended.stdout), text(&ended.stderr));
    assert!(!output.contains("left out: "), "some faults cannot be injected:\n{output}");
    assert!(ended.status.success(), "{output}\n{error}");
    says(&output, &["12 are linearizable", "lost 0", "stale 0", "all replicas are identical"]);
    let done: Vec<&str> =
        output.lines().filter_map(|line| line.split_whitespace().nth(2)).collect();
    let is_met = |fault: &&&str| done.contains(*fault);
    // Every fault runs once before any repeats, but a slow machine may not reach the last one.
    assert!(faults.iter().filter(is_met).count() >= 3, "{output}");
}

/// Returns whether `/proc` shows the process as stopped by a signal.
fn is_stopped(pid: u32) -> bool {
    let line = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    line.rsplit_once(')').is_some_and(|(_, rest)| rest.trim_start().starts_with('T'))
}

/// `platbook chaos run` against a cluster that this test started.
fn against(cluster: &Cluster, more: &[&str]) -> Command {
    let mut command = Command::new(crate::platbook_path());
    let nodes = cluster.node_addresses.join(",");
    command.args(["chaos", "run", "--running", &nodes, "--router", &cluster.router_address]);
    command.args(more).env("PLATBOOK_PARENT", std::process::id().to_string());
    command.stdin(Stdio::null());
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_against_an_existing_cluster_checks_it_and_cleans_up() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = installation::cluster(dir.path()).await;
    let mut command = against(&cluster, &["--faults", "pause,partition", "--for", "8s"]);
    let ended = tokio::task::spawn_blocking(move || command.output()).await.expect("no panic");
    let ended = ended.expect("the binary runs");
    let output = String::from_utf8_lossy(&ended.stdout);
    assert!(ended.status.success(), "{output}\n{}", String::from_utf8_lossy(&ended.stderr));
    says(
        &output,
        &["left out: partition; the links of a running cluster cannot be cut", "pause", "lost 0"],
    );
    says(&output, &["12 are linearizable", "all replicas are identical"]);
    let path = "/v1/changes?from=beginning&live=false&body=false";
    let state = http::get(&cluster.router_address, path, &[]).await.expect("a response").text();
    assert!(!state.contains("\"id\":\"chaos-"), "its listings were left behind: {state}");
    cluster.stop().await.expect("no node has crashed");
}

/// The run that injects a fault may be killed before it undoes it.
#[tokio::test(flavor = "multi_thread")]
async fn a_paused_node_resumes_although_the_run_is_killed() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = installation::cluster(dir.path()).await;
    let mut command = against(&cluster, &["--faults", "pause", "--for", "60s"]);
    let mut tool = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts");
    let pids: Vec<u32> = cluster.nodes.iter().map(|node| node.pid()).collect();
    let within = Duration::from_secs(30);
    let stopped = wait::until("a node is paused", within, async || {
        pids.iter().copied().find(|pid| is_stopped(*pid)).ok_or("none is")
    });
    let stopped = stopped.await.expect("the first fault is a pause");
    tool.kill().and_then(|()| tool.wait()).expect("it was running");
    wait::until("the node goes on", within, async || match is_stopped(stopped) {
        true => Err("it is stopped"),
        false => Ok(()),
    })
    .await
    .expect("the watchdog resumes the node");
    cluster.ready().await.expect("all serve");
    cluster.stop().await.expect("no node has crashed");
}
