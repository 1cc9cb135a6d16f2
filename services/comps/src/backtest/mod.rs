//! `platbook comps backtest`: estimates each sale in a file from the sales of earlier days.

mod closing;
mod flagged;
mod months;
mod plot;
mod ranking;
mod renovations;
mod report;
mod resales;
mod statistic;
mod uniformity;

use std::collections::HashMap;
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use platbook_listing::sales::Defect;
use platbook_program::csv;
use platbook_program::output::{self, Format};
use platbook_valuation::backtest::{backtest_by_period, test_served_models};
use platbook_valuation::repair::after_repair;
use platbook_valuation::{Abstention, Choice, Interval, Sale, multi_parcel_sales, zip_baseline};

use self::report::Report;
use crate::closings::Ratios;
use crate::engine::Tenure;
use crate::files::{self, InputArgs};
use crate::flag::Intervals;
use crate::row::Row;

const PROGRESS_SALES: usize = 2_000;

#[derive(Debug, clap::Args)]
pub(crate) struct BacktestArgs {
    /// Files of closed listings, in any format that `platbook load` accepts; `-` is standard input
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Write every sale's estimate as CSV, with the columns ListingKey,p02,p10,estimate,p90
    #[arg(long, value_name = "FILE")]
    estimates: Option<PathBuf>,
    /// Write a plot of the results as SVG
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
    /// Score the latest sales, as a percentage of all sales
    #[arg(long, value_name = "PERCENT", default_value_t = 40)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=100))]
    latest: u8,
    /// Estimate the monthly rents of leases instead, each without the others at its site
    #[arg(long)]
    rents: bool,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", default_value = "table")]
    output: Format,
    #[command(flatten)]
    input: InputArgs,
}

/// A sale and its estimates.
struct Outcome {
    row: Row,
    interval: Option<Interval>,
    /// The estimates from the sales before its month.
    monthly: Option<Intervals>,
    baseline: Option<f64>,
    ratios: Option<Ratios>,
}

impl Outcome {
    fn price(&self) -> f64 {
        self.row.sale.price.into()
    }
}

pub(crate) fn run(args: &BacktestArgs) -> Result<()> {
    for path in args.estimates.iter().chain(&args.plot) {
        check_destination(path, &args.files)?;
    }
    let tenure = if args.rents { Tenure::Lease } else { Tenure::Sale };
    let (rows, mut skipped) = args.input.comparables(&args.files, tenure)?;
    let read = rows.len();
    let sales = rows.iter().filter(|row| row.zip == platbook_protocol::Zip::Unknown).count();
    if sales > 0 {
        tracing::warn!(
            sales,
            "sales without a US ZIP code share one baseline, which flatters the model; if the file \
             has such codes, map `zip` under [fields]"
        );
    }
    let sales: Vec<Sale> = rows.iter().map(|row| row.sale).collect();
    let parts = multi_parcel_sales(&sales);
    let mut outcomes = replay(rows, &sales, tenure);
    closing::add_ratios(&mut outcomes);
    let duplicates = read - outcomes.len() - parts;
    for (defect, count) in [(Defect::MultiParcel, parts), (Defect::Duplicate, duplicates)] {
        if count > 0 {
            *skipped.entry(defect.name()).or_default() += count;
        }
    }
    ensure!(!outcomes.is_empty(), "found no usable sales (skipped: {})", files::describe(&skipped));
    let first_day = outcomes[outcomes.len() * usize::from(100 - args.latest) / 100].row.sale.day;
    let scored = &outcomes[outcomes.partition_point(|one| one.row.sale.day < first_day)..];
    ensure!(
        scored.iter().any(|one| one.interval.is_some()),
        "cannot estimate the latest of {} usable sales (skipped: {}): {}",
        outcomes.len(),
        files::describe(&skipped),
        Abstention::FewSales.detail()
    );
    let mut served = Vec::new();
    test_served_models(&sales, &mut |sale, interval| served.push((sale.price.into(), interval)));
    let report = Report::new(&outcomes, scored, &served, skipped)?;
    if let Some(path) = &args.estimates {
        write(path, &estimates_csv(&outcomes))?;
    }
    if let Some(path) = &args.plot {
        write(path, &plot::render(&report, scored))?;
    }
    match args.output {
        Format::Table => report.print(),
        Format::Json => output::line(&serde_json::to_string_pretty(&report)?),
        Format::Ndjson => output::line(&serde_json::to_string(&report)?),
    }
}

/// Fails before the long computation if an output would be lost or would replace an input.
fn check_destination(path: &Path, inputs: &[PathBuf]) -> Result<()> {
    let has_directory = std::path::absolute(path)?.parent().is_some_and(Path::is_dir);
    ensure!(has_directory, "cannot write {}: the directory does not exist", path.display());
    let mut inputs = inputs.iter().filter_map(|input| input.canonicalize().ok());
    let is_input = path.canonicalize().is_ok_and(|path| inputs.any(|input| input == path));
    ensure!(!is_input, "cannot write {}: it is an input file", path.display());
    Ok(())
}

fn write(path: &Path, text: &str) -> Result<()> {
    std::fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

/// Returns the distinct sales by date and ID.
fn replay(mut rows: Vec<Row>, sales: &[Sale], tenure: Tenure) -> Vec<Outcome> {
    let progress = |text: &str| {
        if std::io::stderr().is_terminal() {
            // Progress is optional, so a failure to show it is ignored.
            let _ = write!(std::io::stderr(), "\r\x1b[K{text}");
        }
    };
    let mut intervals = HashMap::with_capacity(sales.len());
    let period_start = if tenure == Tenure::Sale { months::start } else { |_| None };
    backtest_by_period(sales, period_start, &mut |Sale { home, .. }, interval, model| {
        let monthly = model.and_then(|model| {
            let as_is = model.estimate(home, &[]).ok()?.interval;
            Some(Intervals { as_is, after_repair: after_repair(model, home, &Choice::default()) })
        });
        intervals.insert(home.identity.listing, (interval, monthly));
        if intervals.len().is_multiple_of(PROGRESS_SALES) {
            progress(&format!("Estimated {} of {} sales", intervals.len(), sales.len()));
        }
    });
    progress("");
    rows.retain(|row| intervals.contains_key(&row.sale.home.identity.listing));
    rows.sort_by_key(|row| row.sale.day);
    let by_zip: Vec<_> = rows.iter().map(|row| (row.zip.as_str(), &row.sale)).collect();
    let baselines = zip_baseline(&by_zip);
    let outcome = |(row, baseline): (Row, _)| Outcome {
        interval: intervals[&row.sale.home.identity.listing].0,
        monthly: intervals[&row.sale.home.identity.listing].1,
        row,
        baseline,
        ratios: None,
    };
    rows.into_iter().zip(baselines).map(outcome).collect()
}

fn estimates_csv(outcomes: &[Outcome]) -> String {
    let mut text = "ListingKey,p02,p10,estimate,p90\n".to_string();
    for Outcome { row, interval, .. } in outcomes {
        let cells =
            interval.map_or(",,,".to_string(), |Interval { p02, p10, estimate, p90, .. }| {
                format!("{p02:.0},{p10:.0},{estimate:.0},{p90:.0}")
            });
        text += &format!("{},{cells}\n", csv::text(&row.id));
    }
    text
}
