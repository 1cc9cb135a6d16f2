//! `platbook comps estimate`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use http::Method;
use platbook_http::encode;
use platbook_program::{output, table};
use platbook_valuation::Basis;

use super::{DisplayArgs, Format, ServiceArgs, id_width, parse};
use crate::files::InputArgs;
use crate::valuation::{Details, GridRow, Valuation, money, percent, plain};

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
        Format::Table => print(&valuation)?,
    }
    if let Some(abstained) = valuation.abstained {
        bail!("no estimate ({}): {}", abstained.reason, abstained.detail);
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

fn print(valuation: &Valuation) -> Result<()> {
    let Some((estimate, details)) = valuation.estimate.zip(valuation.details.as_ref()) else {
        return Ok(());
    };
    let range = format!("80% interval {} to {}", money(details.p10), money(details.p90));
    let basis = match details.basis {
        Basis::Sales => format!("closed sales, as of {}", plain(&details.as_of)),
        Basis::Asking => "asking prices, because the market has too few closed sales".to_string(),
    };
    for (label, text) in [
        ("Listing", format!("{}  {}", plain(&valuation.id), valuation.address()).trim().into()),
        ("Estimate", format!("{} ({range})", money(estimate))),
        ("Confidence", plain(details.confidence)),
        ("Basis", basis),
        ("Asking", valuation.asking_price.map(money).unwrap_or_default()),
        ("Flag", plain(details.level)),
        ("Reasons", valuation.reasons_text()),
    ] {
        if !text.is_empty() {
            output::line(&format!("{label:12}{}", text.replace(char::is_control, " ")))?;
        }
    }
    print_grid(details)?;
    output::line(&format!(
        "\nThe estimate is the weighted geometric mean, times {:.4} for recent bias.\n\
         NET compounds the adjustments; GROSS compounds them without their signs.\n{}",
        details.recentring, valuation.notice
    ))
}

fn print_grid(Details { comparables, others, .. }: &Details) -> Result<()> {
    let columns = [
        table::text("COMPARABLE", id_width(comparables.iter().map(|row| &row.id))),
        table::number("WEIGHT", 6),
        table::number("ADJUSTED", 11),
        table::number("PRICE", 11),
        table::number("NET", 7),
        table::number("GROSS", 6),
        table::text("SOLD", 10),
        table::number("KM", 5),
        table::number("SQ FT", 5),
    ];
    output::line(&format!("\n{}", table::head(&columns)))?;
    for row in comparables {
        let cells = [
            row.id.clone(),
            percent(row.weight),
            money(row.adjusted_price.round() as u64),
            money(row.price),
            format!("{:+.1}%", 100.0 * row.net_adjustment),
            percent(row.gross_adjustment),
            plain(&row.date),
            if row.zip_only { String::new() } else { format!("{:.2}", row.distance_km) },
            row.area.to_string(),
        ];
        output::line(&format!("{}\n    {}", table::row(&columns, cells), adjustments(row)))?;
    }
    if others.count > 0 {
        let price = others.adjusted_price.map(|price| money(price.round() as u64));
        let cells = [format!("{} others", others.count), percent(others.weight), plain(price)];
        output::line(&table::row(&columns, cells))?;
    }
    Ok(())
}

/// Lists the adjustments that do not round to zero, largest first.
fn adjustments(row: &GridRow) -> String {
    let mut all: Vec<_> = row.adjustments.iter().filter(|(_, by)| by.abs() >= 0.0005).collect();
    all.sort_by(|a, b| b.1.abs().total_cmp(&a.1.abs()));
    let all: Vec<_> = all.iter().map(|(name, by)| format!("{name} {:+.1}%", 100.0 * *by)).collect();
    if all.is_empty() { "no adjustments".to_string() } else { all.join(", ") }
}
