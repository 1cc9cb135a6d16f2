//! Compares the copies with the public files that they replace.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use futures_util::TryStreamExt;
use object_store::ObjectStoreExt;
use object_store::local::LocalFileSystem;
use platbook_chaos_tests::beside::package_file;
use platbook_delta::action::Action;
use platbook_delta::scope::Scope;
use platbook_protocol::TimeMs;
use platbook_server::Clock;

use super::update::{LIMITS, Limits, Update};
use super::*;
use crate::column::{BatchBuilder, Value};
use crate::compact::removed;
use crate::derive::{Mode, derive_slots};
use crate::file::encode_batch;
use crate::fixtures::{cell, table};
use crate::month::Month;
use crate::{changes, scan};

/// Returns the cells of a file's rows, and the source of each if it is a copy.
async fn read(table: &Table, file: &Add, columns: &[Column]) -> Vec<(Vec<String>, i64)> {
    let batches = scan::rows(table, file, columns, None, scan::ROWS).await.unwrap();
    let mut rows = Vec::new();
    for batch in batches.try_collect::<Vec<_>>().await.unwrap() {
        let (sources, others) = batch.columns().split_last().unwrap();
        for (row, source) in sources.as_primitive::<Int64Type>().iter().enumerate() {
            rows.push((others.iter().map(|it| cell(it, row)).collect(), source.unwrap_or(0)));
        }
    }
    rows
}

/// Checks that each copy has the rows of its source. Returns the number of copied files.
pub(crate) async fn assert_exact(sibling: &Table) -> usize {
    let copies = sibling.sibling(TABLE, Scope::all()).await.unwrap();
    let mut count = 0;
    for name in COPIED {
        let public = sibling.sibling(name, Scope::all()).await.unwrap();
        let found = Copies::find(&copies, name, public.snapshot().files.values(), None);
        let columns = columns(name);
        let place = |name| columns.iter().position(|column| column.name == name);
        let starts = place("valid_from").zip(place("version_from"));
        let mut expected = Vec::new();
        for (month, file) in public.files() {
            if found.sources.contains(&source_id(file)) {
                for (mut cells, _) in read(&public, file, &columns).await {
                    *cells.last_mut().unwrap() = month.unwrap().to_string();
                    let is_copied = starts.is_none_or(|(a, b)| cells[a] == cells[b]);
                    expected.extend(is_copied.then(|| (cells, source_id(file))));
                }
            }
        }
        let mut copied = Vec::new();
        for file in &found.files {
            let rows = read(&copies, file, &columns).await;
            assert!(rows.is_sorted_by_key(|(cells, _)| cells[0].clone()), "{name} is not sorted");
            copied.extend(rows.into_iter().filter(|(_, id)| found.sources.contains(id)));
        }
        expected.sort();
        copied.sort();
        assert_eq!(copied, expected, "{name}");
        count += found.sources.len();
    }
    count
}

/// Returns the month with this number, counted from January 2020.
fn month(number: usize) -> Month {
    (0..number).fold("2020-01".parse().unwrap(), |month: Month, _| month.next())
}

/// Public tables whose `listing_events` a test writes directly.
struct Fixture {
    changes: Table,
    events: Table,
}

impl Fixture {
    /// Creates a file with `rows` rows in each of the first `months`.
    async fn new(months: usize, rows: usize) -> Fixture {
        let changes = table().await;
        derive_slots(&changes, ranges::ALL, Mode::Incremental).await.unwrap();
        let events = changes.sibling(market::EVENTS_TABLE, Scope::all()).await.unwrap();
        let mut fixture = Fixture { changes, events };
        for number in 0..months {
            fixture.replace(number, "L", rows).await;
        }
        fixture
    }

    /// Replaces the file of a month. Its first listing has the ID `{prefix}0`.
    async fn replace(&mut self, number: usize, prefix: &str, rows: usize) {
        let columns =
            market::event_columns().filter(|it| ["zip", "id", "price"].contains(&it.name));
        let mut batch = BatchBuilder::new(columns, rows);
        for row in 0..rows {
            let zip = (10_000 + row / 3).to_string();
            let price = Value::Long(rand::random());
            batch.extend([Value::Text(&zip), Value::Text(&format!("{prefix}{row}")), price]);
        }
        let file = encode_batch(&batch.finish().unwrap()).unwrap();
        let old = self.events.files().filter(|(own, _)| *own == Some(month(number)));
        let mut actions: Vec<Action> = old.map(|(_, file)| removed(file, 0, true)).collect();
        actions.push(Action::Add(self.events.write(month(number), file).await.unwrap()));
        self.events.commit("WRITE", &actions, |_| true).await.unwrap();
    }

    async fn copies(&self) -> Table {
        self.changes.sibling(TABLE, Scope::all()).await.unwrap()
    }

    /// Updates the copies in a month. Returns the bytes of the new files.
    async fn update(&self, present: usize, limits: Limits) -> i64 {
        let before = self.copies().await;
        let update =
            Update { range: ranges::ALL, present: month(present), is_purge: false, limits };
        update.run(std::slice::from_ref(&self.events)).await.unwrap();
        let after = self.copies().await;
        let files = after.snapshot().files.values();
        files.filter(|it| !before.snapshot().files.contains_key(&it.path)).map(|it| it.size).sum()
    }

