//! Tests the ranking of resales: what became of each month's ten best homes, and of the ten that
//! two naive rules would have chosen.
//!
//! A file of sales has no homes that failed to sell, so a month's homes are those that closed in
//! it, at their last asking prices.

use anyhow::{Context, Result, anyhow};
use platbook_criteria::strategy::inputs::{Cost, Inputs, Worth};
use platbook_criteria::strategy::outcome::{Goal, Outcome};
use platbook_criteria::strategy::terms::Terms;
use platbook_program::{output, table};
use serde::Serialize;

use super::months::{Later, Month, id};
use super::statistic::Statistic;
use crate::flag::estimate_doubts;
use crate::valuation::plain;
use crate::value::worth;

const TOP: usize = 10;
/// In a smaller month, the rankings would choose mostly the same homes.
const HOMES_MIN: usize = 2 * TOP;
/// Those of the guide to strategies.
const TERMS: &str =
    "plan=resale&months=6&holding=900&interest=10&selling=6&margin=15&repairs_per_sqft=40";
const TITLE: &str = "The first ten homes of each month, ranked from earlier sales only:";
const LEGEND: &str = "\
PROFIT, MARGIN: the ranking stated a profit, or the wanted one. QUICK: resold within 18 months.
STATED, REALISED: median return on cost as predicted, and at the prices paid and later fetched.
Only quick resales of homes that needed work pay for repairs. Unrecorded work counts as profit.
In brackets: 95% confidence.";

#[derive(Debug, Serialize)]
pub(super) struct Results {
    terms: &'static str,
    /// Each market's months count separately.
    months: usize,
    /// The homes whose closing price stood in for an asking price.
    without_asking_price: usize,
    rankings: Vec<Ranking>,
}

#[derive(Debug, Serialize)]
struct Ranking {
    name: &'static str,
    homes: usize,
    stated_profit: usize,
    meets_margin: usize,
    resold_quickly: Option<Statistic>,
    quick_resales: Resales,
    later_resales: Resales,
}

/// Median returns on cost.
#[derive(Debug, Serialize)]
struct Resales {
    resales: usize,
    stated: Option<Statistic>,
    realised: Option<Statistic>,
}

/// A home that a ranking can choose.
struct Candidate<'a> {
    home: &'a Month<'a>,
    inputs: Inputs,
    outcome: Outcome,
    has_doubt: bool,
}

impl<'a> Candidate<'a> {
    fn new(home: &'a Month<'a>, terms: &Terms) -> Candidate<'a> {
        let (sale, costs) = (&home.row.sale, home.row.costs);
        let price = home.asking().price;
        let values = home.values(&home.pricing);
        let inputs = Inputs {
            price: Some(price),
            likely_price: home.likely_price(),
            value: Some(worth(values.as_is)),
            after_repair: values.after_repair.map(worth),
            area: Some(sale.home.area),
            tax: Cost { stated: costs.annual_tax, local: None },
            fee: Cost { stated: costs.monthly_fee, local: None },
            needs_repair: sale.home.needs_repair(),
            ..Inputs::default()
        };
        let outcome = terms.apply(&inputs);
        let caveats = sale.home.details().caveats;
        let unpriced = if inputs.needs_repair { caveats.after_repair() } else { caveats };
        let doubts = estimate_doubts(&sale.home, &home.intervals, price);
        let has_doubt = !unpriced.is_empty()
            || !outcome.doubts.is_empty()
            || doubts.is_suspect
            || doubts.is_rough;
        Candidate { home, inputs, outcome, has_doubt }
    }

    /// Returns the stated and the realised return of a resale.
    fn returns(&self, later: Later, terms: &Terms) -> Option<[f64; 2]> {
        let needs_repair = self.inputs.needs_repair && later.is_quick;
        let stated = Inputs { needs_repair, ..self.inputs };
        let fetched = Some(Worth { price: later.price.round() as u64, p10: 0 });
        let realised = Inputs {
            price: Some(self.home.row.sale.price.into()),
            likely_price: None,
            value: fetched,
            after_repair: fetched,
            ..stated
        };
        let rate = |inputs| terms.apply(&inputs).figure(Goal::ReturnOnCost);
        Some([rate(stated)?, rate(realised)?])
    }
}

