//! Tests the market value against what the same homes fetched when they were sold again.
//!
//! The homes are divided into folds, and each is valued with weights fitted to the other folds.

use anyhow::Result;
use platbook_listing::statistics::median;
use platbook_program::{output, table};
use platbook_valuation::Level;
use platbook_valuation::blend::{Blend, resales};
use platbook_valuation::pricing::Pricing;
use platbook_valuation::repeats::{Repeat, deflated, repeat_sales};
use serde::Serialize;

use super::Outcome;
use super::months::{Pricings, Sales, id};
use crate::flag::Intervals;
use crate::valuation::{percent, plain};
use crate::value::{Asking, Stage, Values};

const FOLDS: u64 = 5;
const TITLE: &str = "Resales after 18 months or more, at the price level of the first sale:";

/// The results of a group of resales.
#[derive(Debug, Serialize)]
pub(super) struct Results {
    name: &'static str,
    resales: usize,
    /// The number whose first closing price stood in for an asking price.
    without_asking_price: usize,
    value: Score,
    /// The value with the weights of a market that has no resales.
    default_value: Score,
    estimate: Score,
}

#[derive(Debug, Serialize)]
struct Score {
    bias: f64,
    median_error: f64,
    coverage: f64,
}

/// One resale, and the 10%, 50% and 90% quantiles of each prediction.
struct Trial {
    price: f64,
    is_flagged: bool,
    has_asking_price: bool,
    value: [f64; 3],
    default_value: [f64; 3],
    estimate: [f64; 3],
}

impl Trial {
    fn new(repeat: &Repeat, first: &Outcome, pricing: Pricing) -> Option<Trial> {
        let as_is = first.interval?;
        let price = repeat.asking_price.unwrap_or(repeat.first.price.into());
        let [value, default_value] = [pricing, Pricing::default()].map(|pricing| {
            let intervals = Intervals { as_is, after_repair: None };
            let asking = Some(Asking { price, days: repeat.days, stage: Stage::Offered });
            let found = Values::of(&repeat.first.home, &intervals, asking, &pricing, first.ratios);
            [found.as_is.p10, found.as_is.price, found.as_is.p90].map(|amount| amount as f64)
        });
        Some(Trial {
            price: repeat.resale_price,
            is_flagged: as_is.level(price as f64) >= Some(Level::Possible),
            has_asking_price: repeat.asking_price.is_some(),
            value,
            default_value,
            estimate: [as_is.p10, as_is.estimate, as_is.p90],
        })
    }
}

fn trials(sales: &Sales<'_>, pricings: &Pricings<'_>) -> Vec<Trial> {
    let mut trials = Vec::new();
    for market in sales.markets() {
        let repeats = deflated(sales.repeats(market, repeat_sales)).unwrap_or_default();
        let resales = resales(&sales.market(market), &repeats);
        for fold in 0..FOLDS {
            let blend = Blend::fit(resales.iter().filter(|one| one.listing % FOLDS != fold));
            for repeat in repeats.iter().filter(|one| id(&one.first) % FOLDS == fold) {
                let first = sales.by_id[&id(&repeat.first)];
                if first.row.market() == market {
                    let month = pricings.get(&id(&repeat.first)).map(|it| **it).unwrap_or_default();
                    trials.extend(Trial::new(repeat, first, Pricing { blend, ..month }));
                }
            }
        }
    }
    trials
}

fn results(name: &'static str, trials: &[&Trial]) -> Option<Results> {
    let score = |of: fn(&Trial) -> [f64; 3]| {
        let errors = trials.iter().map(|one| of(one)[1] / one.price - 1.0);
        let covered = trials.iter().filter(|one| (of(one)[0]..=of(one)[2]).contains(&one.price));
        Some(Score {
            bias: median(&mut Vec::from_iter(errors.clone()))?,
            median_error: median(&mut Vec::from_iter(errors.map(f64::abs)))?,
            coverage: covered.count() as f64 / trials.len() as f64,
        })
    };
    Some(Results {
        name,
        resales: trials.len(),
        without_asking_price: trials.iter().filter(|one| !one.has_asking_price).count(),
        value: score(|one| one.value)?,
        default_value: score(|one| one.default_value)?,
        estimate: score(|one| one.estimate)?,
    })
}

/// Returns the groups that are not empty.
pub(super) fn test(sales: &Sales<'_>, pricings: &Pricings<'_>) -> Vec<Results> {
    let trials = trials(sales, pricings);
    let flagged = Vec::from_iter(trials.iter().filter(|one| one.is_flagged));
    results("flagged", &flagged)
        .into_iter()
        .chain(results("all", &Vec::from_iter(&trials)))
        .collect()
}

pub(super) fn print(groups: &[Results]) -> Result<()> {
    let Some(all) = groups.last() else {
        return output::line("Market values are not tested, which needs 50 resales in a market.\n");
    };
    let columns = [
        table::text("HOMES", 7),
        table::text("PREDICTOR", 15),
        table::number("RESALES", 7),
        table::number("BIAS", 6),
        table::number("ERROR", 6),
        table::number("COVERED", 7),
    ];
    output::line(&format!("{TITLE}\n{}", table::head(&columns)))?;
    for group in groups {
        for (predictor, score) in [
            ("market value", &group.value),
            ("default weights", &group.default_value),
            ("estimate", &group.estimate),
        ] {
            let cells = [
                group.name.to_string(),
                predictor.to_string(),
                plain(group.resales),
                format!("{:+.1}%", 100.0 * score.bias),
                percent(score.median_error),
                percent(score.coverage),
            ];
            output::line(&table::row(&columns, cells))?;
        }
    }
    if let count @ 1.. = all.without_asking_price {
        output::line(&format!(
            "For {count} homes, the first closing price stands in for ListPrice."
        ))?;
    }
    output::line("No resale was used to fit the weights that value it.\n")
}
