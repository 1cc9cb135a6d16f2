//! Tests consumers that fall behind log retention and must catch up from rows or resynchronize.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use crate::installation;
use crate::installation::{ZIPS, client, cluster_with, listing, split};
use platbook_chaos_tests::beside::package_file;
use platbook_chaos_tests::run::Clocks;
use platbook_chaos_tests::scrape::Scrape;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, Process, Program, http, wait};
use platbook_client::changes::{Event, Filter, Mirror};
use platbook_client::group::{Group, GroupOptions};
use platbook_client::{Client, Listing, Token};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

/// Flags for a small log that quickly exceeds its size limit.
const FLAGS: [&str; 6] =
    ["--log-segment-bytes", "8388608", "--log-bytes-max", "8388608", "--memory-max", "134217728"];
/// The number of listings that overflow the log, at about `BALLAST_BYTES` each.
const BALLAST: usize = 400;
const BALLAST_BYTES: usize = 80_000;
const DAY_SECONDS: i64 = 24 * 60 * 60;

fn price(listing: &Listing) -> u64 {
    listing.json::<Value>().expect("JSON")["ListPrice"].as_u64().expect("a price")
}

/// Returns the stored prices of a ZIP by ID.
async fn stored(client: &Client, zip: &str) -> BTreeMap<String, u64> {
    let listings = client.zip(zip).stream().await.expect("the request succeeds");
    let listings = listings.collect().await.expect("the body is complete");
    let entry = |listing: &Listing| {
        let value: Value = listing.json().expect("JSON");
        (value["ListingKey"].as_str().expect("an id").to_string(), price(listing))
    };
    listings.iter().map(entry).collect()
}

fn mirrored(mirror: &Mirror<u64>, zip: &str) -> BTreeMap<String, u64> {
    let rows = mirror.zip(zip.parse().expect("a ZIP"));
    rows.map(|(id, price)| (id.to_string(), *price)).collect()
}

/// Applies all available changes and returns the resume token and the control events.
async fn follow(
    client: &Client,
    from: Option<&Token>,
    mirror: &mut Mirror<u64>,
) -> (Token, Vec<Event>) {
    let mut builder = client.changes().until_now();
    if let Some(token) = from {
        builder = builder.from(token);
    }
    let (mut changes, mut others) = (builder.follow().expect("valid"), Vec::new());
    while let Some(event) = changes.try_next().await.expect("the stream continues") {
        mirror.apply(&event, price);
        if !matches!(event, Event::Change(_)) {
            others.push(event);
        }
    }
    (changes.token().expect("a resume token"), others)
}

/// Overflows the log and restarts each node so that it can trim old segments.
async fn fill(cluster: &mut Cluster, client: &Client, rng: &mut StdRng) {
    let bulk = client.bulk().batch_lines(20).start();
    // Unoptimised random numbers are slow. Listings are compressed separately, so they may overlap.
    let pool = (0..20 * BALLAST_BYTES).map(|_| char::from(rng.random_range(b'0'..=b'z')));
    let pool = pool.collect::<String>().replace('\\', "/");
    for number in 0..BALLAST {
        let noise = &pool[rng.random_range(0..pool.len() - BALLAST_BYTES)..][..BALLAST_BYTES];
        let listing = json!({
            "ListingKey": format!("B{number:05}"), "PostalCode": ZIPS[number % ZIPS.len()],
            "ListPrice": number, "PublicRemarks": noise,
        });
        drop(bulk.put(listing.to_string()).await.expect("JSON"));
    }
    assert!(bulk.finish().await.is_complete());
    for node in 0..cluster.nodes.len() {
        // A clean shutdown flushes the state, so recovery no longer needs the log.
        cluster.roll_node(node).await.expect("the restart succeeds");
    }
}

/// Returns the sum of a metric over all nodes.
async fn metric(cluster: &Cluster, name: &str) -> f64 {
    let mut sum = 0.0;
    for address in &cluster.node_addresses {
        sum += Scrape::of(address).await.expect("a response").sum(name, "");
    }
    sum
}