fn summarize(name: &'static str, chosen: &[&Candidate<'_>], terms: &Terms) -> Ranking {
    let resales = |is_quick| {
        let returns = chosen.iter().filter_map(|one| {
            one.returns(one.home.later.filter(|later| later.is_quick == is_quick)?, terms)
        });
        let returns = Vec::from_iter(returns);
        let [stated, realised] = [0, 1].map(|at| Statistic::median(returns.iter().map(|r| r[at])));
        Resales { resales: returns.len(), stated, realised }
    };
    let outcomes = || chosen.iter().map(|one| &one.outcome);
    let is_quick = |one: &&Candidate<'_>| one.home.later.is_some_and(|later| later.is_quick);
    Ranking {
        name,
        homes: chosen.len(),
        stated_profit: outcomes().filter(|one| one.figure(Goal::Profit) > Some(0.0)).count(),
        meets_margin: outcomes().filter(|one| one.meets_margin()).count(),
        resold_quickly: Statistic::share(chosen.iter().map(is_quick)),
        quick_resales: resales(true),
        later_resales: resales(false),
    }
}

/// Returns `None` if no home of a large enough month was sold again.
pub(super) fn test(months: &[Vec<Month<'_>>]) -> Result<Option<Results>> {
    let pairs = TERMS.split('&').filter_map(|pair| pair.split_once('='));
    let mut pairs = pairs.map(|(name, value)| (name.into(), value.into())).collect();
    let terms = Terms::take(&mut pairs).map_err(|error| anyhow!("{error:?}"))?;
    let terms = &terms.context("the terms of the backtest have no plan")?;
    let months = months.iter().filter(|homes| homes.len() >= HOMES_MIN);
    if months.clone().flatten().all(|home| home.later.is_none()) {
        return Ok(None);
    }
    let months: Vec<Vec<_>> =
        months.map(|homes| homes.iter().map(|it| Candidate::new(it, terms)).collect()).collect();
    let first = |name, key: &dyn Fn(&Candidate<'_>) -> (bool, f64)| {
        let chosen = months.iter().flat_map(|homes| {
            let keyed = homes.iter().map(|one| {
                let (is_last, cost) = key(one);
                ((is_last, (cost * 1e4).round() as i64, id(&one.home.row.sale)), one)
            });
            let mut keyed = Vec::from_iter(keyed);
            keyed.sort_unstable_by_key(|(key, _)| *key);
            keyed.into_iter().take(TOP).map(|(_, one)| one)
        });
        summarize(name, &Vec::from_iter(chosen), terms)
    };
    let price = |one: &Candidate<'_>| one.home.asking().price as f64;
    let all = Vec::from_iter(months.iter().flatten());
    let rankings = vec![
        first("best", &|one| (one.has_doubt, -terms.merit(&one.outcome).unwrap_or(-1.0))),
        first("lowest price", &|one| (false, price(one))),
        first("price per sq ft", &|one| {
            (false, price(one) / f64::from(one.home.row.sale.home.area))
        }),
        summarize("all homes", &all, terms),
    ];
    let without_asking_price =
        all.iter().filter(|one| one.home.row.last_offer().0.is_none()).count();
    Ok(Some(Results { terms: TERMS, months: months.len(), without_asking_price, rankings }))
}

pub(super) fn print(results: Option<&Results>) -> Result<()> {
    let Some(Results { terms, months, without_asking_price, rankings }) = results else {
        return output::line("The ranking is not tested, which needs resales.\n");
    };
    let columns = [
        table::text("RANKING", 15),
        table::number("HOMES", 7),
        table::number("PROFIT", 6),
        table::number("MARGIN", 6),
        table::number("QUICK", 17),
    ];
    output::line(&format!("{TITLE}\n{}", table::head(&columns)))?;
    for one in rankings {
        let counts = [one.homes, one.stated_profit, one.meets_margin].map(plain);
        let cells = [one.name.to_string()].into_iter().chain(counts);
        output::line(&table::row(&columns, cells.chain([Statistic::cell(one.resold_quickly)])))?;
    }
    let columns = [
        table::text("RANKING", 15),
        table::text("RESOLD", 7),
        table::number("RESALES", 7),
        table::number("STATED", 19),
        table::number("REALISED", 19),
    ];
    output::line(&format!("\n{}", table::head(&columns)))?;
    let quick = rankings.iter().map(|one| (one.name, "quickly", &one.quick_resales));
    let later = rankings.iter().map(|one| (one.name, "later", &one.later_resales));
    for (name, when, Resales { resales, stated, realised }) in quick.chain(later) {
        let returns = [*stated, *realised].map(Statistic::cell);
        let cells = [name.to_string(), when.to_string(), plain(resales)].into_iter().chain(returns);
        output::line(&table::row(&columns, cells))?;
    }
    if *without_asking_price > 0 {
        output::line(&format!(
            "For {without_asking_price} homes, the closing price stands in for ListPrice."
        ))?;
    }
    output::line(&format!("{LEGEND} Months: {months}. Terms:\n{terms}\n"))
}
