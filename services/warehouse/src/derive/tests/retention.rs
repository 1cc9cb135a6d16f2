//! Each table keeps its replaced files for its own time.

use std::fs::File;
use std::time::{Duration, UNIX_EPOCH};

use tokio::sync::Barrier;

use super::meter::Meter;
use super::*;
use crate::housekeeping::{TABLES, vacuum};
use crate::retention::RetentionArgs;

impl Warehouse {
    /// Returns the number of data files that a table has in the storage but does not list.
    async fn unlisted(&self, name: &'static str) -> usize {
        let table = self.open(name).await;
        let live: BTreeSet<Path> = table.files().map(|(_, file)| table.path_of(file)).collect();
        let all: Vec<_> = table.storage().list(Some(&name.into())).try_collect().await.unwrap();
        let data = all.iter().filter(|file| file.location.as_ref().contains("/month="));
        data.filter(|file| !live.contains(&file.location)).count()
    }
}

/// What happens in the idle warehouse before each vacuum.
#[derive(Clone, Copy)]
enum Activity {
    /// A member follows the store.
    Follow,
    /// `compact` runs a round, and there is no store.
    Round,
}

/// Returns the hour of the last of the given vacuums after which each table still has unlisted
/// files: the state, the history, `listing_changes`, and `zip_days`, which has an uncommitted file.
async fn kept_until(
    derived_retention_hours: Option<u64>,
    activity: Activity,
    vacuums: [u64; 5],
) -> [u64; 4] {
    let dir = tempfile::tempdir().unwrap();
    let storage = Arc::new(LocalFileSystem::new_with_prefix(dir.path()).unwrap());
    let mut warehouse = Warehouse::on(storage.clone(), "2024-01-10 12:00").await;
    RetentionArgs { derived_retention_hours }.save(&mut warehouse.changes).await.unwrap();
    for price in [1_000, 900] {
        warehouse.put(0..1, price).await;
        warehouse.derive().await;
    }
    let mut changes = warehouse.open(changes::TABLE).await;
    merge_all(&mut changes, &Plan::whole(Selection::Small)).await.unwrap();
    let uncommitted = ranges::new_path("zip_days/month=2024-01", ranges::ALL, false);
    storage.put(&uncommitted.into(), "".into()).await.unwrap();
    let start = warehouse.now.0;
    for file in storage.list(None).try_collect::<Vec<_>>().await.unwrap() {
        let file = File::open(storage.path_to_filesystem(&file.location).unwrap()).unwrap();
        file.set_modified(UNIX_EPOCH + Duration::from_millis(start)).unwrap();
    }
    let mut kept = [0; 4];
    for hour in vacuums {
        warehouse.now.0 = start + hour * HOUR_MS;
        // The tables are idle, so only this commit shows that the storage's time has passed too.
        match activity {
            Activity::Follow => _ = warehouse.catch_up(&mut store::Store::default()).await,
            Activity::Round => _ = warehouse.derive().await,
        }
        vacuum(&warehouse.open(changes::TABLE).await, &TABLES, &[ranges::ALL]).await.unwrap();
        let names = [STATE_TABLE, history::TABLE, changes::TABLE, market::TABLE];
        for (name, kept) in names.into_iter().zip(&mut kept) {
            if warehouse.unlisted(name).await > 0 {
                *kept = hour;
            }
        }
    }
    warehouse.put(0..1, 800).await;
    assert_eq!(warehouse.derive().await.rows, 1, "a live file is gone");
    kept
}

#[tokio::test]
async fn the_state_keeps_replaced_files_for_two_hours_and_the_public_tables_for_a_week() {
    assert_eq!(kept_until(None, Activity::Follow, [2, 3, 25, 168, 169]).await, [2, 168, 168, 168]);
}

#[tokio::test]
async fn the_setting_shortens_only_the_retention_of_replaced_derived_files() {
    let kept = kept_until(Some(24), Activity::Follow, [2, 24, 25, 168, 169]).await;
    assert_eq!(kept, [2, 24, 168, 168]);
}

#[tokio::test]
async fn the_files_of_idle_tables_expire_without_a_store() {
    // The rounds go on replacing files of the other two tables.
    let [_, history, changes, _] =
        kept_until(Some(24), Activity::Round, [2, 24, 25, 168, 169]).await;
    assert_eq!([history, changes], [24, 168]);
}

#[tokio::test]
async fn a_round_that_outlasts_the_files_of_its_state_does_not_rebuild() {
    let meter = Arc::new(Meter::default());
    let mut warehouse = Warehouse::on(meter.clone(), "2024-01-10 12:00").await;
    warehouse.put(0..1, 1_000).await;
    warehouse.derive().await;
    warehouse.put(0..1, 900).await;
    let barrier = Arc::new(Barrier::new(2));
    *meter.hold.lock().unwrap() = Some(barrier.clone());
    let overtake = async {
        barrier.wait().await;
        warehouse.derive().await;
        let state = warehouse.open(STATE_TABLE).await;
        for path in state.snapshot().removed.keys() {
            meter.delete(&state.resolve(path)).await.unwrap();
        }
        barrier.wait().await;
    };
    let (slow, ()) = tokio::join!(warehouse.derive(), overtake);
    assert_eq!(slow.rows, 0, "a rebuild applies both rows");
}
