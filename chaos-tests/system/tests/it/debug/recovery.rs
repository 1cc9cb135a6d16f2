//! Tests `platbook cluster recover` and `platbook debug export` on real data directories.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::process::{Command, Stdio};

use platbook_chaos_tests::beside::{package_file, suggested};
use platbook_chaos_tests::http::{self, Connection};
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, Process, beside};
use serde_json::Value;

use crate::installation::{cluster, listing, split};

/// Runs `platbook` in `dir`, checks its exit code, and returns its standard output and error.
fn run(dir: &Path, line: &str, code: i32) -> (String, String) {
    let mut command = Command::new(crate::platbook_path());
    let output = command.args(line.split(' ')).current_dir(dir).stdin(Stdio::null()).output();
    let output = output.expect("the binary runs");
    let [out, error] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    assert_eq!(output.status.code(), Some(code), "{line}\n{out}\n{error}");
    (out, error)
}

fn fails(dir: &Path, line: &str, code: i32, reason: &str) {
    let (_, error) = run(dir, line, code);
    assert!(error.contains(reason), "{line}: {error}");
}

fn lines(dir: &Path, line: &str) -> BTreeSet<String> {
    run(dir, line, 0).0.lines().map(str::to_string).collect()
}

fn listings(numbers: Range<usize>) -> BTreeSet<String> {
    numbers.map(|number| listing(number, 1)).collect()
}

async fn write(cluster: &Cluster, numbers: Range<usize>) {
    let body = Vec::from_iter(listings(numbers)).join("\n");
    let response = http::post(&cluster.router_address, "/v1/listings", &[], body).await.unwrap();
    assert_eq!(response.status, 200, "{}", response.text());
}

/// Renames node 1's data directory to `old`, replaces it with `new`, and starts the node.
async fn start_recovered(cluster: &mut Cluster, dir: &Path) {
    std::fs::rename(dir.join("node-1"), dir.join("old")).unwrap();
    std::fs::rename(dir.join("new"), dir.join("node-1")).unwrap();
    cluster.restart_node(0).await.expect("the recovered node starts");
}

