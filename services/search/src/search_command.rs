//! `platbook search find`: runs a search on a running service and prints the hits.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use http::Method;
use platbook_client::ClientFlags;
use platbook_http::{Limits, SecretUrl, encode};
use platbook_program::{csv, output};
use platbook_runtime::Remote;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::request::LIMIT_MAX;

const CSV_HEADER: &str = "ID,PRICE,UNIT,STATUS,OFFICE,ADDRESS\n";
const LIMITS: Limits = Limits { timeout: Duration::from_secs(60), response_bytes: 128 << 20 };

/// Arguments of `platbook search find`.
#[derive(Debug, clap::Args)]
pub(crate) struct FindArgs {
    /// Search text, such as `3 bed house under 600k`
    #[arg(value_name = "TEXT")]
    text: Vec<String>,
    /// Only listings in this ZIP code (repeatable)
    #[arg(long, value_name = "ZIP")]
    zip: Vec<String>,
    /// Only listings of this MLS, vendor or `id_prefix` (repeatable)
    #[arg(long, value_name = "NAME")]
    source: Vec<String>,
    /// Only listings of the office with this name (repeatable)
    #[arg(long, value_name = "NAME")]
    office: Vec<String>,
    /// Another parameter of the search API, such as `min_beds=3` or `sort=price` (repeatable)
    #[arg(long, value_name = "NAME=VALUE", value_parser = parameter)]
    param: Vec<(String, String)>,
    /// Maximum number of listings
    #[arg(long, value_name = "N", default_value_t = 20)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    limit: u64,
    /// Print whole listings as JSON, with private remarks and withheld addresses
    #[arg(long)]
    full: bool,
    /// Output format; defaults to a table on a terminal and NDJSON otherwise
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
    /// URL of the search service
    #[arg(long, value_name = "URL", env = "PLATBOOK_SEARCH", hide_env_values = true)]
    #[arg(default_value = "http://127.0.0.1:8081")]
    search: SecretUrl,
    /// Directory containing `ca.crt` to verify the service, and optionally `tls.crt` and `tls.key`
    /// to authenticate this client
    #[arg(long, value_name = "DIR", env = "PLATBOOK_TLS")]
    tls: Option<PathBuf>,
    /// File containing the bearer token
    #[arg(long, value_name = "FILE", env = "PLATBOOK_BEARER_FILE")]
    bearer_file: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    /// A human-readable table
    Table,
    /// The table's columns for a spreadsheet, with the period of a rent in its own column
    Csv,
    /// One JSON object per line
    Ndjson,
    /// One JSON document
    Json,
}

#[derive(Deserialize)]
struct Page {
    hits: Vec<Hit>,
    cursor: Option<String>,
    #[serde(default)]
    unmatched: Vec<String>,
}

#[derive(Deserialize, Serialize)]
struct Hit {
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    listing: Option<Box<RawValue>>,
}

/// The columns of the table, in a listing's public projection.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Row {
    price: Price,
    standard_status: String,
    list_office_name: String,
    address: String,
}

#[derive(Default, Deserialize)]
struct Price {
    amount: Option<u64>,
    unit: Option<String>,
    text: String,
}

impl Hit {
    fn row(&self) -> serde_json::Result<Row> {
        serde_json::from_str(self.listing.as_deref().map_or("{}", RawValue::get))
    }
}

fn parameter(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_string(), value.to_string()))
}

impl FindArgs {
    fn path(&self, format: Format) -> String {
        let is_json = matches!(format, Format::Json | Format::Ndjson);
        let view = if self.full && is_json { "full" } else { "public" };
        let mut path = format!("/v1/search?view={view}&q={}", encode(&self.text.join(" ")));
        let zips = self.zip.iter().map(|value| ("zip", value));
        let sources = self.source.iter().map(|value| ("source", value));
        let offices = self.office.iter().map(|value| ("office", value));
        let others = self.param.iter().map(|(name, value)| (name.as_str(), value));
        for (name, value) in zips.chain(sources).chain(offices).chain(others) {
            path.push_str(&format!("&{}={}", encode(name), encode(value)));
        }
        path
    }
}

