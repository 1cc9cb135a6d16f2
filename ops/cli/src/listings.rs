//! Commands that read and write listings: `zip`, `get`, `compare`, `put` and `delete`.

use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use platbook_client::zip::{SummaryRow, SummaryRows};
use platbook_client::{
    ClientFlags, Listing, ListingId, Revision, Write, Written, Zip, ZipListings, ZipQuery,
};
use platbook_protocol::listing::{Parsed, Parser, WarningKind};
use platbook_source::Keys;
use serde_json::{Value, json};

use crate::input::InputArgs;
use crate::output::{self, Format, OutputArgs};
use crate::screen::Screen;
use crate::table::{self, Column};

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
    /// Print only these fields of each listing
    #[arg(long, value_delimiter = ',', value_name = "FIELD,...")]
    fields: Vec<String>,
    /// What to print of each listing
    #[arg(long, value_enum, default_value_t = View::Full)]
    view: View,
    #[command(flatten)]
    client: ClientFlags,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum View {
    /// The listing as the provider sent it
    Full,
    /// Only its ID, asking price, status, type, size and coordinates, which is much faster
    Summary,
}

/// Arguments of `platbook get`.
#[derive(Debug, clap::Args)]
pub(crate) struct GetArgs {
    /// Listing ID
    #[arg(value_parser = ListingId::try_new)]
    id: ListingId,
    #[command(flatten)]
    client: ClientFlags,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `platbook compare`.
#[derive(Debug, clap::Args)]
pub(crate) struct CompareArgs {
    /// Listing IDs
    #[arg(value_parser = ListingId::try_new, value_name = "ID")]
    #[arg(required = true, num_args = 1..=100)]
    ids: Vec<ListingId>,
    #[command(flatten)]
    client: ClientFlags,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `platbook put`.
#[derive(Debug, clap::Args)]
pub(crate) struct PutArgs {
    /// File with one listing, in any format that `platbook load` reads; `-` is standard input
    file: PathBuf,
    /// Listing ID; defaults to its `ListingKey`
    #[arg(long, value_parser = ListingId::try_new)]
    id: Option<ListingId>,
    /// Fail unless this is the listing's current revision
    #[arg(long, value_name = "REVISION")]
    if_match: Option<u64>,
    #[command(flatten)]
    input: InputArgs,
    #[command(flatten)]
    client: ClientFlags,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `platbook delete`.
#[derive(Debug, clap::Args)]
pub(crate) struct DeleteArgs {
    /// Listing ID
    #[arg(value_parser = ListingId::try_new)]
    id: ListingId,
    /// Fail unless this is the listing's current revision
    #[arg(long, value_name = "REVISION")]
    if_match: Option<u64>,
    #[command(flatten)]
    client: ClientFlags,
    #[command(flatten)]
    output: OutputArgs,
}

fn zip(text: &str) -> Result<Zip, String> {
    Zip::try_parse(text).ok_or_else(|| "expected five digits, ZIP+4 or `unknown`".to_string())
}

/// The columns of a listing table, in the order of [`cells`].
const COLUMNS: [Column; 7] = [
    table::text("ID", 14),
    table::number("PRICE", 11),
    table::text("STATUS", 10),
    table::number("BEDS", 4),
    table::number("BATHS", 5),
    table::number("AREA", 6),
    table::text("ADDRESS", 34),
];

/// Runs `platbook zip`.
pub(crate) async fn run_zip(args: ZipArgs) -> anyhow::Result<()> {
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
    let format = args.output.format();
    let mut listings = match (args.view, format) {
        (View::Full, Format::Table) if !args.fields.is_empty() => {
            return print_fields(read.stream().await?, &args.fields).await;
        }
        (View::Full, _) => read.stream().await?,
        (View::Summary, Format::Table) => {
            return print_summaries(read.stream_summaries().await?).await;
        }
        (View::Summary, _) => read.stream_summaries().await?.into_json(),
    };
    let parser = platbook_listing::parser();
    match format {
        Format::Table => output::line(&table::head(&COLUMNS))?,
        Format::Json => output::text("[")?,
        Format::Ndjson => {}
    }
    let mut count = 0_u64;
    while let Some(listing) = listings.try_next().await? {
        match format {
            Format::Table => output::line(&table::row(&COLUMNS, cells(&parser, listing.body())))?,
            Format::Json if count > 0 => output::text(",")?,
            Format::Json | Format::Ndjson => {}
        }
        match format {
            Format::Table => {}
            Format::Json => output::bytes(listing.body())?,
            Format::Ndjson => output::bytes(&[listing.as_ref(), b"\n"].concat())?,
        }
        count += 1;
    }
    match format {
        Format::Table => output::line(&format!("{count} listings")),
        Format::Json => output::line("]"),
        Format::Ndjson => Ok(()),
    }
}

/// Prints a table with a column for each selected field.
async fn print_fields(mut listings: ZipListings, fields: &[String]) -> anyhow::Result<()> {
    const WIDTH_MIN: usize = 20;
    let names: Vec<&str> = fields.iter().map(|name| name.trim()).collect();
    // A title must be static, and the command prints only this table.
    let column = |name: &&str| table::text(name.to_string().leak(), name.len().max(WIDTH_MIN));
    let columns: Vec<Column> = names.iter().map(column).collect();
    output::line(&table::head(&columns))?;
    let mut count = 0_u64;
    while let Some(listing) = listings.try_next().await? {
        let listing: Value = listing.json()?;
        let cells =
            names.iter().map(|name| listing.get(name).map(table::shown).unwrap_or_default());
        output::line(&table::row(&columns, cells))?;
        count += 1;
    }
    output::line(&format!("{count} listings"))
}

async fn print_summaries(mut rows: SummaryRows) -> anyhow::Result<()> {
    let [_, price, status, beds, baths, area, _] = COLUMNS;
    let [id, kind] = [table::text("ID", 20), table::text("TYPE", 17)];
    let [lat, lon] = [table::number("LAT", 11), table::number("LON", 12)];
    let columns = [id, price, status, beds, baths, area, kind, lat, lon];
    output::line(&table::head(&columns))?;
    let mut count = 0_u64;
    while let Some(SummaryRow { id, summary, .. }) = rows.try_next().await? {
        let cells = [
            id.to_string(),
            cell(summary.price),
            cell(summary.status),
            cell(summary.beds),
            cell(summary.baths),
            cell(summary.area),
            cell(summary.property_type),
            cell(summary.lat),
            cell(summary.lon),
        ];
        output::line(&table::row(&columns, cells))?;
        count += 1;
    }
    output::line(&format!("{count} listings"))
}

fn cells(parser: &Parser, body: &[u8]) -> [String; COLUMNS.len()] {
    let id = match parser.message(body) {
        Ok(Parsed::Upsert(listing)) => Some(listing.id),
        _ => parser.key_only(body),
    };
    let listing = platbook_listing::read(body);
    [
        cell(id),
        price_cell(&listing),
        cell(listing.status_name()),
        cell(listing.beds()),
        cell(listing.baths()),
        cell(listing.living_area()),
        cell(listing.address().street_line()),
    ]
}

fn cell(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

/// Formats a listing's price as plain digits, followed by the period if it is a rent.
pub(crate) fn price_cell(listing: &platbook_listing::Listing<'_>) -> String {
    cell(listing.price().map(|price| format!("{}{}", price.amount, price.unit())))
}

/// Runs `platbook get`.
pub(crate) async fn run_get(args: GetArgs) -> anyhow::Result<()> {
    let found = args.client.connect()?.get(&args.id).await?;
    let Some(listing) = found else { bail!("listing {} not found", args.id) };
    match args.output.format() {
        Format::Table => {
            output::line(&format!("id        {}", args.id))?;
            output::line(&format!("zip       {}", listing.zip))?;
            output::line(&format!("revision  {}", listing.revision))?;
            let body: Value = listing.json().context("reading a listing")?;
            output::line(&serde_json::to_string_pretty(&body)?)
        }
        Format::Ndjson | Format::Json => output::bytes(&[listing.listing.as_ref(), b"\n"].concat()),
    }
}

/// Runs `platbook compare`.
pub(crate) async fn run_compare(args: CompareArgs) -> anyhow::Result<()> {
    let found = args.client.connect()?.compare(&args.ids).await?;
    let raw = |listing: &Option<Listing>| match listing {
        Some(listing) => String::from_utf8_lossy(listing.body()).into_owned(),
        None => "null".to_string(),
    };
    let lines: Vec<String> = found.iter().map(raw).collect();
    match args.output.format() {
        Format::Ndjson => lines.iter().try_for_each(|line| output::line(line)),
        Format::Json => output::line(&format!("[{}]", lines.join(","))),
        Format::Table => {
            let parser = platbook_listing::parser();
            let listings: Vec<_> =
                lines.iter().map(|line| cells(&parser, line.as_bytes())).collect();
            let mut columns = vec![table::text("", 8)];
            columns.extend(listings.iter().map(|_| table::text("", 24)));
            for (at, Column { title, .. }) in COLUMNS.iter().enumerate() {
                let values = listings.iter().map(|listing| listing[at].clone());
                let row = std::iter::once((*title).to_string()).chain(values);
                output::line(&table::row(&columns, row))?;
            }
            let missing = |(id, line): (&ListingId, &String)| (line == "null").then(|| id.clone());
            for id in args.ids.iter().zip(&lines).filter_map(missing) {
                output::line(&format!("not found: {id}"))?;
            }
            Ok(())
        }
    }
}

/// Runs `platbook put`.
pub(crate) async fn run_put(args: PutArgs) -> anyhow::Result<()> {
    let parser = platbook_listing::parser();
    let shown = args.file.display();
    let keys = args.id.as_ref().map_or(Keys::Required, |id| Keys::Given(id.to_string()));
    let mut records = args.input.records(std::slice::from_ref(&args.file), keys, Arc::default())?;
    let Some(record) = records.try_next()? else { bail!("{shown} has no listing") };
    let body = record.content.with_context(|| format!("cannot parse {shown}"))?;
    ensure!(
        records.try_next()?.is_none(),
        "{shown} has more than one listing; use `platbook load {shown}` instead"
    );
    let (id, body) = match args.id {
        Some(id) => (id, body),
        None => match parser.key_only(&body) {
            Some(id) => (id, body),
            None => match parser.message(&body).with_context(|| {
                format!("cannot parse {shown}; if the listing has no key, pass --id")
            })? {
                Parsed::Upsert(listing) => {
                    // The router may know the time zone.
                    let open = listing.warnings.iter();
                    for warning in open.filter(|one| one.kind != WarningKind::TimeWithoutZone) {
                        Screen::new().say(&format!("{shown}: warning: {warning}"));
                    }
                    (listing.id, Bytes::from(listing.body.into_owned()))
                }
                Parsed::Delete { .. } | Parsed::Pointer { .. } => bail!("{shown} has no listing"),
            },
        },
    };
    let write = only_if(Write::put(&id, body)?, args.if_match);
    let write = match args.input.time_zone {
        Some(zone) => write.in_zone(zone),
        None => write,
    };
    let response = args.client.connect()?.send(&write).await?;
    print(&id, response, &args.output)
}

/// Runs `platbook delete`.
pub(crate) async fn run_delete(args: DeleteArgs) -> anyhow::Result<()> {
    let write = only_if(Write::delete(&args.id)?, args.if_match);
    let response = args.client.connect()?.send(&write).await?;
    print(&args.id, response, &args.output)
}

fn only_if(write: Write, if_match: Option<u64>) -> Write {
    match if_match {
        Some(revision) => write.if_match(Revision(revision)),
        None => write,
    }
}

/// Reads a whole file, or standard input if the path is `-`.
pub(crate) fn read(file: &PathBuf) -> anyhow::Result<Bytes> {
    if file.as_os_str() == "-" {
        let mut body = Vec::new();
        std::io::stdin().lock().read_to_end(&mut body).context("reading standard input")?;
        return Ok(body.into());
    }
    let body = std::fs::read(file).with_context(|| format!("reading {}", file.display()))?;
    Ok(body.into())
}

fn print(id: &ListingId, response: Written, args: &OutputArgs) -> anyhow::Result<()> {
    let outcome = format!("{:?}", response.outcome).to_lowercase();
    let revision = response.revision.map(|revision| revision.to_string());
    match args.format() {
        Format::Table => {
            let revision = revision.map_or_else(String::new, |text| format!(" at revision {text}"));
            output::line(&format!("{id}: {outcome}{revision}"))
        }
        Format::Ndjson | Format::Json => output::line(
            &json!({"id": id.as_str(), "outcome": outcome, "revision": revision}).to_string(),
        ),
    }
}
