//! `--resume` continues only the restore that was interrupted.

use std::process::Output;

use platbook_chaos_tests::http;
use platbook_chaos_tests::run::Clocks;
use platbook_protocol::backup::RestoreState;
use serde_json::json;

use super::Site;
use crate::backup::{Listings, listings, report, time};
use crate::store::quiet_moment;

/// A router rejects a send time this far ahead, unless it has the [`LENIENT`] limits.
const AHEAD_MS: u64 = 1_800_000;
const LENIENT: &str = "sent_ahead_ms_max = 3600000";

async fn put(site: &Site, id: &str, price: u64) {
    let home = json!({"PostalCode": "98103", "ListPrice": price});
    site.client.put(id, home.to_string()).await.expect("is written");
}

async fn backed_up_site() -> Site {
    let mut site = Site::start("clocked").await;
    site.limits = LENIENT;
    site.replace("original", "--shards=2").await;
    put(&site, "plain", 1).await;
    let home = json!({"ListingKey": "ahead", "PostalCode": "98103", "ListPrice": 1});
    let line = json!({"op": "upsert", "sent": quiet_moment().await + AHEAD_MS, "listing": home});
    assert_eq!(site.client.post(line.to_string()).await.expect("is written").applied, 1);
    site.back_up();
    site
}

/// Leaves a restore into a new cluster unfinished, with one of two listings written.
async fn interrupt(site: &mut Site, flags: &[&str]) {
    site.limits = "";
    site.replace("restored", "--shards=1").await;
    // A restore lowers the send times that are in its own future, so its clock is set ahead.
    let clocks = Clocks::find(site.dir.path(), 1).expect("the clock file is written");
    let clocks = clocks.expect("libfaketime, which `make setup` installs");
    clocks.set(0, 3_600).expect("the clock is set");
    let output = site.command("platbook-restore").args(flags).envs(clocks.env(0)).output();
    assert_refused(&output.expect("it runs"), "1 records were refused");
    site.limits = LENIENT;
}

fn resume(site: &Site, flags: &[&str]) -> Output {
    site.run("platbook-restore", &[&["--resume"], flags].concat())
}

#[track_caller]
fn assert_refused(output: &Output, reason: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(reason), "{}: {error}", output.status);
}

