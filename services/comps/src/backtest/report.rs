//! The accuracy of a backtest, overall and by group.

use std::collections::BTreeMap;

use anyhow::Result;
use platbook_listing::Date;
use platbook_listing::statistics::upper_median;
use platbook_program::{output, table};
use platbook_valuation::{Accuracy, Confidence, FlagAccuracy, Interval, Level, MODEL_VERSION};
use serde::Serialize;

use super::months::{Sales, id};
use super::uniformity::Uniformity;
use super::{Outcome, closing, flagged, ranking, renovations, resales};
use crate::files::{self, Skipped};
use crate::valuation::{money, percent, plain};

const PRICE_BANDS: usize = 5;
const FLAGS: [(Level, Confidence); 3] = [
    (Level::Possible, Confidence::Medium),
    (Level::Strong, Confidence::Medium),
    (Level::Strong, Confidence::High),
];
const CUTS: [f64; 2] = [0.15, 0.25];
const LEGEND: &str = "\
ERROR: median absolute error. BIAS: median error; above 0, the estimates are too high.
PPE10: estimates within 10%. COD: dispersion (IAAO range 5-15). PRD: bias by price (0.98-1.03).
PRB: the change in estimate / price when the value doubles (-0.05 to 0.05).
VALUED: sales with an estimate. COVERED: prices within the 80% interval. LOW CONF: never flagged.
BASELINE: median error of the ZIP's median price per sq ft over the previous 180 days.
Current model: what the service would now estimate for the last 60 days, each from all the others.";

#[derive(Serialize)]
pub(super) struct Report {
    model: &'static str,
    sales: usize,
    skipped: Skipped,
    pub(super) scored_from: String,
    pub(super) scored_to: String,
    pub(super) overall: Group,
    /// The model of all the sales, on the latest ones.
    current_model: Group,
    by_estimate: Vec<Group>,
    /// Bands of the outcome make any estimator look biased. They remain for existing programs.
    by_price: Vec<Group>,
    by_confidence: Vec<Group>,
    by_zip: Vec<Group>,
    /// A simulation that overstates the value of a flag. It remains for existing programs.
    flags: Vec<FlagAccuracy>,
    asking_prices: Vec<flagged::Results>,
    likely_close: Option<closing::Results>,
    resales: Vec<resales::Results>,
    quick_resales: Vec<renovations::Results>,
    ranking: Option<ranking::Results>,
    uniformity: Option<Uniformity>,
    rents: bool,
}

#[derive(Default, Serialize)]
pub(super) struct Group {
    name: String,
    sales: usize,
    pub(super) estimated: usize,
    low_confidence: usize,
    pub(super) comps: Option<Accuracy>,
    /// The median of the estimate divided by the price, minus 1.
    bias: Option<f64>,
    /// Measured on the same sales as `comps`.
    pub(super) baseline: Option<Accuracy>,
}

fn pairs(outcomes: &[&Outcome]) -> Vec<(f64, Interval)> {
    outcomes.iter().filter_map(|one| Some((one.price(), one.interval?))).collect()
}

impl Group {
    fn of_pairs(name: String, pairs: &[(f64, Interval)]) -> Group {
        let mut errors = Vec::from_iter(pairs.iter().map(|(price, it)| it.estimate / price - 1.0));
        Group {
            name,
            sales: pairs.len(),
            estimated: pairs.len(),
            low_confidence: pairs.iter().filter(|one| one.1.confidence == Confidence::Low).count(),
            comps: Accuracy::of(pairs),
            bias: upper_median(&mut errors),
            baseline: None,
        }
    }

    fn new(name: String, outcomes: &[&Outcome]) -> Group {
        let baseline =
            outcomes.iter().filter_map(|one| Some((one.price(), one.interval.and(one.baseline)?)));
        Group {
            sales: outcomes.len(),
            baseline: Accuracy::of_points(&baseline.collect::<Vec<_>>()),
            ..Group::of_pairs(name, &pairs(outcomes))
        }
    }

    fn cells(&self) -> Vec<String> {
        let share = |count: usize| percent(count as f64 / self.sales.max(1) as f64);
        let mut cells = vec![self.name.clone(), self.sales.to_string(), share(self.estimated)];
        if let Some(Accuracy { median_error, ppe10, cod, prd, coverage }) = self.comps {
            let baseline = self.baseline.map(|baseline| percent(baseline.median_error));
            let bias = self.bias.map(|bias| format!("{:+.1}%", 100.0 * bias));
            cells.extend([percent(median_error), plain(bias), plain(baseline), percent(ppe10)]);
            cells.extend([format!("{cod:.1}"), format!("{prd:.3}")]);
            if let Some(coverage) = coverage {
                cells.extend([percent(coverage), share(self.low_confidence)]);
            }
        }
        cells
    }
}

fn group_by<K: Ord + Serialize>(
    outcomes: &[Outcome],
    key: impl Fn(&Outcome) -> Option<K>,
) -> Vec<Group> {
    let mut groups: BTreeMap<K, Vec<&Outcome>> = BTreeMap::new();
    for (key, outcome) in outcomes.iter().filter_map(|one| Some((key(one)?, one))) {
        groups.entry(key).or_default().push(outcome);
    }
    groups.iter().map(|(key, members)| Group::new(plain(key), members)).collect()
}

