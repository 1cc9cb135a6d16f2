//! Two members share the maintenance, and either can be killed.

use std::process::{Child, Stdio};
use std::time::Duration;

use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{beside, http, wait};
use platbook_client::Client;
use platbook_program::output;
use platbook_protocol::ShardId;
use platbook_server::Clock;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::store::{Warehouse, client, id};

const BACKLOG: &str = "platbook_warehouse_compaction_backlog_files";
const COMPACTED: &str = "platbook_warehouse_compacted_files_total";
const DERIVED_AT: &str = "platbook_warehouse_derived_timestamp_seconds";

/// A writer that commits every second, and is killed on drop.
struct Member {
    process: Child,
    address: String,
}

impl Member {
    fn start(warehouse: &Warehouse, name: &str) -> Member {
        let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|port| port.local_addr());
        let address = free.expect("a free port").to_string();
        let mut command =
            warehouse.command(&["--every", "1", "--member", name, "--listen", &address]);
        let process = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        Member { process: process.expect("the program starts"), address }
    }

    async fn metric(&self, name: &str) -> Option<f64> {
        let page = http::get(&self.address, "/metrics", &[]).await.ok()?.text();
        page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn listing(rng: &mut StdRng, listings: usize, words: usize) -> (String, String) {
    let number = rng.random_range(0..listings);
    let moved = usize::from(rng.random_ratio(1, 10));
    let remarks: Vec<String> =
        (0..words).map(|_| format!("word{}", rng.random_range(10..99))).collect();
    let body = json!({
        "ListingKey": id(number),
        "PostalCode": (98_000 + number % 50 + moved).to_string(),
        "ListPrice": rng.random_range(300_000..900_000),
        "StandardStatus": (["Active", "Active", "Pending", "Closed"][rng.random_range(0..4)]),
        "CloseDate": format!("2024-03-{}", rng.random_range(10..20)),
        "PublicRemarks": remarks.join(" "),
    });
    (id(number), body.to_string())
}

/// Keeps writing until any of the members has a positive value of a metric.
async fn write_until(client: &Client, rng: &mut StdRng, members: &[Member], metric: &str) {
    wait::until(metric, TIMEOUT, async || {
        for _ in 0..4 {
            let (id, body) = listing(rng, 60, 1);
            client.put(id.clone(), body).await.expect("is written");
            if rng.random_ratio(1, 8) {
                client.delete(id).await.expect("is deleted");
            }
        }
        for member in members {
            if member.metric(metric).await > Some(0.0) {
                return Ok(());
            }
        }
        Err("it is zero")
    })
    .await
    .expect("the members work");
}

/// Returns a digest of each derived table, up to the day `until`.
fn digests(warehouse: &Warehouse, until: &str) -> Value {
    let days = format!("WHERE day <= '{until}'");
    let tables = [
        ("listing_history", ""),
        ("listing_events", ""),
        ("market_days", &days),
        ("zip_days", &days),
    ];
    let digests = tables.map(|(table, filter)| {
        format!("(SELECT [count(*), sum(hash(t))] FROM {table} t {filter})")
    });
    warehouse.query(&format!("SELECT {}", digests.join(", ")))
}

#[tokio::test(flavor = "multi_thread")]
async fn derived_tables_equal_a_rebuild_after_kills_and_a_split() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = beside::store(dir.path(), 1).await.expect("a store");
    let client = client(&cluster);
    let warehouse = Warehouse::of(&cluster, dir.path());
    let mut rng = StdRng::seed_from_u64(5);
    let start = || ["a", "b"].map(|name| Member::start(&warehouse, name));
    let mut members = start();
    write_until(&client, &mut rng, &members, DERIVED_AT).await;
    client.admin().split_shard(ShardId(1), ShardId(5)).await.expect("the split starts");
    for _ in 0..2 {
        drop(members);
        members = start();
        write_until(&client, &mut rng, &members, DERIVED_AT).await;
    }

    // The other member takes over the ranges of one that has updated its derived tables.
    let mut members = Vec::from(members);
    let first = usize::from(members[1].metric(DERIVED_AT).await > Some(0.0));
    members.remove(first);
    write_until(&client, &mut rng, &members, DERIVED_AT).await;
    write_until(&client, &mut rng, &members, COMPACTED).await;
    warehouse.verify();
    drop(members);

    let today = platbook_listing::Date::of(Clock::system().wall()).to_string();
    warehouse.run("compact");
    let incremental = digests(&warehouse, &today);
    assert!(
        incremental[0].as_array().into_iter().flatten().all(|table| table[0].as_u64() > Some(10))
    );
    assert!(warehouse.run("status")["ranges"].as_u64() > Some(1));
    let mut listings = 0;
    for part in ["0/2", "1/2"] {
        warehouse.act(&["rebuild", "--part", part]);
        let report = warehouse.act(&["verify", "--router", &warehouse.router, "--part", part]);
        listings += report["listings"].as_u64().expect("a number");
    }
    assert_eq!(warehouse.verify()["listings"], listings);
    assert_eq!(incremental, digests(&warehouse, &today));
    warehouse.count_rows();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_listings_of_an_overwritten_commit_are_stored_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = beside::store(dir.path(), 1).await.expect("a store");
    let client = client(&cluster);
    let warehouse = Warehouse::of(&cluster, dir.path());
    warehouse.catch_up();
    let _member = Member::start(&warehouse, "a");
    let mut versions = Vec::new();
    // These listings share a ZIP, so the later commits hide the loss from the stream position.
    for number in [0, 3, 6] {
        crate::store::put(&client, number, 1_000).await;
        warehouse.verify();
        versions.push(warehouse.version());
    }
    warehouse.write_commit(versions[0], "");
    assert_eq!(warehouse.verify()["listings"], 3);
    assert_eq!(warehouse.run("status")["overwritten_before"], versions[0] + 1);
    warehouse.run("compact");
    assert_eq!(warehouse.query("SELECT count(*) FROM listing_changes"), json!([[3]]));
}

