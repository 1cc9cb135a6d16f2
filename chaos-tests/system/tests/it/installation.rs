//! Test fixtures: a small cluster and sample listings.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use platbook_chaos_tests::cluster::free_addresses;
use platbook_chaos_tests::links::Links;
use platbook_chaos_tests::run::Clocks;
use platbook_chaos_tests::{Cluster, Layout, Process, Program, beside};
use platbook_client::Client;
use serde_json::{Value, json};

/// The ZIP codes of the sample listings.
pub(crate) const ZIPS: [&str; 3] = ["98103", "98004", "98178"];

/// Starts three nodes, a router, a queue and an ingester.
pub(crate) async fn cluster(dir: &Path) -> Cluster {
    cluster_with(dir, &[]).await
}

/// Starts a cluster with extra flags for every node.
pub(crate) async fn cluster_with(dir: &Path, node_flags: &[&str]) -> Cluster {
    start(dir, node_flags, None, None, Path::new(crate::platbook_path())).await
}

/// Starts a cluster from the given binary.
pub(crate) async fn cluster_of(dir: &Path, binary: &Path) -> Cluster {
    start(dir, &[], None, None, binary).await
}

/// Starts a cluster whose connections pass through `links`, for fault injection.
pub(crate) async fn linked_cluster(dir: &Path, links: Links) -> Cluster {
    start(dir, &[], Some(links), None, Path::new(crate::platbook_path())).await
}

/// Starts a cluster with adjustable clocks: one for each node, and then the router's. The first
/// node's clock starts `ahead_seconds` ahead.
pub(crate) async fn cluster_with_clocks(
    dir: &Path,
    (nodes, shards): (usize, u32),
    node_flags: &[&str],
    ahead_seconds: i64,
) -> (Cluster, Clocks) {
    let clocks = Clocks::find(dir, nodes + 1).expect("the clock files are written");
    let clocks = clocks.expect("libfaketime, which `make setup` installs");
    clocks.set(0, ahead_seconds).expect("the clock is set");
    let layout = Layout {
        node_env: (0..=nodes).map(|at| clocks.env(at)).collect(),
        ..Layout::new(crate::platbook_path(), dir, nodes, shards)
    };
    (Cluster::start_with(&layout, node_flags).await.expect("the cluster starts"), clocks)
}

/// Runs `platbook` with these arguments against the cluster's router.
pub(crate) fn run(cluster: &Cluster, args: &[&str]) -> Output {
    let router = format!("--router=http://{}", cluster.router_address);
    Command::new(crate::platbook_path()).args(args).arg(router).output().expect("the command runs")
}

/// Starts a cluster with TLS.
pub(crate) async fn encrypted_cluster(dir: &Path) -> Cluster {
    encrypted_cluster_with(dir, None).await
}

/// Starts a cluster with TLS, whose connections pass through `links` if they are given.
pub(crate) async fn encrypted_cluster_with(dir: &Path, links: Option<Links>) -> Cluster {
    let certs = |words: &[&str]| {
        let output =
            Command::new(crate::platbook_path()).arg("certs").args(words).current_dir(dir).output();
        let output = output.expect("the command runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    certs(&["init", "ca"]);
    let nodes = ["node-1", "node-2", "node-3"].map(|name| ("node", name));
    for (role, name) in nodes.into_iter().chain([("router", "router")]) {
        certs(&["issue", role, name, "--ca", "ca", "--out", &format!("tls/{name}")]);
    }
    certs(&[
        "issue",
        "client",
        "ingest",
        "--allow=read,write,follow",
        "--ca=ca",
        "--out=tls/ingest",
    ]);
    start(dir, &[], links, Some(dir.join("tls")), Path::new(crate::platbook_path())).await
}

async fn start(
    dir: &Path,
    node_flags: &[&str],
    links: Option<Links>,
    tls: Option<PathBuf>,
    binary: &Path,
) -> Cluster {
    let layout = Layout { links, tls, ..Layout::new(binary, dir, 3, 4) };
    Cluster::start_with(&layout, node_flags).await.expect("an installation starts")
}

/// Returns the JSON of a sample listing.
pub(crate) fn listing(number: usize, price: usize) -> String {
    json!({
        "ListingKey": format!("L{number:05}"),
        "PostalCode": ZIPS[number % ZIPS.len()],
        "ModificationTimestamp": "2026-11-01T00:00:00Z",
        "ListPrice": price,
        "PublicRemarks": "Quiet street, friendly neighbours, storage everywhere.",
    })
    .to_string()
}

/// Returns a client whose deadline is long enough to outlast injected faults.
pub(crate) fn client(cluster: &Cluster) -> Client {
    let url = format!("http://{}", cluster.router_address);
    Client::builder(url).deadline(Duration::from_secs(60)).build().expect("a valid url")
}

/// Writes a sample listing.
pub(crate) async fn put(client: &Client, number: usize, price: usize) {
    client.put(format!("L{number:05}"), listing(number, price)).await.expect("the write succeeds");
}

/// Builds `platbook NAME --router ...` with captured output.
pub(crate) fn command(cluster: &Cluster, name: &str) -> Command {
    let mut command = Command::new(crate::platbook_path());
    let router = format!("http://{}", cluster.router_address);
    command.args([name, "--router", &router]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Parses a command's standard output as JSON.
pub(crate) fn report(output: &Output) -> Value {
    let text = String::from_utf8_lossy(&output.stdout);
    let error = String::from_utf8_lossy(&output.stderr);
    serde_json::from_str(&text).unwrap_or_else(|_| panic!("no report: {text}{error}"))
}

/// Splits a shard and returns the ID of the new shard.
pub(crate) fn split(cluster: &Cluster, shard: u64) -> u64 {
    let router = format!("http://{}", cluster.router_address);
    let args = ["cluster", "split", &shard.to_string(), "--router", &router];
    let output =
        Command::new(crate::platbook_path()).args(args).output().expect("the command runs");
    let response = report(&output);
    assert_eq!(response["shard"], shard, "{response}");
    response["new"].as_u64().expect("a number")
}

/// Starts every sink that needs no external server. Returns each process with its address.
pub(crate) async fn sinks(cluster: &Cluster, dir: &Path) -> Vec<(Process, String)> {
    let mut started = Vec::new();
    for (name, flag) in [
        ("search", Some("--data")),
        ("alerts", Some("--data")),
        ("comps", Some("--data")),
        ("warehouse", Some("--warehouse")),
        ("backup", Some("--to")),
        ("console", None),
    ] {
        let address = free_addresses(1).expect("a free port").remove(0);
        let router = format!("--router=http://{}", cluster.router_address);
        let mut args = vec![name.to_string(), router, format!("--listen={address}")];
        args.extend(flag.map(|flag| format!("{flag}={}", dir.join(name).display())));
        let process =
            Process::start(Program::new(name, crate::platbook_path(), args, dir.join("logs")));
        started.push((process.expect("the sink starts"), address));
    }
    for (_, address) in &started {
        beside::ready(address).await.expect("the sink becomes ready");
    }
    started
}
