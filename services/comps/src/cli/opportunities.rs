//! `platbook comps opportunities`.

use std::collections::HashSet;

use anyhow::{Result, anyhow};
use platbook_program::{output, table};
use platbook_valuation::{Basis, Caveat};
use serde::{Deserialize, Serialize};

use super::{DisplayArgs, Format, ServiceArgs, gap, id_width, parameter, query};
use crate::valuation::{OpportunityPage, Valuation, money, percent, plain};

const PAGE_SIZE: usize = 100;
const SHOWN_BY_DEFAULT: usize = 20;
/// A fractional share is never an opportunity.
const CAVEATS: [&str; 7] =
    ["needs_work", "as_is", "teardown", "distressed", "restricted", "land_lease", "any"];

/// The reasons besides caveats that the table prints.
const WARNINGS: [&str; 4] = ["stale_price", "suspect_words", "unbuilt", "unknown_condition"];

#[derive(Debug, clap::Args)]
pub(crate) struct OpportunitiesArgs {
    #[command(flatten)]
    filters: Filters,
    /// Any other search filter, such as `feature=garage`; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    filter: Vec<String>,
    /// Maximum number of results [default: 20; all for CSV and NDJSON]
    #[arg(long, value_name = "N")]
    limit: Option<std::num::NonZeroUsize>,
    #[command(flatten)]
    display: DisplayArgs,
    #[command(flatten)]
    service: ServiceArgs,
}

// Each field is sent as the parameter of the same name.
#[derive(Debug, Serialize, clap::Args)]
struct Filters {
    /// ZIP code; may be repeated
    #[arg(long, value_delimiter = ',')]
    zip: Vec<String>,
    /// City; may be repeated
    #[arg(long)]
    city: Vec<String>,
    /// Minimum asking price
    #[arg(long, value_name = "PRICE", value_parser = price)]
    min_price: Option<u64>,
    /// Maximum asking price, such as 500000 or 500k
    #[arg(long, value_name = "PRICE", value_parser = price)]
    max_price: Option<u64>,
    /// Minimum number of bedrooms
    #[arg(long, value_name = "N")]
    min_beds: Option<u16>,
    /// Minimum number of bathrooms
    #[arg(long, value_name = "N")]
    min_baths: Option<String>,
    /// Minimum discount from the estimate, such as 0.15
    #[arg(long, value_name = "FRACTION")]
    min_discount: Option<String>,
    /// Flag level; `possible` includes `strong`, and `suspect` lists probable errors
    #[arg(long, value_parser = ["possible", "strong", "suspect"], default_value = "possible")]
    level: String,
    /// Minimum confidence of the estimate
    #[arg(long, value_parser = ["medium", "high"], default_value = "medium")]
    confidence: String,
    /// Include auctions, foreclosures and short sales
    #[arg(long)]
    distressed: bool,
    /// `bargain` needs no repair; `renovation` is compared with the estimate after repair
    /// [default: `underpriced`, which is any home that is cheap as it stands]
    #[arg(long, value_parser = ["underpriced", "bargain", "renovation", "all"])]
    kind: Option<String>,
    /// Only homes with one of these caveats; may be repeated
    #[arg(long, value_delimiter = ',', value_parser = CAVEATS)]
    caveat: Vec<String>,
    /// Leave out homes with this caveat; may be repeated
    #[arg(long, value_name = "CAVEAT", value_delimiter = ',', value_parser = CAVEATS)]
    without_caveat: Vec<String>,
    /// Order [default: `best`, which puts homes without caveats and fresh prices first]
    #[arg(long, value_parser = ["best", "score", "newest"])]
    sort: Option<String>,
}

/// Parses a price in any form that a listing may use.
fn price(text: &str) -> Result<u64, &'static str> {
    let listing = serde_json::json!({"ListPrice": text}).to_string();
    let written = || platbook_listing::read(listing.as_bytes()).asking_price();
    let amount = text.parse().ok().or_else(|| Some(written()?.amount));
    amount.ok_or("expected a price such as 500000, $500,000 or 500k")
}

fn path(args: &OpportunitiesArgs) -> Result<String> {
    let mut path = format!("/v1/opportunities?view={}", args.display.view());
    path += &query(&args.filters);
    for filter in &args.filter {
        let pair = parameter(filter).map_err(|error| anyhow!("--filter {filter}: {error}"))?;
        path += &format!("&{pair}");
    }
    Ok(path)
}

pub(crate) async fn run(args: OpportunitiesArgs) -> Result<()> {
    let service = args.service.connect()?;
    let path = path(&args)?;
    let is_export = matches!(args.display.format(), Format::Csv | Format::Ndjson);
    let default_limit = if is_export { usize::MAX } else { SHOWN_BY_DEFAULT };
    let limit = args.limit.map_or(default_limit, |limit| limit.get());
    let mut all: OpportunityPage =
        service.get(&format!("{path}&limit={}", limit.min(PAGE_SIZE))).await?;
    // A refit between two pages can move a listing across the cursor.
    let mut seen: HashSet<_> = all.opportunities.iter().map(|one| one.id.clone()).collect();
    while let Some(cursor) = all.cursor.as_ref().filter(|_| seen.len() < limit) {
        let size = (limit - seen.len()).min(PAGE_SIZE);
        let next: OpportunityPage =
            service.get(&format!("{path}&limit={size}&cursor={cursor}")).await?;
        all.opportunities
            .extend(next.opportunities.into_iter().filter(|one| seen.insert(one.id.clone())));
        all.cursor = next.cursor;
    }
    let mut rows = all.opportunities.iter();
    match args.display.format() {
        Format::Json => output::line(&serde_json::to_string_pretty(&all)?),
        Format::Ndjson => rows.try_for_each(|one| output::line(&serde_json::to_string(one)?)),
        Format::Csv => {
            output::line(Valuation::CSV_HEADER)?;
            rows.try_for_each(|one| output::line(&one.csv_line()))
        }
        Format::Table if all.opportunities.is_empty() => {
            output::line("No opportunities match.")?;
            output::line(&service.get::<Counts>("/v1/comps/status").await?.explain_no_match())
        }
        Format::Table => print(&all, args.filters.kind.as_deref() == Some("renovation")),
    }
}

