//! Tests the definitions of the statistics on in-memory tables.

use futures_util::TryStreamExt;
use platbook_delta::action::Action;
use platbook_parser::parse_time;
use platbook_protocol::TimeMs;
use platbook_server::Clock;
use serde_json::{Value, json};

use super::*;
use crate::calendar::ZoneArgs;
use crate::changes::{Op, Reason, Row, encode};
use crate::derive::{Mode, derive};
use crate::fixtures::{cell, row, table};
use crate::listing::Interpreter;
use crate::month::Month;
use crate::scan;
use crate::table::Table;

/// A feed whose changes arrive at chosen times.
struct Feed {
    changes: Table,
    now: TimeMs,
}

impl Feed {
    async fn new() -> Feed {
        Feed { changes: table().await, now: parse_time("2024-05-30 12:00").unwrap() }
    }

    fn at(&mut self, time: &str) -> &mut Feed {
        self.now = parse_time(time).unwrap();
        self
    }

    async fn apply(&mut self, id: &str, op: Op<'_>) {
        self.now.0 += 1;
        let rows = vec![Row { op, ..row(id, self.now.0, Reason::Feed, Some(1)) }];
        self.append(rows).await;
    }

    async fn append(&mut self, rows: Vec<Row<'_>>) {
        let file = encode(rows, &Interpreter::of(&self.changes).unwrap()).unwrap();
        let file = self.changes.write(Month::of(self.now), file).await.unwrap();
        self.changes.commit("WRITE", &[Action::Add(file)], |_| true).await.unwrap();
    }

    /// Writes an active home for $500,000, overridden by `fields`.
    async fn put(&mut self, id: &str, fields: Value) {
        let mut home = json!({"StandardStatus": "Active", "ListPrice": 500_000});
        home.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        self.apply(id, Op::Upsert(home.to_string().as_bytes())).await;
    }

    async fn derive(&self) -> usize {
        let now = self.now;
        let clock = Clock::from_fn(move || now);
        derive(self.changes.storage().clone(), &clock, Mode::Incremental).await.unwrap().months
    }

    /// Updates the derived tables and returns the named columns as sorted CSV lines.
    async fn select(&self, table: &'static str, names: &str) -> Vec<String> {
        self.derive().await;
        let storage = self.changes.storage().clone();
        let table = Table::open(storage, table, Clock::system()).await.unwrap();
        let find = |name| all_markets_columns().chain(event_columns()).find(|c| c.name == name);
        let columns: Vec<Column> = names.split(' ').map(|name| find(name).unwrap()).collect();
        let mut lines = Vec::new();
        for (_, file) in table.files() {
            let batches = scan::rows(&table, file, &columns, None, scan::ROWS).await.unwrap();
            for batch in batches.try_collect::<Vec<_>>().await.unwrap() {
                for row in 0..batch.num_rows() {
                    let cells = batch.columns().iter().map(|column| cell(column, row));
                    lines.push(cells.collect::<Vec<_>>().join(","));
                }
            }
        }
        lines.sort();
        lines
    }

    async fn events(&self) -> Vec<String> {
        self.select(EVENTS_TABLE, "day event price").await
    }
}

fn sale(date: &str, price: u32) -> Value {
    json!({"StandardStatus": "Closed", "CloseDate": date, "ClosePrice": price})
}

#[tokio::test]
async fn sales_leases_and_land_have_separate_statistics() {
    let mut feed = Feed::new().await;
    for (kind, frequency, prices) in [
        ("Residential", "", &[400_000, 500_000, 600_000][..]),
        ("Residential Lease", "Monthly", &[1_800, 2_000, 2_200, 2_400]),
        ("Residential Lease", "Annually", &[12_000]),
        ("Commercial Lease", "Annually", &[24]),
        ("Land", "", &[90_000]),
    ] {
        for price in prices {
            let fields = json!({
                "PropertyType": kind, "ListPrice": price, "LeaseAmountFrequency": frequency,
            });
            feed.put(&price.to_string(), fields).await;
        }
    }
    assert_eq!(feed.select(TABLE, "active median_list_price").await, ["3,500000.0"]);
    let markets = feed.select(ALL_MARKETS_TABLE, "market active median_list_price").await;
    assert_eq!(markets, ["land,1,90000.0", "lease,6,2000.0", "sale,3,500000.0"]);
}