fn prices(all: &[(&str, u64)]) -> Listings {
    all.iter().map(|(id, price)| (id.to_string(), *price)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_was_never_restored_is_refused() {
    let mut site = backed_up_site().await;
    site.replace("live", "--shards=1").await;
    put(&site, "other", 2).await;
    assert_refused(&resume(&site, &[]), "no restore is in progress");
    assert_eq!(listings(&site.client).await, prices(&[("other", 2)]));
}

#[tokio::test(flavor = "multi_thread")]
async fn another_backup_or_time_is_refused_during_and_after_the_restore() {
    let mut site = backed_up_site().await;
    let earlier = time(quiet_moment().await);
    put(&site, "plain", 2).await;
    let at = time(quiet_moment().await);
    site.back_up();
    let other = site.dir.path().join("other").display().to_string();
    site.replace("unrelated", "--shards=1").await;
    put(&site, "unrelated", 3).await;
    assert!(site.run("platbook-backup", &["--until-now", "--to", &other]).status.success());
    let others_are_refused = |site: &Site| {
        assert_refused(&resume(site, &["--at", &earlier]), &format!("with --at {at}"));
        assert_refused(&resume(site, &[]), &format!("with --at {at}"));
        assert_refused(&resume(site, &["--at", &at, "--from", &other]), "another backup");
    };

    interrupt(&mut site, &["--at", &at]).await;
    site.replace("restored", "--shards=1").await;
    others_are_refused(&site);
    assert_refused(&site.run("platbook-restore", &["--at", &at]), "with --resume");
    // The location is not part of a backup's identity.
    let moved = site.dir.path().join("moved");
    std::fs::rename(&site.backup, &moved).expect("it exists");
    site.backup = moved;
    assert_eq!(report(&resume(&site, &["--at", &at]))["listings"], 2);
    others_are_refused(&site);
    assert_eq!(listings(&site.client).await, prices(&[("plain", 2), ("ahead", 1)]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_has_grown_is_restored_as_it_was() {
    let mut site = backed_up_site().await;
    interrupt(&mut site, &[]).await;
    site.replace("original", "--shards=2").await;
    put(&site, "plain", 2).await;
    put(&site, "late", 2).await;
    site.back_up();
    site.replace("restored", "--shards=1").await;
    assert_eq!(report(&resume(&site, &[]))["listings"], 2);
    assert_eq!(listings(&site.client).await, prices(&[("plain", 1), ("ahead", 1)]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_restore_is_reported_and_not_repeated() {
    let mut site = Site::start("clocked").await;
    put(&site, "first", 1).await;
    put(&site, "last", 1).await;
    site.back_up();
    site.replace("restored", "--shards=1").await;
    site.restore();
    for id in ["first", "last"] {
        site.client.delete(id).await.expect("is deleted");
        let before = site.client.admin().restore_status().await.expect("a status").token;
        let expected = json!({"listings": 0, "deletes": 0, "refused": 0, "already_complete": true});
        assert_eq!(report(&resume(&site, &[])), expected);
        assert_eq!(site.client.admin().restore_status().await.expect("a status").token, before);
    }
    assert_eq!(listings(&site.client).await, prices(&[]));
}

/// Posts a batch with one listing, or finishes the restore, and returns the status code.
async fn post(site: &Site, action: &str, source: Option<&str>) -> u16 {
    let home = json!({"PostalCode": "98103", "ListPrice": 1});
    let listing = json!({"id": "plain", "replay": {}, "sent": 1, "listing": home});
    let batch = json!({"listings": [listing], "quarantine": []}).to_string();
    let headers = Vec::from_iter(source.map(|source| ("platbook-restore-source", source)));
    let path = format!("/v1/restore/{action}");
    http::post(&site.address, &path, &headers, batch).await.expect("a response").status
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_of_an_earlier_release_is_continued_only_while_it_is_unfinished() {
    let mut site = backed_up_site().await;
    for is_finished in [false, true] {
        site.replace(&format!("restored-{is_finished}"), "--shards=1").await;
        site.client.admin().begin_restore().await.expect("it begins");
        assert_eq!(post(&site, "batch", None).await, 200);
        if is_finished {
            site.client.admin().finish_restore().await.expect("it finishes");
            assert_refused(&resume(&site, &[]), "has finished");
        } else {
            let output = resume(&site, &[]);
            assert!(String::from_utf8_lossy(&output.stderr).contains("has no record"));
            assert_eq!(report(&output)["listings"], 2);
        }
        assert_eq!(listings(&site.client).await.len(), if is_finished { 1 } else { 2 });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_router_rejects_the_requests_of_a_concurrent_or_late_restore() {
    let site = Site::start("clocked").await;
    assert_eq!(post(&site, "batch", Some("a")).await, 412);
    site.client.admin().begin_restore().await.expect("it begins");
    assert_eq!(post(&site, "batch", Some(&"a".repeat(6_000))).await, 400);
    assert_eq!(post(&site, "batch", Some("a")).await, 200);
    assert_eq!(post(&site, "batch", Some("b")).await, 412);
    assert_eq!(post(&site, "finish", Some("b")).await, 412);
    let status = site.client.admin().restore_status().await.expect("a status");
    assert_eq!((status.state, status.token), (RestoreState::Restoring, None));
    for _ in 0..2 {
        assert_eq!(post(&site, "finish", Some("a")).await, 200);
    }
    assert_eq!(post(&site, "batch", Some("a")).await, 412);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_several_simultaneous_sources_may_write() {
    let site = Site::start("clocked").await;
    site.client.admin().begin_restore().await.expect("it begins");
    let batches = ["a", "b", "c", "d"].map(|source| post(&site, "batch", Some(source)));
    let mut statuses = futures_util::future::join_all(batches).await;
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 412, 412, 412]);
}