/// Returns the response status, and the NDJSON lines or the problem details.
async fn request_changes(cluster: &Cluster, query: &str) -> (u16, Vec<Value>) {
    let path = format!("/v1/changes?live=false&body=false&{query}");
    let response = http::get(&cluster.router_address, &path, &[]).await.expect("a response");
    let text = response.text();
    (response.status, text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect())
}

fn controls<'a>(lines: &'a [Value], name: &str) -> Vec<&'a Value> {
    lines.iter().filter(|line| line["control"] == name).collect()
}

/// Checks that a group behind retention catches up like a single consumer and reports its lag.
async fn check_lagging_group(cluster: &Cluster, group: &Group) {
    wait::until("the status shows the lag", TIMEOUT, async || {
        let shown = group.show().await.map_err(|e| e.to_string())?.ok_or("no group")?;
        let overtaken = shown["overtaken"].as_u64().unwrap_or(0);
        let counted = metric(cluster, "platbook_node_groups_overtaken").await;
        (overtaken > 0 && counted >= overtaken as f64).then_some(()).ok_or(shown.to_string())
    })
    .await
    .expect("no timeout");
    let path = "/v1/groups/slow/changes?member=a&live=false&body=false";
    let received = http::get(&cluster.router_address, path, &[]).await.expect("a response").text();
    assert!(
        received.contains("\"catch-up\"") && received.contains("\"op\":\"delete\""),
        "{received:.500}"
    );
    let id = |number: u64| format!("L{:05}", if number % 4 == 3 { number + 1_000 } else { number });
    let missing: Vec<String> =
        (0..20).map(id).filter(|id| !received.contains(&format!("\"id\":\"{id}\""))).collect();
    assert_eq!(missing, Vec::<String>::new(), "changed while the group was away");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_behind_retention_catches_up_from_rows_and_markers() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = cluster_with(dir.path(), &FLAGS).await;
    let client = client(&cluster);
    for number in 0..60 {
        client
            .put(format!("L{number:05}"), listing(number, 100))
            .await
            .expect("the write succeeds");
    }
    let mut mirror = Mirror::new();
    let (token, _) = follow(&client, None, &mut mirror).await;
    let group = client.group("slow");
    group.create(&GroupOptions::new().from_now()).await.expect("creation succeeds");
    change_listings(&client).await;
    for shard in 1..=4 {
        tokio::task::block_in_place(|| split(&cluster, shard));
    }
    let rng = &mut StdRng::seed_from_u64(5);
    fill(&mut cluster, &client, rng).await;
    let history = format!("mode=history&from={token}");
    wait::until("every replica has trimmed the changes", TIMEOUT, async || match request_changes(
        &cluster, &history,
    )
    .await
    {
        (410, _) => Ok(()),
        (status, lines) => Err(format!("{status}: {} lines", lines.len())),
    })
    .await
    .expect("the log is trimmed");

    // History mode fails with an error that includes a resync token.
    let (_, problem) = request_changes(&cluster, &history).await;
    let problem = &problem[0];
    assert_eq!(problem["code"], "token_too_old");
    let number = |name: &str| problem[name].as_str().and_then(|text| text.parse::<u64>().ok());
    // A shard may retain no changes if a split has moved all its listings away.
    assert!(number("oldest").expect("a number") <= number("newest").expect("a number") + 1);
    let (status, resync) =
        request_changes(&cluster, &format!("from={}", text(problem, "resync"))).await;
    assert_eq!((status, controls(&resync, "resync-begin").len()), (200, 1));

    check_lagging_group(&cluster, &group).await;

    // State mode catches up and converges to the store's contents.
    let (status, lines) = request_changes(&cluster, &format!("from={token}")).await;
    assert_eq!(status, 200, "{lines:?}");
    let received = controls(&lines, "catch-up");
    assert!(!received.is_empty() && controls(&lines, "end").len() == 1);
    let is_row = |line: &&Value| line["reason"] == "state";
    assert!(
        lines.iter().filter(is_row).any(|line| line["op"] == "delete"),
        "markers are delivered"
    );
    let (_, others) = follow(&client, Some(&token), &mut mirror).await;
    assert!(!others.contains(&Event::StateBegin), "no resync: {others:?}");
    assert!(others.iter().any(|event| matches!(event, Event::CatchUp { .. })), "{others:?}");
    for zip in ZIPS {
        assert_eq!(mirrored(&mirror, zip), stored(&client, zip).await, "{zip}");
    }
    check_zip_filter(&client, &token).await;
    cluster.stop().await.expect("the cluster stops");
}

