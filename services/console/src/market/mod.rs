//! The market page: exact statistics over a whole ZIP, and one page of its listings.
//!
//! `mirrors` keeps the figures of each listing of a ZIP, and checks with the store before every use
//! that the ZIP's `version` is the same. If it is not, `mirror` reads the listings that differ,
//! which it usually learns from the `marks` of the console's one change stream. `directory` keeps
//! the mirrors across restarts. A `ranking` combines the `recent` homes of the ZIPs of a `region`.

mod change;
mod directory;
mod marks;
mod mirror;
mod mirrors;
mod months;
mod prefetch;
mod ranking;
mod recent;
mod records;
mod region;
mod related;
mod statistics;
mod supply;
mod version;
mod zips;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use http::Uri;
use platbook_api::Reader;
use platbook_api::params::{self, Segment};
use platbook_criteria::bad;
use platbook_listing::{Date, Market};
use platbook_protocol::Zip;
use platbook_valuation::HomeType;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(crate) use self::directory::Directory;
pub(crate) use self::mirrors::{Mirrors, sweep};
pub(crate) use self::prefetch::prefetch;
pub(crate) use self::ranking::rankings;
pub(crate) use self::recent::Extracts;
pub(crate) use self::region::Regions;
pub(crate) use self::related::related;
use self::statistics::{Row, Stage};
use crate::app::App;
use crate::card::{Card, abridge};
use crate::gaps::Gap;
use crate::listings::{IDS_MAX, read_cards};
use crate::reply::{ApiResult, configured};

/// Files store positions in this list.
const MARKETS: [Market; 3] = [Market::Sale, Market::Lease, Market::Land];
const PAGE_SIZE: usize = 12;
const CUTS_LISTED: usize = 5;

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Sort {
    #[default]
    Newest,
    Price,
    #[serde(rename = "-price")]
    PriceDescending,
    PricePerSqft,
}

impl Sort {
    /// Listings without the value come last.
    fn key(self, row: &Row) -> i128 {
        let key = match self {
            Sort::Newest => row.day.map(|day| -i128::from(day.0)),
            Sort::Price => row.price.map(i128::from),
            Sort::PriceDescending => row.price.map(|price| -i128::from(price)),
            Sort::PricePerSqft => row.price_per_sqft.map(i128::from),
        };
        key.unwrap_or(i128::MAX)
    }
}

/// `market` and `stage` default to the first that has listings.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Selection {
    market: Option<String>,
    home_type: Option<HomeType>,
    stage: Option<Stage>,
    sort: Sort,
    offset: usize,
    limit: Option<usize>,
}

impl Selection {
    fn parse(uri: &Uri) -> ApiResult<Selection> {
        let Query(selection) =
            Query::<Selection>::try_from_uri(uri).map_err(|e| bad(e.body_text()))?;
        if selection.market.is_some() && selection.market().is_none() {
            return Err(bad("market: expected sale, lease or land"));
        }
        if selection.limit > Some(IDS_MAX) {
            return Err(bad(format!("limit: at most {IDS_MAX}")));
        }
        Ok(selection)
    }

    /// Returns the market for a report of the warehouse, which covers every type of home.
    fn whole_market(&self) -> ApiResult<Market> {
        if self.home_type.is_some() {
            return Err(bad("home_type: this report covers every type of home"));
        }
        Ok(self.market().unwrap_or(Market::Sale))
    }

    fn market(&self) -> Option<Market> {
        MARKETS.into_iter().find(|market| Some(market.name()) == self.market.as_deref())
    }
}

/// A response before the cards of `hits` and `cuts` are read.
struct Report {
    page: Value,
    hits: Vec<String>,
    cuts: Vec<String>,
}

