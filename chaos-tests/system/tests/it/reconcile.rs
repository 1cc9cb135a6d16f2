//! `platbook export` and `reconcile` against a real installation.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Output;
use std::sync::Arc;

use crate::installation::{cluster, command, listing, report};
use platbook_chaos_tests::Cluster;
use platbook_chaos_tests::beside::suggested;
use platbook_ingest::lines::Lines;
use platbook_protocol::token::{Position, Token};
use serde_json::{Value, json};

const LISTINGS: usize = 300;

fn write(path: &Path, lines: impl Iterator<Item = String>) {
    let lines: Vec<String> = lines.collect();
    std::fs::write(path, lines.join("\n")).expect("a file");
}

fn run(cluster: &Cluster, name: &str, args: &[&str]) -> Output {
    command(cluster, name).args(args).output().expect("the command runs")
}

fn lines(path: &Path) -> BTreeSet<String> {
    let mut lines = Lines::new(vec![path.to_owned()], Arc::default());
    std::iter::from_fn(|| lines.try_next().expect("a whole file").map(|line| line.text)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_is_complete_and_reconcile_repairs_only_with_apply() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let file = |name: &str| dir.path().join(name);
    let text = |name: &str| file(name).display().to_string();
    let all = || (0..LISTINGS).map(|number| listing(number, 200_000 + number));
    write(&file("first.ndjson"), all());
    let loaded = run(&cluster, "load", &[&text("first.ndjson"), "-o", "json"]);
    assert_eq!(report(&loaded)["applied"], LISTINGS);

    let (to, token) = (text("all.ndjson.zst"), text("token"));
    let exported = run(&cluster, "export", &["--to", &to, "--token-file", &token]);
    assert!(exported.status.success(), "{}", String::from_utf8_lossy(&exported.stderr));
    assert_eq!(lines(&file("all.ndjson.zst")), all().collect());
    let token = std::fs::read_to_string(file("token")).expect("a token");
    let token = Token::decode(token.trim()).expect("a token of the final format");
    assert_eq!(token.shards.len(), 4, "one position for each shard");
    assert!(token.shards.values().all(|at| matches!(at, Position::Follow { .. })));
    let equal = run(&cluster, "reconcile", &[&to, "-o", "json"]);
    assert_eq!((equal.status.code(), &report(&equal)["equal"]), (Some(0), &json!(LISTINGS)));

    // The provider's copy omits ten listings, changes five and adds three.
    let copy = (10..LISTINGS + 3)
        .map(|number| listing(number, 200_000 + number + usize::from(number < 15)));
    write(&file("copy.ndjson"), copy);
    let copy = text("copy.ndjson");
    let list = text("list");
    let differs = run(&cluster, "reconcile", &[&copy, "-o", "json", "--list", &list]);
    assert_eq!(differs.status.code(), Some(1), "a difference is a failure");
    let expected = json!({"equal": LISTINGS - 15, "missing": 3, "extra": 10, "different": 5,
        "unreadable": 0});
    assert_eq!(report(&differs), expected);
    let listed = lines(&file("list"));
    let extra = |line: &&String| line.contains("extra");
    assert_eq!((listed.len(), listed.iter().filter(extra).count()), (18, 10));

    let applied = run(&cluster, "reconcile", &[&copy, "-o", "json", "--apply"]);
    assert_eq!(applied.status.code(), Some(0));
    let result: Value = report(&applied);
    assert_eq!(result["repaired"]["applied"], 18, "{result}");
    let again = run(&cluster, "reconcile", &[&copy, "-o", "json"]);
    assert_eq!((again.status.code(), &report(&again)["equal"]), (Some(0), &json!(LISTINGS - 7)));

    // An unreadable line must not cause its listing to be deleted as extra.
    let cut = std::fs::read_to_string(&copy).expect("the copy").replacen("{", "", 1);
    std::fs::write(&copy, cut).expect("a file");
    let refused = run(&cluster, "reconcile", &[&copy, "-o", "json", "--apply"]);
    assert_eq!(refused.status.code(), Some(1));
    let result = report(&refused);
    assert_eq!((&result["extra"], &result["repaired"]), (&json!(1), &Value::Null), "{result}");

    // Listings created after the copy's start time survive the repair.
    write(&file("copy.ndjson"), (20..21).map(|number| listing(number, 200_020)));
    let early = ["--apply", "--as-of", "2026-01-01T00:00:00Z", "--max-deletes", "100%"];
    let kept = run(&cluster, "reconcile", &[&[copy.as_str(), "-o", "json"], &early[..]].concat());
    let result = report(&kept);
    assert_eq!(result["repaired"]["stale"], LISTINGS - 8, "{result}");
    cluster.stop().await.expect("the cluster stops");
}

/// Exports and returns all listings.
fn exported(cluster: &Cluster, to: &Path) -> BTreeSet<String> {
    let to_text = to.display().to_string();
    let exported = run(cluster, "export", &["--to", &to_text]);
    assert!(exported.status.success(), "{}", String::from_utf8_lossy(&exported.stderr));
    lines(to)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_from_a_wrong_copy_is_refused_or_can_be_undone() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let path = |name: &str| dir.path().join(name).display().to_string();
    let all = || (0..LISTINGS).map(|number| listing(number, 200_000 + number));
    write(Path::new(&path("all")), all());
    report(&run(&cluster, "load", &[&path("all"), "-o", "json"]));
    let before = exported(&cluster, &dir.path().join("before"));

    write(Path::new(&path("empty")), std::iter::empty());
    write(Path::new(&path("page")), all().take(20));
    let page = format!("{{\"value\":[{}],\"@odata.nextLink\":\"p2\"}}", listing(1, 200_001));
    write(Path::new(&path("first")), std::iter::once(page));
    for (copy, reason) in [
        ("empty", "the copy has no listing"),
        ("page", "--max-deletes 280"),
        ("first", "further pages"),
    ] {
        let refused = run(&cluster, "reconcile", &[&path(copy), "--apply"]);
        assert_eq!(refused.status.code(), Some(1), "{copy}");
        let error = String::from_utf8_lossy(&refused.stderr);
        assert!(error.contains("nothing was changed") && error.contains(reason), "{error}");
    }
    assert_eq!(exported(&cluster, &dir.path().join("after")), before);

    // This copy omits ten listings, changes ten and adds ten.
    let wrong = (10..LISTINGS + 10)
        .map(|number| listing(number, 200_000 + number + usize::from(number < 20)));
    write(Path::new(&path("wrong")), wrong);
    let args = [&path("wrong"), "--apply", "--copy-wins", "--undo", &path("undo"), "-o", "json"];
    let output = run(&cluster, "reconcile", &args.map(|arg: &str| arg));
    let applied = report(&output);
    assert_eq!(applied["repaired"]["applied"], 30, "{applied}");
    assert_ne!(exported(&cluster, &dir.path().join("after")), before);
    let undo = suggested(&String::from_utf8_lossy(&output.stderr), "load");
    let undo: Vec<&str> = undo.split(' ').chain(["-o", "json"]).collect();
    let undone = report(&run(&cluster, undo[0], &undo[1..]));
    assert_eq!(undone["applied"], 30, "{undone}");
    assert_eq!(exported(&cluster, &dir.path().join("after")), before);

    // A key list deletes absent listings and replaces none. The full copy then restores them.
    let key = |number: usize| format!(r#"{{"ListingKey":"L{number:05}"}}"#);
    write(Path::new(&path("keys")), (0..LISTINGS - 5).map(key));
    let purged = report(&run(&cluster, "reconcile", &[&path("keys"), "--apply", "-o", "json"]));
    assert_eq!((&purged["keys_only"], &purged["extra"]), (&json!(LISTINGS - 5), &json!(5)));
    let left = exported(&cluster, &dir.path().join("after"));
    assert_eq!((left.len(), left.is_subset(&before)), (LISTINGS - 5, true));
    let restored = report(&run(&cluster, "reconcile", &[&path("all"), "--apply", "-o", "json"]));
    assert_eq!(restored["repaired"]["applied"], 5, "{restored}");
    assert_eq!(exported(&cluster, &dir.path().join("after")), before);
    cluster.stop().await.expect("the cluster stops");
}
