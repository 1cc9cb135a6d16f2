//! Tests point-in-time restores into clusters of different sizes, from a backup taken during
//! writes, process kills and a shard split.

mod disaster;
mod forgotten;
mod pruned;

use std::process::Command;

use crate::backup::{Backup, Listings, empty_cluster, listings, report, time};
use crate::store;
use crate::store::{client, cluster, id, program, put, quiet_moment, succeeded};
use futures_util::future::join_all;
use platbook_client::Client;
use platbook_listing::{HiddenReason, Visibility};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

const LISTINGS: usize = 60;

/// Changes some listings; every ninth is deleted.
async fn change(client: &Client, listings: &mut Listings, round: usize) {
    for number in (0..LISTINGS).filter(|number| number % 4 != round % 4) {
        let id = id(number);
        if (number + round).is_multiple_of(9) {
            client.delete(id.as_str()).await.expect("is deleted");
            listings.remove(&id);
        } else {
            let price = 1_000 * (round + 1) + number;
            // Move the listing to another ZIP.
            let listing = json!({
                "PostalCode": store::ZIPS[(number + round) % 3],
                "ListPrice": price,
                "PublicRemarks": "\"}\n{\"lines\":0} \u{2028} <b>",
            });
            client.put(id.as_str(), listing.to_string()).await.expect("is written");
            listings.insert(id, price as u64);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn point_in_time_restore_works_for_any_cluster_size() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let (client, files) = (client(&cluster), dir.path().join("backup"));
    let backup = Backup::of(&cluster, &files, &[]);
    let (mut there, mut moments) = (Listings::new(), Vec::new());
    change(&client, &mut there, 0).await;
    let mut process = backup.follow();
    backup.reaches(quiet_moment().await).await;
    for round in 1..8 {
        change(&client, &mut there, round).await;
        match round {
            2 | 4 | 6 => moments.push((quiet_moment().await, there.clone())),
            3 => {
                process.kill().expect("it runs");
                process.wait().expect("it has ended");
                process = backup.follow();
            }
            5 => {
                let router = format!("http://{}", cluster.router_address);
                let mut split = Command::new(program("platbook"));
                let split = split.args(["cluster", "split", "1", "--router", &router]);
                succeeded(&split.output().expect("it runs"));
            }
            _ => {}
        }
    }
    backup.reaches(quiet_moment().await).await;
    process.kill().expect("it runs");
    process.wait().expect("it has ended");

    for nodes in [1, 5] {
        for (number, (moment, expected)) in moments.iter().enumerate() {
            let place = dir.path().join(format!("{nodes}-{number}"));
            let restored = empty_cluster(&place, nodes, &[]).await;
            let loaded = report(&backup.restore(&restored, &["--at", &time(*moment)]));
            assert_eq!(loaded["listings"], expected.len(), "{loaded}");
            assert_eq!(listings(&store::client(&restored)).await, *expected, "{nodes} nodes");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_to_an_earlier_time_keeps_later_opt_outs() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = empty_cluster(&dir.path().join("store"), 1, &[]).await;
    let (client, backup) =
        (client(&cluster), Backup::of(&cluster, &dir.path().join("backup"), &[]));
    let put = async |id: &str, price: u64, flag: &str| {
        let listing = json!({"PostalCode": "98103", "ListPrice": price, flag: false});
        client.put(id, listing.to_string()).await.expect("is written");
    };
    let (listing, address) = ("InternetEntireListingDisplayYN", "InternetAddressDisplayYN");
    for id in ["out", "address", "back", "deleted"] {
        put(id, 1, "PoolPrivateYN").await;
    }
    backup.catch_up();
    let moment = quiet_moment().await;
    for (id, flag) in
        [("out", "IDXOptInYN"), ("address", address), ("back", listing), ("deleted", listing)]
    {
        put(id, 2, flag).await;
    }
    backup.catch_up();
    put("back", 3, "PoolPrivateYN").await;
    client.delete("deleted").await.expect("is deleted");
    backup.catch_up();

    let exchange = dir.path().join("exchange");
    let in_parts = ["--part", "0/1", "--exchange", exchange.to_str().expect("UTF-8")];
    for flags in [&[][..], &in_parts] {
        let restored = empty_cluster(&dir.path().join(flags.len().to_string()), 1, &[]).await;
        report(&backup.restore(&restored, &[&["--at", &time(moment)], flags].concat()));
        let hidden = Visibility::Hidden(HiddenReason::OptOut);
        for (id, expected) in [
            ("out", hidden),
            ("address", Visibility::AddressWithheld),
            ("back", Visibility::Public),
            ("deleted", hidden),
        ] {
            let found = store::client(&restored).get(id).await.expect("is read").expect(id);
            let found = platbook_listing::read(found.body());
            assert_eq!((found.visibility(), found.list_price()), (expected, Some(1)), "{id}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_impossible_restore_fails_with_the_reason() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let (client, files) = (client(&cluster), dir.path().join("backup"));
    let backup = Backup::of(&cluster, &files, &[]);
    for round in 0..4 {
        put(&client, round, round).await;
        backup.catch_up();
    }
    let refused = |target, flags: &[&str], reason: &str| {
        let output = backup.restore(target, flags);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(reason), "{flags:?}: {error}");
    };
    refused(&cluster, &[], "the cluster has listings already");
    refused(&cluster, &["--at", "2020-01-01T00:00:00Z"], "does not cover this time");

    let (output, rows) = backup.verify();
    succeeded(&output);
    assert!(rows[0]["files"].as_u64() >= Some(4) && rows[0]["lines"] == 4, "{rows:?}");
    let series = files.join("00000001");
    let mut names: Vec<_> = std::fs::read_dir(&series).expect("is there").collect();
    names.sort_by_key(|file| file.as_ref().expect("is there").file_name());
    // Pick a middle file: the snapshot may span the first two, and a missing last file is
    // undetectable.
    let damaged = names[names.len() - 2].as_ref().expect("is there").path();
    let number = damaged.file_name().and_then(|name| name.to_str()?.split('-').next());
    let number = number.expect("the name starts with a number");
    let intact = std::fs::read(&damaged).expect("is there");
    let mut bytes = intact.clone();
    let half = bytes.len() / 2;
    bytes[half] ^= 1;
    std::fs::write(&damaged, bytes).expect("is writable");
    let empty = empty_cluster(&dir.path().join("restored"), 1, &[]).await;
    refused(&empty, &[], &format!("{number}-"));
    assert!(!backup.verify().0.status.success());
    std::fs::remove_file(&damaged).expect("is there");
    refused(&empty, &["--resume"], &format!("file {number} of series 00000001 is missing"));
    assert!(!backup.verify().0.status.success());
    std::fs::write(&damaged, intact).expect("is writable");
    let loaded = report(&backup.restore(&empty, &["--resume"]));
    assert_eq!(loaded, json!({"listings": 4, "deletes": 0, "refused": 0}));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_series_whose_changes_outgrow_its_snapshot_gets_a_successor() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = empty_cluster(&dir.path().join("store"), 1, &[]).await;
    let client = client(&cluster);
    let backup = Backup::of(&cluster, &dir.path().join("backup"), &[]);
    for (prices, series) in [(1..2, 1), (2..12, 1), (12..22, 2)] {
        for price in prices {
            join_all((0..LISTINGS).map(|number| put(&client, number, price))).await;
        }
        backup.catch_up();
        assert_eq!(backup.verify().1.len(), series);
    }
    std::fs::remove_dir_all(backup.place.join("00000001")).expect("it exists");
    let restored = empty_cluster(&dir.path().join("restored"), 1, &[]).await;
    succeeded(&backup.restore(&restored, &[]));
    assert_eq!(listings(&store::client(&restored)).await, listings(&client).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_series_that_disappears_under_the_running_process_is_replaced() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    let backup = Backup::of(&cluster, &dir.path().join("backup"), &[]);
    put(&client, 0, 1).await;
    let mut process = backup.follow();
    backup.reaches(0).await;
    std::fs::rename(backup.place.join("00000001"), dir.path().join("lost")).expect("it exists");
    put(&client, 1, 1).await;
    backup.reaches(0).await;
    process.kill().expect("it is running");
    process.wait().expect("it exits");
    let restored = empty_cluster(&dir.path().join("restored"), 1, &[]).await;
    assert_eq!(report(&backup.restore(&restored, &[]))["listings"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn times_within_a_retention_gap_are_rejected() {
    let dir = tempfile::tempdir().expect("a directory");
    // Use a short log retention.
    let flags = ["--log-segment-bytes", "8388608", "--log-bytes-max", "8388608"];
    let flags = [&flags[..], &["--memory-max", "134217728"]].concat();
    let mut cluster = empty_cluster(&dir.path().join("store"), 1, &flags).await;
    let (client, files) = (client(&cluster), dir.path().join("backup"));
    for number in 0..4 {
        put(&client, number, 1).await;
    }
    let backup = Backup::of(&cluster, &files, &[]);
    backup.catch_up();
    put(&client, 0, 2).await;
    let forgotten = quiet_moment().await;
    put(&client, 0, 3).await;
    client.delete(id(1)).await.expect("is deleted");
    let mut rng = StdRng::seed_from_u64(5);
    for _ in 0..300 {
        let noise: String =
            (0..80_000).map(|_| char::from(rng.random_range(b'0'..=b'Z'))).collect();
        let listing = json!({"PostalCode": "98103", "ListPrice": 4, "PublicRemarks": noise});
        client.put("ballast", listing.to_string()).await.expect("is written");
    }
    // Shutdown flushes the state to disk, which allows the log to be trimmed.
    cluster.roll_node(0).await.expect("the node restarts");
    backup.catch_up();
    put(&client, 2, 5).await;
    backup.catch_up();

    let refused = backup.restore(&cluster, &["--resume", "--at", &time(forgotten)]);
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(error.contains("no longer had the changes"), "{error}");
    let restored = empty_cluster(&dir.path().join("restored"), 1, &[]).await;
    let loaded = report(&backup.restore(&restored, &[]));
    assert_eq!(loaded, json!({"listings": 4, "deletes": 1, "refused": 0}));
    let expected = [(0, 3), (2, 5), (3, 1)].map(|(number, price)| (id(number), price));
    let expected: Listings = expected.into_iter().chain([("ballast".to_string(), 4)]).collect();
    assert_eq!(listings(&store::client(&restored)).await, expected);
}
