//! A forgotten listing returns neither to a restored cluster nor to the warehouse.

use std::path::Path;
use std::process::Command;

use platbook_client::admin::QuarantinePut;
use platbook_client::{Client, TimeMs};
use platbook_conformance::replace_dir;
use serde_json::json;

use crate::backup::{Backup, Listings, empty_cluster, listings, report, time};
use crate::store::{Warehouse, client, id, program, put, quiet_moment};

/// Returns whether a file below `dir` has `text`, compressed or not.
fn has(dir: &Path, text: &str) -> bool {
    std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).any(|path| {
        let Ok(bytes) = std::fs::read(&path) else { return has(&path, text) };
        let bytes = zstd::decode_all(&bytes[..]).unwrap_or(bytes);
        String::from_utf8_lossy(&bytes).contains(text)
    })
}

/// Gives listing 0 a secret, and quarantines a message about it and one about listing 2.
async fn plant_secrets(store: &Client) {
    let home = json!({"PostalCode": "98103", "PrivateRemarks": "SECRET"});
    store.put(id(0), home.to_string()).await.unwrap();
    let message = |number| QuarantinePut {
        message_id: format!("m{number}"),
        code: "bad_json".into(),
        detail: String::new(),
        body: format!(r#"{{"ListingKey":"{}","Remarks":"MESSAGE{number}"#, id(number)).into(),
        attributes: Vec::new(),
        sent: TimeMs(1),
    };
    store.admin().quarantine_put(&[message(0), message(2)]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_to_an_earlier_time_omits_forgotten_listings() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let cluster = empty_cluster(&dir.join("store"), 1, &[]).await;
    let store = client(&cluster);
    let current = dir.join("backup/generation-2");
    let backup = Backup::of(&cluster, &current.join("listings"), &[]);
    let warehouse = Warehouse { dir: current.join("history"), ..Warehouse::of(&cluster, dir) };
    for number in 0..3 {
        put(&store, number, 1).await;
    }
    plant_secrets(&store).await;
    backup.catch_up();
    warehouse.catch_up();
    let before = time(quiet_moment().await);
    store.delete(id(0)).await.unwrap();
    store.delete(id(1)).await.unwrap();
    backup.catch_up();
    warehouse.catch_up();
    let copy = Backup::of(&cluster, &dir.join("copy"), &[]);
    replace_dir(&backup.place, &copy.place).unwrap();
    let old = dir.join("backup/generation-1");
    replace_dir(&current, &old).unwrap();
    std::fs::write(old.join("listings/killed#00000000000000000001"), "SECRET").unwrap();

    let mut live = Command::new(program("platbook-warehouse"));
    live.args(["forget", &id(2), "--router", &warehouse.router, "--warehouse"]).arg(&warehouse.dir);
    assert!(String::from_utf8_lossy(&live.output().unwrap().stderr).contains("still has"));
    let forgotten = warehouse.act(&["forget", &id(0), "--router", &warehouse.router]);
    assert_eq!(forgotten["quarantined"], 1, "{forgotten}");
    for (text, is_kept) in [("SECRET", false), ("MESSAGE0", false), ("MESSAGE2", true)] {
        assert!(has(&copy.place, text));
        assert_eq!(has(&dir.join("backup"), text), is_kept, "{text}");
    }
    // No service would delete the replaced files of the old tables, so all files are searched.
    let files = format!("read_parquet('{}/history/listing_*/month=*/*.parquet'", old.display());
    let ids = format!("SELECT DISTINCT id FROM {files}, union_by_name = true) ORDER BY id");
    assert_eq!(warehouse.query(&ids), json!([[id(1)], [id(2)]]));
    assert!(forgotten["not_reached"].to_string().contains("Kafka"), "{forgotten}");
    let forget = |place: &str| {
        let mut command = Command::new(program("platbook-backup"));
        command.args(["forget", &id(1), "--from"]).arg(dir.join(place)).output().unwrap().status
    };
    assert!(!forget("store").success() && forget("backup").success());
    assert!(backup.verify().0.status.success());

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
    let warehouse = Warehouse { dir: warehouse.dir, ..Warehouse::of(&revived, dir) };
    warehouse.catch_up();
    let prices = format!("SELECT list_price FROM listing_changes WHERE id = '{}'", id(0));
    assert_eq!(warehouse.query(&prices), json!([]));
    put(&client(&revived), 0, 2).await;
    warehouse.catch_up();
    assert_eq!(warehouse.query(&prices), json!([[2]]), "a new listing may reuse the ID");
}
