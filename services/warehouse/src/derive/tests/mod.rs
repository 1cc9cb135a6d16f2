//! Compares incrementally derived tables with tables that are built from all changes at once.

mod archive;
mod benchmark;
mod index;
mod late;
mod meter;
mod misdated;
mod published;
mod restore;
mod retention;
mod returns;
mod settled;
mod store;

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt};
use object_store::ObjectStoreExt;
use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;
use object_store::path::Path;
use platbook_chaos_tests::beside::package_file;
use platbook_delta::action::Action;
use platbook_listing::Date;
use platbook_parser::parse_time;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::*;
use crate::calendar::ZoneArgs;
use crate::changes::{Op, Reason, Row, encode};
use crate::column::Column;
use crate::compact::{Plan, Selection, merge_all};
use crate::corrections::CORRECTIONS_TABLE;
use crate::fixtures::{cell, row};
use crate::fold::last_whole_month;
use crate::listing::Interpreter;
use crate::rewrite::remove_rows;
use crate::{history, market, scan};

const HOUR_MS: u64 = 60 * 60 * 1_000;
const ROUNDS: usize = 24;
const LISTINGS: usize = 40;
const ZIPS: usize = 8;
/// Small enough that a few listings need several parts, slices, passes and merges.
const SMALL: Limits = Limits {
    part_rows: 64,
    slice_rows: 200,
    buffer_rows: 60,
    spill_rows: 50,
    file_rows_min: 2,
    merged_rows: 32,
    settled_rows_min: 2,
    settled_group_rows: 2,
};
/// The logs to which a round commits, in order.
const LOGS: [&str; 6] = [
    STATE_TABLE,
    history::TABLE,
    market::EVENTS_TABLE,
    market::ALL_MARKETS_TABLE,
    market::TABLE,
    CORRECTIONS_TABLE,
];

struct Warehouse {
    changes: Table,
    now: TimeMs,
    limits: Limits,
}

impl Warehouse {
    async fn new(now: &str) -> Warehouse {
        Warehouse::on(Arc::new(InMemory::new()), now).await
    }

    async fn on(storage: Arc<dyn ObjectStore>, now: &str) -> Warehouse {
        let clock = Clock::system();
        let changes =
            Table::open_or_create(storage, changes::TABLE, clock, changes::columns(), Files::all());
        Warehouse { changes: changes.await.unwrap(), now: parse_time(now).unwrap(), limits: SMALL }
    }

    fn clock(&self) -> Clock {
        let now = self.now;
        Clock::from_fn(move || now)
    }

    async fn open(&self, name: &'static str) -> Table {
        Table::open(self.changes.storage().clone(), name, self.clock()).await.unwrap()
    }