#[tokio::test]
async fn sales_count_on_their_closing_date_at_their_closing_price() {
    let mut feed = Feed::new().await;
    feed.put("today", json!({})).await;
    feed.put("today", sale("2024-05-30", 510_000)).await;
    feed.put("old", sale("2009-06-15", 200_000)).await;
    feed.put("undisclosed", sale("2012-06-15", 0)).await;
    feed.put("undated", sale("", 100_000)).await;
    let days = feed.select(TABLE, "day active new closed median_close_price").await;
    assert_eq!(days, ["2009-06-15,,0,1,200000.0", "2012-06-15,,0,1,", "2024-05-30,0,1,1,510000.0"]);
    assert_eq!(feed.derive().await, 0);
    feed.put("late", sale("2009-06-16", 200_000)).await;
    assert_eq!(feed.derive().await, 2, "only June 2009 and the current month change");
}

#[tokio::test]
async fn formatted_prices_and_local_statuses_count() {
    let mut feed = Feed::new().await;
    feed.put("a", json!({"ListPrice": "430000.00"})).await;
    feed.put("b", json!({"ListPrice": "$450,000"})).await;
    feed.put("c", json!({"StandardStatus": null, "MlsStatus": "Active"})).await;
    assert_eq!(feed.select(TABLE, "active median_list_price").await, ["3,450000.0"]);
}

#[tokio::test]
async fn placeholders_closings_and_conversions_to_rent_are_not_price_cuts() {
    let mut feed = Feed::new().await;
    for id in ["a", "b", "c", "d"] {
        feed.put(id, json!({})).await;
    }
    feed.put("a", json!({"ListPrice": 0})).await;
    feed.put("b", json!({"ListPrice": "$2,400/mo"})).await;
    feed.put("c", json!({"ListPrice": 480_000, "StandardStatus": "Closed"})).await;
    let prices = feed.select(ALL_MARKETS_TABLE, "price_cuts median_list_price").await;
    assert_eq!(prices, ["0,2400.0", "0,500000.0"]);
    feed.put("a", json!({"ListPrice": 490_000})).await;
    assert_eq!(feed.select(TABLE, "price_cuts price_rises").await, ["1,0"]);
}

#[tokio::test]
async fn a_sale_counts_once_through_corrections_purges_and_reloads() {
    let mut feed = Feed::new().await;
    feed.put("a", sale("2024-03-30", 51_000)).await;
    assert_eq!(feed.events().await, ["2024-03-30,closed,51000"]);
    feed.at("2024-06-02").put("a", sale("2024-04-02", 510_000)).await;
    feed.apply("a", Op::Delete).await;
    assert_eq!(feed.select(TABLE, "day closed").await, ["2024-04-02,1"]);
    feed.at("2024-08-02").put("a", sale("2024-04-02", 510_000)).await;
    feed.put("a", sale("2024-08-01", 600_000)).await;
    assert_eq!(feed.events().await, ["2024-04-02,closed,510000", "2024-08-01,closed,600000"]);
    feed.apply("a", Op::MovedTo("98004")).await;
    assert!(feed.events().await.is_empty());
}

#[tokio::test]
async fn a_reopened_listing_reverses_its_closing_unless_it_is_relisted() {
    let mut feed = Feed::new().await;
    feed.put("a", json!({})).await;
    feed.put("a", sale("2024-05-30", 1_000)).await;
    feed.at("2024-05-31").put("a", json!({})).await;
    feed.at("2024-06-05").put("a", sale("2042-06-05", 490_000)).await;
    feed.at("2024-06-21").put("a", json!({"OnMarketDate": "6/20/2024", "ListPrice": "600K"})).await;
    let expected = [
        "2024-05-30,new,500000",
        "2024-05-31,back_on_market,500000",
        "2024-06-05,closed,490000",
        "2024-06-20,new,600000",
    ];
    assert_eq!(feed.events().await, expected);
}

