//! Every change is recorded exactly once although processes are killed under load.

mod members;

use std::collections::BTreeMap;

use crate::store::{Warehouse, client, cluster, id, put, quiet_moment};
use platbook_client::Client;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::sync::watch;

/// The default number of kills; the environment variable `KILLS` overrides it.
const KILLS: usize = 20;
/// Writer kills per kill of a node or the router.
const OTHERS: usize = 5;
const LISTINGS: usize = 150;
/// The maximum number of points in time to compare.
const MOMENTS: usize = 30;

/// Prices by id; `None` where the listing was deleted.
type Listings = BTreeMap<String, Option<usize>>;

/// Writes until the receiver is dropped. Returns the expected listings at several times
/// (milliseconds since 1970), including the end.
async fn write(client: &Client, writes: watch::Sender<usize>) -> Vec<(u64, Listings)> {
    let mut rng = StdRng::seed_from_u64(3);
    let mut listings = Listings::new();
    let mut moments = Vec::new();
    let mut price = 1_000;
    while writes.send(price).is_ok() {
        if price % 60 == 0 {
            moments.push((quiet_moment().await, listings.clone()));
        }
        let number = rng.random_range(0..LISTINGS);
        price += 1;
        if rng.random_ratio(1, 8) && listings.contains_key(&id(number)) {
            client.delete(id(number)).await.expect("is deleted");
            listings.insert(id(number), None);
        } else {
            put(client, number, price).await;
            listings.insert(id(number), Some(price));
        }
    }
    moments.push((quiet_moment().await, listings));
    moments
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "`make test-long` kills the service in a seed of `make truth`; run `make kills`"]
async fn each_change_is_in_the_tables_once_whatever_is_killed() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    let warehouse = Warehouse::of(&cluster, dir.path());
    let kills = std::env::var("KILLS").map_or(KILLS, |kills| kills.parse().expect("a number"));
    let others = OTHERS.max(kills / 50);
    // From here on the tables have every change.
    warehouse.catch_up();
    let (writes, mut written) = watch::channel(0);
    let kill = async {
        let mut rng = StdRng::seed_from_u64(4);
        for round in 0..kills {
            let mut process = warehouse.follow();
            let enough = *written.borrow() + rng.random_range(10..250);
            written.wait_for(|written| *written >= enough).await.expect("listings are written");
            if round % others == 2 {
                let node = rng.random_range(0..3);
                cluster.kill_node(node).expect("is killed");
                cluster.restart_node(node).await.expect("starts again");
            }
            if round % others == 4 {
                cluster.router.kill().expect("is killed");
                cluster.router.start_again().expect("starts again");
            }
            process.kill().expect("is killed");
            process.wait().expect("has ended");
        }
        drop(written);
    };
    let (moments, ()) = tokio::join!(write(&client, writes), kill);
    warehouse.catch_up();

    let numbers = "SELECT shard, count(*), count(DISTINCT seq), max(seq) \
                   FROM listing_changes WHERE reason = 'feed' GROUP BY shard";
    let shards = warehouse.query(numbers);
    assert!(shards.as_array().is_some_and(|shards| !shards.is_empty()));
    for shard in shards.as_array().into_iter().flatten() {
        assert!(shard[1] == shard[2], "twice: {shards}");
        assert!(shard[1] == shard[3], "missing: {shards}");
    }
    assert!(moments.len() > 5, "{} moments", moments.len());
    // Sample the points in time, always including the last.
    for (at, listings) in moments.iter().rev().step_by(moments.len() / MOMENTS + 1) {
        let found = warehouse.query(&format!(
            "SELECT id, list_price FROM listing_history WHERE valid_from <= epoch_ms({at}) \
             AND valid_to > epoch_ms({at}) ORDER BY id"
        ));
        let there = listings.iter().filter_map(|(id, price)| Some(json!([id, (*price)?])));
        assert_eq!(found, there.collect::<Value>(), "at {at}");
    }
    let equal = json!({
        "listings": moments.last().map(|(_, all)| all.values().flatten().count()),
        "missing": 0,
        "outdated": 0,
        "gone": 0,
    });
    assert_eq!(warehouse.verify(), equal);
    warehouse.run("compact");
    let counts = warehouse.count_rows();
    warehouse.leave_only_checkpoints();
    assert_eq!(warehouse.count_rows(), counts);
    assert_eq!(warehouse.verify(), equal);
    let gaps: Value = warehouse.run("status")["shards"].clone();
    assert!(
        gaps.as_array().into_iter().flatten().all(|shard| shard["gaps"] == json!([])),
        "{gaps}"
    );
}
