//! Checks the piped output and exit codes of the store's commands.

use std::path::Path;

use platbook_chaos_tests::Cluster;
use serde_json::{Value, json};

use super::platbook;
use super::shapes::{ANY, DECIMAL, NUMBER, TEXT, fits};
use crate::installation::{ZIPS, cluster, listing};

/// Runs a space-separated command line against the cluster.
fn run(cluster: &Cluster, words: &str) -> (Option<i32>, Vec<Value>, String) {
    let router = format!("http://{}", cluster.router_address);
    let words = words.split(' ').chain(["--router", &router]);
    let output = platbook(words, &[]);
    let stdout = String::from_utf8(output.stdout).expect("text");
    // A JSON document may span several lines.
    let values = serde_json::Deserializer::from_str(&stdout).into_iter::<Value>();
    let values = values.map_while(Result::ok).collect();
    (output.status.code(), values, stdout + &String::from_utf8_lossy(&output.stderr))
}

/// Runs these commands, and checks their code and each value that they print.
fn all(cluster: &Cluster, cases: &[(&str, i32, Value)]) {
    for (words, code, promised) in cases {
        let (found, values, text) = run(cluster, words);
        assert_eq!(found, Some(*code), "{words}: {text}");
        assert!(!values.is_empty() || promised.is_null(), "{words}: {text}");
        // Skip the control lines between events.
        let values = values.iter().filter(|value| value["control"].is_null());
        for value in values.filter(|_| !promised.is_null()) {
            fits(value, promised).unwrap_or_else(|broken| panic!("{words}: {broken}: {text}"));
        }
    }
}