    async fn append(&mut self, rows: &[Row<'_>]) {
        let present = Month::of(self.now);
        let mut actions = Vec::new();
        for month in rows.iter().map(|row| row.month(present)).collect::<BTreeSet<_>>() {
            let rows = rows.iter().filter(|row| row.month(present) == month).copied().collect();
            let file = encode(rows, &Interpreter::of(&self.changes).unwrap()).unwrap();
            actions.push(Action::Add(self.changes.write(month, file).await.unwrap()));
        }
        self.changes.commit("WRITE", &actions, |_| true).await.unwrap();
    }

    /// Writes an active listing to each of the ZIPs.
    async fn put(&mut self, zips: std::ops::Range<usize>, price: u32) {
        self.now.0 += 1;
        let body = json!({"StandardStatus": "Active", "ListPrice": price}).to_string();
        let zips: Vec<String> = zips.map(zip).collect();
        let base =
            Row { op: Op::Upsert(body.as_bytes()), ..row("a", self.now.0, Reason::Feed, None) };
        self.append(&zips.iter().map(|zip| Row { zip, ..base }).collect::<Vec<_>>()).await;
    }

    async fn derive(&self) -> Derived {
        derive_within(&self.open(changes::TABLE).await, ranges::ALL, Mode::Incremental, self.limits)
            .await
            .unwrap()
    }

    /// Runs a round as if the process died after committing to only `commits` of the [`LOGS`].
    async fn derive_until_killed(&self, commits: usize) {
        let mut before = Vec::new();
        for name in LOGS {
            before.push(self.open(name).await.snapshot().version);
        }
        self.derive().await;
        for (name, before) in LOGS.into_iter().zip(before).skip(commits) {
            for version in before + 1..=self.open(name).await.snapshot().version {
                let path = Path::from(format!("{name}/_delta_log/{version:020}.json"));
                self.changes.storage().delete(&path).await.unwrap();
            }
        }
    }

    async fn forget(&mut self, id: &str) {
        let files = self.changes.files().map(|(month, file)| (month, file.clone()));
        for (month, file) in files.collect::<Vec<_>>() {
            remove_rows(&mut self.changes, month, &file, |row| row.id == id).await.unwrap();
        }
    }

    async fn copy_to(&self, directory: &str) {
        let copy = LocalFileSystem::new_with_prefix(directory).unwrap();
        let storage = self.changes.storage();
        for file in storage.list(None).try_collect::<Vec<_>>().await.unwrap() {
            let bytes = storage.get(&file.location).await.unwrap().bytes().await.unwrap();
            copy.put(&file.location, bytes.into()).await.unwrap();
        }
    }

    async fn assert_equals_rebuild(&self, context: &str) {
        crate::by_zip::tests::assert_exact(&self.changes).await;
        let storage = self.changes.storage();
        let copy: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let list = |name| storage.list(Some(&Path::from(name)));
        let files = list(changes::TABLE).chain(list(crate::late::TABLE));
        for file in files.try_collect::<Vec<_>>().await.unwrap() {
            let bytes = storage.get(&file.location).await.unwrap().bytes().await.unwrap();
            copy.put(&file.location, bytes.into()).await.unwrap();
        }
        // The reference is never divided.
        let changes = Table::open(copy.clone(), changes::TABLE, self.clock()).await.unwrap();
        derive_range(&changes, ranges::ALL, Mode::Rebuild).await.unwrap();
        for (name, columns) in derived_tables() {
            let rebuilt = Table::open(copy.clone(), name, self.clock()).await.unwrap();
            let expected = lines(&rebuilt, &columns).await;
            let found = lines(&self.open(name).await, &columns).await;
            assert!(!expected.is_empty(), "{context}: {name} is empty");
            let difference =
                found.iter().zip(&expected).find(|(found, expected)| found != expected);
            assert_eq!(difference, None, "{context}: {name}");
            assert_eq!(found.len(), expected.len(), "{context}: {name}");
        }
    }
}

fn derived_tables() -> [(&'static str, Vec<Column>); 4] {
    [
        (history::TABLE, history::columns().collect()),
        (market::EVENTS_TABLE, market::event_columns().collect()),
        (market::ALL_MARKETS_TABLE, market::all_markets_columns().collect()),
        (market::TABLE, market::columns().collect()),
    ]
}

/// Returns all rows as sorted lines, and checks that each file is sorted by ZIP.
async fn lines(table: &Table, columns: &[Column]) -> Vec<String> {
    let mut lines = Vec::new();
    for (month, file) in table.files() {
        let batches = scan::rows(table, file, columns, None, scan::ROWS).await.unwrap();
        let mut zips = Vec::new();
        for batch in batches.try_collect::<Vec<_>>().await.unwrap() {
            for row in 0..batch.num_rows() {
                let cells: Vec<String> =
                    batch.columns().iter().map(|column| cell(column, row)).collect();
                lines.push(format!("{},{}", cells.join(","), month.unwrap()));
                zips.push(cells[0].clone());
            }
        }
        assert!(zips.is_sorted(), "{} is not sorted", file.path);
    }
    lines.sort();
    lines
}

fn zip(number: usize) -> String {
    (98_000 + number).to_string()
}

/// A random change stream.
struct Feed {
    rng: StdRng,
    /// The ZIP of each listing.
    zips: Vec<usize>,
    /// Changes whose delivery is delayed.
    delayed: Vec<Written>,
}

/// A row that owns its text.
struct Written {
    zip: String,
    id: String,
    at: TimeMs,
    reason: Reason,
    body: Option<String>,
    moved_to: Option<String>,
}

impl Written {
    fn row(&self) -> Row<'_> {
        let op = match (&self.body, &self.moved_to) {
            (Some(body), _) => Op::Upsert(body.as_bytes()),
            (None, Some(zip)) => Op::MovedTo(zip),
            (None, None) => Op::Delete,
        };
        Row { zip: &self.zip, op, ..row(&self.id, self.at.0, self.reason, Some(1)) }
    }
}

impl Feed {
    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.rng.random_range(0..values.len())]
    }

    fn body(&mut self, at: TimeMs) -> String {
        let mut date = || {
            let days_ago = self.pick(&[None, None, Some(0), Some(2), Some(40), Some(45), Some(-3)]);
            days_ago.map(|days| Date(Date::of(at).0 - days).to_string())
        };
        let dates = [date(), date(), date(), date()];
        let statuses = ["Active", "Active", "Active", "Pending", "Closed", "Closed", "Expired"];
        let body = json!({
            "StandardStatus": self.pick(&statuses),
            "ListPrice": self.pick(&[400_000, 400_000, 450_000, 500_000]),
            "ClosePrice": self.pick(&[None, Some(390_000), Some(420_000)]),
            "LivingArea": self.pick(&[1_000, 1_000, 1_500]),
            "PropertyType": self.pick(&["Residential", "Residential", "Land", "Residential Lease"]),
            "LeaseAmountFrequency": self.pick(&["Monthly", "Monthly", "Annually"]),
            "InternetEntireListingDisplayYN": !self.rng.random_ratio(1, 12),
            "OnMarketDate": dates[0],
            "CloseDate": dates[1],
            "ModificationTimestamp": dates[2],
            "PriceChangeTimestamp": dates[3],
        });
        body.to_string()
    }

    /// Changes a listing at the given time.
    fn change(&mut self, number: usize, at: TimeMs, reason: Reason) -> Vec<Written> {
        let written = |place: usize, body: Option<String>, moved_to: Option<String>| Written {
            zip: zip(place),
            id: format!("L{number}"),
            at,
            reason,
            body,
            moved_to,
        };
        let from = self.zips[number];
        match self.rng.random_range(0..8) {
            0 => vec![written(from, None, None)],
            // A listing that has moved is always replayed, so the others must test the rebuilds.
            1 if number.is_multiple_of(3) => {
                // A listing alternates between two ZIPs, so it also returns.
                let to = from ^ 1;
                self.zips[number] = to;
                vec![written(from, None, Some(zip(to))), written(to, Some(self.body(at)), None)]
            }
            _ => vec![written(from, Some(self.body(at)), None)],
        }
    }

    /// Returns the rows that are delivered between two times.
    fn advance(&mut self, from: TimeMs, to: TimeMs) -> Vec<Written> {
        let mut rows = std::mem::take(&mut self.delayed);
        let count = self.pick(&[0, 1, 20, 40]);
        let mut times: Vec<u64> = (0..count).map(|_| self.rng.random_range(from.0..to.0)).collect();
        times.sort_unstable();
        times.dedup();
        for at in times {
            let number = self.rng.random_range(0..LISTINGS);
            let change = self.change(number, TimeMs(at), Reason::Feed);
            // The shard of some ZIPs lags by one round, also across days and months.
            if self.zips[number] < 2 { &mut self.delayed } else { &mut rows }.extend(change);
        }
        let oddity = match self.rng.random_range(0..12) {
            0 => Some((from.0 - 50 * 24 * HOUR_MS, Reason::Import)),
            1 => Some((from.0 - 3 * HOUR_MS, Reason::Feed)),
            2 => Some((from.0 - 10 * 24 * HOUR_MS, Reason::State)),
            3 => Some((to.0 + 30 * HOUR_MS, Reason::Feed)),
            _ => None,
        };
        if let Some((at, reason)) = oddity {
            let number = self.rng.random_range(0..LISTINGS);
            rows.extend(self.change(number, TimeMs(at), reason));
        }
        rows
    }
}

