//! The index agrees with a scan, and ranges are derived independently.

use std::collections::BTreeMap;

use super::*;
use crate::lookup::{Freshness, Locator};
use crate::stored::{self, StoredRow};

type Latest = BTreeMap<String, Option<(u64, bool, i64)>>;

fn keep(latest: &mut Latest, row: StoredRow<'_>) {
    let known = latest.entry(format!("{}/{}", row.zip, row.id)).or_default();
    let version = (row.revision, row.is_live, if row.is_live { row.digest } else { 0 });
    *known = (*known).max(row.is_from_store().then_some(version));
}

/// Compares the latest rows with a scan of all changes, and returns the number of files they took.
pub(super) async fn assert_latest_rows(warehouse: &Warehouse) -> usize {
    let changes = warehouse.open(changes::TABLE).await;
    let [mut scanned, mut indexed] = [Latest::new(), Latest::new()];
    stored::visit(&changes, |row| keep(&mut scanned, row)).await.unwrap();
    let sources = latest::sources(&changes, &[ranges::ALL]).await.unwrap();
    for source in sources.values() {
        source.visit(|row| keep(&mut indexed, row)).await.unwrap();
    }
    assert_eq!(indexed, scanned);
    sources.len()
}

#[tokio::test]
async fn the_index_marks_price_changes_and_follows_a_move() {
    let mut warehouse = Warehouse::new("2024-01-30 12:00").await;
    let start = warehouse.now.0;
    for price in [1_000, 1_000, 900, 900] {
        warehouse.put(0..1, price).await;
    }
    let moved = row("a", start + 5, Reason::Feed, None);
    warehouse.append(&[Row { zip: "98000", op: Op::MovedTo("98001"), ..moved }]).await;
    warehouse.put(1..2, 900).await;
    warehouse.derive().await;
    assert_eq!(assert_latest_rows(&warehouse).await, 1);
    let state = warehouse.open(STATE_TABLE).await;
    let found = Locator::default().versions(&state, "98001", "a").await.unwrap().unwrap();
    assert_eq!(Vec::from_iter(found.zips), ["98000", "98001"]);
    assert_eq!(Vec::from_iter(found.marks.iter().map(|(_, at)| at.0 - start)), [1, 3, 5]);

    warehouse.put(1..2, 800).await;
    assert_eq!(assert_latest_rows(&warehouse).await, 2);
    warehouse.forget("a").await;
    assert_eq!(assert_latest_rows(&warehouse).await, 0);
}

#[tokio::test]
async fn ranges_continue_a_divided_state_without_conflicts() {
    let mut warehouse = Warehouse::new("2024-01-30 12:00").await;
    warehouse.put(0..ZIPS, 1_000).await;
    warehouse.derive().await;
    let halves = SlotRange::partition(2);
    Layout::refine(&mut warehouse.changes, &halves).await.unwrap();
    warehouse.put(0..ZIPS, 900).await;
    let january = Month::of(warehouse.now);
    warehouse.now = parse_time("2024-02-01 00:01").unwrap();
    let changes = warehouse.open(changes::TABLE).await;
    let mut rows = 0;
    for (half, is_last) in halves.iter().zip([false, true]) {
        rows += derive_slots(&changes, *half, Mode::Incremental).await.unwrap().rows;
        let history = warehouse.open(history::TABLE).await;
        assert_eq!(last_whole_month(&changes, &history, warehouse.now), is_last.then_some(january));
        let state = warehouse.open(STATE_TABLE).await;
        assert_eq!(Freshness::of(&changes, Some(&state)).is_current, is_last);
        assert_eq!(rows == ZIPS, is_last);
    }
    warehouse.assert_equals_rebuild("divided").await;
    let rebuild = |at: usize| derive_slots(&changes, halves[at], Mode::Rebuild);
    let (first, second) = tokio::try_join!(rebuild(0), rebuild(1)).unwrap();
    assert_eq!(first.rows + second.rows, 2 * ZIPS);
    warehouse.assert_equals_rebuild("parts").await;
}

#[tokio::test]
async fn the_departures_of_many_parts_are_merged_into_one_file() {
    let mut warehouse = Warehouse::new("2024-01-30 12:00").await;
    warehouse.limits = Limits { part_rows: SMALL.part_rows, merged_rows: 32, ..LIMITS };
    let zips: Vec<String> = (0..ZIPS).map(zip).collect();
    let moved = Row { op: Op::MovedTo("99999"), ..row("a", warehouse.now.0, Reason::Feed, None) };
    warehouse.append(&Vec::from_iter(zips.iter().map(|zip| Row { zip, ..moved }))).await;
    warehouse.derive().await;
    let state = warehouse.open(STATE_TABLE).await;
    let files = state.files().filter(|(_, file)| Role::of(file) == Some(Role::Departures));
    assert_eq!(files.count(), 1);
}