/// Prints the hits page by page.
///
/// # Errors
///
/// Fails if the service is unreachable or refuses the search.
pub(crate) async fn run(args: FindArgs) -> anyhow::Result<()> {
    let tls = args.tls.clone().map(Into::into);
    let flags = ClientFlags { tls, bearer_file: args.bearer_file.clone(), ..Default::default() };
    let service = Remote::new(&args.search, &flags)?;
    let default = if std::io::stdout().is_terminal() { Format::Table } else { Format::Ndjson };
    let format = args.output.unwrap_or(default);
    let path = args.path(format);
    let mut printed = 0;
    let mut cursor = String::new();
    while printed < args.limit {
        let limit = (args.limit - printed).min(LIMIT_MAX as u64);
        let page = fetch(&service, &format!("{path}&limit={limit}{cursor}")).await?;
        for name in &page.unmatched {
            tracing::warn!("no public listing has the requested {name}");
        }
        for hit in &page.hits {
            output::text(&render(hit, format, printed == 0)?)?;
            printed += 1;
        }
        let Some(next) = page.cursor else { break };
        cursor = format!("&cursor={}", encode(&next));
    }
    match (format, printed) {
        (Format::Json, 0) => output::line("[]"),
        (Format::Json, _) => output::line("]"),
        (Format::Table, 0) => output::line("No listings match."),
        (Format::Csv, 0) => output::text(CSV_HEADER),
        (Format::Table | Format::Csv | Format::Ndjson, _) => Ok(()),
    }
}

async fn fetch(service: &Remote, path: &str) -> anyhow::Result<Page> {
    let request = service.request(Method::GET, path).await?;
    let response = service.http.send(request, "", LIMITS).await;
    let response = response.context("cannot reach the search service; check --search")?;
    if !response.status().is_success() {
        return Err(service.error(response.status(), response.body()));
    }
    serde_json::from_slice(response.body()).context("unexpected response; check --search")
}

fn render(hit: &Hit, format: Format, is_first: bool) -> anyhow::Result<String> {
    Ok(match format {
        Format::Ndjson => format!("{}\n", serde_json::to_string(hit)?),
        Format::Json => {
            format!("{}{}", if is_first { '[' } else { ',' }, serde_json::to_string(hit)?)
        }
        Format::Csv => {
            let Row { price, standard_status, list_office_name, address } = hit.row()?;
            let amount = price.amount.map(|amount| amount.to_string()).unwrap_or_default();
            let unit = price.unit.unwrap_or_default();
            let cells = [&hit.id, &amount, &unit, &standard_status, &list_office_name, &address];
            let header = if is_first { CSV_HEADER } else { "" };
            format!("{header}{}\n", cells.map(|cell| csv::text(cell)).join(","))
        }
        Format::Table => {
            let Row { price, standard_status, list_office_name, address } = hit.row()?;
            let header = table_line(["ID", "PRICE", "STATUS", "OFFICE", "ADDRESS"]);
            let line =
                table_line([&hit.id, &price.text, &standard_status, &list_office_name, &address]);
            if is_first { header + &line } else { line }
        }
    })
}

fn table_line([id, price, status, office, address]: [&str; 5]) -> String {
    let line = format!("{id:<24} {price:>12}  {status:<21} {office:<24} {address}");
    // A provider's text must not control the terminal.
    format!("{}\n", line.replace(char::is_control, " ").trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn csv_has_a_numeric_price_and_no_formulas() {
        let hit = r#"{"id": "=1", "listing": {"Address": "1 Elm St, Kent", "ListOfficeName": "@A",
            "Price": {"amount": 2400, "unit": "/mo", "text": "$2,400/mo"}}}"#;
        let line = render(&serde_json::from_str(hit).unwrap(), Format::Csv, false).unwrap();
        assert_eq!(line, "'=1,2400,/mo,,'@A,\"1 Elm St, Kent\"\n");
    }
}