/// Returns how many of the rounds that had new rows read no other rows, and how many read more.
async fn simulate(seed: u64) -> [usize; 2] {
    let zips = (0..LISTINGS).map(|number| number % ZIPS).collect();
    let mut feed = Feed { rng: StdRng::seed_from_u64(seed), zips, delayed: Vec::new() };
    let mut warehouse = Warehouse::new("2024-01-28 12:00").await;
    if seed % 2 == 1 {
        let zone =
            ZoneArgs { time_zone: feed.pick(&["America/Chicago", "Asia/Tokyo"]).parse().ok() };
        zone.save(&mut warehouse.changes).await.unwrap();
    }
    warehouse.put(0..ZIPS, 1_000).await;
    warehouse.derive().await;
    let mut rounds = [0, 0];
    for round in 1..=ROUNDS {
        let from = warehouse.now;
        warehouse.now.0 += feed.pick(&[1, 1, 5, 13, 30, 30, 100, 400]) * HOUR_MS;
        let rows = feed.advance(from, warehouse.now);
        warehouse.append(&rows.iter().map(Written::row).collect::<Vec<_>>()).await;
        if round % 10 == 0 {
            let shards = SlotRange::partition(1 << (round / 10));
            Layout::refine(&mut warehouse.changes, &shards[..=round / 10]).await.unwrap();
        }
        index::assert_latest_rows(&warehouse).await;
        let mut is_plain = false;
        match feed.rng.random_range(0..12) {
            0..3 => warehouse.derive_until_killed(feed.rng.random_range(0..LOGS.len())).await,
            3 => drop(tokio::join!(warehouse.derive(), warehouse.derive())),
            4 => drop(
                merge_all(&mut warehouse.changes, &Plan::whole(Selection::Small)).await.unwrap(),
            ),
            5 => warehouse.forget(&format!("L{}", feed.rng.random_range(0..LISTINGS))).await,
            _ => is_plain = !rows.is_empty(),
        }
        let derived = warehouse.derive().await;
        rounds[usize::from(derived.rows != rows.len())] += usize::from(is_plain);
        if round % 4 == 0 {
            warehouse.assert_equals_rebuild(&format!("seed {seed}, round {round}")).await;
        }
    }
    rounds
}

