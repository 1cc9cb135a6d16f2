//! What became of the homes that their real asking prices would have flagged.

use anyhow::Result;
use platbook_listing::statistics::upper_median;
use platbook_program::{output, table};
use platbook_valuation::{Interval, Level};
use serde::Serialize;

use super::Outcome;
use crate::valuation::{percent, plain};

const TOP: usize = 100;
const TITLE: &str = "Flags on the last asking prices, against the estimates on the closing dates:";
const LEGEND: &str = "\
DISCOUNT: median asking price below the estimate. VS ASKING: median closing price against asking.
BID UP: closed at least 5% above asking. NEAR ESTIMATE: closed at 90% of the estimate or more.
CAVEAT: the listing states one. Distressed sales are skipped.\n";

/// The results of a group of sales, as fractions.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Results {
    name: &'static str,
    sales: usize,
    median_discount: f64,
    median_over_asking: f64,
    bid_up: f64,
    near_estimate: f64,
    with_caveat: f64,
}

struct Offer {
    asking: f64,
    closing: f64,
    interval: Interval,
    has_caveat: bool,
}

impl Offer {
    fn level(&self) -> Option<Level> {
        self.interval.level(self.asking)
    }
}

fn results<'a>(name: &'static str, offers: impl Iterator<Item = &'a Offer>) -> Option<Results> {
    let offers: Vec<&Offer> = offers.collect();
    let median = |value: fn(&Offer) -> f64| {
        let mut values: Vec<f64> = offers.iter().copied().map(value).collect();
        upper_median(&mut values)
    };
    let share = |holds: fn(&Offer) -> bool| {
        offers.iter().filter(|one| holds(one)).count() as f64 / offers.len() as f64
    };
    Some(Results {
        name,
        sales: offers.len(),
        median_discount: median(|one| one.interval.discount(one.asking))?,
        median_over_asking: median(|one| one.closing / one.asking - 1.0)?,
        bid_up: share(|one| one.closing >= 1.05 * one.asking),
        near_estimate: share(|one| one.closing >= 0.9 * one.interval.estimate),
        with_caveat: share(|one| one.has_caveat),
    })
}

/// Returns the groups that are not empty. There are none without real asking prices.
pub(super) fn summarize(scored: &[Outcome]) -> Vec<Results> {
    let offer = |one: &Outcome| {
        Some(Offer {
            asking: one.row.asking_price? as f64,
            closing: one.price(),
            interval: one.interval?,
            has_caveat: !one.row.sale.home.details().caveats.is_empty(),
        })
    };
    let mut offers: Vec<Offer> = scored.iter().filter_map(offer).collect();
    // Some exports have a single price column, which says nothing about the outcome.
    if offers.iter().all(|one| one.asking.total_cmp(&one.closing).is_eq()) {
        return Vec::new();
    }
    offers.sort_by(|a, b| b.interval.score(b.asking).total_cmp(&a.interval.score(a.asking)));
    let at = |level| offers.iter().filter(move |one| one.level() == level);
    let flagged = || offers.iter().filter(|one| one.level() >= Some(Level::Possible));
    let groups = [
        results("unflagged", at(None)),
        results("possible", at(Some(Level::Possible))),
        results("strong", at(Some(Level::Strong))),
        results("suspect", at(Some(Level::Suspect))),
        results("flagged, no caveat", flagged().filter(|one| !one.has_caveat)),
        results("flagged, with caveat", flagged().filter(|one| one.has_caveat)),
        results("top 100 by score", flagged().take(TOP)),
    ];
    groups.into_iter().flatten().collect()
}

pub(super) fn print(groups: &[Results]) -> Result<()> {
    if groups.is_empty() {
        return output::line("Flags are not assessed, which needs ListPrice besides ClosePrice.\n");
    }
    let columns = [
        table::text("FLAG", 22),
        table::number("SALES", 7),
        table::number("DISCOUNT", 8),
        table::number("VS ASKING", 9),
        table::number("BID UP", 6),
        table::number("NEAR ESTIMATE", 13),
        table::number("CAVEAT", 6),
    ];
    output::line(&format!("{TITLE}\n{}", table::head(&columns)))?;
    for one in groups {
        let shares = [
            one.median_discount,
            one.median_over_asking,
            one.bid_up,
            one.near_estimate,
            one.with_caveat,
        ];
        let cells = [one.name.to_string(), plain(one.sales)].into_iter().chain(shares.map(percent));
        output::line(&table::row(&columns, cells))?;
    }
    output::line(LEGEND)
}