fn report(rows: &BTreeMap<String, Row>, selection: &Selection, today: Date) -> Report {
    let count = |market| rows.values().filter(|row| row.market == market).count();
    let market = selection.market().or_else(|| MARKETS.into_iter().find(|one| count(*one) > 0));
    let market = market.unwrap_or(Market::Sale);
    let mut stages: BTreeMap<Stage, Vec<&Row>> = BTreeMap::new();
    for row in rows.values().filter(|row| row.market == market) {
        stages.entry(row.stage).or_default().push(row);
    }
    let closed = stages.get(&Stage::Closed).map(|rows| statistics::screened(rows));
    let mut closed = closed.unwrap_or_default();
    // The type is selected after screening, because one deed can cover several types.
    closed.retain(|row| row.has_type(selection.home_type));
    stages.insert(Stage::Closed, closed.iter().collect());
    stages.values_mut().for_each(|rows| rows.retain(|row| row.has_type(selection.home_type)));
    stages.retain(|_, rows| !rows.is_empty());
    let active = stages.get(&Stage::Active).map_or(0, Vec::len);
    let stage = selection.stage.or(stages.keys().next().copied()).unwrap_or(Stage::Active);
    let select = |stage| {
        rows.iter().filter(move |(_, row)| {
            row.market == market && row.stage == stage && row.has_type(selection.home_type)
        })
    };
    let mut hits: Vec<_> = select(stage).collect();
    hits.sort_by_key(|(_, row)| selection.sort.key(row));
    let mut cuts: Vec<_> = select(Stage::Active).filter(|(_, row)| row.cut_at.is_some()).collect();
    cuts.sort_by_key(|(_, row)| Reverse(row.cut_at));
    let summaries: BTreeMap<_, _> =
        stages.iter().map(|(stage, rows)| (stage, statistics::summarize(rows, today))).collect();
    let sales = stages.get(&Stage::Closed).and_then(|rows| statistics::recent_sales(rows, today));
    let page = json!({
        "city": statistics::city(rows.values()),
        "markets": BTreeMap::from(MARKETS.map(|market| (market.name(), count(market)))),
        "market": market.name(),
        "stages": summaries,
        "stage": stage,
        "recent_sales": sales,
        "months": months::rolling(&closed, today),
        "months_of_supply": supply::months(active, closed.iter().filter_map(|row| row.day), today),
        "histogram": stages.get(&stage).and_then(|rows| statistics::histogram(rows)),
        "total": hits.len(),
    });
    let limit = selection.limit.unwrap_or(PAGE_SIZE);
    Report {
        page,
        hits: hits
            .into_iter()
            .skip(selection.offset)
            .take(limit)
            .map(|(id, _)| id.clone())
            .collect(),
        cuts: cuts.into_iter().take(CUTS_LISTED.min(limit)).map(|(id, _)| id.clone()).collect(),
    }
}

/// Handles `GET /api/markets/{zip}`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    reader: Reader,
    Segment(zip): Segment,
    uri: Uri,
) -> ApiResult {
    let zip = params::zip(&zip)?;
    reader.check(&[zip])?;
    let selection = Selection::parse(&uri)?;
    let Report { mut page, hits, cuts } =
        report(&mirrors::read(&app, zip).await?.rows, &selection, app.today());
    page["zip"] = zip.as_str().into();
    for (name, ids) in [("hits", hits), ("cuts", cuts)] {
        let cards = read_cards(&app, &reader, &ids).await?;
        page[name] = json!(Vec::from_iter(cards.into_iter().flatten().map(abridge)));
    }
    Ok(Json(page))
}

#[derive(Serialize)]
pub(crate) struct Trends {
    /// The rows of `@trends`.
    months: Vec<Value>,
    gaps: Vec<Gap>,
}

/// Handles `GET /api/trends/{zip}`.
pub(crate) async fn trends(
    State(app): State<Arc<App>>,
    reader: Reader,
    Segment(zip): Segment,
    uri: Uri,
) -> ApiResult<Json<Trends>> {
    let zip = params::zip(&zip)?;
    reader.check(&[zip])?;
    let market = Selection::parse(&uri)?.whole_market()?;
    let warehouse = configured(app.warehouse.as_ref(), "warehouse")?;
    let months = warehouse.report("@trends", zip, market).await?;
    let gaps = warehouse.gaps([zip].into(), None).await?;
    Ok(Json(Trends { months, gaps }))
}

/// The period that `@reductions` covers.
const REDUCTION_DAYS: i32 = 30;

/// A row of `@reductions`.
#[derive(serde::Deserialize)]
struct Reduction {
    id: String,
    price_before: f64,
    /// The listing's ZIP at the time of the cut, which may have been corrected since.
    zip: String,
}

#[derive(Serialize)]
pub(crate) struct Reductions {
    /// The cards of the homes.
    cuts: Vec<Card>,
    gaps: Vec<Gap>,
}