/// The environment variable `SEEDS` sets the number of seeds.
#[tokio::test]
async fn incremental_rounds_equal_a_rebuild() {
    let seeds = std::env::var("SEEDS").map_or(2, |seeds| seeds.parse().unwrap());
    let mut incremental = 0;
    let mut repeated = 0;
    for seed in 0..seeds {
        let rounds = simulate(seed).await;
        incremental += rounds[0];
        repeated += rounds[1];
    }
    assert!(incremental > repeated && repeated > 0, "{incremental} and {repeated} rounds");
}

#[tokio::test]
async fn a_round_reads_only_new_rows_and_rewrites_only_their_part() {
    let mut warehouse = Warehouse::new("2024-01-30 12:00").await;
    warehouse.put(0..ZIPS, 1_000).await;
    assert_eq!(warehouse.derive().await.rows, ZIPS);
    let before = warehouse.open(history::TABLE).await;
    warehouse.put(3..4, 900).await;
    merge_all(&mut warehouse.changes, &Plan::whole(Selection::Small)).await.unwrap();
    assert_eq!(warehouse.derive().await.rows, 1);
    let after = warehouse.open(history::TABLE).await;
    assert_eq!([before.files().count(), after.snapshot().removed.len()], [4, 1]);

    // An import precedes the listing's other rows, so its ZIP is derived again.
    let imported =
        Row { zip: "98003", ..row("a", warehouse.now.0 - HOUR_MS, Reason::Import, None) };
    warehouse.append(&[imported]).await;
    assert_eq!(warehouse.derive().await.rows, 1 + 3);
    warehouse.assert_equals_rebuild("import").await;

    // A change of January arrives after February has been derived.
    let january = warehouse.now;
    warehouse.now = parse_time("2024-02-01 00:01").unwrap();
    assert_eq!(warehouse.derive().await, Derived { months: 2, rows: 0 });
    let late = Row { zip: "98005", op: Op::Delete, ..row("a", january.0 + 1, Reason::Feed, None) };
    warehouse.append(&[late]).await;
    let whole = async || {
        let history = warehouse.open(history::TABLE).await;
        last_whole_month(&warehouse.open(changes::TABLE).await, &history, warehouse.now)
    };
    assert_eq!(whole().await, None);
    assert_eq!(warehouse.derive().await, Derived { months: 2, rows: 1 });
    assert_eq!(whole().await, Some(Month::of(january)));
    warehouse.assert_equals_rebuild("late").await;
}