    async fn files_with(&self, id: &str) -> usize {
        let copies = self.copies().await;
        let mut count = 0;
        for (_, file) in copies.files() {
            let zips = crate::lookup::zips_in_file(&copies, file, id).await.unwrap();
            count += usize::from(!zips.is_empty());
        }
        count
    }
}

#[tokio::test]
async fn an_update_writes_in_proportion_to_the_changed_files_until_the_month_ends() {
    let mut fixture = Fixture::new(40, 300).await;
    let all = fixture.update(40, LIMITS).await;
    assert_eq!(assert_exact(&fixture.changes).await, 40);
    // The present and the previous month are left to the next month.
    fixture.replace(39, "L", 300).await;
    fixture.replace(40, "L", 300).await;
    assert_eq!(fixture.update(40, LIMITS).await, 0);
    fixture.replace(7, "L", 300).await;
    let one = fixture.update(40, LIMITS).await;
    assert!(0 < one && one < all / 10, "{one} of {all} bytes");
    assert_eq!(assert_exact(&fixture.changes).await, 39);
    assert_eq!(fixture.copies().await.files().count(), 2);

    fixture.update(41, LIMITS).await;
    assert_eq!(assert_exact(&fixture.changes).await, 41);
    assert_eq!(fixture.copies().await.files().count(), 1);
}

#[tokio::test]
async fn a_large_input_is_merged_in_steps_and_a_zip_is_in_few_of_its_files() {
    let fixture = Fixture::new(6, 3_000).await;
    fixture.update(6, Limits { buffer_rows: 4_000, file_bytes: 1 }).await;
    assert_eq!(assert_exact(&fixture.changes).await, 6);
    let copies = fixture.copies().await;
    let public = fixture.events.snapshot().files.values();
    let found = Copies::find(&copies, market::EVENTS_TABLE, public, Some(&["10001".to_string()]));
    assert!(found.files.len() == 1 && copies.files().count() > 1, "{found:?}");
    let stored = copies.storage().list(Some(&format!("{TABLE}/month=1970-01").into()));
    assert_eq!(stored.try_collect::<Vec<_>>().await.unwrap().len(), copies.files().count());
}

#[tokio::test]
async fn concurrent_updates_copy_a_file_once_and_a_lost_copy_is_rebuilt() {
    let mut fixture = Fixture::new(4, 10).await;
    tokio::join!(fixture.update(4, LIMITS), fixture.update(4, LIMITS));
    assert_eq!(assert_exact(&fixture.changes).await, 4);
    let copies = fixture.copies().await;
    for (_, file) in copies.files() {
        copies.storage().delete(&copies.path_of(file)).await.unwrap();
    }
    fixture.replace(0, "L", 10).await;
    fixture.update(4, LIMITS).await;
    assert_eq!(assert_exact(&fixture.changes).await, 4);
}

#[tokio::test]
async fn a_lost_public_file_does_not_keep_the_others_from_being_copied() {
    let fixture = Fixture::new(4, 10).await;
    let (_, lost) = fixture.events.files().next().unwrap();
    fixture.events.storage().delete(&fixture.events.path_of(lost)).await.unwrap();
    fixture.update(4, LIMITS).await;
    assert_eq!(assert_exact(&fixture.changes).await, 3);
    assert_eq!(fixture.update(4, LIMITS).await, 0);
}

#[tokio::test]
async fn an_erasure_finds_the_rows_of_a_replaced_file() {
    let mut fixture = Fixture::new(20, 300).await;
    fixture.replace(3, "secret", 1).await;
    fixture.update(20, LIMITS).await;
    fixture.replace(3, "L", 1).await;
    fixture.update(20, LIMITS).await;
    assert_eq!(fixture.files_with("secret0").await, 1);
    erase(&fixture.changes, "secret0", &[]).await.unwrap();
    assert_eq!(fixture.files_with("secret0").await, 0);
    assert_eq!(assert_exact(&fixture.changes).await, 20);
}

#[tokio::test]
async fn the_stored_copies_of_level_1_are_read() {
    let dir = tempfile::tempdir().unwrap();
    let archive = &package_file("tests/stored/by-zip-1.tar.gz");
    let tar = std::process::Command::new("tar").args(["-xzf", archive]).current_dir(&dir).status();
    assert!(tar.unwrap().success());
    let storage = Arc::new(LocalFileSystem::new_with_prefix(dir.path().join("warehouse")).unwrap());
    let changes = Table::open(storage, changes::TABLE, Clock::system()).await.unwrap();
    let mut past = 0;
    let copies = changes.sibling(TABLE, Scope::all()).await.unwrap();
    let written_in = Month::of(TimeMs(copies.head().unwrap().timestamp as u64));
    for name in COPIED {
        let public = changes.sibling(name, Scope::all()).await.unwrap();
        past += public.files().filter(|(month, _)| *month < Some(written_in)).count();
    }
    assert!(past > 0);
    assert_eq!(assert_exact(&changes).await, past);
}
