//! Tests `platbook load` against a real cluster: rejections, idempotence and resumption.

mod changes;
mod export;
mod feeds;
mod ordering;
mod outage;
mod sources;
mod spellings;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::installation::{ZIPS, cluster, command, listing, report};
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, http, wait};
use serde_json::{Value, json};

const LISTINGS: usize = 600;

/// Writes a gzip file with two invalid lines.
fn file(dir: &Path) -> PathBuf {
    let path = dir.join("copy.ndjson.gz");
    let file = std::fs::File::create(&path).expect("a file");
    let mut encoder = flate2::write::GzEncoder::new(file, flate2::Compression::fast());
    for number in 0..LISTINGS {
        // A key-only record is a delete on the queue, but a load rejects it.
        let bare = (number == LISTINGS - 1).then(|| r#"{"ListingKey":"bare"}"#.to_string());
        let line = bare.unwrap_or_else(|| listing(number, 100_000 + number));
        writeln!(encoder, "{line}").expect("written");
        if number == 99 {
            writeln!(encoder, r#"{{"PostalCode":"98103","ListPrice":1}}"#).expect("written");
        }
    }
    encoder.finish().expect("written");
    path
}

fn load(cluster: &Cluster, file: &Path, more: &[&str]) -> Command {
    let mut command = command(cluster, "load");
    command.arg(file).args(["-o", "json"]).args(more);
    command
}

/// Returns the ETag and count of every ZIP. Any change to a ZIP alters its ETag.
async fn states(cluster: &Cluster) -> Vec<(String, String)> {
    let mut states = Vec::new();
    for zip in ZIPS {
        let path = format!("/v1/zips/{zip}/listings");
        let response = http::get(&cluster.router_address, &path, &[]).await.expect("a response");
        let header = |name| response.headers[name].to_str().expect("text").to_string();
        states.push((header("etag"), header("platbook-count")));
    }
    states
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_copy_loaded_again_writes_no_rows_and_makes_no_changes() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let (file, rejects) = (file(dir.path()), dir.path().join("rejects.ndjson"));
    let rejects_flag = rejects.display().to_string();

    let first =
        load(&cluster, &file, &["--rejects", &rejects_flag]).output().expect("the command runs");
    let result = report(&first);
    assert_eq!(first.status.code(), Some(1), "two lines were rejected");
    let progress = String::from_utf8_lossy(&first.stderr);
    let size = file.metadata().expect("the input exists").len();
    assert!(progress.contains(&format!(" of {size} bytes: ")), "{progress}");
    assert_eq!(result["applied"], LISTINGS - 1, "{result}");
    assert_eq!((&result["lines"], &result["rejected"]), (&json!(LISTINGS + 1), &json!(2)));
    let rejected = std::fs::read_to_string(&rejects).expect("the rejected lines");
    let rejected = rejected.lines().map(|line| serde_json::from_str(line).expect("JSON"));
    let mut rejected: Vec<(u64, String)> = rejected
        .map(|one: Value| {
            let code = one["code"].as_str().expect("a code").to_string();
            (one["line"].as_u64().expect("a number"), code)
        })
        .collect();
    rejected.sort();
    let expected = [(101, "no_id".to_string()), (LISTINGS as u64 + 1, "no_listing".to_string())];
    assert_eq!(rejected, expected);
    let before = states(&cluster).await;
    assert_eq!(before[0].1, (LISTINGS / ZIPS.len()).to_string());

    let bare = http::get(&cluster.router_address, "/v1/listings/bare", &[]).await;
    assert_eq!(bare.expect("a response").status, 404, "a key-only record is not stored");

    let again = report(&load(&cluster, &file, &[]).output().expect("the command runs"));
    let counts = (&again["unchanged"], &again["applied"]);
    assert_eq!(counts, (&json!(LISTINGS - 1), &json!(0)), "{again}");
    assert_eq!(states(&cluster).await, before, "nothing changed");
    cluster.stop().await.expect("the cluster stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_load_continues_where_it_stopped() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let file = file(dir.path());
    let state = dir.path().join("state");
    let flags = ["--state", state.to_str().expect("text"), "--batch", "2", "--in-flight", "1"];

    let mut first = load(&cluster, &file, &flags).spawn().expect("the command runs");
    let lines = || {
        let kept = std::fs::read(&state).unwrap_or_default();
        serde_json::from_slice::<Value>(&kept).ok().and_then(|state| state["lines"].as_u64())
    };
    wait::until("some lines are loaded", TIMEOUT, async || {
        lines().filter(|lines| *lines > 0).ok_or("none yet")
    })
    .await
    .expect("the checkpoint advances");
    // SIGKILL prevents a final checkpoint.
    first.kill().and_then(|()| first.wait()).expect("the kill succeeds");
    let kept = lines().expect("the checkpoint is valid");
    assert!(kept < LISTINGS as u64, "all {kept} lines are loaded: the test was too slow");

    let second = report(&load(&cluster, &file, &flags[..2]).output().expect("the command runs"));
    assert_eq!(second["resumed_behind"], json!(kept), "{second}");
    let count = |name: &str| second[name].as_u64().expect("a number");
    // Lines applied after the last checkpoint are resent with the same timestamp, as duplicates.
    let loaded_before = kept - u64::from(kept > 100);
    let loaded = LISTINGS as u64 - 1 - loaded_before;
    assert_eq!(count("applied") + count("duplicate"), loaded, "{second}");
    assert_eq!(count("rejected"), 2, "{second}");
    assert_eq!(states(&cluster).await[0].1, (LISTINGS / ZIPS.len()).to_string());
    assert!(!state.exists(), "a finished load removes its checkpoint");
    cluster.stop().await.expect("the cluster stops");
}
