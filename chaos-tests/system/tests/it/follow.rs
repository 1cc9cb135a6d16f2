//! Tests the client library's change stream while shard leaders and the router are killed.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::installation::{ZIPS, client, cluster, linked_cluster, listing};
use platbook_chaos_tests::Cluster;
use platbook_chaos_tests::links::{Endpoint, Links};
use platbook_chaos_tests::scrape::Scrape;
use platbook_chaos_tests::status::{Slots, Status};
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_client::changes::{Filter, Mirror, Start};
use platbook_client::{Client, Event, Listing, ListingId, Token};
use platbook_protocol::{Slot, Zip};
use serde_json::Value;
use tokio::time::timeout;

const LISTINGS: usize = 1_200;

fn price(listing: &Listing) -> u64 {
    listing.json::<Value>().expect("JSON")["ListPrice"].as_u64().expect("a price")
}

/// Returns the stored prices of a ZIP and the corresponding resume token.
async fn stored(client: &Client, zip: &str) -> (BTreeMap<String, u64>, Token) {
    let listings = client.zip(zip).stream().await.expect("the request succeeds");
    let token = listings.token().expect("the header is set");
    let listings = listings.collect().await.expect("the body is complete");
    let entry = |listing: &Listing| {
        let id = listing.json::<Value>().expect("JSON")["ListingKey"].as_str().map(String::from);
        (id.expect("an id"), price(listing))
    };
    (listings.iter().map(entry).collect(), token)
}

pub(crate) async fn next(changes: &mut platbook_client::Changes) -> Event {
    let event = timeout(TIMEOUT, changes.try_next()).await.expect("an event arrives in time");
    event.expect("the read succeeds").expect("the stream stays open")
}

fn mirrored(mirror: &Mirror<u64>, zip: &str) -> BTreeMap<String, u64> {
    let rows = mirror.zip(zip.parse().expect("a ZIP"));
    rows.map(|(id, price)| (id.to_string(), *price)).collect()
}

