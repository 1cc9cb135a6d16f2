//! The statistics of one ZIP. Sales, leases and land are never mixed, nor are asking and closing
//! prices.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use platbook_criteria::Measure;
use platbook_listing::history::History;
use platbook_listing::sales::{Closing, Defect, screen};
use platbook_listing::{Date, HomeIdentity, Listing, Market, PriceKind, Status, TimeOnMarket};
use platbook_protocol::TimeMs;
use platbook_valuation::read::home_type;
use platbook_valuation::{HomeType, Sale};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const SALES_WINDOW_DAYS: i32 = 365;
const BINS_MAX: u64 = 14;
/// A longer city is ignored. Rows stay in memory, so a listing must not determine their size.
const CITY_BYTES_MAX: usize = 200;

/// A group of statuses whose prices are comparable.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Decode, Encode, Deserialize, Serialize,
)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    Active,
    Pending,
    Closed,
    /// Coming soon, or without a recognized status.
    Other,
    OffMarket,
}

/// The figures of one public listing.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(super) market: Market,
    pub(super) stage: Stage,
    /// The closing price of a closed listing, otherwise the asking price. Rents are monthly.
    pub(super) price: Option<u64>,
    pub(super) price_per_sqft: Option<u64>,
    /// The closing date of a closed listing, otherwise the listing date.
    pub(super) day: Option<Date>,
    /// The time of the latest price change, if the price is below an earlier one.
    pub(super) cut_at: Option<u64>,
    pub(super) area: Option<u32>,
    pub(super) closing: Option<Box<Closing>>,
    /// Present if a price index can use the sale.
    pub(super) sale: Option<Box<Sale>>,
    pub(super) home_type: Option<HomeType>,
    /// Empty if the address is withheld.
    pub(super) home: HomeIdentity,
    pub(super) asking_price: Option<u64>,
    pub(super) time_on_market: Option<TimeOnMarket>,
    pub(super) city: Option<Box<str>>,
}

impl Row {
    pub(super) fn heap_bytes(&self) -> usize {
        self.closing.as_deref().map_or(0, size_of_val)
            + self.sale.as_deref().map_or(0, size_of_val)
            + self.city.as_deref().map_or(0, str::len)
    }

    /// Returns `None` for a hidden listing. `stored_at` is in Unix milliseconds.
    pub(super) fn of(listing: Listing<'_>, stored_at: u64) -> Option<Row> {
        let closing = listing.closing().map(Box::new);
        let listing = listing.into_public()?;
        let stage = match listing.status() {
            _ if listing.is_closed() => Stage::Closed,
            Some(Status::Active) => Stage::Active,
            Some(status) if status.is_under_contract() => Stage::Pending,
            Some(status) if status.is_off_market() => Stage::OffMarket,
            _ if platbook_listing::is_absent(&listing) => Stage::OffMarket,
            _ => Stage::Other,
        };
        let is_closed = stage == Stage::Closed;
        let price = listing.price().filter(|price| !is_closed || price.kind == PriceKind::Closing);
        let price = price.filter(|_| listing.sale_defect().is_none());
        let changed_at = listing.price_changed_at().max(History::of(&listing).repriced_at);
        let changed_at = changed_at.or(listing.modified_at());
        Some(Row {
            market: listing.market(),
            stage,
            price: price.and_then(|p| if p.is_rent { p.monthly() } else { Some(p.amount) }),
            price_per_sqft: price.and(Measure::PricePerSqft.of(&listing)),
            day: match is_closed {
                true => listing.closed_on(),
                false => listing.listed_on_or_counted(TimeMs(stored_at)),
            },
            cut_at: Measure::PriceCut.of(&listing).map(|_| changed_at.map_or(stored_at, |at| at.0)),
            area: listing.living_area(),
            time_on_market: listing.time_on_market(Some(TimeMs(stored_at))),
            closing,
            sale: Sale::closed("", &listing).ok().map(Box::new),
            home_type: home_type(&listing),
            home: listing.home(),
            asking_price: listing.list_price(),
            city: listing
                .address()
                .city
                .filter(|city| city.len() <= CITY_BYTES_MAX)
                .map(Into::into),
        })
    }

