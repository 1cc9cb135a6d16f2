//! Listings that have ended cost a round nothing, and can still change.

use std::collections::BTreeMap;
use std::ops::Range;

use platbook_delta::action::Domain;
use serde_json::Value;

use super::meter::{Meter, Traffic};
use super::store::{Sent, Store};
use super::*;
use crate::lookup::Locator;

const DAY_MS: u64 = 24 * HOUR_MS;

/// A listing and its number, which determines its ID and ZIP.
type Listing = (usize, Value);

fn id(number: usize) -> String {
    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(&number.to_le_bytes()))
}

fn offer(number: usize, price: usize) -> Listing {
    let body = json!({
        "StandardStatus": "Active",
        "ListPrice": price,
        "LivingArea": 600 + number * 37 % 3_000,
        "ParcelNumber": format!("1{number}"),
        "UnparsedAddress": format!("{} Oak Street", number + 1),
    });
    (number, body)
}

fn sale(number: usize, price: usize, at: u64) -> Listing {
    let (_, mut body) = offer(number, price);
    body["StandardStatus"] = "Closed".into();
    body["ClosePrice"] = price.into();
    body["CloseDate"] = Date::of(TimeMs(at)).to_string().into();
    (number, body)
}

impl Warehouse {
    /// Writes listings, which are spread over `zips` ZIPs. Null deletes one.
    async fn write(&mut self, zips: usize, listings: impl IntoIterator<Item = Listing>) {
        self.now.0 += 1;
        let written = |(number, body): Listing| Written {
            zip: zip(number % zips),
            id: id(number),
            at: self.now,
            reason: Reason::Feed,
            body: (!body.is_null()).then(|| body.to_string()),
            moved_to: None,
        };
        let rows: Vec<Written> = listings.into_iter().map(written).collect();
        self.append(&rows.iter().map(Written::row).collect::<Vec<_>>()).await;
    }

    /// Returns the number of rows in each file that a role has for the present.
    async fn sizes(&self, role: Role) -> Vec<usize> {
        let present =
            if role.is_public() { Month::of(self.now) } else { catalog::listings_month() };
        let state = self.open(STATE_TABLE).await;
        let files = state
            .files()
            .filter(|(month, file)| (Role::of(file), *month) == (Some(role), Some(present)));
        files.filter_map(|(_, file)| rows_of(file)).collect()
    }

    /// Returns the number of settled listings in the state, the index and the history.
    async fn settled(&self) -> [usize; 3] {
        [
            self.sizes(Role::SettledListings).await.iter().sum(),
            self.sizes(Role::SettledIndex).await.iter().sum(),
            self.sizes(Role::SettledIntervals).await.iter().sum(),
        ]
    }
}

/// Returns the traffic of a day's rounds, each with price cuts, new offers and a sale.
async fn traffic_of_a_day(sales: usize) -> Traffic {
    const ZIPS: usize = 4;
    const OFFERS: usize = 200;
    let meter = Arc::new(Meter::default());
    let mut warehouse = Warehouse::on(meter.clone(), "2024-03-10 12:00").await;
    warehouse.limits = LIMITS;
    let start = warehouse.now.0;
    let old = (1_000..1_000 + sales)
        .map(|number| sale(number, 300_000 + number, start - (number as u64 * 7 % 400) * DAY_MS));
    warehouse.write(ZIPS, (0..OFFERS).map(|number| offer(number, 500_000)).chain(old)).await;
    warehouse.derive().await;
    let mut total = Traffic::default();
    for round in 0..4 {
        warehouse.now.0 += 6 * HOUR_MS;
        let cuts = (round * 20..round * 20 + 20).map(|number| offer(number, 490_000));
        let new = (0..ZIPS).map(|at| offer(OFFERS + round * ZIPS + at, 500_000));
        let sold = sale(100 + round, 480_000, warehouse.now.0 - 2 * DAY_MS);
        warehouse.write(ZIPS, cuts.chain(new).chain([sold])).await;
        meter.take();
        assert_eq!(warehouse.derive().await.rows, 20 + ZIPS + 1);
        let Traffic { read, written } = meter.take();
        total = Traffic { read: total.read + read, written: total.written + written };
    }
    total
}

#[tokio::test]
async fn ten_times_the_sales_at_most_double_the_bytes_of_a_day() {
    let few = traffic_of_a_day(800).await;
    let many = traffic_of_a_day(8_000).await;
    assert!(many.written <= 2 * few.written && many.read <= 2 * few.read, "{few:?} and {many:?}");
}

