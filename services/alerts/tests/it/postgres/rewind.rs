//! The store's disks return to an earlier state while the position is divided among replicas.

use platbook_chaos_tests::beside::store;
use platbook_chaos_tests::rewind::Machines;
use platbook_chaos_tests::rewind::processes::Processes;

use crate::service::postgres::Postgres;
use crate::service::{Alerts, client, home};

#[tokio::test(flavor = "multi_thread")]
async fn divided_positions_detect_a_rewind_that_nobody_has_declared() {
    let dir = tempfile::tempdir().unwrap();
    let disks = dir.path().join("store");
    let mut cluster = store(dir.path(), 1).await.unwrap();
    let postgres = Postgres::start().await;
    let store = client(&cluster);
    store.put("home", home("98103", 9_000, "")).await.unwrap();
    let mut machines = Processes { cluster: &mut cluster, dir: &disks };
    machines.stop(0).await.unwrap();
    machines.snapshot(0).await.unwrap();
    cluster.restart_node(0).await.unwrap();

    let mut replicas = Vec::new();
    for name in ["a", "b"] {
        replicas
            .push(Alerts::on(&cluster, &dir.path().join(name), Some(&postgres.url()), &[]).await);
    }
    replicas[0].subscribe("ada", "98103").await;
    postgres.reaches("SELECT count(DISTINCT owner) FROM positions", 2).await;
    store.put("home", home("98103", 2_000, "")).await.unwrap();
    replicas[0].expect_events("ada", "home:price").await;
    replicas.iter_mut().for_each(|replica| replica.process.kill().unwrap());
    assert_eq!(postgres.number("SELECT count(*) FROM positions WHERE marked <> token").await, 4);

    // A router that kept running would declare the rewind.
    let mut machines = Processes { cluster: &mut cluster, dir: &disks };
    machines.kill(0).await.unwrap();
    machines.restore(0).await.unwrap();
    machines.restart_routers().await.unwrap();
    cluster.restart_node(0).await.unwrap();
    // The new history passes the stored position, which therefore looks valid by its number.
    for price in 1..10 {
        store.put("other", home("98103", price, "").replace("Main", "Side")).await.unwrap();
    }
    let alerts = &mut replicas[0];
    alerts.process.start_again().unwrap();
    alerts.ready().await;
    alerts.wait_for_metric("gaps_total", |gaps| gaps >= 1.0).await;
    // The profile with the lost price would make this cut look like a rise.
    let refilled = "SELECT count(*) FROM profiles WHERE listing = 'home' AND profile LIKE '%9000%'";
    postgres.reaches(refilled, 1).await;
    store.put("home", home("98103", 8_000, "")).await.unwrap();
    let text = alerts.expect_events("ada", "home:price home:price").await;
    assert!(text.contains("$8,000 (before: $9,000)"), "{text}");
}
