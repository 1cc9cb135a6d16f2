//! Commands that read and write listings: `get`, `compare`, `put` and `delete`.

use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use platbook_bulk::input::InputArgs;
use platbook_client::{ClientFlags, Listing, ListingId, Revision, Write, Written};
use platbook_parser::{Parsed, Parser, WarningKind};
use platbook_source::Keys;
use serde_json::{Value, json};

use crate::output::{self, Format, OutputArgs};
use crate::screen::Screen;
use crate::table::{self, Column, optional as cell};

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

/// The columns of a listing table, in the order of [`cells`].
pub(crate) const COLUMNS: [Column; 7] = [
    // This fits the IDs that a mapping generates.
    table::text("ID", 24),
    table::number("PRICE", 11),
    table::text("STATUS", 10),
    table::number("BEDS", 4),
    table::number("BATHS", 5),
    table::number("AREA", 6),
    table::text("ADDRESS", 34),
];

/// Returns the row of a listing in a table with [`COLUMNS`].
pub(crate) fn cells(parser: &Parser, body: &[u8]) -> [String; COLUMNS.len()] {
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
    // The delete is applied all the same, so that it prevails over a delayed upsert.
    if response.revision == Some(Revision(0)) && args.output.format() == Format::Table {
        Screen::new().say(&format!("listing {} did not exist", args.id));
    }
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
