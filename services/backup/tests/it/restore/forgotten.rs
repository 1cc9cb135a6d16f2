//! A forgotten listing returns neither to a restored cluster nor to the warehouse.

use std::process::Command;

use platbook_conformance::replace_dir;
use serde_json::json;

use crate::backup::{Backup, Listings, empty_cluster, listings, report, time};
use crate::store::{Warehouse, client, id, program, put, quiet_moment};

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_to_an_earlier_time_omits_forgotten_listings() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let cluster = empty_cluster(&dir.join("store"), 1, &[]).await;
    let store = client(&cluster);
    let backup = Backup::of(&cluster, &dir.join("backup"), &[]);
    let warehouse = Warehouse::of(&cluster, dir);
    for number in 0..3 {
        put(&store, number, 1).await;
    }
    backup.catch_up();
    warehouse.catch_up();
    let before = time(quiet_moment().await);
    store.delete(id(0)).await.unwrap();
    store.delete(id(1)).await.unwrap();
    backup.catch_up();
    warehouse.catch_up();
    let copy = Backup::of(&cluster, &dir.join("copy"), &[]);
    replace_dir(&backup.place, &copy.place).unwrap();

    let forgotten = warehouse.act(&["forget", &id(0), "--backup", backup.place.to_str().unwrap()]);
    assert!(forgotten["not_reached"].to_string().contains("Kafka"), "{forgotten}");
    let forget = |place: &str| {
        let mut command = Command::new(program("platbook-backup"));
        command.args(["forget", &id(1), "--from"]).arg(dir.join(place)).output().unwrap().status
    };
    assert!(!forget("warehouse").success() && forget("backup").success());

    // Two parts, of which the second finds the records in the backup too.
    let restored = empty_cluster(&dir.join("restored"), 1, &[]).await;
    let exchange = format!("--exchange={}", dir.join("exchange").display());
    let part = |part| backup.restore(&restored, &["--at", &before, part, &exchange]);
    let reports = std::thread::scope(|scope| {
        let first = scope.spawn(|| part("--part=0/2"));
        [report(&part("--part=1/2")), report(&first.join().unwrap())]
    });
    assert_eq!(reports.iter().filter_map(|one| one["forgotten"].as_u64()).sum::<u64>(), 2);
    assert_eq!(listings(&client(&restored)).await, Listings::from([(id(2), 1)]));

    // The copy has no records. The warehouse knows the restored body by its digest.
    let revived = empty_cluster(&dir.join("revived"), 1, &[]).await;
    assert_eq!(report(&copy.restore(&revived, &["--at", &before]))["listings"], 3);
    let warehouse = Warehouse::of(&revived, dir);
    warehouse.catch_up();
    let prices = format!("SELECT list_price FROM listing_changes WHERE id = '{}'", id(0));
    assert_eq!(warehouse.query(&prices), json!([]));
    put(&client(&revived), 0, 2).await;
    warehouse.catch_up();
    assert_eq!(warehouse.query(&prices), json!([[2]]), "a new listing may reuse the ID");
}