/// Applies changes until the mirror contains the listing `last`.
async fn until(changes: &mut platbook_client::Changes, mirror: &mut Mirror<u64>, last: &str) {
    let last = ListingId::try_new(last).expect("an id");
    while mirror.get(&last).is_none() {
        mirror.apply(&next(changes).await, price);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_matches_the_store_despite_crashes() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    let bulk = client.bulk().batch_lines(20).start();
    for number in 0..LISTINGS / 2 {
        drop(bulk.put(listing(number, 100 + number)).await.expect("JSON"));
    }
    assert!(bulk.finish().await.is_complete());

    let mut changes = client.changes().follow().expect("valid");
    let mut mirror = Mirror::new();
    let writing = tokio::spawn({
        let client = client.clone();
        async move {
            let bulk = client.bulk().batch_lines(20).start();
            for number in 0..LISTINGS {
                // Reprice the existing listings, add new ones, and delete every seventh.
                match number % 7 {
                    0 => drop(bulk.delete(format!("L{number:05}")).await.expect("an id")),
                    _ => drop(bulk.put(listing(number, 50 + number)).await.expect("JSON")),
                }
            }
            assert!(bulk.finish().await.is_complete());
        }
    });
    // Kill a leader during the snapshot, and the router shortly afterwards.
    for _ in 0..LISTINGS / 4 {
        mirror.apply(&next(&mut changes).await, price);
    }
    let status = Status::of(&cluster.router_address).await.expect("a status");
    let leader = status.shards.iter().find_map(|s| s.slots.and(s.leader)).expect("a leader");
    cluster.kill_node(leader as usize - 1).expect("the kill succeeds");
    for _ in 0..LISTINGS / 4 {
        mirror.apply(&next(&mut changes).await, price);
    }
    cluster.router.kill().expect("the kill succeeds");
    cluster.router.start_again().expect("starts");
    writing.await.expect("everything is written");

    // The existing stream must reconnect to receive this write.
    client.put("L80001", listing(80_001, 8)).await.expect("the write succeeds");
    until(&mut changes, &mut mirror, "L80001").await;

    // A new consumer resumes from the token alone.
    let token = changes.token().expect("a resume token");
    let mut changes = client.changes().from(token).follow().expect("valid");
    for (at, zip) in ZIPS.iter().enumerate() {
        let last = format!("L{}", 90_000 + at);
        client.put(last.as_str(), listing(90_000 + at, 7)).await.expect("the write succeeds");
        let place =
            client.get(last.as_str()).await.expect("the request succeeds").expect("it exists").zip;
        until(&mut changes, &mut mirror, &last).await;
        assert_eq!(place.to_string(), *zip);
    }
    for zip in ZIPS {
        assert_eq!(mirrored(&mirror, zip), stored(&client, zip).await.0, "{zip}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_zip_that_was_listed_is_followed_from_its_token_without_a_gap() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    for number in 0..30 {
        client
            .put(format!("L{number:05}"), listing(number, 100))
            .await
            .expect("the write succeeds");
    }
    let (mut copy, token) = stored(&client, ZIPS[0]).await;
    client.delete("L00000").await.expect("the delete succeeds");
    client.put("L00003", listing(3, 333)).await.expect("the write succeeds");
    client.put("L00001", listing(1, 111)).await.expect("the write to another ZIP succeeds");
    client.put("L00006", listing(6, 666)).await.expect("the write succeeds");

    let filter = Filter::new().zip(ZIPS[0]);
    let mut changes = client.changes().from(token).filter(filter).follow().expect("valid");
    let mut received = Vec::new();
    while received.len() < 3 {
        let Event::Change(change) = next(&mut changes).await else { continue };
        let now = match &change.what {
            platbook_client::changes::ChangeOp::Upsert(listing) => listing.as_ref().map(price),
            _ => None,
        };
        let id = change.id.to_string();
        match now {
            Some(price) => copy.insert(id.clone(), price),
            None => copy.remove(&id),
        };
        assert!(change.before.is_some(), "the previous version is missing: {change:?}");
        received.push(id);
    }
    assert_eq!(received, ["L00000", "L00003", "L00006"]);
    assert_eq!(copy, stored(&client, ZIPS[0]).await.0);
    cluster.stop().await.expect("the cluster stops");
}

/// Waits until this many subscriptions to shared tails exist.
async fn resting(cluster: &Cluster, wanted: f64) {
    let resting = async {
        let mut poll = tokio::time::interval(Duration::from_millis(50));
        loop {
            let numbers = Scrape::of(&cluster.router_address).await.expect("the router answers");
            if numbers.sum("platbook_router_followers_resting", "") == wanted {
                return;
            }
            poll.tick().await;
        }
    };
    timeout(TIMEOUT, resting).await.expect("the subscription count is reached");
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_consumers_share_a_tail_and_miss_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    let of_zip = |zip: &str| client.changes().filter(Filter::new().zip(zip));
    let now = client.changes().from(Start::Now);
    let followers = [client.changes(), client.changes(), now, of_zip(ZIPS[0]), of_zip(ZIPS[1])];
    let mut followers = followers.map(|builder| (builder.follow().expect("valid"), Mirror::new()));
    let opened = followers.iter_mut().map(|(changes, _)| async {
        while !matches!(next(changes).await, Event::Resolved { .. }) {}
    });
    futures_util::future::join_all(opened).await;
    // Three consumers subscribe to all four shards, and two to a single shard each.
    let all = 3.0 * 4.0 + 2.0;
    let mut written = 0;
    for round in 0..2 {
        resting(&cluster, all).await;
        if round == 1 {
            let status = Status::of(&cluster.router_address).await.expect("a status");
            let leader = status.shards.iter().find_map(|s| s.slots.and(s.leader));
            cluster.kill_node(leader.expect("a leader") as usize - 1).expect("the kill succeeds");
        }
        for number in written..written + ZIPS.len() {
            let id = format!("L{number:05}");
            client.put(id.as_str(), listing(number, 100)).await.expect("the write succeeds");
        }
        for (at, (changes, mirror)) in followers.iter_mut().enumerate() {
            let wanted = match at {
                0..=2 => (written..written + ZIPS.len()).collect(),
                of_zip => vec![written + of_zip - 3],
            };
            for number in wanted {
                until(changes, mirror, &format!("L{number:05}")).await;
            }
        }
        written += ZIPS.len();
    }
    // Subscriptions are released when their consumers disconnect.
    drop(followers);
    resting(&cluster, 0.0).await;
}

/// A leader that is partitioned from its peers keeps reporting to the router that it has no
/// changes.
#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_replica_does_not_stall_consumers() {
    let dir = tempfile::tempdir().expect("a directory");
    let links = Links::default();
    let cluster = linked_cluster(dir.path(), links.clone()).await;
    let client = client(&cluster);
    let mut changes = client.changes().from(Start::Now).follow().expect("valid");
    while !matches!(next(&mut changes).await, Event::Resolved { .. }) {}
    resting(&cluster, 4.0).await;

    let slot = Slot::of_zip(&Zip::try_parse(ZIPS[0]).expect("a ZIP")).0;
    let status = Status::of(&cluster.router_address).await.expect("a status");
    let of_zip = |slots: Slots| (slots.first..=slots.last).contains(&slot);
    let shard = status.shards.iter().find(|shard| shard.slots.is_some_and(of_zip));
    let leader = shard.and_then(|shard| shard.leader).expect("a leader") as usize - 1;
    for other in (0..cluster.nodes.len()).filter(|other| *other != leader) {
        links.cut(Endpoint::Node(leader), Endpoint::Node(other));
    }
    client.put("L00000", listing(0, 100)).await.expect("the write succeeds");
    until(&mut changes, &mut Mirror::new(), "L00000").await;
    links.heal();
}
