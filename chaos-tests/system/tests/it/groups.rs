//! Tests consumer groups against a real cluster: member crashes, rebalancing and invalid requests.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::installation::{client, cluster, put};
use platbook_chaos_tests::http::{self, Connection};
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, wait};
use platbook_client::group::{Batch, Group, GroupOptions, Handler};
use platbook_client::{Client, Token};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

/// The shard and sequence number of a change.
type ChangeKey = (u64, u64);

/// Runs a `platbook group` subcommand and parses its output.
fn group(cluster: &Cluster, args: &[&str]) -> Value {
    let mut command = std::process::Command::new(crate::platbook_path());
    let router = format!("http://{}", cluster.router_address);
    let output = command.arg("group").args(args).args(["--router", &router]).output();
    let output = output.expect("the command runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

/// Returns the newest sequence number of each shard, and the group's lag.
async fn progress(client: &Client, name: &str) -> (BTreeMap<u64, u64>, u64) {
    let shown = client.group(name).show().await.expect("a response").expect("the group");
    let number =
        |value: &Value| value.as_str().expect("a string").parse::<u64>().expect("a number");
    let shards = shown["shards"].as_array().expect("shards").iter();
    let newest = shards.map(|s| (s["shard"].as_u64().expect("a shard"), number(&s["newest"])));
    (newest.collect(), number(&shown["lag"]))
}

/// A member that writes to a new file after each restart.
struct Member {
    name: String,
    dir: PathBuf,
    starts: usize,
    child: Child,
}

impl Member {
    fn start(cluster: &Cluster, dir: &Path, name: &str) -> Member {
        let child = Member::live(cluster, &dir.join(format!("{name}-0")), name);
        Member { name: name.to_string(), dir: dir.to_owned(), starts: 1, child }
    }

    fn live(cluster: &Cluster, out: &Path, name: &str) -> Child {
        let mut command = std::process::Command::new(crate::platbook_path());
        let router = format!("http://{}", cluster.router_address);
        command.args(["group", "follow", "all", "--no-body", "--session", "3", "--member", name]);
        command.args(["--router", &router]).stdin(Stdio::null()).stderr(Stdio::null());
        command.stdout(File::create(out).expect("a file")).spawn().expect("the command runs")
    }

    fn kill(&mut self, cluster: &Cluster) {
        self.child.kill().expect("the kill succeeds");
        self.child.wait().expect("the process exits");
        let out = self.dir.join(format!("{}-{}", self.name, self.starts));
        self.starts += 1;
        self.child = Member::live(cluster, &out, &self.name);
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // The process may already have exited.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Counts how often each change was printed, ignoring an incomplete last line.
fn printed(dir: &Path) -> BTreeMap<ChangeKey, u32> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(dir).expect("a directory") {
        let text = std::fs::read_to_string(entry.expect("a file").path()).expect("text");
        let whole = text.rfind('\n').map_or("", |end| &text[..end]);
        let mut last: BTreeMap<u64, u64> = BTreeMap::new();
        for line in whole.lines() {
            let change: Value = serde_json::from_str(line).expect("JSON");
            let shard = change["shard"].as_u64().expect("a shard");
            let seq = change["seq"].as_str().expect("a string").parse().expect("a number");
            let before = last.insert(shard, seq).unwrap_or(0);
            // A reassigned shard may return to this member at the offset that another member
            // committed.
            assert!(seq > before || before == 0 || seq + 1_000 > before, "{line}");
            *found.entry((shard, seq)).or_default() += 1;
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn every_change_is_delivered_despite_member_and_node_crashes() {
    let dir = tempfile::tempdir().expect("a directory");
    let out = dir.path().join("out");
    std::fs::create_dir(&out).expect("a directory");
    let mut cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    group(&cluster, &["create", "all", "--from", "now"]);
    let mut members: Vec<Member> =
        ["a", "b", "c"].iter().map(|name| Member::start(&cluster, &out, name)).collect();
    let mut rng = StdRng::seed_from_u64(7);
    for round in 0..30 {
        for number in 0..20 {
            put(&client, number, 1_000 * (round + 1) + number).await;
        }
        let victim = rng.random_range(0..members.len());
        members[victim].kill(&cluster);
        if round % 10 == 9 {
            cluster.kill_node(round / 10).expect("the kill succeeds");
            put(&client, 99, round).await;
            cluster.restart_node(round / 10).await.expect("the restart succeeds");
        }
    }
    wait::until("everything is acknowledged", TIMEOUT, async || {
        match progress(&client, "all").await.1 {
            0 => Ok(()),
            behind => Err(format!("{behind} changes are unacknowledged")),
        }
    })
    .await
    .expect("no timeout");
    let found = printed(&out);
    let (newest, _) = progress(&client, "all").await;
    let all: BTreeSet<ChangeKey> =
        newest.iter().flat_map(|(shard, newest)| (1..=*newest).map(|seq| (*shard, seq))).collect();
    assert!(all.len() >= 600, "{newest:?}");
    let missing: Vec<&ChangeKey> =
        all.iter().filter(|change| !found.contains_key(change)).collect();
    assert!(missing.is_empty(), "never delivered: {missing:?}");
}

/// A handler that stores its results and its positions atomically.
#[derive(Clone, Default)]
struct Ledger(Arc<Mutex<LedgerState>>);

#[derive(Default)]
struct LedgerState {
    /// The number of times each change was processed.
    changes: BTreeMap<ChangeKey, u32>,
    /// The last change of each shard, and the position after its batch.
    shards: BTreeMap<u64, (u64, Token)>,
    /// The number of redelivered changes that were skipped.
    duplicates: u32,
}

impl Handler for Ledger {
    type Error = std::io::Error;

    async fn handle(&mut self, batch: Batch) -> Result<(), std::io::Error> {
        // Yield so that another member can take over before the commit.
        tokio::task::yield_now().await;
        let mut kept = self.0.lock().expect("the lock is not poisoned");
        for change in batch.changes() {
            let (shard, seq) = (u64::from(change.shard.0), change.seq.0);
            if kept.shards.get(&shard).is_some_and(|(last, _)| seq <= *last) {
                kept.duplicates += 1;
                continue;
            }
            *kept.changes.entry((shard, seq)).or_default() += 1;
            kept.shards.insert(shard, (seq, batch.token().clone()));
        }
        Ok(())
    }

    async fn positions(&mut self) -> Result<Vec<Token>, std::io::Error> {
        let kept = self.0.lock().expect("the lock is not poisoned");
        Ok(kept.shards.values().map(|(_, token)| token.clone()).collect())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn storing_positions_with_results_gives_exactly_once_processing() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    let member = |name: &str| client.group("ledger").member(name).session(Duration::from_secs(3));
    let groups = [member("a"), member("b")];
    groups[0].create(&GroupOptions::new().from_now()).await.expect("creation succeeds");
    let ledger = Ledger::default();
    let mut rng = StdRng::seed_from_u64(11);
    for round in 0..25 {
        let writing = async {
            for number in 0..12 {
                put(&client, number, 1_000 * (round + 1) + number).await;
            }
        };
        // Cancel members at random points, including between a batch and its acknowledgement.
        let mut read = |group: &Group| {
            let alive = Duration::from_millis(rng.random_range(1..200));
            let (group, ledger) = (group.clone(), ledger.clone());
            async move { tokio::time::timeout(alive, group.run(ledger)).await }
        };
        let (a, b, ()) = tokio::join!(read(&groups[0]), read(&groups[1]), writing);
        assert!(a.is_err() && b.is_err(), "a member exited early: {a:?} {b:?}");
    }
    let delivered = async || match progress(&client, "ledger").await.1 {
        0 => Ok(()),
        behind => Err(format!("{behind} changes are not delivered")),
    };
    let stop = async {
        wait::until("everything is delivered", TIMEOUT, delivered).await.expect("no timeout");
    };
    groups[0].run_until(ledger.clone(), stop).await.expect("the member stops cleanly");
    let (newest, _) = progress(&client, "ledger").await;
    let kept = ledger.0.lock().expect("the lock is not poisoned");
    let all = newest.values().sum::<u64>();
    assert!(all >= 300, "{newest:?}");
    assert_eq!(kept.changes.len() as u64, all, "{} duplicates were skipped", kept.duplicates);
    let twice: Vec<_> = kept.changes.iter().filter(|(_, times)| **times != 1).collect();
    assert!(twice.is_empty(), "more than once: {twice:?}");
}

/// Sends a request and returns the response's status and JSON body.
async fn call(cluster: &Cluster, method: &str, path: &str, body: &str) -> (u16, Value) {
    let path = format!("/v1/groups{path}");
    let mut connection = Connection::to(&cluster.router_address);
    let response = match method {
        "GET" => connection.get(&path, &[]).await,
        "DELETE" => connection.delete(&path, &[]).await,
        _ => http::post(&cluster.router_address, &path, &[], body.to_string()).await,
    };
    let response = response.expect("a response");
    (response.status, response.json())
}

async fn code(cluster: &Cluster, method: &str, path: &str, body: &str) -> (u16, String) {
    let (status, response) = call(cluster, method, path, body).await;
    (status, response["code"].as_str().unwrap_or_default().to_string())
}

fn refused(status: u16, code: &str) -> (u16, String) {
    (status, code.to_string())
}

/// Returns the changes that are currently available to a member.
async fn deliveries(cluster: &Cluster, name: &str, member: &str) -> Vec<Value> {
    let path = format!("/v1/groups/{name}/changes?live=false&body=false&member={member}");
    let response = http::get(&cluster.router_address, &path, &[]).await.expect("a response");
    assert_eq!(response.status, 200, "{}", response.text());
    response.text().lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

fn changes(lines: &[Value]) -> usize {
    lines.iter().filter(|line| line["op"].is_string()).count()
}

fn token(lines: &[Value]) -> &str {
    lines.iter().rev().find_map(|line| line["token"].as_str()).expect("a token")
}

fn ack(lines: &[Value]) -> String {
    format!("{{\"token\":\"{}\"}}", token(lines))
}

/// Regression test: the end of a snapshot was reported only for all of a member's shards together,
/// so a member that acquired a shard later could not tell which listings had been deleted.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_receives_a_snapshot_end_for_each_shard() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    put(&client(&cluster), 0, 1).await;
    assert_eq!(call(&cluster, "POST", "/g", "{\"from\":\"beginning\"}").await.0, 201);
    let lines = deliveries(&cluster, "g", "a").await;
    let shards = |control: &str| -> BTreeSet<Option<u64>> {
        let found = lines.iter().filter(|line| line["control"] == control);
        found.map(|line| line["shard"].as_u64()).collect()
    };
    let all: BTreeSet<Option<u64>> = (1..=4).map(Some).collect();
    assert_eq!(shards("resync-begin"), all, "{lines:?}");
    assert_eq!(shards("state-end"), all.into_iter().chain([None]).collect(), "{lines:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_current_owner_can_acknowledge_delivered_changes() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    let create = "{\"from\":\"now\"}";
    assert_eq!(call(&cluster, "POST", "/g", create).await.0, 201);
    assert_eq!(call(&cluster, "POST", "/g", create).await.0, 200, "creation is idempotent");
    let other = "{\"zip\":\"98103\"}";
    assert_eq!(code(&cluster, "POST", "/g", other).await, refused(409, "group_exists"));
    let begin = deliveries(&cluster, "g", "a").await;
    for number in 0..30 {
        put(&client, number, 1).await;
    }
    let first = deliveries(&cluster, "g", "a").await;
    assert_eq!(changes(&first), 30, "{first:?}");
    assert_eq!(changes(&deliveries(&cluster, "g", "a").await), 30, "nothing was acknowledged");
    // A consumer that stores its own positions supplies several tokens, some of them older.
    let own = format!("a&from={}&from={}", token(&begin), token(&first));
    assert_eq!(changes(&deliveries(&cluster, "g", &own).await), 0);

    // Tokens from another group or from a plain stream are rejected.
    let plain = http::get(&cluster.router_address, "/v1/changes?live=false", &[]).await;
    let plain: Vec<Value> =
        plain.expect("a response").text().lines().map(|l| l.parse().expect("JSON")).collect();
    assert_eq!(
        code(&cluster, "POST", "/g/ack", &ack(&plain)).await,
        refused(400, "ack_past_delivery")
    );
    assert_eq!(call(&cluster, "POST", "/h", create).await.0, 201);
    let of_another = ack(&deliveries(&cluster, "h", "a").await);
    assert_eq!(
        code(&cluster, "POST", "/g/ack", &of_another).await,
        refused(400, "ack_past_delivery")
    );
    let garbage = "{\"token\":\"x.y\"}";
    assert_eq!(code(&cluster, "POST", "/g/ack", garbage).await, refused(400, "bad_token"));

    assert_eq!(call(&cluster, "POST", "/g/ack", &ack(&first)).await.0, 200);
    assert_eq!(call(&cluster, "POST", "/g/ack", &ack(&first)).await.0, 200, "acks are idempotent");
    assert_eq!(changes(&deliveries(&cluster, "g", "a").await), 0);

    // A second member takes half of the shards: the first may no longer acknowledge their changes.
    for number in 0..30 {
        put(&client, number, 2).await;
    }
    let before = deliveries(&cluster, "g", "a").await;
    let (_, joined) = call(&cluster, "POST", "/g/members/b?session=60", "").await;
    assert_eq!(joined["shards"].as_array().map(Vec::len), Some(2), "{joined}");
    let of_b = deliveries(&cluster, "g", "b").await;
    let (status, response) = call(&cluster, "POST", "/g/ack", &ack(&before)).await;
    assert_eq!((status, &response["code"]), (409, &"stale_generation".into()), "{response}");
    assert_eq!(response["shards"], joined["shards"], "only reassigned shards are rejected");
    assert_eq!(call(&cluster, "POST", "/g/ack", &ack(&of_b)).await.0, 200);
    assert_eq!(changes(&of_b) + changes(&deliveries(&cluster, "g", "b").await), changes(&of_b));
    assert_eq!(progress(&client, "g").await.1, 0, "both halves are acknowledged");

    assert_eq!(call(&cluster, "DELETE", "/g/members/b", "").await.0, 204);
    assert_eq!(call(&cluster, "DELETE", "/g", "").await.0, 204);
    assert_eq!(code(&cluster, "GET", "/g", "").await, refused(404, "group_not_found"));
    assert_eq!(
        code(&cluster, "POST", "/g/ack", &ack(&of_b)).await,
        refused(409, "stale_generation")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acknowledgement_is_proposed_only_to_the_shards_that_moved() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    assert_eq!(call(&cluster, "POST", "/g", "{}").await.0, 201);
    let mut tokens = Vec::new();
    for price in 1..=2 {
        put(&client, 0, price).await;
        tokens.push(ack(&deliveries(&cluster, "g", "a&session=600").await));
    }
    let proposed = async || -> u64 {
        let page = http::get(&cluster.router_address, "/metrics", &[]).await.expect("a response");
        let text = page.text();
        let name = "platbook_router_batch_items_total{kind=\"propose\"} ";
        let value = text.lines().find_map(|line| line.strip_prefix(name));
        value.expect("the metric").parse().expect("a number")
    };
    assert_eq!(call(&cluster, "POST", "/g/ack", &tokens[0]).await.0, 200);
    assert_eq!(progress(&client, "g").await.1, 1);
    let before = proposed().await;
    assert_eq!(call(&cluster, "POST", "/g/ack", &tokens[1]).await.1["acknowledged"], 4);
    assert_eq!(proposed().await - before, 1);
    assert_eq!(call(&cluster, "POST", "/g/ack", &tokens[1]).await.1["acknowledged"], 4);
    assert_eq!(proposed().await - before, 1, "an idle member's repeated token writes nothing");
    assert_eq!(progress(&client, "g").await.1, 0);
    put(&client, 0, 3).await;
    assert_eq!(progress(&client, "g").await.1, 1, "a change outdates the cached offsets");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_invalid_group_request_is_rejected_with_its_error_code() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let (create, garbage) = ("{}", "{\"token\":\"x.y\"}");
    assert_eq!(call(&cluster, "POST", "/g", create).await.0, 201);
    for (method, path, body, status, code_) in [
        ("POST", "/a%20b", create, 400, "bad_group"),
        ("POST", "/i", "{\"speed\":1}", 400, "bad_query"),
        ("POST", "/i", "{\"from\":\"nonsense\"}", 400, "bad_token"),
        ("POST", "/i", "{\"lease_hours\":0}", 400, "bad_query"),
        ("POST", "/i", "{\"mode\":\"fast\"}", 400, "unknown_mode"),
        ("GET", "/g/changes", "", 400, "bad_query"),
        ("GET", "/g/changes?member=a&zip=98103", "", 400, "bad_query"),
        ("GET", "/none/changes?member=a", "", 404, "group_not_found"),
        ("POST", "/g/members/a?session=1", "", 400, "bad_query"),
        ("POST", "/g/members/a%2Fb", "", 400, "bad_group"),
        ("POST", "/g/seek", "{}", 400, "bad_query"),
        ("POST", "/none/pause", "", 404, "group_not_found"),
        ("POST", "/none/ack", garbage, 400, "bad_token"),
        ("POST", "/g/ack", "{}", 400, "bad_json"),
    ] {
        let responded = code(&cluster, method, path, body).await;
        assert_eq!(responded, refused(status, code_), "{method} {path} {body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_can_be_inspected_repositioned_and_paused() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    group(&cluster, &["create", "g", "--from", "now"]);
    for number in 0..20 {
        put(&client, number, 1).await;
    }
    let at = client.changes().from(platbook_client::changes::Start::Now).until_now();
    let mut at = at.follow().expect("valid");
    while at.try_next().await.expect("a response").is_some() {}
    let middle = at.token().expect("a position").to_string();
    for number in 0..10 {
        put(&client, number, 2).await;
    }
    let shown = group(&cluster, &["show", "g"]);
    assert_eq!((&shown["lag"], &shown["state"]), (&"30".into(), &"idle".into()), "{shown}");
    let first = deliveries(&cluster, "g", "a").await;
    assert_eq!(call(&cluster, "POST", "/g/ack", &ack(&first)).await.0, 200);

    let sum = |moved: &Value, name: &str| {
        let shards = moved["shards"].as_array().expect("shards").iter();
        shards
            .map(|s| s[name].as_str().expect("text").parse::<u64>().expect("a number"))
            .sum::<u64>()
    };
    let dry = group(&cluster, &["seek", "g", "--to", &middle, "--dry-run"]);
    assert_eq!((sum(&dry, "again"), sum(&dry, "skipped")), (10, 0), "{dry}");
    assert_eq!(changes(&deliveries(&cluster, "g", "a").await), 0, "a dry run changes nothing");
    group(&cluster, &["seek", "g", "--to", &middle]);
    let stale = refused(409, "stale_generation");
    assert_eq!(code(&cluster, "POST", "/g/ack", &ack(&first)).await, stale, "fenced by the seek");
    let again = deliveries(&cluster, "g", "a").await;
    assert_eq!(changes(&again), 10, "acknowledged changes are redelivered");
    // Seek to a position that was delivered but not acknowledged.
    let held = again.iter().rev().find_map(|line| line["token"].as_str()).expect("a token");
    let dry = group(&cluster, &["seek", "g", "--to", held, "--dry-run"]);
    assert_eq!((sum(&dry, "again"), sum(&dry, "skipped")), (0, 10), "{dry}");
    // A time before the first change resolves to the start of the log.
    let dry = group(&cluster, &["seek", "g", "--to", "2020-01-01T00:00:00Z", "--dry-run"]);
    assert_eq!(sum(&dry, "to"), 0, "{dry}");
    group(&cluster, &["seek", "g", "--to", "beginning"]);
    let state = deliveries(&cluster, "g", "a").await;
    assert_eq!(changes(&state), 20, "the state: {state:?}");
    assert!(state.iter().any(|line| line["control"] == "resync-begin"), "{state:?}");

    group(&cluster, &["pause", "g"]);
    assert_eq!(changes(&deliveries(&cluster, "g", "a").await), 0);
    assert_eq!(group(&cluster, &["list"])["state"], "paused");
    group(&cluster, &["resume", "g"]);
    assert_eq!(changes(&deliveries(&cluster, "g", "a").await), 20);
    group(&cluster, &["delete", "g"]);
    // Shard leaders remove a deleted group's offsets in the background.
    assert_eq!(group(&cluster, &["list"]), Value::Null);
}
