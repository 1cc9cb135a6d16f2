//! The warehouse recovers when its tables and its consumer group no longer match.

use crate::store::{Warehouse, client, cluster, id, put, succeeded};
use platbook_chaos_tests::beside;
use platbook_conformance::replace_dir;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn a_second_snapshot_adds_only_the_differences() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    let warehouse = Warehouse::of(&cluster, dir.path());
    for number in 0..20 {
        put(&client, number, 1_000 + number).await;
    }
    warehouse.catch_up();
    let groups = client.admin().groups().await.expect("an answer");
    let mut names = groups.iter().filter_map(|group| group["name"].as_str());
    let name = names.next_back().expect("the warehouse reads as a group");
    client.group(name).delete().await.expect("is deleted");
    put(&client, 3, 5_000).await;
    client.delete(id(4)).await.expect("is deleted");
    warehouse.catch_up();

    let reasons = "SELECT reason, count(*) FROM listing_changes GROUP BY 1 ORDER BY 1";
    let rows = warehouse.query(reasons);
    assert_eq!(rows, json!([["resync", 1], ["state", 21]]));
    let now = "SELECT count(*), sum(list_price) FROM listing_history WHERE valid_to > now()";
    let prices: usize = (0..20).filter(|n| ![3, 4].contains(n)).map(|n| 1_000 + n).sum();
    assert_eq!(warehouse.query(now), json!([[19, prices + 5_000]]));
    let equal = warehouse.verify();
    assert_eq!(equal, json!({"listings": 19, "missing": 0, "outdated": 0, "gone": 0}));

    // A restarted router no longer accepts the tokens of a deleted group.
    client.group(name).delete().await.expect("is deleted");
    cluster.router.kill().expect("the router is killed");
    cluster.router.start_again().expect("the router restarts");
    client.get(id(0)).await.expect("the router responds");
    warehouse.catch_up();
    assert_eq!(warehouse.run("status")["rows"], 22);
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_tables_receive_the_lost_changes_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    let warehouse = Warehouse::of(&cluster, dir.path());
    let copy = dir.path().join("copy");
    put(&client, 0, 1).await;
    warehouse.catch_up();
    replace_dir(&warehouse.dir, &copy).expect("the tables are copied");
    put(&client, 0, 2).await;
    put(&client, 0, 3).await;
    warehouse.catch_up();

    // The group has nothing left to deliver, so only its offsets reveal the rollback.
    replace_dir(&copy, &warehouse.dir).expect("the tables are restored");
    warehouse.catch_up();
    assert_eq!(warehouse.run("status")["rows"], 3);

    // A running writer must not commit on top of a version that no longer exists.
    let mut writer = warehouse.follow();
    put(&client, 0, 4).await;
    warehouse.verify();
    let changes = warehouse.dir.join("listing_changes");
    std::fs::rename(&changes, dir.path().join("lost")).expect("the table is moved");
    std::fs::rename(copy.join("listing_changes"), changes).expect("the table is restored");
    put(&client, 0, 5).await;
    warehouse.verify();
    writer.kill().expect("the writer is running");
    writer.wait().expect("the writer exits");
    let prices = warehouse.query("SELECT list(list_price ORDER BY revision) FROM listing_changes");
    assert_eq!(prices, json!([[[1, 2, 3, 4, 5]]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn repair_removes_false_deletions_from_all_tables() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = cluster(dir.path()).await;
    let client = client(&cluster);
    let warehouse = Warehouse::of(&cluster, dir.path());
    for number in 0..6 {
        put(&client, number, 1_000).await;
    }
    warehouse.catch_up();
    client.delete(id(0)).await.expect("the listing is deleted");
    warehouse.modify("delete-falsely");
    warehouse.run("compact");
    let repair = |flags: &[&str]| {
        let report = warehouse.act(&[&["repair", "--router", &warehouse.router], flags].concat());
        report["false_deletions"].clone()
    };
    let live = "SELECT (SELECT count(*) FROM listing_history WHERE valid_to > now()), \
                (SELECT coalesce(sum(active), 0) FROM zip_days WHERE day = current_date)";
    assert_eq!(repair(&["--dry-run"]), 5);
    assert_eq!(warehouse.query(live), json!([[0, 0]]));
    assert_eq!(repair(&[]), 5);
    assert_eq!(warehouse.query(live), json!([[5, 5]]));
    assert_eq!(repair(&[]), 0);
    assert_eq!(warehouse.verify()["listings"], 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_without_the_listings_is_followed_only_with_consent() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let lost = beside::store(dirs[0].path(), 1).await.expect("a store starts");
    for number in 0..5 {
        put(&client(&lost), number, 1_000).await;
    }
    Warehouse::of(&lost, dirs[0].path()).catch_up();
    drop(lost);

    let new = beside::store(dirs[1].path(), 1).await.expect("a store starts");
    let warehouse = Warehouse::of(&new, dirs[0].path());
    let version = warehouse.version();
    let run = |id: &str| {
        warehouse.command(&["--until-now", "--accept-cluster", id]).output().expect("it runs")
    };
    let mut log = String::new();
    for expected in ["lacks 5 of their 5", "lacks 4 of their 5"] {
        let refused = run("another");
        log = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(!refused.status.success() && log.contains(expected), "{log}");
        put(&client(&new), 0, 900).await;
    }
    assert_eq!(warehouse.version(), version);
    let (_, suggested) = log.split_once("--accept-cluster ").expect("the flag is named");
    succeeded(&run(&suggested[..32]));
    assert_eq!(warehouse.verify(), json!({"listings": 1, "missing": 0, "outdated": 0, "gone": 0}));
}