/// Divides the outcomes that have an amount into bands of equal size.
fn bands(outcomes: &[Outcome], amount: fn(&Outcome) -> Option<u64>) -> Vec<Group> {
    let mut all: Vec<&Outcome> = outcomes.iter().filter(|one| amount(one).is_some()).collect();
    all.sort_by_key(|one| amount(one));
    let band = |band: &[&Outcome]| {
        let [low, high] = [0, band.len() - 1].map(|at| plain(amount(band[at]).map(money)));
        Group::new(format!("{low}-{high}"), band)
    };
    all.chunks(all.len().div_ceil(PRICE_BANDS)).map(band).collect()
}

impl Report {
    /// Summarizes `scored`, which is the end of `outcomes` and has an estimate. Both are ordered by
    /// date. `served` has the prices and estimates of the current model.
    pub(super) fn new(
        outcomes: &[Outcome],
        scored: &[Outcome],
        served: &[(f64, Interval)],
        skipped: Skipped,
    ) -> Result<Report> {
        let all: Vec<&Outcome> = scored.iter().collect();
        let pairs = pairs(&all);
        let flag =
            |(level, confidence)| CUTS.map(|cut| FlagAccuracy::of(&pairs, level, confidence, cut));
        let rents = scored[0].row.sale.home.details().is_rental;
        let points = Vec::from_iter(pairs.iter().map(|(price, it)| (*price, it.estimate)));
        let sales = Sales::new(outcomes);
        let months = if rents { Vec::new() } else { sales.months() };
        let pricings = months.iter().flatten().map(|one| (id(&one.row.sale), &*one.pricing));
        let pricings = pricings.collect();
        Ok(Report {
            model: MODEL_VERSION,
            sales: outcomes.len(),
            skipped,
            scored_from: Date(scored[0].row.sale.day).to_string(),
            scored_to: Date(scored[scored.len() - 1].row.sale.day).to_string(),
            overall: Group::new(format!("Comparable {}", noun(rents)), &all),
            current_model: Group::of_pairs("Current model".to_string(), served),
            by_estimate: bands(scored, |one| Some(one.interval?.estimate.round() as u64)),
            by_price: bands(scored, |one| Some(one.row.sale.price.into())),
            by_confidence: group_by(scored, |one| Some(one.interval?.confidence)),
            by_zip: group_by(scored, |one| Some(one.row.zip.to_string())),
            flags: FLAGS.map(flag).concat(),
            asking_prices: if rents { Vec::new() } else { flagged::summarize(scored) },
            likely_close: closing::test(scored, &pricings),
            resales: resales::test(&sales, &pricings),
            quick_resales: renovations::test(&months),
            ranking: ranking::test(&months)?,
            uniformity: Uniformity::of(&points),
            rents,
        })
    }

    /// Prints the overall result last, where a terminal leaves it visible.
    pub(super) fn print(&self) -> Result<()> {
        print_groups(self.rents, "ZIP", self.by_zip.iter())?;
        print_groups(self.rents, "ESTIMATE", self.by_estimate.iter())?;
        print_groups(self.rents, "CONFIDENCE", self.by_confidence.iter().rev())?;
        if !self.rents {
            flagged::print(&self.asking_prices)?;
            resales::print(&self.resales)?;
            renovations::print(&self.quick_resales)?;
            ranking::print(self.ranking.as_ref())?;
        }
        if let Some(results) = &self.likely_close {
            output::line(&format!("{results}\n"))?;
        }
        let name = "ZIP price per sq ft".to_string();
        let Group { sales, estimated, baseline, .. } = self.overall;
        let baseline = Group { name, sales, estimated, comps: baseline, ..Group::default() };
        let groups = [&self.overall, &baseline, &self.current_model];
        print_groups(self.rents, "OVERALL", groups.into_iter())?;
        if let Some(uniformity) = &self.uniformity {
            output::line(&uniformity.to_string())?;
        }
        let Report { sales, scored_from, scored_to, .. } = self;
        output::line(&format!(
            "Scored {} of {sales} usable {} ({scored_from} to {scored_to}), each from earlier \
             days only.\nSkipped records: {}.\n{LEGEND}",
            self.overall.sales,
            noun(self.rents),
            files::describe(&self.skipped)
        ))
    }
}

fn noun(rents: bool) -> &'static str {
    if rents { "leases" } else { "sales" }
}

fn print_groups<'a>(
    rents: bool,
    title: &'static str,
    groups: impl Iterator<Item = &'a Group>,
) -> Result<()> {
    let columns = [
        table::text(title, 22),
        table::number(if rents { "LEASES" } else { "SALES" }, 7),
        table::number("VALUED", 6),
        table::number("ERROR", 6),
        table::number("BIAS", 6),
        table::number("BASELINE", 8),
        table::number("PPE10", 6),
        table::number("COD", 5),
        table::number("PRD", 5),
        table::number("COVERED", 7),
        table::number("LOW CONF", 8),
    ];
    output::line(&table::head(&columns))?;
    for group in groups {
        output::line(&table::row(&columns, group.cells()))?;
    }
    output::line("")
}