/// Deletes, updates, moves and creates listings while the consumer is offline.
async fn change_listings(client: &Client) {
    for number in 0..20 {
        let id = format!("L{number:05}");
        let changed = match number % 4 {
            0 => client.delete(id).await,
            1 => client.put(id, listing(number, 200)).await,
            2 => {
                let (here, there) = (ZIPS[number % 3], ZIPS[(number + 1) % 3]);
                client.put(id, listing(number, 300).replace(here, there)).await
            }
            _ => client.put(format!("L{:05}", number + 1_000), listing(number + 1_000, 400)).await,
        };
        changed.expect("the write succeeds");
    }
}

/// Checks that an unfiltered token can resume a stream filtered to one ZIP.
async fn check_zip_filter(client: &Client, token: &Token) {
    let filter = Filter::new().zip(ZIPS[1]);
    let changes = client.changes().from(token).filter(filter).until_now().follow();
    let (mut changes, mut received) = (changes.expect("valid"), 0);
    while let Some(event) = changes.try_next().await.expect("the stream continues") {
        if let Event::Change(change) = event {
            assert_eq!(change.zip.to_string(), ZIPS[1]);
            received += 1;
        }
    }
    assert!(received > 0);
}

fn text<'a>(value: &'a Value, name: &str) -> &'a str {
    value[name].as_str().unwrap_or_else(|| panic!("no {name} in {value}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_near_the_retention_limit_is_warned() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = cluster_with(dir.path(), &FLAGS).await;
    let client = client(&cluster);
    let rng = &mut StdRng::seed_from_u64(6);
    fill(&mut cluster, &client, rng).await;
    let (status, lines) = request_changes(&cluster, "mode=history&from=beginning").await;
    assert_eq!(status, 200, "{lines:?}");
    let warnings = controls(&lines, "trimming-soon");
    let first = warnings.first().expect("the first changes are the oldest");
    assert!(first["oldest"].is_string() && first["token"].is_string(), "{first}");
    let (status, lines) = request_changes(&cluster, "from=now").await;
    assert_eq!((status, controls(&lines, "trimming-soon").len()), (200, 0));
    cluster.stop().await.expect("the cluster stops");
}

#[test]
fn plan_reports_the_default_log_window_and_sizes_a_longer_one() {
    let plan = |flags: &[&str]| {
        let mut command = Command::new(crate::platbook_path());
        command.args(["plan", "--listings", "200M", "--zip-reads", "0", "-o", "json"]).args(flags);
        let plan = installation::report(&command.output().expect("plan runs"));
        let number = |field: &str| plan[field].as_f64().expect("a number") as u64;
        let log_gb = number("log_bytes_per_node") / 1_000_000_000;
        (number("nodes"), log_gb, number("log_window_seconds"))
    };
    assert_eq!(plan(&["--rate", "0"]), (6, 200, 86_400));
    assert_eq!(plan(&["--rate", "16667"]), (6, 200, 11_428));
    assert_eq!(plan(&["--rate", "16667", "--log-hours", "24"]), (9, 1_008, 86_400));
}

fn adjustable_clock(dir: &Path) -> Clocks {
    let clocks = Clocks::find(dir, 1).expect("the clock file is written");
    clocks.expect("libfaketime, which `make setup` installs")
}

/// Starts one node with one shard, a small log and an adjustable clock.
async fn single_node(dir: &Path) -> (Cluster, Clocks) {
    installation::cluster_with_clocks(dir, (1, 1), &FLAGS, 0).await
}

/// Moves a single node forward in time. It accepts a jump of its clock only at a restart, and
/// expires nothing by it until an administrator confirms it.
async fn travel(cluster: &mut Cluster, clocks: &Clocks, days: i64) {
    clocks.set(0, days * DAY_SECONDS).expect("the clock is set");
    cluster.roll_node(0).await.expect("the node restarts");
    assert!(installation::run(cluster, &["cluster", "repair-clock"]).status.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_resumes_after_six_days_but_a_token_expires_after_seven() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut cluster, clocks) = single_node(dir.path()).await;
    let client = client(&cluster);
    for number in 0..20 {
        installation::put(&client, number, 100).await;
    }
    let (expired, _) = follow(&client, None, &mut Mirror::new()).await;
    client.delete("L00000").await.expect("the delete succeeds");

    travel(&mut cluster, &clocks, 2).await;
    let (_, page) = request_changes(&cluster, "from=beginning&limit=5").await;
    let snapshot = page.iter().rev().find_map(|line| line["token"].as_str()).expect("a token");
    let deleted = page.iter().find_map(|line| line["id"].as_str()).expect("a row");
    client.delete(deleted).await.expect("the delete succeeds");
    fill(&mut cluster, &client, &mut StdRng::seed_from_u64(7)).await;

    // The expiry of the older token proves that the log is trimmed and that a sweep has run.
    travel(&mut cluster, &clocks, 8).await;
    wait::until("the older token expires", TIMEOUT, async || {
        let (status, _) = request_changes(&cluster, &format!("from={expired}&limit=1")).await;
        (status == 410).then_some(()).ok_or(format!("status {status}"))
    })
    .await
    .expect("markers are collected after seven days");

    // The response stops at the gap after the last row, and the next request catches up.
    let (status, rows) = request_changes(&cluster, &format!("from={snapshot}")).await;
    assert_eq!(status, 200, "{rows:?}");
    let token = text(rows.last().expect("a line"), "token");
    let (status, lines) = request_changes(&cluster, &format!("from={token}")).await;
    assert_eq!((status, controls(&lines, "end").len()), (200, 1), "{:?}", lines.last());
    assert_eq!(controls(&lines, "catch-up").len(), 1);
    assert!(lines.iter().any(|line| line["op"] == "delete" && line["id"] == deleted));
    cluster.stop().await.expect("the cluster stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_remaining_retention_of_a_stalled_group_runs_out() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut cluster, clocks) = single_node(dir.path()).await;
    let client = client(&cluster);
    let remaining = "platbook_node_group_retention_remaining_seconds";
    assert!(metric(&cluster, remaining).await > 0.0);
    let options = GroupOptions::new().from_now();
    client.group("stalled").create(&options).await.expect("the group is created");
    installation::put(&client, 1, 100).await;
    travel(&mut cluster, &clocks, 8).await;
    wait::until("no retention remains", TIMEOUT, async || {
        let seconds = metric(&cluster, remaining).await;
        (seconds < 1.0).then_some(()).ok_or(format!("{seconds} s"))
    })
    .await
    .expect("the lease has expired");
    assert!(metric(&cluster, "platbook_log_retention_window_seconds").await > 0.0);
    assert!(metric(&cluster, "platbook_log_sync_duration_seconds_count").await > 0.0);
    cluster.stop().await.expect("the cluster stops");
}

/// `stored/format-3.sh` describes and creates the sample.
#[tokio::test]
async fn a_stored_format_3_log_replays_with_its_marker_retention() {
    assert_eq!(replay_sample(3).await, [3, 3], "two listings and a marker, which gain metadata");
}

/// `stored/format-4.sh` describes and creates the sample.
#[tokio::test]
async fn a_stored_format_4_node_opens_with_its_row_metadata() {
    assert_eq!(replay_sample(4).await, [3, 3], "two listings and a marker, with metadata");
}

/// `stored/format-5.sh` describes and creates the sample.
#[tokio::test]
async fn a_stored_format_5_node_replays_its_repairs_and_keyed_writes() {
    assert_eq!(replay_sample(5).await, [4, 4], "two listings and two markers");
}

/// `stored/format-6.sh` describes and creates the sample.
#[tokio::test]
async fn a_stored_format_6_node_replays_its_eras_keys_and_rewind() {
    assert_eq!(replay_sample(6).await, [3, 3], "two listings and a marker");
}

/// `stored/format-7.sh` describes and creates the sample.
#[tokio::test]
async fn a_stored_format_7_node_replays_its_origins_and_late_reports() {
    assert_eq!(replay_sample(7).await, [10, 10], "two listings, and four markers in two ZIPs");
}

/// `stored/format-8.sh` describes and creates the sample.
#[tokio::test]
async fn a_stored_format_8_node_replays_the_versions_that_were_published_late() {
    assert_eq!(replay_sample(8).await, [2, 2], "a listing and a marker");
}

/// Checks the history of a sample, and returns its numbers of rows and of metadata keys.
async fn replay_sample(format: u32) -> [usize; 2] {
    let (address, router) =
        (&format!("127.0.0.9{format}:6101"), &format!("127.0.0.9{format}:6110"));
    let dir = tempfile::tempdir().expect("a directory");
    let archive = package_file(&format!("tests/stored/format-{format}.tar.gz"));
    let unpacked = Command::new("tar").args(["-xzf", &archive, "-C"]).arg(dir.path()).status();
    assert!(unpacked.expect("tar runs").success());
    // Run at the time of the sample, or new sweeps would collect its marker.
    let history = dir.path().join("history.ndjson");
    let written = history.metadata().and_then(|file| file.modified()).expect("a file");
    let age = written.elapsed().unwrap_or_default().as_secs();
    let clocks = adjustable_clock(dir.path());
    clocks.set(0, 2 * DAY_SECONDS - age.cast_signed()).expect("the clock is set");
    let start = |args: &[&str]| {
        let program = Program {
            name: args[0].to_string(),
            binary: crate::platbook_path().into(),
            args: args.iter().map(Into::into).collect(),
            env: clocks.env(0),
            logs: dir.path().join("logs"),
        };
        Process::start(program).expect("the process starts")
    };
    let data = dir.path().join("node").display().to_string();
    let node = ["node", "--id", "1", "--listen", address, "--data", &data];
    let mut node = start(&[&node[..], &["--log-retention-hours", "0"]].concat());
    let _router = start(&["router", "--listen", router, "--nodes", address]);

    let replayed = wait::until("the history is served", TIMEOUT, async || {
        let path = "/v1/changes?live=false&mode=history&from=beginning&late=true";
        let response = http::get(router, path, &[]).await.map_err(|e| e.to_string())?;
        if response.status == 200 { Ok(response.text()) } else { Err(response.text()) }
    });
    let replayed = replayed.await.expect("the sample opens");
    let mut changes: Vec<&str> = replayed.lines().filter(|line| line.contains("\"op\":")).collect();
    // Each line begins with its shard, and shards have no order among them.
    changes.sort_by_key(|line| line.split(',').next());
    let expected = std::fs::read_to_string(history).expect("a file");
    assert_eq!(changes, expected.lines().collect::<Vec<_>>());
    if format == 7 {
        let read = async |path| http::get(router, path, &[]).await.expect("a response").text();
        assert_eq!(read("/v1/suspects").await.matches("key_conflict").count(), 2);
        assert!(read("/v1/checkpoints/sample").await.contains(r#""value":"F""#));
        assert!(read("/v1/restore").await.contains(r#""source":"sample""#));
        // A snapshot is checked against the stored ledger.
        let snapshot = read("/v1/changes?live=false&from=beginning").await;
        assert_eq!(snapshot.matches(r#""op":"upsert""#).count(), 2, "{snapshot}");
    }

    // Rows gain their metadata in the background, and the ledger counts them afterwards.
    let counted = wait::until("the ledger covers every key", TIMEOUT, async || {
        let scrape = Scrape::of(address).await.map_err(|error| error.to_string())?;
        let uncounted = scrape.sum("platbook_node_replicas_uncounted", "");
        (uncounted == 0.0).then_some(()).ok_or(format!("{uncounted} replicas are not counted"))
    });
    counted.await.expect("the sample is migrated");
    node.terminate(TIMEOUT).await.expect("the node stops");
    let count = |kind| {
        let list = ["debug", "keys", "--data", &data, "--list", "--kind", kind, "-o", "ndjson"];
        let keys = Command::new(crate::platbook_path()).args(list).output().expect("debug runs");
        assert!(keys.status.success(), "{keys:?}");
        String::from_utf8_lossy(&keys.stdout).lines().count()
    };
    assert_eq!(count("fences"), usize::from(format == 7));
    ["row", "metadata"].map(count)
}