async fn assert_fenced(node: &mut Process) {
    assert_eq!(node.ended_within(TIMEOUT).await.expect("it exits").code(), Some(2));
    let log = std::fs::read_to_string(node.log()).unwrap();
    assert!(log.lines().last().is_some_and(|line| line.contains("is fenced")), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_returning_majority_is_fenced_and_old_routers_and_tokens_are_refused() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let mut cluster = cluster(dir).await;
    let router = format!("--router=http://{}", cluster.router_address);
    write(&cluster, 0..100).await;
    cluster.verify().await.unwrap();
    run(dir, &format!("export --token-file token {router}"), 0);
    run(dir, &format!("cluster status --check --within 30 {router}"), 0);
    run(dir, &format!("cluster add-node 4 {} {router}", cluster.ingest_address), 0);
    fails(dir, &format!("cluster status --check {router}"), 1, "node 4 (");
    fails(dir, &format!("cluster drain 1 {router}"), 1, "nodes 4 (");

    cluster.nodes[1..].iter_mut().try_for_each(Process::pause).unwrap();
    let (status, error) = run(dir, &format!("cluster status --check {router}"), 1);
    assert!(error.contains("shard 4 is unavailable: it has lost its quorum"), "{error}");
    let status: Value = serde_json::from_str(&status).unwrap();
    assert_eq!(status["unavailable_shards"], Value::from([0, 1, 2, 3, 4]));
    assert_eq!(status["shards"][1]["leader"], Value::Null);
    fails(dir, &format!("cluster verify {router}"), 1, &cluster.node_addresses[2]);

    let recover = "cluster recover --data node-1 --to new --yes";
    fails(dir, recover, 1, "used by another process");
    cluster.kill_node(0).unwrap();
    fails(dir, recover, 1, "are still running");
    run(dir, &format!("{recover} --ignore-running-nodes"), 0);
    cluster.start_node(0).unwrap();
    assert_fenced(&mut cluster.nodes[0]).await;
    start_recovered(&mut cluster, dir).await;

    cluster.nodes[1..].iter_mut().try_for_each(Process::resume).unwrap();
    for node in &mut cluster.nodes[1..] {
        assert_fenced(node).await;
    }
    let mut old_router = Connection::to(&cluster.router_address);
    let deadline = [("x-deadline-ms", "500")];
    let refused = old_router.put("/v1/listings/L00100", &deadline, listing(100, 1)).await.unwrap();
    assert!(refused.status >= 500, "{}", refused.text());

    // The fence holds while the recovered node is down, and that node needs none of the old files.
    cluster.kill_node(0).unwrap();
    cluster.start_node(1).unwrap();
    assert_fenced(&mut cluster.nodes[1]).await;
    std::fs::remove_dir_all(dir.join("old")).unwrap();
    cluster.restart_node(0).await.unwrap();
    cluster.kill_router().await.unwrap();
    assert_eq!(lines(dir, &format!("export {router}")), listings(0..100));
    let token = std::fs::read_to_string(dir.join("token")).unwrap();
    let path = format!("/v1/changes?live=false&from={}", token.trim());
    let resumed = http::get(&cluster.router_address, &path, &[]).await.unwrap();
    assert_eq!(resumed.json()["code"], "token_cluster");
    fails(dir, "debug export --data node-2 --data node-1", 1, "used by another process");
    cluster.kill_node(0).unwrap();
    fails(dir, "debug export --data node-2 --data node-1", 1, "different clusters");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_replicas_are_merged_across_a_split_and_recovery_can_be_repeated() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let mut cluster = cluster(dir).await;
    write(&cluster, 0..100).await;
    cluster.verify().await.unwrap();
    cluster.kill_node(0).unwrap();
    write(&cluster, 100..150).await;
    split(&cluster, 2);
    write(&cluster, 150..200).await;
    cluster.kill_all_nodes().unwrap();
    assert_eq!(lines(dir, "debug export --data node-1"), listings(0..100));

    let recover = "cluster recover --data node-1 --data node-2 --to new";
    assert!(run(dir, &format!("{recover} --dry-run"), 0).0.contains("200 listings can be"));
    fails(dir, recover, 1, "pass --yes");
    assert!(!dir.join("node-1/fenced").exists() && !dir.join("new/db").exists());
    fails(dir, "cluster recover --data node-1 --to node-3 --yes", 1, "is not empty");
    run(dir, &format!("{recover} --yes"), 0);
    fails(dir, &format!("{recover} --yes"), 1, "is not empty");

    // This is the state after a crash just before the last step.
    std::fs::create_dir(dir.join("new/recovering")).unwrap();
    let node = format!("node --id 1 --data new --listen {}", cluster.node_addresses[0]);
    let (_, error) = run(dir, &node, 2);
    assert!(error.contains("unfinished recovery"), "{error}");
    run(dir, &suggested(&error, "cluster recover").replace("DIR", "node-1 --data node-2"), 0);
    start_recovered(&mut cluster, dir).await;
    cluster.kill_router().await.unwrap();
    split(&cluster, 3);
    write(&cluster, 200..250).await;
    let export = format!("export --router=http://{}", cluster.router_address);
    assert_eq!(lines(dir, &export), listings(0..250));

    std::fs::remove_dir_all(dir.join("node-3/log")).unwrap();
    fails(dir, "debug export --data node-3", 1, "--skip-corrupt-log");
    assert_eq!(lines(dir, "debug export --data node-3 --skip-corrupt-log").len(), 150);
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_without_a_survivor_need_consent_and_can_be_reloaded() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = &temporary.path().join("store");
    let mut cluster = beside::store(temporary.path(), 5).await.unwrap();
    let router = format!("--router=http://{}", cluster.router_address);
    let all: BTreeSet<String> = (10_000..10_200)
        .map(|zip| format!(r#"{{"ListingKey":"L{zip}","PostalCode":"{zip}"}}"#))
        .collect();
    std::fs::write(dir.join("all.ndjson"), Vec::from_iter(all.clone()).join("\n")).unwrap();
    run(dir, &format!("load all.ndjson {router}"), 0);
    cluster.verify().await.unwrap();
    cluster.kill_all_nodes().unwrap();
    assert_eq!(lines(dir, "debug export --data node-1 --data node-3 --data node-4"), all);

    let recover = "cluster recover --data node-1 --to new --yes";
    fails(dir, recover, 1, "no surviving replica");
    let (plan, _) = run(dir, &format!("{recover} --allow-lost-shards"), 0);
    start_recovered(&mut cluster, dir).await;
    cluster.kill_router().await.unwrap();
    let kept = lines(dir, &format!("export {router}"));
    assert!(kept.is_subset(&all) && kept.len() < all.len());
    assert!(
        plan.contains("LOST") && plan.contains(&format!("\n{} listings", kept.len())),
        "{plan}"
    );
    run(dir, &format!("reconcile all.ndjson --apply {router}"), 0);
    assert_eq!(lines(dir, &format!("export {router}")), all);
}

#[test]
fn a_node_of_the_first_release_is_exported_without_being_modified() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let archive = &package_file("tests/stored/format-1.tar.gz");
    let tar = |args: &[&str]| Command::new("tar").args(args).current_dir(dir).output().unwrap();
    assert!(tar(&["-xzf", archive]).status.success());
    let before = tar(&["-cf", "-", "node1"]).stdout;
    let state = std::fs::read_to_string(dir.join("expected/state.ndjson")).unwrap();
    let exported = lines(dir, "debug export --data node1");
    let parse = |line: &str| serde_json::from_str::<Value>(line).unwrap();
    let found: BTreeSet<_> = exported.iter().map(|line| parse(line).to_string()).collect();
    assert!(found == state.lines().map(|line| parse(line)["listing"].to_string()).collect());
    assert!(tar(&["-cf", "-", "node1"]).stdout == before);
}
