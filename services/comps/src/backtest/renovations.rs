//! Tests the value after repair against quick resales. Each home is valued on the first day of the
//! month in which it was bought, so only resales before that day were used for fitting.

use anyhow::Result;
use platbook_program::{output, table};
use platbook_valuation::pricing::Pricing;
use platbook_valuation::pricing::renovation::Renovation;
use serde::Serialize;

use super::months::Month;
use super::statistic::Statistic;
use crate::valuation::plain;

const TITLE: &str = "Resales within 18 months, at the price level of the first sale:";
const LEGEND: &str = "\
Each home is valued from the sales and resales before its month. In brackets: 95% confidence.
NEEDS WORK: the listing said so. FLAGGED: it did not, but was cheap and not said to be updated.\n";

/// The results of a group of quick resales.
#[derive(Debug, Serialize)]
pub(super) struct Results {
    name: &'static str,
    resales: usize,
    value: Score,
    /// The value in a market that has no quick resales.
    default_value: Score,
    /// The estimate from comparables, in good condition if the home needs work.
    estimate: Score,
}

#[derive(Debug, Serialize)]
struct Score {
    bias: Option<Statistic>,
    median_error: Option<Statistic>,
    coverage: Option<Statistic>,
}

/// One resale, and the 10%, 50% and 90% quantiles of each prediction.
struct Trial {
    price: f64,
    needs_repair: bool,
    value: [f64; 3],
    default_value: [f64; 3],
    estimate: [f64; 3],
}

fn trial(home: &Month<'_>) -> Option<Trial> {
    let price = home.later.filter(|later| later.is_quick)?.price;
    let value = |pricing: &Pricing| {
        let values = home.values(pricing);
        let value = values.after_repair.or(values.renovated)?;
        Some([value.p10, value.price, value.p90].map(|amount| amount as f64))
    };
    let estimate = home.intervals.after_repair.unwrap_or(home.intervals.as_is);
    Some(Trial {
        price,
        needs_repair: home.row.sale.home.needs_repair(),
        value: value(&home.pricing)?,
        default_value: value(&Pricing { renovation: Renovation::default(), ..*home.pricing })?,
        estimate: [estimate.p10, estimate.estimate, estimate.p90],
    })
}

/// Returns the groups that are not empty.
pub(super) fn test(months: &[Vec<Month<'_>>]) -> Vec<Results> {
    let trials = Vec::from_iter(months.iter().flatten().filter_map(trial));
    let group = |(name, needs_repair)| {
        let trials = trials.iter().filter(|one| one.needs_repair == needs_repair);
        let score = |of: fn(&Trial) -> [f64; 3]| {
            let errors = trials.clone().map(|one| of(one)[1] / one.price - 1.0);
            let covered = trials.clone().map(|one| (of(one)[0]..=of(one)[2]).contains(&one.price));
            Score {
                bias: Statistic::median(errors.clone()),
                median_error: Statistic::median(errors.map(f64::abs)),
                coverage: Statistic::share(covered),
            }
        };
        Results {
            name,
            resales: trials.clone().count(),
            value: score(|one| one.value),
            default_value: score(|one| one.default_value),
            estimate: score(|one| one.estimate),
        }
    };
    let groups = [("needs work", true), ("flagged", false)].map(group);
    groups.into_iter().filter(|group| group.resales > 0).collect()
}

pub(super) fn print(groups: &[Results]) -> Result<()> {
    if groups.is_empty() {
        return output::line("Values after repair are not tested, which needs quick resales.\n");
    }
    let columns = [
        table::text("HOMES", 10),
        table::text("PREDICTOR", 18),
        table::number("RESALES", 7),
        table::number("BIAS", 19),
        table::number("ERROR", 17),
        table::number("COVERED", 18),
    ];
    output::line(&format!("{TITLE}\n{}", table::head(&columns)))?;
    for group in groups {
        for (predictor, score) in [
            ("value after repair", &group.value),
            ("default weights", &group.default_value),
            ("estimate", &group.estimate),
        ] {
            let names = [group.name.to_string(), predictor.to_string(), plain(group.resales)];
            let figures = [score.bias, score.median_error, score.coverage].map(Statistic::cell);
            output::line(&table::row(&columns, names.into_iter().chain(figures)))?;
        }
    }
    output::line(LEGEND)
}