/// Handles `GET /api/reductions/{zip}`: the price cuts that the warehouse observed, for feeds that
/// state no original price. Each is confirmed against the current listing.
pub(crate) async fn reductions(
    State(app): State<Arc<App>>,
    reader: Reader,
    Segment(zip): Segment,
    uri: Uri,
) -> ApiResult<Json<Reductions>> {
    let zip = params::zip(&zip)?;
    reader.check(&[zip])?;
    let market = Selection::parse(&uri)?.whole_market()?;
    let warehouse = configured(app.warehouse.as_ref(), "warehouse")?;
    let rows = warehouse.report("@reductions", zip, market).await?;
    let gaps = warehouse.gaps([zip].into(), Some(Date(app.today().0 - REDUCTION_DAYS))).await?;
    let cut = |row: &Value| {
        let cut: Reduction = serde::Deserialize::deserialize(row).ok()?;
        reader.may_read(&Zip::try_parse(&cut.zip)?).then_some((cut.id, cut.price_before))
    };
    let (ids, prices): (Vec<String>, Vec<f64>) =
        rows.iter().filter_map(cut).take(2 * CUTS_LISTED).unzip();
    let confirm = |(card, before): (Option<Card>, f64)| {
        let mut card = abridge(card?);
        let is_active = card.listing.get("StandardStatus")? == "Active";
        let cut = before - card.listing.get("ListPrice")?.as_f64()?;
        // The card's own figure covers all cuts, and is the one that other pages show.
        card.price_cut.get_or_insert(cut.round() as u64);
        (is_active && cut > 0.0).then_some(card)
    };
    let cards = read_cards(&app, &reader, &ids).await?.into_iter().zip(prices);
    Ok(Json(Reductions { cuts: cards.filter_map(confirm).collect(), gaps }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sale_counts_once_and_only_market_prices_enter_its_medians() {
        let sales = [(1, 500_000), (1, 500_000), (2, 10), (3, 3_000_000), (4, 3_000_000)];
        let sales = sales.map(|(parcel, price)| {
            json!({"APN": parcel, "SqFt": 2_000, "ClosePrice": price, "CloseDate": "2020-05-06"})
        });
        let closed = &page(&sales, "")["stages"]["closed"];
        assert_eq!([&closed["count"], &closed["median_price"]], [&json!(4), &json!(500_000.0)]);
    }

    fn page(listings: &[Value], query: &str) -> Value {
        let row = |body: &Value| Row::of(platbook_listing::read(body.to_string().as_bytes()), 0);
        let rows =
            listings.iter().filter_map(row).enumerate().map(|(id, row)| (id.to_string(), row));
        let selection = Selection::parse(&format!("/?{query}").parse().unwrap()).unwrap();
        report(&rows.collect(), &selection, Date(20_000)).page
    }

    #[test]
    fn medians_separate_sales_from_rentals_land_and_hidden_listings() {
        let home =
            |kind, price| json!({"Status": "Active", "PropertyType": kind, "ListPrice": price});
        let mut listings = vec![
            home("Land", "90000"),
            json!({"Status": "Active", "ListPrice": 5, "MlgCanView": false}),
        ];
        listings.extend(["$400,000", "500K", "600000"].map(|price| home("Residential", price)));
        listings
            .extend(["2000", "2200", "$28,800/yr", "2600"].map(|p| home("Residential Lease", p)));
        let sales = page(&listings, "");
        assert_eq!(sales["markets"], json!({"sale": 3, "lease": 4, "land": 1}));
        assert_eq!(sales["stages"]["active"]["median_price"], 500_000.0);
        assert_eq!(sales["histogram"]["counts"], json!([1, 0, 0, 0, 1, 0, 0, 0, 1]));
        assert_eq!(page(&listings, "market=lease")["stages"]["active"]["median_price"], 2_300.0);
    }

    #[test]
    fn a_home_type_selects_the_figures_and_the_listings() {
        let listings = [("Condominium", 300_000), ("Single Family Residence", 700_000)].map(
            |(kind, price)| json!({"Status": "Active", "PropertySubType": kind, "Price": price}),
        );
        let flats = page(&listings, "home_type=condominium");
        assert!(flats["total"] == 1 && flats["stages"]["active"]["median_price"] == 300_000.0);
        assert_eq!(page(&listings, "home_type=townhouse")["stages"], json!({}));
    }

    #[test]
    fn listings_without_a_date_are_ordered_by_days_on_market() {
        let row = |days: u32| {
            let body = json!({"Status": "Active", "DaysOnMarket": days}).to_string();
            let row = Row::of(platbook_listing::read(body.as_bytes()), 1_778_068_800_000);
            (days.to_string(), row.unwrap())
        };
        let rows = [120, 30, 4].map(row).into();
        assert_eq!(report(&rows, &Selection::default(), Date(20_600)).hits, ["4", "30", "120"]);
    }

    #[test]
    fn recent_sales_use_closing_prices_within_a_year_of_the_latest() {
        let sales =
            [("2009-01-01", 100), ("2015-01-01", 300), ("2015-05-01", 0), ("2060-01-01", 9)];
        let sales = sales.map(|(day, price)| {
            let price = price * 1_000;
            json!({"Status": "Sold", "CloseDate": day, "ClosePrice": price, "ListPrice": 900})
        });
        let recent = &page(&sales, "")["recent_sales"];
        let found = json!([recent["count"], recent["median_price"], recent["until"]]);
        assert_eq!(found, json!([2, 300_000.0, "2015-05-01"]));
    }

    #[test]
    fn a_row_does_not_keep_an_oversized_city() {
        for (bytes, is_kept) in [(200, true), (100_000, false)] {
            let body = json!({"Status": "Active", "City": "x".repeat(bytes)}).to_string();
            let row = Row::of(platbook_listing::read(body.as_bytes()), 0).unwrap();
            assert_eq!(statistics::city([&row].into_iter()).is_some(), is_kept);
        }
    }
}