/// Writes the input files. In a command, `{}` is replaced with their directory.
fn write_files(dir: &Path) {
    let copy = [listing(3, 300), listing(6, 600), r#"{"ListPrice":1}"#.to_string()];
    for (name, text) in [
        ("one.json", listing(0, 100)),
        ("copy.ndjson", copy.join("\n")),
        ("fewer.ndjson", copy[..2].join("\n")),
    ] {
        std::fs::write(dir.join(name), text).expect("a file");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_has_its_output_and_exit_code() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    write_files(dir.path());
    listings(&cluster, &dir.path().display().to_string());
    groups(&cluster);
    operators(&cluster);
    cluster.stop().await.expect("the cluster stops");
    debug(&dir.path().join("node-1").display().to_string());
}

fn listings(cluster: &Cluster, dir: &str) {
    let written = json!({"id": "L00000", "outcome": TEXT, "revision": DECIMAL});
    let loaded = json!({
        "lines": 3, "resumed_behind": 0, "applied": 2, "unchanged": 0, "stale": 0, "duplicate": 0,
        "suspect": 0, "rejected": 1, "seconds": NUMBER,
    });
    let compared = json!({
        "equal": 2, "missing": 0, "extra": 1, "different": 0, "unreadable": 0,
    });
    let mut repaired = compared.clone();
    repaired["repaired"] = json!({
        "applied": 1, "unchanged": 0, "stale": 0, "duplicate": 0, "suspect": 0, "rejected": 0,
    });
    let key = json!({"ListingKey": TEXT});
    let change = json!({
        "shard": NUMBER, "seq": DECIMAL, "op": "upsert", "reason": "state", "id": TEXT,
        "zip": TEXT, "revision": DECIMAL, "before": null, "listing": key,
    });
    let file = |words: &str| words.replace("{}", dir);
    all(
        cluster,
        &[
            (&file("put {}/one.json"), 0, written.clone()),
            ("delete L00000 --if-match 1", 1, Value::Null),
            (&file("load {}/copy.ndjson --rejects {}/rejects"), 1, loaded),
            (&file("export --to {}/all.ndjson --token-file {}/token"), 0, Value::Null),
            (&file("reconcile {}/all.ndjson"), 0, json!({"equal": 3})),
            (&file("reconcile {}/fewer.ndjson --list {}/list"), 1, compared),
            (&format!("zip {} --limit 2", ZIPS[0]), 0, key.clone()),
            (&format!("zip {} -o json", ZIPS[0]), 0, json!([key])),
            ("get L00003", 0, key.clone()),
            ("get none", 1, Value::Null),
            ("compare L00003 L00006", 0, key.clone()),
            ("compare L00003 none -o json", 0, json!([])),
            ("changes --from beginning --limit 3", 0, change),
            (&file("reconcile {}/fewer.ndjson --apply"), 0, repaired),
            ("delete L00000", 0, written),
        ],
    );
    let read = |name: &str| std::fs::read_to_string(format!("{dir}/{name}")).expect("a file");
    for (name, promised) in [
        ("rejects", json!({"file": TEXT, "line": 3, "code": "no_id", "detail": TEXT})),
        ("list", json!({"id": "L00000", "difference": "extra"})),
    ] {
        let line: Value = serde_json::from_str(&read(name)).expect("a line of JSON");
        fits(&line, &promised).unwrap_or_else(|broken| panic!("{name}: {broken}"));
    }
    assert_eq!(read("all.ndjson").lines().count(), 3);
    assert_eq!(read("token").lines().count(), 1);
}

fn groups(cluster: &Cluster) {
    let group =
        json!({"name": "g", "state": TEXT, "lag": ANY, "members": [], "generation": DECIMAL});
    let moved = json!({"name": "g", "dry_run": true, "shards": [{"from": DECIMAL, "to": DECIMAL}]});
    all(
        cluster,
        &[
            ("group create g --from beginning", 0, group.clone()),
            ("group list", 0, group.clone()),
            ("group follow g --member a --limit 1", 0, json!({"id": TEXT, "op": TEXT})),
            ("group seek g --to beginning --dry-run", 0, moved),
            ("group pause g", 0, json!({"state": "paused"})),
            ("group resume g", 0, json!({"name": "g"})),
            ("group show g", 0, json!({"shards": [{"shard": NUMBER}]})),
            ("group delete g", 0, Value::Null),
            ("group show g", 1, Value::Null),
        ],
    );
}

fn operators(cluster: &Cluster) {
    let (_, status, _) = run(cluster, "cluster status");
    let leader = status[0]["shards"][1]["leader"].as_u64().expect("it has a leader");
    let transfer = format!("cluster transfer-leader 1 --to {}", leader % 3 + 1);
    all(
        cluster,
        &[
            ("cluster status", 0, json!({"nodes": [{"id": NUMBER}], "shards": [{"id": NUMBER}]})),
            (&transfer, 0, json!({"shard": 1, "leader": leader % 3 + 1})),
            ("cluster verify", 0, Value::Null),
            ("cluster replace-replica 1 999999 --on 1 --deadline-ms 200", 1, Value::Null),
            ("quarantine list -o json", 0, json!([])),
            ("quarantine show none", 1, Value::Null),
            ("quarantine retry none", 1, Value::Null),
            ("quarantine drop none", 0, Value::Null),
            ("suspects -o json", 0, json!([])),
        ],
    );
}

/// Checks `platbook debug` on a stopped node.
fn debug(data: &str) {
    let record = json!({
        "segment": NUMBER, "offset": NUMBER, "round": NUMBER, "kind": TEXT, "shard": NUMBER,
        "replica": NUMBER, "term": NUMBER, "index": NUMBER, "bytes": NUMBER,
    });
    let summary = json!({
        "segments": NUMBER, "rounds": NUMBER, "records": NUMBER, "end_segment": NUMBER,
        "end_offset": NUMBER, "end": "clean",
    });
    let key = json!({
        "kind": "row", "shard": ANY, "key": TEXT, "key_bytes": NUMBER, "value_bytes": NUMBER,
    });
    let register = json!({
        "id": "L00003", "alive": true, "why": TEXT, "zip": ZIPS[0], "revision": DECIMAL,
        "died": DECIMAL, "touched": NUMBER, "delete": ANY, "to_erase": [], "body_held": ANY,
        "upsert": {"modified": NUMBER, "sent": NUMBER, "digest": TEXT, "zip": TEXT},
        "rows": {ZIPS[0]: {"live": true, "revision": DECIMAL}},
    });
    for (words, promised) in [
        ("debug log --last 1", vec![record, summary]),
        ("debug keys", vec![json!({"row": {"keys": NUMBER, "bytes": NUMBER}})]),
        ("debug keys --list --kind row --limit 1", vec![key]),
        ("debug register L00003", vec![register]),
    ] {
        let output = platbook(words.split(' ').chain(["--data", data]), &[]);
        let text = String::from_utf8_lossy(&output.stdout);
        assert_eq!(text.lines().count(), promised.len(), "{words}: {output:?}");
        for (line, promised) in text.lines().zip(&promised) {
            let line =
                serde_json::from_str(line).unwrap_or_else(|e| panic!("{words}: {e}: {line}"));
            fits(&line, promised).unwrap_or_else(|broken| panic!("{words}: {broken}: {line}"));
        }
    }
}