#[tokio::test]
async fn a_replayed_history_keeps_the_dates_of_the_provider() {
    let mut feed = Feed::new().await;
    for (modified, repriced, price, status) in [
        ("2023-08-01", "", 700_000, "Active"),
        ("2023-09-03", "2023-09-01", 690_000, "Active"),
        ("2023-10-01", "2023-09-01", 680_000, "Active"),
        ("2023-11-01", "2023-09-01", 680_000, "Pending"),
    ] {
        let fields = json!({
            "ModificationTimestamp": modified, "PriceChangeTimestamp": repriced,
            "ListPrice": price, "StandardStatus": status,
        });
        feed.put("a", fields).await;
    }
    let expected = [
        "2023-08-01,new,700000",
        "2023-09-01,price_cut,690000",
        "2023-10-01,price_cut,680000",
        "2023-11-01,pending,680000",
    ];
    assert_eq!(feed.events().await, expected);
}

#[tokio::test]
async fn a_hidden_listing_leaves_the_inventory_and_returns_without_being_new() {
    let mut feed = Feed::new().await;
    feed.put("a", json!({})).await;
    feed.put("never-public", json!({"MlgCanView": "unknown"})).await;
    let hidden = json!({"InternetEntireListingDisplayYn": "N", "ListPrice": 400_000});
    feed.at("2024-05-31").put("a", hidden).await;
    feed.at("2024-06-01").put("a", json!({})).await;
    let days = feed.select(TABLE, "day active new median_days_listed").await;
    assert_eq!(days, ["2024-05-30,1,1,0.0", "2024-05-31,0,0,", "2024-06-01,1,0,2.0"]);
    let expected = ["2024-05-30,new,500000", "2024-05-31,hidden,", "2024-06-01,shown,500000"];
    assert_eq!(feed.events().await, expected);
}

#[tokio::test]
async fn days_follow_the_time_zone_of_the_tables() {
    let mut feed = Feed::new().await;
    for (id, field, time) in [
        ("date", "OnMarketDate", "2024-03-11T00:00:00Z"),
        ("local", "OriginalEntryTimestamp", "2024-03-11T01:00:00"),
        ("summer", "OriginalEntryTimestamp", "2024-03-11T07:30:00Z"),
        ("winter", "OriginalEntryTimestamp", "2024-03-10T07:30:00Z"),
    ] {
        feed.at("2024-06-01 03:00").put(id, json!({field: time})).await;
    }
    let days = feed.select(TABLE, "day new active").await;
    assert_eq!(days, ["2024-03-10,1,", "2024-03-11,3,", "2024-06-01,0,4"]);
    let zone = ZoneArgs { time_zone: "America/Los_Angeles".parse().ok() };
    zone.save(&mut feed.changes).await.unwrap();
    let days = feed.select(TABLE, "day new active").await;
    assert_eq!(days, ["2024-03-09,1,", "2024-03-11,3,", "2024-05-31,0,4"]);
}

#[tokio::test]
async fn statistics_cover_every_zip_range() {
    let mut feed = Feed::new().await;
    let count = 13_000;
    let zips: Vec<String> = (0..count).map(|zip| format!("{zip:05}")).collect();
    let body = sale("2009-06-15", 200_000).to_string();
    let sold = Row { op: Op::Upsert(body.as_bytes()), ..row("a", feed.now.0, Reason::State, None) };
    feed.append(zips.iter().map(|zip| Row { zip, ..sold }).collect()).await;
    assert!(feed.select(TABLE, "zip").await == zips);
}

