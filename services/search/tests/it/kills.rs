//! Kills the service during writes and checks that the index converges to the store.

use std::process::Command;
use std::time::Duration;

use crate::service::{Service, client};
use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::operator::now_ms;
use platbook_client::Client;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use tokio::sync::watch;

/// The default for the `KILLS` environment variable.
const KILLS: usize = 6;
/// A node and the external engine are each killed once per this many rounds.
const OTHERS: usize = 5;
const LISTINGS: usize = 300;
const ZIPS: [&str; 3] = ["98103", "98004", "98178"];
/// The time within which almost every change must become searchable.
const FOUND_WITHIN: Duration = Duration::from_secs(2);

/// Kills and restarts the external engine when running under `make engines`.
fn restart_engine() {
    let Some(again) = std::env::var_os("SEARCH_ENGINE_AGAIN") else { return };
    let status = tokio::task::block_in_place(|| Command::new(again).status());
    assert!(status.expect("the command runs").success());
}

/// Writes random changes until the receiver of `writes` is dropped.
async fn write(client: &Client, writes: watch::Sender<usize>) {
    let mut random = StdRng::seed_from_u64(5);
    let mut count = 0;
    while writes.send(count).is_ok() {
        count += 1;
        let id = format!("L{}", random.random_range(0..LISTINGS));
        if random.random_ratio(1, 6) {
            client.delete(id).await.expect("the delete succeeds");
            continue;
        }
        // Some updates move the listing to another ZIP code.
        let zip = ZIPS[random.random_range(0..ZIPS.len())];
        let listing = json!({"PostalCode": zip, "ListPrice": count, "PublicRemarks": "sunny"});
        client.put(id, listing.to_string()).await.expect("the write succeeds");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "`make test-long` kills the service in a seed of `make truth`; run `make kills`"]
async fn the_index_converges_after_kills() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = store(dir.path(), 3).await.expect("an installation starts");
    let client = client(&cluster);
    let kills = std::env::var("KILLS").map_or(KILLS, |kills| kills.parse().expect("a number"));
    let mut service = Service::start(&cluster, dir.path(), &[]);
    let (writes, mut written) = watch::channel(0);
    let kill = async {
        let mut random = StdRng::seed_from_u64(6);
        for round in 0..kills {
            let enough = *written.borrow() + random.random_range(10..400);
            written.wait_for(|written| *written >= enough).await.expect("listings are written");
            if round % OTHERS == 2 {
                let node = random.random_range(0..3);
                cluster.kill_node(node).expect("the process is killed");
                cluster.restart_node(node).await.expect("the process restarts");
            }
            if round % OTHERS == 4 {
                restart_engine();
            }
            service.process.kill().expect("the process is killed");
            service.process.start_again().expect("the process restarts");
        }
        drop(written);
    };
    tokio::join!(write(&client, writes), kill);
    service.ready().await;
    service.catch_up(now_ms()).await;
    let (is_equal, report) = service.verify(&["--within", "0"]);
    assert!(is_equal, "{report}");
    assert!(report["listings"].as_u64().is_some_and(|count| count > 100), "{report}");

    // A search with `min_at` sees the preceding write.
    let mut late = 0;
    for round in 0..20 {
        let word = format!("lantern{round}");
        let listing = json!({"PostalCode": "98103", "PublicRemarks": word});
        let at = now_ms();
        client.put("fresh", listing.to_string()).await.expect("the write succeeds");
        let query = format!("/v1/search?q={word}&min_at={}", now_ms());
        let response = service.get(&query).await;
        let is_found = response["hits"][0]["id"] == "fresh";
        assert!(
            is_found || response["at"].as_u64().is_some_and(|response| response < at),
            "{response}"
        );
        late += u32::from(!is_found || now_ms() - at > FOUND_WITHIN.as_millis() as u64);
    }
    assert!(late <= 1, "{late} of 20 listings were found late");
}
