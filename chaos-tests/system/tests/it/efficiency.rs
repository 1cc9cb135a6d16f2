//! Tests that the cheaper read and write paths return the same results as the ordinary ones, and
//! that they do save the work.

use std::io::Read;

use crate::installation::{client, cluster_with, put, report, run};
use platbook_chaos_tests::operator::now_ms;
use platbook_chaos_tests::{Cluster, Scrape, http};
use platbook_client::changes::{ChangeOp, Event};
use platbook_client::{Client, Listing};
use serde_json::json;

const LISTINGS: usize = 1_200;
const ZIP: &str = "98103";

/// Posts every listing as sent at `sent`. Those below `changed` have a new price.
async fn load(client: &Client, sent: u64, changed: usize) -> [u64; 2] {
    let line = |number: usize| {
        let noise =
            |at: usize| format!("{:x}", (number * 97 + at).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let listing = json!({
            "ListingKey": format!("L{number}"), "PostalCode": ZIP,
            "ListPrice": 1_000 + number + usize::from(number < changed),
            "ModificationTimestamp": sent / 1_000 * 1_000,
            "PublicRemarks": (0..100).map(noise).collect::<String>(),
        });
        format!("{}\n", json!({"op": "upsert", "sent": sent, "listing": listing}))
    };
    let lines: String = (0..LISTINGS).map(line).collect();
    let response = client.post(lines).will_resend().await.expect("the listings are written");
    [response.applied, response.unchanged]
}

async fn metric(address: &str, name: &str) -> f64 {
    Scrape::of(address).await.expect("metrics").sum(name, "")
}

/// Checks that gzip matches the identity encoding, and returns the number of compressed segments.
async fn gzip_segments(cluster: &Cluster, query: &str, accept: &str) -> f64 {
    const COMPRESSED: &str = "platbook_router_segments_compressed_total";
    let (router, path) = (&cluster.router_address, format!("/v1/zips/{query}"));
    let before = metric(router, COMPRESSED).await;
    let gzip = http::get(router, &path, &[("accept", accept), ("accept-encoding", "gzip")]).await;
    let mut decoded = String::new();
    let body = gzip.expect("a response").body;
    flate2::read::GzDecoder::new(&body[..]).read_to_string(&mut decoded).expect("valid gzip");
    let plain = http::get(router, &path, &[("accept", accept)]).await.expect("a response");
    assert!(decoded == plain.text(), "{query} differs");
    metric(router, COMPRESSED).await - before
}

async fn check_gzip(cluster: &Cluster, client: &Client) {
    let (all, json) = (&format!("{ZIP}/listings"), "application/json");
    let segments = gzip_segments(cluster, all, json).await;
    assert!(segments > 8.0, "{segments}");
    // These update a listing and insert a new first one.
    for id in ["L500", "A"] {
        let listing = json!({"ListingKey": id, "PostalCode": ZIP, "ListPrice": 5});
        client.put(id, listing.to_string()).await.expect("the write succeeds");
        let recompressed = gzip_segments(cluster, all, json).await;
        assert!((1.0..=2.0).contains(&recompressed), "{id}: {recompressed}");
    }
    client.delete("A").await.expect("the delete succeeds");
    assert!(gzip_segments(cluster, all, json).await <= 1.0);
    assert!(gzip_segments(cluster, all, "application/x-ndjson").await >= segments);
    assert!(gzip_segments(cluster, &format!("{all}?fields=ListPrice"), json).await >= segments);
    assert!(gzip_segments(cluster, "00001/listings", json).await < 1.0);
}

async fn check_reuse(cluster: &Cluster, client: &Client) {
    const SCANNED: &str = "platbook_router_listings_scanned_total";
    let router = &cluster.router_address;
    let browser = ("accept-encoding", "gzip, deflate, br, zstd");
    let json = ("accept", "application/json");
    let binary = ("accept", platbook_protocol::records::MEDIA_TYPE);
    let mut price = 0;
    for (query, header) in [
        ("", json),
        ("", binary),
        ("fields=A", json),
        ("view=summary", json),
        ("fields=B", browser),
    ] {
        let (mut scanned, mut encodings) = (0.0, Vec::new());
        for _ in 0..3 {
            price += 1;
            let listing = json!({"ListingKey": "L500", "PostalCode": ZIP, "ListPrice": price});
            client.put("L500", listing.to_string()).await.expect("the write succeeds");
            let before = metric(router, SCANNED).await;
            let path = format!("/v1/zips/{ZIP}/listings?{query}");
            let response = http::get(router, &path, &[header]).await.expect("a response");
            encodings.extend(response.header("content-encoding").map(String::from));
            scanned = metric(router, SCANNED).await - before;
        }
        assert!((1.0..200.0).contains(&scanned), "{query} {header:?}: {scanned} rows were resent");
        assert!(header != browser || encodings == ["zstd", "gzip", "gzip"], "{encodings:?}");
    }
    let args = ["zip", ZIP, "--view", "summary", "--max-price", "100", "-o"];
    let printed = |format| run(cluster, &[&args[..], &[format]].concat());
    assert_eq!(report(&printed("json"))[0]["price"], price);
    let table = String::from_utf8(printed("table").stdout).expect("text");
    assert!(table.contains("\nL500 ") && table.ends_with("\n1 listing\n"), "{table}");
    let misnamed = run(cluster, &["zip", ZIP, "--fields", "ListPrice,PRICE", "-o", "csv"]);
    let log = String::from_utf8_lossy(&misnamed.stderr);
    assert!(log.contains("no listing has PRICE;"), "{log}");
}

async fn check_lazy(client: &Client) {
    let expected = client.zip(ZIP).collect().await.expect("the ZIP is read");
    for limit in [None, Some(500)] {
        let (mut found, mut cursor): (Vec<Listing>, _) = (Vec::new(), None);
        loop {
            let query = platbook_client::ZipQuery { limit, cursor, ..Default::default() };
            let mut rows = client.zip(ZIP).query(query).stream_lazy().await.expect("a response");
            while let Some(row) = rows.try_next().await.expect("a row") {
                let listing = row.listing.decode().expect("it decodes");
                let value: serde_json::Value = listing.json().expect("JSON");
                assert_eq!(value["ListingKey"], row.id.as_str());
                assert_eq!(value["ListPrice"].as_u64(), row.summary.price);
                found.push(listing);
            }
            let Some(next) = rows.next_cursor() else { break };
            cursor = Some(next.to_string());
        }
        assert!(found == expected, "limit {limit:?}");
    }
    let mut empty = client.zip("00001").stream_lazy().await.expect("a response");
    assert_eq!(empty.try_next().await.expect("the end"), None);
    let refused = client.zip(ZIP).fields(["ListPrice"]).stream_lazy().await.expect_err("refused");
    assert_eq!(refused.problem().map(|problem| problem.status), Some(406));

    let mut changes = client.changes().lazy().until_now().follow().expect("valid");
    let mut found = Vec::new();
    while let Some(event) = changes.try_next().await.expect("the stream continues") {
        let Event::Change(change) = event else { continue };
        let ChangeOp::LazyUpsert(listing) = change.what else { panic!("{change:?}") };
        found.push(listing.decode().expect("it decodes"));
    }
    assert!(found == expected, "the snapshot differs");
}

/// The work that the store has done since it started.
#[derive(Clone, Copy, Debug)]
struct Work {
    /// The router's calls that proposed operations to a shard, and the operations in them.
    proposals: f64,
    operations: f64,
    /// The syncs of the logs of all nodes.
    syncs: f64,
    /// The listings that nodes sent to the router for ZIP reads.
    scanned: f64,
}

impl Work {
    async fn of(cluster: &Cluster) -> Work {
        let router = Scrape::of(&cluster.router_address).await.expect("metrics");
        let mut syncs = 0.0;
        for node in &cluster.node_addresses {
            syncs += metric(node, "platbook_log_syncs_total").await;
        }
        Work {
            proposals: router.sum("platbook_router_batch_duration_seconds_count", "propose"),
            operations: router.sum("platbook_router_batch_items_total", "propose"),
            syncs,
            scanned: router.sum("platbook_router_listings_scanned_total", ""),
        }
    }

    /// Runs `task`, and returns the work that it took for each of its `listings`.
    async fn per_listing(cluster: &Cluster, listings: usize, task: impl AsyncFnOnce()) -> Work {
        let before = Work::of(cluster).await;
        task().await;
        let after = Work::of(cluster).await;
        let listings = listings as f64;
        Work {
            proposals: (after.proposals - before.proposals) / listings,
            operations: (after.operations - before.operations) / listings,
            syncs: (after.syncs - before.syncs) / listings,
            scanned: (after.scanned - before.scanned) / listings,
        }
    }
}

/// Counts stand in for throughput, which varies too much between runs to show a regression.
#[tokio::test]
async fn writes_and_zip_reads_take_a_bounded_number_of_operations_calls_and_syncs() {
    // A write takes up to three steps: admit the message, write the row, confirm it.
    const STEPS: f64 = 3.0;
    const PUTS: usize = 40;
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster_with(dir.path(), &[]).await;
    let client = client(&cluster);
    // This waits for the shards' first leaders, whose absence would make the router repeat calls.
    load(&client, now_ms() - 10_000, 0).await;

    let batch = Work::per_listing(&cluster, LISTINGS, async || {
        assert_eq!(load(&client, now_ms(), LISTINGS).await, [LISTINGS as u64, 0]);
    });
    let batch = batch.await;
    assert!((1.0..=STEPS).contains(&batch.operations), "{batch:?}");
    assert!(batch.proposals < 0.1 && batch.syncs < 0.3, "a batch shares its calls: {batch:?}");

    let single = Work::per_listing(&cluster, PUTS, async || {
        for number in 0..PUTS {
            put(&client, number, 1).await;
        }
    });
    let single = single.await;
    assert!((1.0..=STEPS).contains(&single.operations), "{single:?}");
    // Sequential writes cannot share a sync, and a majority must make one for each.
    assert!((2.0..=3.0 * (STEPS + 1.0)).contains(&single.syncs), "{single:?}");

    let listings = client.zip(ZIP).collect().await.expect("the ZIP is read").len();
    let read = Work::per_listing(&cluster, listings, async || {
        let path = format!("/v1/zips/{ZIP}/listings?max_price=1000000");
        let response = http::get(&cluster.router_address, &path, &[]).await.expect("a response");
        assert_eq!(response.status, 200);
    });
    let read = read.await;
    assert_eq!((read.scanned, read.operations), (1.0, 0.0), "{read:?}");
    cluster.stop().await.expect("the cluster stops");
}

#[tokio::test]
async fn reloads_gzip_segments_and_lazy_reads_match_the_ordinary_paths() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster_with(dir.path(), &["--compaction", "universal"]).await;
    let (client, first) = (client(&cluster), now_ms() / 1_000 * 1_000 - 10_000);
    let logged = async || metric(&cluster.node_addresses[0], "platbook_log_bytes_total").await;
    assert_eq!(load(&client, first, 0).await, [LISTINGS as u64, 0]);
    assert_eq!(load(&client, first + 1, 0).await, [0, LISTINGS as u64]);
    let before = logged().await;
    assert_eq!(load(&client, first + 5, 24).await, [24, LISTINGS as u64 - 24]);
    let per_listing = (logged().await - before) / LISTINGS as f64;
    assert!(per_listing < 250.0, "{per_listing} log bytes per listing");
    // The reload advanced the send time without the body, so an earlier delete loses.
    let delete = json!({"op": "delete", "id": "L900", "sent": first + 3}).to_string();
    assert_eq!(client.post(delete).await.expect("a response").stale, 1);
    let listing = client.get("L3").await.expect("a response").expect("it exists");
    assert_eq!(listing.json::<serde_json::Value>().expect("JSON")["ListPrice"], 1_004);

    check_gzip(&cluster, &client).await;
    check_reuse(&cluster, &client).await;
    check_lazy(&client).await;
    cluster.verify().await.expect("the replicas agree");
    cluster.stop().await.expect("the cluster stops");
}