#[tokio::test]
async fn duplicates_deeds_and_nominal_transfers_are_screened_across_rounds() {
    let mut feed = Feed::new().await;
    for (id, parcel, price, expected) in [
        ("west", 1, 505_000, "1,505000.0"),
        ("east", 1, 505_000, "1,505000.0"),
        ("gift", 2, 10, "2,505000.0"),
        ("part-1", 3, 1_505_000, "3,1005000.0"),
        ("part-2", 4, 1_505_000, "4,505000.0"),
    ] {
        let mut fields = sale("2024-04-02", price);
        fields["ParcelNumber"] = parcel.into();
        fields["LivingArea"] = 2_000.into();
        feed.put(id, fields).await;
        assert_eq!(feed.select(TABLE, "closed median_close_price").await, [expected], "{id}");
    }
    let events = feed.select(EVENTS_TABLE, "id event comparable_price").await.join(" ");
    let expected = "east,closed,505000.0 gift,closed, part-1,closed, part-2,closed, \
                    west,closed_duplicate,";
    assert_eq!(events, expected);
    feed.apply("east", Op::MovedTo("98004")).await;
    assert_eq!(feed.select(TABLE, "closed median_close_price").await, ["4,505000.0"]);
}

#[tokio::test]
async fn only_offers_are_inventory() {
    let mut feed = Feed::new().await;
    feed.put("bridge", json!({"FeedTypes": []})).await;
    feed.put("unlabelled", json!({"StandardStatus": null})).await;
    feed.put("unknown", json!({"StandardStatus": "OTHER"})).await;
    feed.put("sold", json!({"StandardStatus": null, "SoldPrice": 490_000})).await;
    assert_eq!(feed.select(TABLE, "active").await, ["2"]);
}

#[tokio::test]
async fn a_listing_date_after_the_closing_gives_no_time_on_the_market() {
    let mut feed = Feed::new().await;
    for (id, listed) in [("a", "2024-03-01"), ("b", "2024-04-25")] {
        let mut fields = sale("2024-04-10", 500_000);
        fields["OnMarketDate"] = listed.into();
        feed.put(id, fields).await;
    }
    assert_eq!(feed.select(EVENTS_TABLE, "event days_listed").await[..2], ["closed,", "closed,40"]);
}

#[tokio::test]
async fn a_tenfold_change_of_price_is_an_event_only_if_it_stands_for_a_day() {
    let mut feed = Feed::new().await;
    let prices = async |feed: &Feed| {
        let mut events = feed.select(EVENTS_TABLE, "id day event price_before price").await;
        events.retain(|event| event.contains("price_"));
        events
    };
    for id in ["corrected", "stands"] {
        feed.at("2024-05-20 12:00").put(id, json!({})).await;
        feed.at("2024-05-20 23:00").put(id, json!({"ListPrice": 49_500})).await;
    }
    assert_eq!(prices(&feed).await, [""; 0]);
    feed.at("2024-05-21 09:00").put("corrected", json!({"ListPrice": 495_000})).await;
    feed.put("stands", json!({"ListPrice": 49_500, "BedroomsTotal": 3})).await;
    let cut = "corrected,2024-05-21,price_cut,500000,495000";
    assert_eq!(prices(&feed).await, [cut]);
    feed.at("2024-05-22 00:01");
    assert_eq!(prices(&feed).await, [cut, "stands,2024-05-20,price_cut,500000,49500"]);
}

#[tokio::test]
async fn the_lots_of_one_parcel_are_separate_sales() {
    let mut feed = Feed::new().await;
    for lot in ["Lot 1 Cedar Ct", "Lot 2 Cedar Ct"] {
        let mut fields = sale("2024-05-30", 510_000);
        fields["UnparsedAddress"] = lot.into();
        fields["ParcelNumber"] = "R-100".into();
        fields["LivingArea"] = 1_800.into();
        feed.put(lot, fields).await;
    }
    assert_eq!(feed.select(TABLE, "closed").await, ["2"]);
}
