//! The current programs open the data of each release whole, and continue from it.
//!
//! `stored/make.sh` describes the sample of 21cce93, `stored/format_2.py` that of 2d7497f, and
//! `stored/release_COMMIT.py` those of later releases. `stored/serve_COMMIT.py` describes the data
//! directory and the backup of `platbook serve`.

use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use platbook_chaos_tests::beside::{package_path, suggested};
use platbook_chaos_tests::http::{self, Connection};
use platbook_chaos_tests::run::Clocks;
use platbook_chaos_tests::{Process, Program, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::python::run_script;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The node addresses recorded in the sample's cluster map.
const NODES: [&str; 3] = ["127.0.0.87:6101", "127.0.0.87:6102", "127.0.0.87:6103"];
/// Nodes raise a cluster of an earlier format level to this one before they serve it.
const LOWEST_LEVEL_SERVED: u64 = 8;
const ROUTER: &str = "127.0.0.87:6110";
const FEED: &str = "127.0.0.87:6111";

/// The sample cluster, run by the current build.
struct Stored {
    dir: TempDir,
    nodes: Vec<Process>,
    _router: Process,
}

impl Stored {
    async fn open() -> Stored {
        let dir = tempfile::tempdir().expect("a directory");
        let archive = package_path("tests/stored/format-1.tar.gz");
        let unpacked =
            Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(dir.path()).status();
        assert!(unpacked.expect("tar runs").success());
        let nodes = (1..=3).map(|id| start(&dir, &node(&dir, id))).collect();
        let router =
            start(&dir, &words(&["router", "--listen", ROUTER, "--nodes", &NODES.join(",")]));
        let stored = Stored { dir, nodes, _router: router };
        stored.ready().await;
        stored
    }

    async fn ready(&self) {
        for address in NODES.iter().chain([&ROUTER]) {
            ready(address).await;
        }
        let raised = wait::until("the format level is served", TIMEOUT, async || {
            let cluster: Value = serde_json::from_str(&get("/v1/cluster").await).expect("JSON");
            (cluster["format"] == LOWEST_LEVEL_SERVED).then_some(()).ok_or(cluster)
        });
        raised.await.expect("the nodes raise the level");
    }

    /// Returns a response recorded from the release that wrote the sample.
    fn expected(&self, name: &str) -> String {
        std::fs::read_to_string(self.dir.path().join("expected").join(name)).expect("a file")
    }
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(ToString::to_string).collect()
}

fn node(dir: &TempDir, id: usize) -> Vec<String> {
    let data = dir.path().join(format!("node{id}")).display().to_string();
    let id_text = id.to_string();
    // Prevent expiry, because the sample outlives the default retention periods.
    words(&[
        "node",
        "--id",
        &id_text,
        "--listen",
        NODES[id - 1],
        "--data",
        &data,
        "--memory-max",
        "268435456",
        "--log-retention-hours",
        "0",
        "--tombstone-days",
        "36500",
    ])
}

fn start(dir: &TempDir, args: &[String]) -> Process {
    start_with(dir, args, Vec::new())
}

fn start_with(dir: &TempDir, args: &[String], env: Vec<(String, String)>) -> Process {
    let name = format!("{}-{}", args[0], args.get(2).map_or("", String::as_str).replace(':', "-"));
    let args = args.iter().map(Into::into).collect();
    let logs = dir.path().join("logs");
    Process::start(Program { name, binary: crate::platbook_path().into(), args, env, logs })
        .expect("it starts")
}

async fn ready(address: &str) {
    let what = format!("{address} is ready");
    let ready =
        wait::until(&what, TIMEOUT, async || match http::get(address, "/readyz", &[]).await {
            Ok(response) if response.status == 200 => Ok(()),
            Ok(response) => Err(response.text()),
            Err(error) => Err(error.to_string()),
        });
    ready.await.expect("the server becomes ready");
}

async fn get(path: &str) -> String {
    let response = http::get(ROUTER, path, &[]).await.expect("a response");
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    response.text()
}

/// Returns a stream's changes sorted, because shards interleave arbitrarily.
async fn changes(query: &str) -> String {
    let all = get(&format!("/v1/changes?live=false&{query}")).await;
    let mut lines: Vec<&str> = all.lines().filter(|line| line.contains("\"op\":")).collect();
    lines.sort_unstable();
    lines.iter().flat_map(|line| [line, "\n"]).collect()
}

fn platbook(args: &[&str]) -> Output {
    Command::new(crate::platbook_path()).args(args).output().expect("the command runs")
}

/// Runs the script of a sample against the programs of this build.
fn run_sample(script: &str, action: &str) {
    let programs = Path::new(crate::platbook_path()).parent().expect("a directory");
    run_script(script, &[action, &programs.display().to_string()]);
}

#[test]
fn the_data_of_the_second_release_keeps_working() {
    run_sample("tests/stored/format_2.py", "check");
}

#[test]
fn the_data_of_the_third_release_keeps_working() {
    run_sample("tests/stored/release_eae539f.py", "check");
}

#[test]
fn the_data_of_the_fourth_release_keeps_working() {
    run_sample("tests/stored/release_a201da72.py", "check");
}

#[test]
fn the_data_of_the_fifth_release_keeps_working() {
    run_sample("tests/stored/release_61b3f478.py", "check");
}

#[test]
fn the_data_of_the_sixth_release_keeps_working() {
    run_sample("tests/stored/release_25d5e924.py", "check");
}

#[test]
fn the_data_of_the_seventh_release_keeps_working() {
    run_sample("tests/stored/release_2c6a736a.py", "check");
}

#[test]
fn a_server_of_the_sixth_release_starts_with_its_members_keys_and_upload() {
    run_sample("tests/stored/serve_25d5e924.py", "check");
}

#[test]
fn a_server_of_the_sixth_release_is_restored_from_its_backup() {
    run_sample("tests/stored/serve_25d5e924.py", "check-restore");
}

#[test]
fn a_server_of_the_seventh_release_starts_with_its_settings() {
    run_sample("tests/stored/serve_2c6a736a.py", "check");
}

#[test]
fn a_server_of_the_seventh_release_is_restored_with_its_settings_and_mapping() {
    run_sample("tests/stored/serve_2c6a736a.py", "check-restore");
}

#[tokio::test]
async fn the_data_of_the_first_release_opens_and_upgrades() {
    let mut stored = Stored::open().await;
    responses_are_unchanged(&stored).await;
    a_group_resumes(&stored).await;
    queued_messages_are_ingested(&stored).await;
    reloading_fixes_misparsed_listings(&stored).await;
    the_raised_level_survives_a_restart(&mut stored).await;
    a_reload_from_the_queue_corrects_only_what_was_misread(&stored).await;
    the_cluster_grows_like_any_other(&mut stored).await;
}

/// Checks that IDs, ZIPs, revisions, bodies and sequence numbers match the recorded responses.
async fn responses_are_unchanged(stored: &Stored) {
    assert_eq!(changes("from=beginning").await, stored.expected("state.ndjson"));
    let token = stored.expected("token");
    assert_eq!(
        changes(&format!("from={}", token.trim())).await,
        stored.expected("later.ndjson"),
        "resuming from a token of that release"
    );
    for (path, name) in
        [("/v1/quarantine", "quarantine.ndjson"), ("/v1/suspects", "suspects.ndjson")]
    {
        assert_eq!(get(path).await, stored.expected(name));
    }
    let before: Value = serde_json::from_str(&stored.expected("cluster.json")).expect("JSON");
    let same = wait::until("the router knows the dictionary", TIMEOUT, async || {
        let cluster: Value = serde_json::from_str(&get("/v1/cluster").await).expect("JSON");
        let members = ["cluster", "incarnation", "dictionary"];
        match members.iter().find(|member| cluster[**member] != before[**member]) {
            None => Ok(()),
            Some(member) => Err(format!("{member}: {}", cluster[*member])),
        }
    });
    same.await.expect("the same cluster");
}

async fn a_group_resumes(stored: &Stored) {
    let group: Value = serde_json::from_str(&get("/v1/groups/alerts").await).expect("JSON");
    let before: Value = serde_json::from_str(&stored.expected("group.json")).expect("JSON");
    for member in ["name", "from", "mode", "lag", "lease_hours"] {
        assert_eq!(group[member], before[member], "{member}: {group}");
    }
    let share = get("/v1/groups/alerts/changes?member=two&live=false").await;
    let mut share: Vec<&str> = share.lines().filter(|line| line.contains("\"op\":")).collect();
    share.sort_unstable();
    let later = stored.expected("later.ndjson");
    assert_eq!(share, later.lines().collect::<Vec<_>>(), "the unacknowledged changes");
}

/// The queue's clock is set back to the sample's time, or its messages would have expired.
async fn queued_messages_are_ingested(stored: &Stored) {
    let data = stored.dir.path().join("feed");
    let written = std::fs::metadata(data.join("feed-0000000001.log")).and_then(|m| m.modified());
    let age = written.expect("a file").elapsed().expect("the time is in the past").as_secs();
    let clocks = Clocks::find(stored.dir.path(), 1).expect("a file for the clock");
    let clocks = clocks.expect("libfaketime, which `make setup` installs");
    clocks.set(0, -age.cast_signed()).expect("the clock is set");
    let data = data.display().to_string();
    let feed = words(&["feed", "serve", "--listen", FEED, "--data", &data]);
    let _feed = start_with(&stored.dir, &feed, clocks.env(0));
    ready(FEED).await;
    let queue = format!("http://{FEED}/000000000000/listings");
    let router = format!("http://{ROUTER}");
    let flags = ["--no-sign-request", "--router", &router, "--queue-url", &queue];
    let ingest = words(&[&["ingest", "--listen", "127.0.0.87:6112"][..], &flags].concat());
    let _ingest = start(&stored.dir, &ingest);
    let taken = wait::until("the message is ingested", TIMEOUT, async || {
        let response =
            http::get(ROUTER, "/v1/listings/F1", &[]).await.map_err(|e| e.to_string())?;
        (response.status == 200).then_some(()).ok_or_else(|| response.text())
    });
    taken.await.expect("the feed had a message");
}

async fn reloading_fixes_misparsed_listings(stored: &Stored) {
    let n1 = concat!(
        r#"{"ListingKey":"N1","PostalCode":98103,"#,
        r#""ListPrice":"$450,000","StandardStatus":"Active"}"#,
    );
    let is_listed =
        async || get("/v1/zips/98103/listings?min_price=450000").await.contains("\"N1\"");
    assert!(!is_listed().await, "the first release did not understand the ZIP");
    let file = stored.dir.path().join("n1.ndjson");
    std::fs::write(&file, n1).expect("a file");
    let loaded =
        platbook(&["load", "--router", &format!("http://{ROUTER}"), &file.display().to_string()]);
    assert!(loaded.status.success(), "{}", String::from_utf8_lossy(&loaded.stderr));
    assert!(is_listed().await);
    assert!(!get("/v1/zips/unknown/listings").await.contains("\"N1\""));
}

async fn the_raised_level_survives_a_restart(stored: &mut Stored) {
    let any = [("if-none-match", "*")];
    let create = async || {
        let mut router = Connection::to(ROUTER);
        let listing = json!({"ListingKey": "C1", "PostalCode": "98101"}).to_string();
        router.put("/v1/listings/C1", &any, listing).await.expect("a response")
    };
    assert_eq!(create().await.status, 200, "the first release had no conditional creation");
    assert_eq!(create().await.status, 412, "it is there");
    let before = changes("from=beginning").await;
    for node in &mut stored.nodes {
        node.kill().expect("the kill succeeds");
        node.start_again().expect("it starts");
    }
    stored.ready().await;
    assert_eq!(changes("from=beginning").await, before);
    let router = format!("http://{ROUTER}");
    let verified = platbook(&["cluster", "verify", "--router", &router]);
    assert!(verified.status.success(), "{}", String::from_utf8_lossy(&verified.stderr));
    for id in 1..=3 {
        let identity = stored.dir.path().join(format!("node{id}/identity"));
        let identity = std::fs::read_to_string(identity).expect("a file");
        assert!(identity.starts_with(&format!("format {LOWEST_LEVEL_SERVED}\n")), "{identity}");
    }
}

/// During a reload the ingester sends digests, which must match those that the release stored.
async fn a_reload_from_the_queue_corrects_only_what_was_misread(stored: &Stored) {
    const STATUS: &str = "127.0.0.87:6113";
    let (queue, router) =
        (format!("http://{FEED}/000000000000/listings"), format!("http://{ROUTER}"));
    let client = platbook_client::Client::builder(&router).build().expect("a client");
    let bodies = async |zip: &str| -> Vec<String> {
        let rows = client.zip(zip).collect().await.expect("a response");
        rows.iter().map(|row| String::from_utf8_lossy(row.body()).into_owned()).collect()
    };
    let is_misread = |text: &String| text.contains("\"N2\"");
    let others = async || listings().await.into_iter().filter(|line| !is_misread(line));
    let (before, unchanged): (Vec<_>, _) = (others().await.collect(), bodies("98105").await);
    let misread =
        bodies("unknown").await.into_iter().find(is_misread).expect("its ZIP was misread");
    let data = stored.dir.path().join("reload").display().to_string();
    let _feed = start(&stored.dir, &words(&["feed", "serve", "--listen", FEED, "--data", &data]));
    ready(FEED).await;
    let flags = ["--no-sign-request", "--queue-url", &queue];
    let ingest = ["ingest", "--listen", STATUS, "--router", &router];
    let ingest = start(&stored.dir, &words(&[&ingest[..], &flags].concat()));
    let send = |messages: &[String]| {
        let file = stored.dir.path().join("reload.ndjson").display().to_string();
        std::fs::write(&file, messages.join("\n")).expect("a file");
        let sent = platbook(&[&["feed", "send", &file][..], &flags].concat());
        assert!(sent.status.success(), "{sent:?}");
    };
    send(&unchanged.iter().cycle().take(1_500).cloned().collect::<Vec<_>>());
    let begun = wait::until("the ingester detects the reload", TIMEOUT, async || {
        let log = std::fs::read_to_string(ingest.log()).expect("its log");
        if log.contains("a reload has begun") { Ok(()) } else { Err(log) }
    });
    begun.await.expect("1,500 repetitions are a reload");
    // Only messages of 2 KiB or more are sent as digests. The padding is not stored.
    let padded = misread.replacen(',', &format!(",{}", " ".repeat(2 << 10)), 1);
    send(&[unchanged, vec![padded]].concat());
    let corrected = wait::until("the listing is in its ZIP", TIMEOUT, async || {
        let is_moved =
            bodies("98103").await.contains(&misread) && !bodies("unknown").await.contains(&misread);
        if is_moved { Ok(()) } else { Err("it has not moved") }
    });
    corrected.await.expect("the reload corrects it");
    assert_eq!(others().await.collect::<Vec<_>>(), before);
}

/// Splits shards, adds a node, and drains and removes an original node.
async fn the_cluster_grows_like_any_other(stored: &mut Stored) {
    let router = format!("http://{ROUTER}");
    let cluster = |args: &[&str]| {
        let done = platbook(&[&["cluster"], args, &["--router", &router]].concat());
        assert!(done.status.success(), "{args:?}: {}", String::from_utf8_lossy(&done.stderr));
    };
    let before = listings().await;
    cluster(&["split", "1"]);
    cluster(&["split", "2"]);
    let fourth = "127.0.0.87:6104";
    let added = platbook(&["cluster", "add-node", "4", fourth, "--router", &router]);
    let data = stored.dir.path().join("node4").display().to_string();
    let node = suggested(&String::from_utf8_lossy(&added.stderr), "node").replace("DIR", &data);
    let args: Vec<&str> = node.split(' ').chain(["--memory-max", "268435456"]).collect();
    stored.nodes.push(start(&stored.dir, &words(&args)));
    ready(fourth).await;
    let stay = [NODES[1], NODES[2], fourth].join(",");
    cluster(&["drain", "--except", &stay]);
    cluster(&["drain", "1"]);
    cluster(&["remove", "1"]);
    assert_eq!(listings().await, before);
    cluster(&["verify"]);
}

/// Returns a snapshot of all listings without their shard IDs.
async fn listings() -> Vec<String> {
    let all = changes("from=beginning").await;
    let without_shard = |line: &str| {
        let mut line: Value = serde_json::from_str(line).expect("JSON");
        line["shard"].take();
        line.to_string()
    };
    let mut all: Vec<String> = all.lines().map(without_shard).collect();
    all.sort_unstable();
    all
}