impl Feed {
    /// Returns a sale that often repeats another one, or shares its day and price.
    fn sale(&mut self, number: usize, at: u64) -> Listing {
        let price = self.pick(&[300_000, 310_000, 320_000, 900_000]);
        let (_, mut body) = sale(number, price, at);
        body["ParcelNumber"] = format!("1{}", self.rng.random_range(0..40)).into();
        body["UnparsedAddress"] = Value::Null;
        body["LivingArea"] = 1_000.into();
        body["PropertyType"] =
            self.pick(&["Residential", "Residential", "Residential", "Land"]).into();
        (number, body)
    }

    fn sales(&mut self, numbers: Range<usize>, now: TimeMs) -> Vec<Listing> {
        let one = |number| {
            let days = self.rng.random_range(0..200);
            self.sale(number, now.0 - days * DAY_MS)
        };
        numbers.map(one).collect()
    }
}

/// The environment variable `SEEDS` sets the number of seeds.
#[tokio::test]
async fn changes_among_settled_sales_equal_a_rebuild() {
    const SALES: usize = 500;
    for seed in 0..std::env::var("SEEDS").map_or(1, |seeds| seeds.parse().unwrap()) {
        let mut feed = Feed { rng: StdRng::seed_from_u64(seed), zips: vec![], delayed: vec![] };
        let mut warehouse = Warehouse::new("2024-01-20 12:00").await;
        warehouse.limits = Limits { settled_rows_min: 2, settled_group_rows: 16, ..LIMITS };
        let sales = feed.sales(0..SALES, warehouse.now);
        warehouse.write(2, sales).await;
        warehouse.derive().await;
        assert_eq!(warehouse.settled().await, [SALES; 3]);
        for round in 1..=8 {
            warehouse.now.0 += feed.pick(&[1, 30, 100, 300]) * HOUR_MS;
            let mut changes = BTreeMap::new();
            for _ in 0..feed.pick(&[1, 3, 12]) {
                let number = feed.rng.random_range(SALES - 20..SALES + 20);
                let at = warehouse.now.0 - feed.pick(&[0, 3, 20, 25, 90]) * DAY_MS;
                changes.extend([match feed.rng.random_range(0..8) {
                    0 => (number, Value::Null),
                    1 | 2 => offer(number, 400_000),
                    _ => feed.sale(number, at),
                }]);
            }
            warehouse.write(2, changes).await;
            let rows = warehouse.derive().await.rows;
            assert!(rows <= 12, "seed {seed}, round {round}: a rebuild of {rows} rows");
            if round % 4 == 0 {
                warehouse.assert_equals_rebuild(&format!("seed {seed}, round {round}")).await;
            }
        }
        index::assert_latest_rows(&warehouse).await;
    }
}

#[tokio::test]
async fn an_earlier_record_of_a_settled_sale_makes_that_one_the_duplicate() {
    let mut warehouse = Warehouse::new("2024-01-20 12:00").await;
    warehouse.limits.settled_rows_min = 1;
    let sold = warehouse.now.0 - 300 * DAY_MS;
    warehouse.write(1, [offer(0, 1_000), sale(1, 300_000, sold), sale(2, 400_000, sold)]).await;
    warehouse.derive().await;
    let (_, earlier) = sale(1, 300_000, sold - 5 * DAY_MS);
    warehouse.write(1, [(3, earlier)]).await;
    assert_eq!(warehouse.derive().await.rows, 1);
    let events = warehouse.select(market::EVENTS_TABLE, "zip id event").await;
    assert!(events.contains(&format!("{},{},closed_duplicate", zip(0), id(1))), "{events:?}");
    assert_eq!(warehouse.settled().await, [3; 3]);
    warehouse.assert_equals_rebuild("duplicate").await;
}

#[tokio::test]
async fn a_late_message_counts_the_settled_offers_of_its_day() {
    let mut warehouse = Warehouse::new("2024-01-05 12:00").await;
    let mut store = Store::default();
    let start = warehouse.now.0;
    let sent = |day: u64, (number, body): Listing| {
        let at = start + day * DAY_MS;
        Sent { id: id(number), at, zip: zip(0), modified: Some(at), body: Some(body.to_string()) }
    };
    let closed = |number| sale(number, 300_000, start + 5 * DAY_MS);
    let prompt = [(0, offer(0, 900)), (0, offer(1, 500)), (0, offer(2, 600))];
    for (day, listing) in prompt.into_iter().chain([(5, closed(1)), (5, closed(2))]) {
        let message = sent(day, listing);
        store.receive(&message, TimeMs(message.at));
    }
    warehouse.now.0 += 30 * DAY_MS;
    warehouse.catch_up(&mut store).await;
    warehouse.derive().await;
    assert_eq!(warehouse.settled().await, [2; 3]);
    // The first is a new version of an offer, and the others precede and follow a settled closing.
    for (day, listing) in [(2, offer(0, 100)), (3, offer(1, 450)), (8, offer(2, 650))] {
        store.receive(&sent(day, listing), warehouse.now);
        warehouse.catch_up(&mut store).await;
        assert_eq!(warehouse.derive().await.rows, 1);
        warehouse.assert_equals_rebuild(&format!("day {day}")).await;
    }
}

