//! A replica's log has other entries than its shard's, under the same terms and indexes. A node is
//! left like this if it crashes before flushing its state, and the other disks are then rewound.

use std::time::Duration;

use platbook_engine::log::{GroupLog, Record};
use platbook_engine::store::{Entry, EntryBody, Position, Store, StoreConfig};
use platbook_protocol::map::ShardMap;
use platbook_protocol::{NodeId, Zip};

use crate::harness::Cluster;

const ZIP: Zip = Zip::Code(*b"98103");
const MAJORITY: [NodeId; 2] = [NodeId(1), NodeId(2)];
const MINORITY: NodeId = NodeId(3);
const KEPT: &[u8] = br#"{"history":"kept"}"#;
const LOST: &[u8] = br#"{"history":"lost"}"#;

/// Returns a stopped cluster in which one node has missed a write, an election and more writes.
async fn with_missed_entries() -> (Cluster, ShardMap) {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.ready().await;
    cluster.put("first", ZIP, b"{}").await;
    cluster.same_content().await;
    cluster.stop(MINORITY).await;
    cluster.put("second", ZIP, KEPT).await;
    cluster.stop_all().await;
    MAJORITY.into_iter().for_each(|node| cluster.start_node(node));
    cluster.ready().await;
    cluster.put("third", ZIP, b"{}").await;
    let map = cluster.learn_map().await;
    cluster.stop_all().await;
    (cluster, map)
}

/// Changes the body that the missed write stores, and returns the term of that write.
fn change_body(records: &mut [Record]) -> u64 {
    let terms = records.iter_mut().filter_map(|record| {
        let at = record.payload.windows(KEPT.len()).position(|bytes| bytes == KEPT)?;
        let (before, after) = (&record.payload[..at], &record.payload[at + KEPT.len()..]);
        record.payload = [before, LOST, after].concat().into();
        Some(record.term)
    });
    terms.max().expect("the write is in the log")
}

/// What the third node has done with the missed entries.
#[derive(PartialEq)]
enum Missed {
    Appended,
    AppliedAndPurged,
}

/// Applies the rest of a stopped replica's log, and purges all of it.
async fn apply_and_purge(cluster: &Cluster, map: &ShardMap, log: &GroupLog) {
    let shard = cluster.shard_of(ZIP);
    let store = Store::open(StoreConfig::at(cluster.path(MINORITY).join("db"))).expect("it opens");
    let state = store.shard(shard, map.first_slots(shard), log.replica()).expect("it opens");
    let applied = state.applied().position.expect("it has applied entries");
    let entry = |Record { term, index, payload, .. }| {
        let body = if payload.is_empty() { EntryBody::Blank } else { EntryBody::Command(payload) };
        Entry { position: Position { term, index }, body }
    };
    let rest = log.read(applied.index + 1..u64::MAX, usize::MAX).expect("it is readable");
    state.apply(&rest.into_iter().map(entry).collect::<Vec<_>>()).expect("they apply");
    store.flush().expect("it is writable");
    let (term, index) = log.state().last.expect("it has entries");
    log.purge(term, index).await.expect("it is purged");
}

/// Gives the third node the missed entries as `change` leaves them, and awaits its repair.
async fn assert_rebuilt(how: Missed, change: impl FnOnce(&mut Vec<Record>)) {
    let (mut cluster, map) = with_missed_entries().await;
    // A replica must not serve a lost history until its contents happen to be compared.
    cluster.tuning.comparison_interval = Duration::ZERO;
    let shard = cluster.shard_of(ZIP);
    let logs = [MAJORITY[0], MINORITY].map(|node| cluster.open_log(node));
    let [source, target] = logs.each_ref().map(|log| {
        let (replica, _) = log.groups().into_iter().find(|(_, id)| *id == shard).expect("hosted");
        log.group(replica, shard)
    });
    let [all, own] =
        [&source, &target].map(|log| log.read(0..u64::MAX, usize::MAX).expect("it is readable"));
    let shared = all.iter().zip(&own).take_while(|(one, other)| one == other).count();
    let mut missed = all[shared..].to_vec();
    change(&mut missed);
    target.truncate_after(Some(all[shared - 1].index)).await.expect("it is truncated");
    target.append(missed, Box::new(|synced| synced.expect("they are synced"))).await;
    target.save_vote(source.state().vote.expect("it has voted")).await.expect("it is saved");
    if how == Missed::AppliedAndPurged {
        apply_and_purge(&cluster, &map, &target).await;
    }
    let wrong = target.replica();
    drop((source, target));
    for log in logs {
        log.close().await.expect("it closes");
    }

    MAJORITY.into_iter().for_each(|node| cluster.start_node(node));
    cluster.ready().await;
    cluster.put("fourth", ZIP, b"{}").await;
    let incarnation = cluster.learn_map().await.incarnation;
    cluster.start_node(MINORITY);
    cluster.map_becomes(|map| map.node_of(shard, wrong).is_none()).await;
    cluster.map_becomes(|map| map.incarnation > incarnation).await;
    cluster.settled().await;
    cluster.same_content_of(shard, 3).await;
    assert_eq!(cluster.count(ZIP).await, 4);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_entries_that_survive_a_truncation_are_found() {
    let change = |missed: &mut Vec<Record>| {
        let term = change_body(missed);
        missed.retain(|record| record.term <= term);
        let last = missed.last_mut().expect("the write remains");
        // A sweep may have followed the write. In another history, it would have another time.
        let mut payload = last.payload.to_vec();
        payload[2] ^= 1;
        last.payload = payload.into();
        // The term lasted longer, so the last entry looks like one that was never committed.
        let extra = Record { index: last.index + 1, ..last.clone() };
        missed.push(extra);
    };
    assert_rebuilt(Missed::Appended, change).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_entries_before_shared_ones_are_found() {
    let change = |missed: &mut Vec<Record>| {
        change_body(missed);
    };
    assert_rebuilt(Missed::Appended, change).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_entries_are_found_after_they_have_been_purged() {
    let change = |missed: &mut Vec<Record>| {
        change_body(missed);
    };
    assert_rebuilt(Missed::AppliedAndPurged, change).await;
}
