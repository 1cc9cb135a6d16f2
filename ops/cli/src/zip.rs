//! `platbook zip`: streams the listings of a ZIP code as a table, CSV or JSON.

use std::collections::HashMap;
use std::io::IsTerminal;

use anyhow::ensure;
use platbook_client::zip::{SummaryRow, SummaryRows};
use platbook_client::{ClientFlags, Zip, ZipListings, ZipQuery};
use platbook_program::csv;
use serde_json::value::RawValue;

use crate::listings::{COLUMNS, cells};
use crate::output;
use crate::screen::counted;
use crate::table::{self, Column, optional};

/// Arguments of `platbook zip`.
#[derive(Debug, clap::Args)]
pub(crate) struct ZipArgs {
    /// ZIP code: five digits, ZIP+4 or `unknown`
    #[arg(value_parser = zip)]
    zip: Zip,
    /// Maximum number of listings
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Minimum price
    #[arg(long, value_name = "PRICE")]
    min_price: Option<u64>,
    /// Maximum price
    #[arg(long, value_name = "PRICE")]
    max_price: Option<u64>,
    /// Minimum number of bedrooms
    #[arg(long, value_name = "N")]
    min_beds: Option<u16>,
    /// Filter by listing status
    #[arg(long)]
    status: Option<String>,
    /// Filter by property type
    #[arg(long = "type", value_name = "TYPE")]
    property_type: Option<String>,
    /// Print only these fields, named as in the stored listings (see `-o json --limit 1`)
    #[arg(long, value_delimiter = ',', value_name = "FIELD,...")]
    fields: Vec<String>,
    /// What to read of each listing; a table or CSV shows its main fields, or those of --fields
    #[arg(long, value_enum, default_value_t = View::Full)]
    view: View,
    #[command(flatten)]
    client: ClientFlags,
    /// Output format; defaults to a table on a terminal and NDJSON otherwise
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum View {
    /// The listing as the provider sent it
    Full,
    /// Only its ID, asking price, status, type, size and coordinates, which is much faster
    Summary,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    /// A human-readable table
    Table,
    /// The table's columns, or those of --fields, for a spreadsheet. Line breaks become spaces, and
    /// text that resembles a formula gets a leading apostrophe
    Csv,
    /// One JSON object per line
    Ndjson,
    /// One JSON document
    Json,
}

fn zip(text: &str) -> Result<Zip, String> {
    Zip::try_parse(text).ok_or_else(|| "expected five digits, ZIP+4 or `unknown`".to_string())
}

/// Runs `platbook zip`.
pub(crate) async fn run(args: ZipArgs) -> anyhow::Result<()> {
    ensure!(
        args.view == View::Full || args.fields.is_empty(),
        "--fields cannot be combined with --view summary"
    );
    let query = ZipQuery {
        limit: args.limit,
        cursor: None,
        min_price: args.min_price,
        max_price: args.max_price,
        min_beds: args.min_beds,
        status: args.status,
        property_type: args.property_type,
        fields: args.fields.clone(),
    };
    let read = args.client.connect()?.zip(args.zip).query(query);
    let default = if std::io::stdout().is_terminal() { Format::Table } else { Format::Ndjson };
    let format = args.output.unwrap_or(default);
    let is_json = matches!(format, Format::Json | Format::Ndjson);
    match args.view {
        View::Full if is_json => print_json(read.stream().await?, format).await,
        View::Full if args.fields.is_empty() => print_listings(read.stream().await?, format).await,
        View::Full => print_fields(read.stream().await?, &args.fields, format).await,
        View::Summary if is_json => {
            print_json(read.stream_summaries().await?.into_json(), format).await
        }
        View::Summary => print_summaries(read.stream_summaries().await?, format).await,
    }
}

async fn print_json(mut listings: ZipListings, format: Format) -> anyhow::Result<()> {
    if format == Format::Ndjson {
        while let Some(listing) = listings.try_next().await? {
            output::bytes(&[listing.as_ref(), b"\n"].concat())?;
        }
        return Ok(());
    }
    output::text("[")?;
    let mut separator: &[u8] = b"";
    while let Some(listing) = listings.try_next().await? {
        output::bytes(&[separator, listing.body()].concat())?;
        separator = b",";
    }
    output::line("]")
}

async fn print_listings(mut listings: ZipListings, format: Format) -> anyhow::Result<()> {
    let parser = platbook_listing::parser();
    let mut sheet = Sheet::start(COLUMNS.to_vec(), format)?;
    while let Some(listing) = listings.try_next().await? {
        sheet.row(cells(&parser, listing.body()))?;
    }
    sheet.finish()
}

/// Prints a column for each selected field.
async fn print_fields(
    mut listings: ZipListings,
    fields: &[String],
    format: Format,
) -> anyhow::Result<()> {
    const WIDTH_MIN: usize = 20;
    let names: Vec<&str> = fields.iter().map(|name| name.trim()).collect();
    // A title must be static, and the command prints only this table.
    let column = |name: &&str| table::text(name.to_string().leak(), name.len().max(WIDTH_MIN));
    let mut sheet = Sheet::start(names.iter().map(column).collect(), format)?;
    let mut absent = names.clone();
    while let Some(listing) = listings.try_next().await? {
        let listing: HashMap<String, &RawValue> = serde_json::from_slice(listing.body())?;
        let cell = |name: &&str| listing.get(*name).map(|value| shown(value)).unwrap_or_default();
        sheet.row(names.iter().map(cell))?;
        absent.retain(|name| !listing.contains_key(*name));
    }
    if sheet.rows > 0 && !absent.is_empty() {
        let absent = absent.join(", ");
        tracing::warn!("no listing has {absent}; omit --fields and use `-o json` to see the names");
    }
    sheet.finish()
}

/// Unquotes text. Other values keep their spelling, because parsing would round a long number.
fn shown(value: &RawValue) -> String {
    let text = serde_json::from_str::<Option<String>>(value.get());
    text.map_or_else(|_| value.get().to_string(), Option::unwrap_or_default)
}

async fn print_summaries(mut rows: SummaryRows, format: Format) -> anyhow::Result<()> {
    let [id, price, status, beds, baths, area, _] = COLUMNS;
    let kind = table::text("TYPE", 17);
    let [lat, lon] = [table::number("LAT", 11), table::number("LON", 12)];
    let columns = vec![id, price, status, beds, baths, area, kind, lat, lon];
    let mut sheet = Sheet::start(columns, format)?;
    while let Some(SummaryRow { id, summary, .. }) = rows.try_next().await? {
        sheet.row([
            id.to_string(),
            optional(summary.price),
            optional(summary.status),
            optional(summary.beds),
            optional(summary.baths),
            optional(summary.area),
            optional(summary.property_type),
            optional(summary.lat),
            optional(summary.lon),
        ])?;
    }
    sheet.finish()
}

/// Prints rows as a table or as CSV.
struct Sheet {
    columns: Vec<Column>,
    is_csv: bool,
    rows: u64,
}

impl Sheet {
    fn start(columns: Vec<Column>, format: Format) -> anyhow::Result<Sheet> {
        let sheet = Sheet { columns, is_csv: format == Format::Csv, rows: 0 };
        output::line(&sheet.line(sheet.columns.iter().map(|column| column.title.to_string())))?;
        Ok(sheet)
    }

