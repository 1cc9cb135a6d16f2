//! A backup that ran while most clocks were ahead is complete and restorable after the correction.

use platbook_chaos_tests::operator::now_ms;
use platbook_chaos_tests::run::Clocks;
use platbook_chaos_tests::wait::TIMEOUT;
use platbook_chaos_tests::{Cluster, Layout, http, wait};

use crate::backup::{Backup, empty_cluster, listings, report, time};
use crate::store::{client, id, program, put, quiet_moment, succeeded};

const HOUR_SECONDS: i64 = 3_600;

/// Sets the clocks of two nodes ahead, and waits until the router follows them.
async fn set_clocks(cluster: &Cluster, clocks: &Clocks, seconds: i64) {
    (0..2).for_each(|at| clocks.set(at, seconds).expect("the clock is set"));
    wait::until("the cluster time changes", TIMEOUT, async || {
        let now = client(cluster).admin().cluster_status().await.ok().and_then(|status| status.now);
        let expected = now_ms().saturating_add_signed(seconds * 1_000);
        now.filter(|now| now.0.abs_diff(expected) < 5_000).ok_or("it has not")
    })
    .await
    .expect("the router follows the nodes");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_heals_after_most_clocks_were_ahead() {
    let dir = tempfile::tempdir().expect("a directory");
    let clocks = Clocks::find(dir.path(), 2).expect("the clock files are written");
    let clocks = clocks.expect("libfaketime, which `make setup` installs");
    let layout = Layout {
        node_env: (0..2).map(|at| clocks.env(at)).collect(),
        ..Layout::new(program("platbook"), dir.path(), 3, 2)
    };
    let cluster = Cluster::start_with(&layout, &[]).await.expect("the cluster starts");
    let client = client(&cluster);
    let backup = Backup::of(&cluster, &dir.path().join("backup"), &[]);
    put(&client, 0, 1).await;
    backup.catch_up();

    set_clocks(&cluster, &clocks, HOUR_SECONDS).await;
    // Without a send time, the listing takes the cluster time.
    let future = r#"{"ListingKey":"future","PostalCode":"98103","ListPrice":1}"#.to_string();
    http::post(&cluster.router_address, "/v1/listings", &[], future).await.expect("a response");
    backup.catch_up();
    let (output, rows) = backup.verify();
    assert!(!output.status.success() && rows[0]["faults"].to_string().contains("in the future"));
    let restored = empty_cluster(&dir.path().join("early"), 1, &[]).await;
    assert_eq!(report(&backup.restore(&restored, &[]))["listings"], 2, "no time is refused");
    drop(restored);

    set_clocks(&cluster, &clocks, 0).await;
    put(&client, 1, 1).await;
    backup.catch_up();
    let (moment, expected) = (quiet_moment().await, listings(&client).await);
    client.delete(id(1).as_str()).await.expect("is deleted");
    backup.catch_up();
    succeeded(&backup.verify().0);
    // A new snapshot must not wait for the future revision either.
    let fresh = Backup::of(&cluster, &dir.path().join("fresh"), &[]);
    let snapshot = listings(&client).await;
    fresh.catch_up();
    let until = fresh.verify().1[0]["until"].as_str().expect("a time").to_string();
    for (name, from, at, expected) in
        [("moment", &backup, time(moment), expected), ("snapshot", &fresh, until, snapshot)]
    {
        let restored = empty_cluster(&dir.path().join(name), 1, &[]).await;
        succeeded(&from.restore(&restored, &["--at", &at]));
        assert!(expected.contains_key("future"));
        assert_eq!(listings(&crate::store::client(&restored)).await, expected, "{name}");
    }
}
