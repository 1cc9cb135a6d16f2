//! Tests resuming `platbook export`.

use std::process::Command;

use platbook_chaos_tests::http;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use crate::installation::{cluster, command, split};

const LISTINGS: usize = 400;

/// Returns a listing of 64 KB that compresses to about a quarter.
fn listing(number: usize) -> String {
    let word = |at: usize| format!("{:032x}", xxh3_64(&(number * 2_000 + at).to_le_bytes()));
    let remarks: String = (0..2_000).map(word).collect();
    let zip = (10_000 + number % 50).to_string();
    json!({"ListingKey": number.to_string(), "PostalCode": zip, "Remarks": remarks}).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_resumes_after_splits_with_every_listing_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let mut expected: Vec<String> = (0..LISTINGS).map(listing).collect();
    let patient = [("x-deadline-ms", "60000")];
    for lines in expected.chunks(50) {
        let written =
            http::post(&cluster.router_address, "/v1/listings", &patient, lines.join("\n"));
        assert_eq!(written.await.expect("a response").json()["applied"], 50);
    }
    let file = dir.path().join("all.ndjson");
    let token = dir.path().join("token");
    let mut export = command(&cluster, "export");
    export.arg("--resume").arg("--to").arg(&file).arg("--token-file").arg(&token);

    // The file size limit kills the export in the middle of a line, after its first checkpoint.
    let mut limited = Command::new("prlimit");
    limited
        .args(["--core=0", "--fsize=21000000"])
        .arg(export.get_program())
        .args(export.get_args());
    assert!(!limited.output().expect("prlimit is installed").status.success() && !file.exists());
    let checkpoint = dir.path().join("all.ndjson.checkpoint");
    let saved = std::fs::read(&checkpoint).expect("a checkpoint");
    let saved: Value = serde_json::from_slice(&saved).expect("JSON");
    for shard in 1..=4 {
        split(&cluster, shard);
    }

    let output = export.output().expect("the command runs");
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && log.contains("resuming after"), "{log}");
    let exported = std::fs::read_to_string(&file).expect("the export");
    let mut exported: Vec<&str> = exported.lines().collect();
    exported.sort_unstable();
    expected.sort_unstable();
    assert!(exported == expected, "{} lines after resuming from {saved}", exported.len());
    assert_eq!(std::fs::read_to_string(&token).expect("a token").trim(), saved["token"]);
    assert!(!checkpoint.exists());
}