    fn line(&self, cells: impl IntoIterator<Item = String>) -> String {
        if !self.is_csv {
            return table::row(&self.columns, cells);
        }
        // A negative number, such as a longitude, would otherwise be escaped like a formula.
        let is_number = |cell: &str| cell.parse::<serde_json::Number>().is_ok();
        let escape = |cell: String| if is_number(&cell) { cell } else { csv::text(&cell) };
        cells.into_iter().map(escape).collect::<Vec<_>>().join(",")
    }

    fn row(&mut self, cells: impl IntoIterator<Item = String>) -> anyhow::Result<()> {
        self.rows += 1;
        output::line(&self.line(cells))
    }

    fn finish(self) -> anyhow::Result<()> {
        if self.is_csv { Ok(()) } else { output::line(&counted(self.rows, "listing", "listings")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selected_number_keeps_its_digits() {
        let values: [&RawValue; 4] =
            serde_json::from_str(r#"[12345678901234567890123, "a\"b", null, [1]]"#).unwrap();
        assert_eq!(values.map(shown), ["12345678901234567890123", "a\"b", "", "[1]"]);
    }

    #[test]
    fn csv_keeps_numbers_and_long_text_and_escapes_formulas() {
        let sheet = Sheet { columns: vec![table::text("A", 2); 5], is_csv: true, rows: 0 };
        let cells = ["-122.3", "-1+2", "=A1", "1 Main St, \"B\"", "1\n"].map(String::from);
        assert_eq!(sheet.line(cells), "-122.3,'-1+2,'=A1,\"1 Main St, \"\"B\"\"\",1 ");
    }
}
