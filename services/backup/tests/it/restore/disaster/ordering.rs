//! A restored cluster decides later messages as the original does.

use platbook_chaos_tests::beside::package_path;
use platbook_chaos_tests::http;
use platbook_client::TimeMs;
use platbook_client::admin::QuarantinePut;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::Site;
use crate::backup::{Listings, listings, report, time};
use crate::store::{ZIPS, quiet_moment};

/// Returns a shuffled feed with duplicates, ties, moves and clocks that disagree.
pub(super) fn feed(rng: &mut StdRng, now: u64, is_sequenced: bool) -> Vec<Value> {
    let mut feed = Vec::new();
    for _ in 0..120 {
        let id = format!("home-{}", rng.random_range(0..25));
        let mut past = || now - rng.random_range(1..9) * 240_000;
        let mut message = json!({"op": "delete", "id": id, "sent": past()});
        let modified = time(past());
        if rng.random_bool(0.7) {
            let price = rng.random_range(1..6);
            let mut home =
                json!({"ListingKey": id, "PostalCode": ZIPS[price % 3], "ListPrice": price});
            if price > 2 {
                home["ModificationTimestamp"] = modified.into();
            }
            message = json!({"op": "upsert", "sent": message["sent"], "listing": home});
        }
        if is_sequenced {
            message["sequence"] = rng.random_range(1..12).into();
        }
        feed.extend(vec![message; rng.random_range(1..3)]);
    }
    feed.shuffle(rng);
    feed
}

/// Delivers the messages one at a time and returns their outcomes.
pub(super) async fn deliver(site: &Site, messages: &[Value]) -> Vec<String> {
    let mut outcomes = Vec::new();
    for message in messages {
        let response = http::post(&site.address, "/v1/listings", &[], message.to_string()).await;
        let outcome = response.expect("a response").text();
        assert!(outcome.contains(r#""rejected":[]"#), "{message}: {outcome}");
        outcomes.push(outcome);
    }
    outcomes
}

pub(super) async fn quarantine(site: &Site, id: &str) {
    let message = QuarantinePut {
        message_id: id.into(),
        code: "bad_json".into(),
        detail: "not UTF-8".into(),
        body: vec![0xff, 0, b'\n'].into(),
        attributes: vec![("source".into(), "mls".into())],
        sent: TimeMs(7),
    };
    site.client.admin().quarantine_put(&[message]).await.expect("it is stored");
}

pub(super) async fn contents(site: &Site) -> (Listings, Vec<Value>) {
    let page = site.client.admin().quarantine_list(10, None).await.expect("a page");
    (listings(&site.client).await, page.items)
}

async fn cut_and_restore(seed: u64, ordering: &'static str) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut site = Site::start(ordering).await;
    let feed = feed(&mut rng, quiet_moment().await, ordering == "sequenced");
    let (before, after) = feed.split_at(rng.random_range(60..feed.len() - 40));
    deliver(&site, &before[..30]).await;
    quarantine(&site, "kept").await;
    quarantine(&site, "dropped").await;
    site.back_up();
    deliver(&site, &before[30..]).await;
    quarantine(&site, "home-1").await;
    site.client.admin().quarantine_drop("dropped").await.expect("it is dropped");
    let cut = time(quiet_moment().await);
    let expected = (deliver(&site, after).await, contents(&site).await);
    site.back_up();

    site.replace("restored", "--shards=3").await;
    assert_eq!(report(&site.run("platbook-restore", &["--at", &cut]))["quarantined"], 2);
    assert_eq!((deliver(&site, after).await, contents(&site).await), expected, "seed {seed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clocked_feed_continues_exactly_after_a_restore() {
    cut_and_restore(1, "clocked").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sequenced_feed_continues_exactly_after_a_restore() {
    cut_and_restore(2, "sequenced").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_recreation_settings_neither_revive_nor_delete_a_listing() {
    let mut site = Site::start("clocked").await;
    let now = quiet_moment().await;
    let relist = |id: &str| {
        let home = json!({"ListingKey": id, "PostalCode": "98103", "ListPrice": 1});
        let upsert = json!({"op": "upsert", "sent": now, "modified": 1, "listing": home});
        [json!({"op": "delete", "id": id, "sent": now - 1}), upsert]
    };
    deliver(&site, &relist("deleted")).await;
    site.replace("original", "--recreate=queue_time").await;
    deliver(&site, &relist("live")).await;
    site.back_up();
    for rule in ["queue_time", "both_clocks"] {
        site.replace(rule, &format!("--recreate={rule}")).await;
        site.restore();
        assert_eq!(listings(&site.client).await, [("live".into(), 1)].into(), "{rule}");
    }
}

/// The samples are created by `tests/stored/make.sh`.
#[tokio::test(flavor = "multi_thread")]
async fn the_stored_sample_of_each_format_level_restores() {
    let stored = package_path("tests/stored");
    let mut site = Site::start("clocked").await;
    site.backup = stored.join("format-2");
    let error = String::from_utf8(site.run("platbook-restore", &["--resume"]).stderr);
    assert!(error.expect("UTF-8").contains("--ordering sequenced"));

    site.backup = stored.join("format-1");
    let output = site.run("platbook-restore", &["--resume"]);
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(log.contains("has no ordering state"));
    assert_eq!(report(&output)["listings"], 1);
    assert_eq!(listings(&site.client).await, [("A".into(), 5)].into());
    let dir = tempfile::tempdir().expect("a directory");
    let copy = dir.path().join("copy.ndjson");
    let mut current = site.run("platbook", &["export"]).stdout;
    current.extend(br#"{"ListingKey":"N","PostalCode":"98103","ListPrice":6}"#);
    std::fs::write(&copy, current).expect("a file");
    let reconcile = platbook_chaos_tests::beside::suggested(&log, "reconcile");
    let reconcile = reconcile.replace("FILE", &copy.display().to_string());
    report(&site.run("platbook", &reconcile.split(' ').collect::<Vec<_>>()));
    assert_eq!(listings(&site.client).await, [("A".into(), 5), ("N".into(), 6)].into());

    site.ordering = "sequenced";
    site.backup = stored.join("format-2");
    site.replace("sequenced", "--shards=1").await;
    assert_eq!(
        site.restore(),
        json!({"listings": 1, "deletes": 2, "quarantined": 1, "refused": 0})
    );
    let upsert = |(id, sequence)| {
        let home = json!({"ListingKey": id, "PostalCode": "98103", "ListPrice": sequence});
        json!({"op": "upsert", "sequence": sequence, "listing": home})
    };
    deliver(&site, &[("A", 4), ("B", 6), ("C", 8)].map(upsert)).await;
    assert_eq!(listings(&site.client).await, [("A".into(), 5), ("C".into(), 8)].into());
}