/// The part of the service's status that can explain an empty list.
#[derive(Deserialize)]
struct Counts {
    listings: u64,
    /// The markets that have a model.
    markets: u64,
    pending_markets: u64,
    opportunities: u64,
}

impl Counts {
    fn explain_no_match(&self) -> String {
        let details = "`platbook comps estimate ID` shows how a listing is valued.";
        match self {
            Counts { listings: 0, .. } => "The service has read no listings yet.".to_string(),
            Counts { pending_markets: 1.., opportunities: 0, .. } => {
                "Some markets are still being valued. Try again shortly.".to_string()
            }
            Counts { markets: 0, .. } => {
                format!("No market has enough comparable homes for a valuation. {details}")
            }
            Counts { opportunities: 0, .. } => {
                format!("No home for sale asks far enough below its estimate. {details}")
            }
            Counts { .. } => format!(
                "Some listings are flagged, but the filters exclude them. Try fewer filters, \
                 `--kind all`, `--distressed` or `--level suspect`.\nIf you named a place, check \
                 its spelling, and that its past sales are loaded. {details}"
            ),
        }
    }
}

fn print(page: &OpportunityPage, is_after_repair: bool) -> Result<()> {
    let OpportunityPage { total, opportunities, notice, .. } = page;
    let columns = [
        table::text("ID", id_width(opportunities.iter().filter_map(|one| one.id.as_ref()))),
        table::number("GAP", 9),
        table::number("ASKING", 11),
        table::number("VALUE", 11),
        table::number(if is_after_repair { "REPAIRED" } else { "ESTIMATE" }, 11),
        table::text("AS OF", 10),
        table::number("BELOW", 5),
        table::text("FLAG", 8),
        table::text("CONF", 6),
        table::number("PRICE CUT", 10),
        table::number("DAYS", 4),
        table::text("ADDRESS", 80),
    ];
    output::line(&table::head(&columns))?;
    for one in opportunities {
        let Some(details) = &one.details else { continue };
        let basis = if details.basis == Basis::Asking { "[asking basis] " } else { "" };
        let (estimate, discount, level, confidence) = match &one.after_repair {
            Some(it) if is_after_repair => {
                (Some(it.estimate), it.discount, it.level, it.confidence)
            }
            _ => (one.estimate, details.discount, details.level, details.confidence),
        };
        let repaired = one.after_repair.as_ref().filter(|_| is_after_repair);
        let value = repaired.map_or(one.value, |it| it.value);
        let cells = [
            plain(&one.id),
            plain(gap::describe(value)),
            plain(one.asking_price.map(money)),
            plain(value.map(|value| money(value.price))),
            plain(estimate.map(money)),
            plain(&details.as_of),
            plain(discount.map(percent)),
            plain(level),
            plain(confidence),
            plain(one.price_cut.map(money)),
            plain(one.days_on_market),
            format!("{basis}{}", one.address()),
        ];
        output::line(&table::row(&columns, cells))?;
        print_notes(one, is_after_repair)?;
    }
    let shown = opportunities.len();
    let value = if is_after_repair { "value after repair" } else { "market value" };
    output::line(&format!(
        "\n{shown} of {total}. Details: platbook comps estimate ID\n\
         GAP is to the {value} (VALUE). BELOW and FLAG rest on comparables alone.\n{notice}"
    ))
}

/// Prints what can explain the price, below its row.
fn print_notes(valuation: &Valuation, is_after_repair: bool) -> Result<()> {
    let is_shown = |kind: &str| WARNINGS.contains(&kind) || Caveat::parse(kind).is_some();
    for reason in valuation.reasons.iter().filter(|reason| is_shown(&reason.kind)) {
        output::line(&format!("    {}", reason.text))?;
    }
    let as_is = valuation.value.filter(|_| is_after_repair);
    let repaired = valuation.after_repair.as_ref().filter(|_| !is_after_repair);
    if !is_after_repair && gap::is_fully_priced(valuation.value) {
        output::line("    Fully priced: its comparables flag it, but it has no gap")?;
    }
    for (label, value) in [
        ("As it stands", as_is),
        ("After repair", repaired.and_then(|it| it.value)),
        ("If renovated", valuation.renovated),
    ] {
        if let Some(value) = value {
            output::line(&format!("    {label}: {}", money(value.price)))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Counts;

    #[test]
    fn an_empty_list_names_the_first_step_that_found_nothing() {
        for ([listings, markets, pending_markets, opportunities], expected) in [
            ([0, 0, 0, 0], "no listings"),
            ([9, 0, 1, 0], "still being valued"),
            ([9, 0, 0, 0], "enough comparable"),
            ([9, 1, 0, 0], "far enough below"),
            ([9, 1, 1, 2], "the filters exclude"),
            ([9, 1, 0, 2], "its past sales are loaded"),
        ] {
            let counts = Counts { listings, markets, pending_markets, opportunities };
            assert!(counts.explain_no_match().contains(expected), "{expected}");
        }
    }

    #[test]
    fn a_price_may_have_a_currency_or_a_suffix() {
        for text in ["500000", "$500,000", "500k", "0.5M"] {
            assert_eq!(super::price(text), Ok(500_000), "{text}");
        }
        assert!(super::price("cheap").is_err());
    }
}