#[tokio::test]
async fn lost_files_and_a_restored_log_cause_a_rebuild() {
    let mut warehouse = Warehouse::new("2024-01-30 12:00").await;
    let storage = warehouse.changes.storage().clone();
    warehouse.put(0..ZIPS, 1_000).await;
    warehouse.derive().await;
    let open = warehouse.open(history::TABLE).await;
    for (_, file) in open.files() {
        storage.delete(&open.path_of(file)).await.unwrap();
    }
    warehouse.put(0..1, 900).await;
    warehouse.derive().await;
    warehouse.assert_equals_rebuild("lost").await;

    // A different commit takes the version of the watermark.
    let version = warehouse.changes.snapshot().version;
    let path = format!("{}/_delta_log/{version:020}.json", changes::TABLE);
    storage.delete(&Path::from(path)).await.unwrap();
    warehouse.changes.refresh().await.unwrap();
    warehouse.put(1..2, 800).await;
    warehouse.derive().await;
    warehouse.assert_equals_rebuild("restored").await;
}

#[tokio::test]
async fn the_stored_state_of_each_earlier_level_is_rebuilt() {
    rebuild_sample("tests/stored/derivation-1.tar.gz").await;
    rebuild_sample("tests/stored/columns-3.tar.gz").await;
    rebuild_sample("tests/stored/derivation-3.tar.gz").await;
}

/// Unpacks a sample, and opens it two days after its last round.
async fn open_sample(path: &str) -> (tempfile::TempDir, Warehouse) {
    let dir = tempfile::tempdir().unwrap();
    let archive = &package_file(path);
    let tar = std::process::Command::new("tar").args(["-xzf", archive]).current_dir(&dir).status();
    assert!(tar.unwrap().success());
    let storage = Arc::new(LocalFileSystem::new_with_prefix(dir.path().join("warehouse")).unwrap());
    let changes = Table::open(storage, changes::TABLE, Clock::system()).await.unwrap();
    let mut warehouse = Warehouse { changes, now: TimeMs(0), limits: SMALL };
    let range = Watermark::ranges(&warehouse.open(STATE_TABLE).await)[0];
    warehouse.now.0 =
        Watermark::of(&warehouse.open(STATE_TABLE).await, range).unwrap().time().0 + 48 * HOUR_MS;
    (dir, warehouse)
}

async fn rebuild_sample(path: &str) {
    let (_dir, mut warehouse) = open_sample(path).await;
    let body = br#"{"StandardStatus":"Active","ListPrice":480000}"#;
    let cut = Row {
        zip: "97024",
        op: Op::Upsert(body),
        ..row("sale", warehouse.now.0, Reason::Feed, None)
    };
    warehouse.append(&[cut]).await;
    assert!(warehouse.derive().await.rows > 1, "{path} was continued");
    warehouse.assert_equals_rebuild("sample").await;
    index::assert_latest_rows(&warehouse).await;
}
