//! A node that detects corruption reports it and stops leading until it is rebuilt.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::harness::{Cluster, TIMEOUT};
use platbook_engine::store::{Store, StoreConfig};
use platbook_protocol::rpc::{Consistency, Scan, scan};
use platbook_protocol::{NodeId, Zip};
use serde_json::json;

const ZIP: Zip = Zip::Code(*b"98103");
const LISTINGS: usize = 200;

async fn filled(settings: serde_json::Value) -> Cluster {
    let mut cluster = Cluster::start_as(3, 1, settings).await;
    cluster.ready().await;
    for number in 0..LISTINGS {
        cluster.put(&format!("listing-{number}"), ZIP, &[number as u8; 3000]).await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn corruption_found_by_a_scrub_blocks_leadership_until_a_rebuild() {
    let mut cluster = filled(json!({ "scrub-hours": 1 })).await;
    let shard = cluster.shard_of(ZIP);
    let (victim, replicas) = cluster.placement(shard).await;
    // A clean shutdown flushes all data to tables, so nothing is replayed.
    cluster.stop(victim).await;
    compact(&cluster, victim).await;
    let damaged = damage(&cluster, victim);
    assert!(!damaged.is_empty(), "there are tables");
    cluster.start_node(victim);
    cluster.until(victim, "platbook_node_damaged", |damaged| damaged == 1.0).await;
    cluster.until(victim, "platbook_node_replicas_leading", |leading| leading == 0.0).await;
    let unready = cluster.exchange(victim, "GET", "/readyz", Vec::new()).await;
    let (status, reason) = unready.expect("it answers");
    let reason = String::from_utf8_lossy(&reason).into_owned();
    assert!(status == 503 && reason.contains("damaged"), "{status} {reason}");

    // The other nodes keep serving, and leadership does not return.
    cluster.put("after", ZIP, b"{}").await;
    assert_ne!(cluster.placement(shard).await.0, victim);

    // The disk stays untrusted even if it returns the correct bytes after a restart.
    cluster.stop(victim).await;
    damaged.iter().filter(|path| path.exists()).for_each(|path| flip(path));
    cluster.start_node(victim);
    cluster.until(victim, "platbook_node_scrub_passes_total", |passes| passes >= 1.0).await;
    cluster.until(victim, "platbook_node_damaged", |damaged| damaged == 1.0).await;

    cluster.stop(victim).await;
    cluster.rebuild(victim).await;
    assert!(replicas.iter().any(|(_, node)| *node == victim));
    cluster.same_content_of(shard, 3).await;
    cluster.until(victim, "platbook_node_damaged", |damaged| damaged == 0.0).await;
    cluster.until(victim, "platbook_node_scrub_passes_total", |passes| passes >= 1.0).await;
    cluster.ready().await;
    cluster.stop_all().await;
}

/// A read encounters the corruption before any scrub does.
#[tokio::test(flavor = "multi_thread")]
async fn corruption_found_by_a_read_blocks_leadership_until_a_rebuild() {
    let mut cluster = filled(json!({ "scrub-hours": 0 })).await;
    let shard = cluster.shard_of(ZIP);
    // After a clean restart, all data is in tables and none is cached.
    cluster.stop_all().await;
    for node in 1..=3 {
        compact(&cluster, NodeId(node)).await;
    }
    cluster.start_all().await;
    cluster.ready().await;
    let (victim, _) = cluster.placement(shard).await;
    assert!(!damage(&cluster, victim).is_empty(), "there are tables");
    let wanted = Scan {
        shard,
        deadline_ms: 5_000,
        consistency: Consistency::Linearizable,
        zip: ZIP,
        after: None,
        limit: None,
        filter: Default::default(),
    };
    let asked =
        cluster.exchange(victim, "POST", "/rpc/rescan", crate::harness::rescan(&wanted)).await;
    if let Ok((_, response)) = asked {
        assert!(!response.ends_with(&[scan::END, 0]), "it ends as if it were whole");
    }
    // The node transfers leadership, or stops if a compaction also encounters the corruption.
    cluster.leads_no_more(victim, shard).await;
    assert_eq!(cluster.scan(shard, &wanted).await.len(), LISTINGS, "the others have all of it");

    cluster.ask_to_stop(victim);
    // The result is an error if the node stopped itself.
    let _ = cluster.ended(victim).await;
    cluster.rebuild(victim).await;
    cluster.same_content_of(shard, 3).await;
    cluster.ready().await;
    assert_eq!(cluster.scan(shard, &wanted).await.len(), LISTINGS);
    cluster.stop_all().await;
}

/// RocksDB rewrites a flushed table at any moment to clear its sequence numbers. That compaction
/// would replace tables while they are being damaged, or encounter the damage and stop the node.
async fn compact(cluster: &Cluster, stopped: NodeId) {
    let mut poll = tokio::time::interval(Duration::from_millis(20));
    let deadline = poll.tick().await + TIMEOUT;
    // The node ran in this process, where a blocking read can outlive it and keep RocksDB's lock.
    let store = loop {
        match Store::open(StoreConfig::at(cluster.path(stopped).join("db"))) {
            Ok(store) => break store,
            Err(error) => assert!(poll.tick().await < deadline, "{error:?}"),
        }
    };
    store.compact_all();
    store.close().expect("it closes");
}

/// Flips a bit in every table of the node; returns the tables.
fn damage(cluster: &Cluster, node: NodeId) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(cluster.path(node).join("db/db")).expect("a database");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let tables: Vec<PathBuf> =
        paths.filter(|p| p.extension().is_some_and(|e| e == "sst")).collect();
    tables.iter().for_each(|table| flip(table));
    tables
}

/// Flips a bit of a file, or flips it back.
fn flip(path: &Path) {
    let bytes = std::fs::read(path).expect("it can be read");
    let at = bytes.len() / 3;
    // A running node must never see the file truncated.
    let file = std::fs::File::options().write(true).open(path).expect("it opens");
    file.write_all_at(&[bytes[at] ^ 1], at as u64).expect("it can be written");
}