#[tokio::test]
async fn the_runs_of_a_long_load_are_merged() {
    let mut warehouse = Warehouse::new("2024-01-30 12:00").await;
    warehouse.limits = Limits { settled_rows_min: 1, ..LIMITS };
    warehouse.write(2, [offer(100, 1_000)]).await;
    let mut files = Vec::new();
    for round in 0..12 {
        let sold = warehouse.now.0 - DAY_MS;
        warehouse.write(2, [0, 1].map(|at| sale(2 * round + at, 300_000 + round, sold))).await;
        warehouse.derive().await;
        files.push(warehouse.sizes(Role::SettledIndex).await.len());
    }
    // Eight runs can cover a ZIP, and three after the first round of a month.
    assert_eq!(files, [1, 2, 3, 4, 5, 6, 7, 8, 1, 2, 3, 4]);
    warehouse.now.0 += 2 * DAY_MS;
    warehouse.derive().await;
    for role in [Role::SettledListings, Role::SettledIndex, Role::SettledIntervals] {
        assert_eq!(warehouse.sizes(role).await, [24]);
    }
    warehouse.assert_equals_rebuild("merged").await;
}

#[tokio::test]
async fn the_first_round_rebuilds_and_settles_a_state_of_earlier_definitions() {
    let mut warehouse = Warehouse::new("2024-01-20 12:00").await;
    warehouse.limits.settled_rows_min = usize::MAX;
    let sold = warehouse.now.0 - DAY_MS;
    let sales = (1..=40).map(|number| sale(number, 300_000 + number, sold));
    warehouse.write(ZIPS, sales.chain([offer(0, 1_000)])).await;
    warehouse.derive().await;
    let mut state = warehouse.open(STATE_TABLE).await;
    let (domain, text) =
        Watermark::domain(Watermark::of(&state, ranges::ALL).as_ref(), ranges::ALL);
    let configuration = text.replace(r#""definitions":4"#, r#""definitions":3"#);
    let earlier = Action::DomainMetadata(Domain { domain, configuration, removed: false });
    state.commit("WRITE", &[earlier], |_| true).await.unwrap();

    warehouse.limits = SMALL;
    warehouse.write(ZIPS, [offer(0, 900)]).await;
    assert_eq!(warehouse.derive().await.rows, 42);
    assert_eq!(warehouse.settled().await, [40; 3]);
    warehouse.assert_equals_rebuild("converted").await;
    let state = warehouse.open(STATE_TABLE).await;
    let found = Locator::default().versions(&state, &zip(1), &id(1)).await.unwrap().unwrap();
    assert_eq!(found.marks.len(), 1);
}

/// If `SAMPLE` names a directory, this also writes the tables of `derivation-5.tar.gz` there.
#[tokio::test]
async fn a_sale_settles_a_week_after_it_has_left_the_inventory() {
    let mut warehouse = Warehouse::new("2024-01-10 12:00").await;
    warehouse.write(1, (0..3).map(|number| offer(number, 500_000))).await;
    warehouse.now.0 += DAY_MS;
    let sold = warehouse.now.0;
    warehouse.write(1, [sale(1, 300_000, sold), sale(2, 400_000, sold)]).await;
    for (days, settled) in [(7, 0), (1, 2)] {
        warehouse.now.0 += days * DAY_MS;
        warehouse.write(1, [offer(0, 490_000)]).await;
        warehouse.derive().await;
        assert_eq!(warehouse.settled().await, [settled; 3]);
    }
    if let Ok(path) = std::env::var("SAMPLE") {
        let retention = crate::retention::RetentionArgs { derived_retention_hours: Some(24) };
        retention.save(&mut warehouse.changes).await.unwrap();
        warehouse.copy_to(&path).await;
    }
}

#[tokio::test]
async fn the_stored_settled_listings_are_continued() {
    let (_dir, mut warehouse) = open_sample("tests/stored/derivation-5.tar.gz").await;
    assert_eq!(warehouse.settled().await, [2; 3]);
    assert_eq!(crate::retention::of(&warehouse.changes, history::TABLE).as_secs(), 24 * 60 * 60);
    // One settled sale is corrected, and the other one is reported again under a new ID.
    let sold = parse_time("2024-01-11").unwrap().0;
    warehouse.write(1, [sale(1, 310_000, sold), (3, sale(2, 400_000, sold + DAY_MS).1)]).await;
    assert_eq!(warehouse.derive().await.rows, 2);
    warehouse.assert_equals_rebuild("sample").await;
    index::assert_latest_rows(&warehouse).await;
}