    pub(super) fn has_type(&self, wanted: Option<HomeType>) -> bool {
        wanted.is_none() || wanted == self.home_type
    }

    /// Returns the sale for a price index, unless [`screened`] has removed its price.
    pub(super) fn indexed_sale(&self) -> Option<Sale> {
        self.price.and(self.sale.as_deref().copied())
    }

    pub(super) fn unrounded_price_per_sqft(&self) -> Option<f64> {
        Some(self.price_per_sqft.and(self.price)? as f64 / f64::from(self.area?))
    }
}

/// Returns one row per sale, without a price if that is not the market price of one home.
pub(super) fn screened(closed: &[&Row]) -> Vec<Row> {
    let closings: Vec<Closing> =
        closed.iter().filter_map(|row| row.closing.as_deref().copied()).collect();
    let mut defects = screen(&closings).into_iter();
    let screen_row = |row: &Row| match row.closing.as_ref().and_then(|_| defects.next()?) {
        Some(Defect::Duplicate) => None,
        Some(_) => Some(Row { price: None, ..row.clone() }),
        None => Some(row.clone()),
    };
    closed.iter().copied().filter_map(screen_row).collect()
}

pub(super) fn median(values: impl Iterator<Item = u64>) -> Option<f64> {
    median_f64(values.map(|value| value as f64))
}

pub(super) fn median_f64(values: impl Iterator<Item = f64>) -> Option<f64> {
    platbook_listing::statistics::median(&mut values.collect::<Vec<_>>())
}

pub(super) fn summarize(rows: &[&Row], today: Date) -> Value {
    let days = rows.iter().filter_map(|row| row.time_on_market?.days(today));
    let prices_per_sqft = rows.iter().filter_map(|row| row.unrounded_price_per_sqft());
    json!({
        "count": rows.len(),
        "median_price": median(rows.iter().filter_map(|row| row.price)),
        "median_price_per_sqft": median_f64(prices_per_sqft),
        "median_days": median(days.map(u64::from)),
        "price_cuts": rows.iter().filter(|row| row.cut_at.is_some()).count(),
    })
}

/// Summarizes the year that ends with the latest closing, so that historical data works too.
pub(super) fn recent_sales(closed: &[&Row], today: Date) -> Option<Value> {
    let last = closed.iter().filter_map(|row| row.day).filter(|day| *day <= today).max()?;
    let year = Some(Date(last.0 - SALES_WINDOW_DAYS + 1))..=Some(last);
    let rows: Vec<&Row> = closed.iter().copied().filter(|row| year.contains(&row.day)).collect();
    let mut summary = summarize(&rows, today);
    summary["until"] = last.to_string().into();
    Some(summary)
}

/// Counts prices in bins of a round width. The first and last bins include the outliers.
pub(super) fn histogram(rows: &[&Row]) -> Option<Value> {
    let mut prices: Vec<u64> = rows.iter().filter_map(|row| row.price).collect();
    prices.sort_unstable();
    let outliers = prices.len() / 40;
    let low = *prices.get(outliers)?;
    let high = prices[prices.len() - 1 - outliers];
    let mut widths = (1..18).flat_map(|power| [10, 25, 50].map(|step| step * 10_u64.pow(power)));
    let width = widths.find(|width| high / width - low / width < BINS_MAX)?;
    let bin = |price: u64| (price.clamp(low, high) / width - low / width) as usize;
    let mut counts = vec![0; bin(high) + 1];
    prices.iter().for_each(|price| counts[bin(*price)] += 1);
    Some(json!({"from": low / width * width, "width": width, "counts": counts}))
}

/// Returns the most frequent city.
pub(super) fn city<'a>(rows: impl Iterator<Item = &'a Row>) -> Option<&'a str> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for city in rows.filter_map(|row| row.city.as_deref()) {
        *counts.entry(city).or_default() += 1;
    }
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(city, _)| city)
}