/// With a commit per second, a minute produces as many files as an hour does by default.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a benchmark; run `make bench-warehouse`"]
async fn warehouse_benchmark_compaction_keeps_up_with_500_changes_per_second() {
    const SECONDS: usize = 80;
    const RATE: usize = 500;
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = beside::store(dir.path(), 1).await.expect("a store");
    let client = client(&cluster);
    let warehouse = Warehouse::of(&cluster, dir.path());
    let mut rng = StdRng::seed_from_u64(6);
    let members = ["a", "b"].map(|name| Member::start(&warehouse, name));
    write_until(&client, &mut rng, &members, DERIVED_AT).await;
    let bulk = client.bulk().start();
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    let began = ticks.tick().await;
    let mut backlog = Vec::new();
    for _ in 0..SECONDS {
        for _ in 0..RATE {
            drop(bulk.put(listing(&mut rng, 5_000, 140).1).await.expect("a valid listing"));
        }
        ticks.tick().await;
        let mut files = 0.0;
        for member in &members {
            files += member.metric(BACKLOG).await.expect("the metric is exported");
        }
        backlog.push(files);
    }
    // The number of rows below shows whether the writes succeeded.
    drop(bulk.finish().await);
    let rate = (SECONDS * RATE) as f64 / began.elapsed().as_secs_f64();
    let status = warehouse.run("status");
    let quarters: Vec<f64> = backlog
        .chunks(SECONDS / 4)
        .map(|part| part.iter().sum::<f64>() / part.len() as f64)
        .collect();
    let compacted = [members[0].metric(COMPACTED).await, members[1].metric(COMPACTED).await];
    let report = json!({
        "changes_per_second": rate.round(),
        "mean_backlog_files_by_quarter": quarters,
        "compacted_files_by_member": compacted,
        "files": status["files"],
        "rows": status["rows"],
    });
    output::line(&report.to_string()).expect("is printed");
    assert!(rate >= 0.95 * RATE as f64, "the store did not accept the load");
    assert!(status["rows"].as_u64() >= Some((SECONDS * RATE * 9 / 10) as u64), "the writers lag");
    assert!(compacted.iter().all(|files| *files > Some(0.0)), "a member did not compact");
    // Without compaction, the backlog would grow by 40 files per quarter.
    assert!(quarters[3] <= quarters[1] + 16.0, "the backlog grows");
}
