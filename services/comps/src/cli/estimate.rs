//! `platbook comps estimate`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use http::Method;
use platbook_http::encode;
use platbook_program::output;

use super::{DisplayArgs, Format, ServiceArgs, parameter, parse, report};
use crate::files::InputArgs;
use crate::valuation::{Limits, Valuation};

#[derive(Debug, clap::Args)]
pub(crate) struct EstimateArgs {
    /// ID of a stored listing
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    id: Option<String>,
    /// Value the listing in this file instead, without storing it; `-` is standard input
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Leave out this comparable; may be repeated
    #[arg(long, value_name = "ID")]
    exclude: Vec<String>,
    /// Add this sale to the comparables; may be repeated
    #[arg(long, value_name = "ID")]
    include: Vec<String>,
    #[command(flatten)]
    limits: Limits,
    /// Correct a fact, such as `area=1850` or `condition=good`; may be repeated
    ///
    /// The facts are area, lot, beds, baths, full_baths, year_built, year_renovated, floor,
    /// stories, garage and basement_percent (numbers); waterfront, view, pool, fireplace, cooling,
    /// land_lease, water_view, golf_view, mountain_view, city_view and other_view (true or false);
    /// condition (poor, fair, average, good or excellent); and home_type (house, townhouse,
    /// condominium, multi_unit or manufactured).
    #[arg(long, value_name = "FACT=VALUE", value_parser = parameter)]
    set: Vec<String>,
    /// Show the comparable leases instead of the sales, and fail unless there is a rent estimate
    #[arg(long, conflicts_with_all = ["exclude", "include", "km", "age_days", "area_difference"])]
    rent: bool,
    /// Number of comparables to itemize
    #[arg(long, value_name = "N", default_value_t = 10)]
    comparables: usize,
    #[command(flatten)]
    display: DisplayArgs,
    #[command(flatten)]
    service: ServiceArgs,
    #[command(flatten)]
    input: InputArgs,
}

/// Prints the valuation. An abstention is an error after any machine-readable output.
pub(crate) async fn run(args: EstimateArgs) -> Result<()> {
    let service = args.service.connect()?;
    let mut query = format!("view={}&comparables={}", args.display.view(), args.comparables);
    query.extend(args.exclude.iter().map(|id| format!("&exclude={}", encode(id))));
    query.extend(args.include.iter().map(|id| format!("&include={}", encode(id))));
    query.extend(args.set.iter().map(|fact| format!("&set_{fact}")));
    query += &super::query(args.limits);
    let valuation: Valuation = if let Some(file) = args.file {
        let body = tokio::task::spawn_blocking(move || only_listing(&args.input, &file)).await??;
        parse(&service.call(Method::POST, &format!("/v1/estimates?{query}"), body).await?)?
    } else {
        let id = encode(&args.id.unwrap_or_default());
        service.get(&format!("/v1/estimates/{id}?{query}")).await?
    };
    match args.display.format() {
        Format::Json => output::line(&serde_json::to_string_pretty(&valuation)?)?,
        Format::Ndjson => output::line(&serde_json::to_string(&valuation)?)?,
        Format::Csv => {
            output::line(&format!("{}\n{}", Valuation::CSV_HEADER, valuation.csv_line()))?
        }
        Format::Table => report::print(&valuation, args.rent)?,
    }
    let (abstained, hint) = match (args.rent, valuation.rent) {
        (true, Some(_)) => return Ok(()),
        (true, None) => (valuation.rent_abstained.or(valuation.abstained), ""),
        (false, Some(_)) => (valuation.abstained, "; pass --rent for the rent alone"),
        (false, None) => (valuation.abstained, ""),
    };
    if let Some(abstained) = abstained {
        bail!("no estimate ({}): {}{hint}", abstained.reason, abstained.detail);
    }
    Ok(())
}

fn only_listing(input: &InputArgs, file: &Path) -> Result<Bytes> {
    let mut listing = None;
    input.read(file, &mut |record| {
        ensure!(listing.replace(record.content?).is_none(), "expected one listing, found several");
        Ok(())
    })?;
    listing.with_context(|| format!("{} contains no listing", file.display()))
}
