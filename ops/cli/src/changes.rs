//! `platbook changes`: prints the change stream as NDJSON or as a table.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use futures_util::FutureExt;
use platbook_client::changes::{Change, ChangeOp, Changes, Event, Filter, FilterTransition, Start};
use platbook_client::{ClientFlags, Error, Problem, ShardId, Token, Zip};
use platbook_protocol::problem::Code;
use platbook_server::durable;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::output::{self, Format, OutputArgs};
use crate::table::{self, Column};

/// The maximum number of events between saves of the resume token.
const EVENTS_PER_CHECKPOINT: usize = 1_000;

/// Arguments of `platbook changes`.
#[derive(Debug, clap::Args)]
pub(crate) struct ChangesArgs {
    /// Start position: `beginning` (a snapshot, then changes), `now`, a time such as
    /// 2026-12-17T09:00:00Z, or a resume token
    #[arg(long, value_name = "WHERE", default_value = "now")]
    from: String,
    /// Save the resume token in this file and resume from it; snapshot rows and changes after the
    /// last saved token may be printed again
    #[arg(long, value_name = "FILE")]
    position: Option<PathBuf>,
    /// Include every retained change, even if a later change superseded it
    #[arg(long)]
    history: bool,
    #[command(flatten)]
    filter: FilterArgs,
    /// Print only these fields of each listing
    #[arg(long, value_delimiter = ',', value_name = "FIELD,...")]
    fields: Vec<String>,
    /// Omit the listing bodies
    #[arg(long)]
    no_body: bool,
    /// Exit after catching up instead of waiting for new changes
    #[arg(long)]
    until_now: bool,
    /// Stop after this many changes
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    #[command(flatten)]
    client: ClientFlags,
    #[command(flatten)]
    output: OutputArgs,
}

/// Filters for the change stream.
#[derive(Debug, clap::Args)]
pub(crate) struct FilterArgs {
    /// Filter by ZIP code (repeatable)
    #[arg(long = "zip", value_parser = zip, value_name = "ZIP")]
    zips: Vec<Zip>,
    /// Filter by shard (repeatable)
    #[arg(long = "shard", value_name = "SHARD")]
    shards: Vec<u32>,
    /// Filter by operation
    #[arg(long, value_name = "OP")]
    op: Option<Op>,
    /// Minimum price
    #[arg(long, value_name = "PRICE")]
    min_price: Option<u64>,
    /// Maximum price
    #[arg(long, value_name = "PRICE")]
    max_price: Option<u64>,
    /// Filter by listing status
    #[arg(long)]
    status: Option<String>,
}

impl FilterArgs {
    /// Converts the flags to a client filter.
    pub(crate) fn filter(&self) -> Filter {
        let mut filter = Filter::new();
        for zip in &self.zips {
            filter = filter.zip(*zip);
        }
        for shard in &self.shards {
            filter = filter.shard(ShardId(*shard));
        }
        filter = match self.op {
            Some(Op::Upsert) => filter.upserts(),
            Some(Op::Delete) => filter.deletes(),
            None => filter,
        };
        if let Some(price) = self.min_price {
            filter = filter.min_price(price);
        }
        if let Some(price) = self.max_price {
            filter = filter.max_price(price);
        }
        match &self.status {
            Some(status) => filter.status(status),
            None => filter,
        }
    }
}

/// The operation selected by `--op`.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Op {
    Upsert,
    Delete,
}

fn zip(text: &str) -> Result<Zip, String> {
    Zip::try_parse(text).ok_or_else(|| "expected five digits, ZIP+4 or `unknown`".to_string())
}

/// Prints changes until the stream ends, `--limit` is reached or `stop` is cancelled.
pub(crate) async fn run(args: ChangesArgs, stop: CancellationToken) -> anyhow::Result<()> {
    let mut changes = open(&args)?;
    let printer = Printer::new(args.output.format());
    printer.begin()?;
    let (mut printed, mut unsaved) = (0_u64, 0_usize);
    while args.limit.is_none_or(|limit| printed < limit) {
        let event = match changes.try_next().now_or_never() {
            Some(event) => event,
            None => {
                // No event is ready, so save the position before waiting.
                save_position(&args, &changes, &mut unsaved)?;
                let next = stop.run_until_cancelled(changes.try_next()).await;
                let Some(event) = next else { break };
                event
            }
        };
        let Some(event) = event.map_err(|error| with_remedy(error, &args))? else { break };
        printer.event(&event)?;
        printed += u64::from(matches!(event, Event::Change(_)));
        unsaved += 1;
        if unsaved >= EVENTS_PER_CHECKPOINT {
            save_position(&args, &changes, &mut unsaved)?;
        }
    }
    unsaved += 1;
    save_position(&args, &changes, &mut unsaved)
}

/// Names the file of a token that will never be accepted again, because it overrides `--from`.
fn with_remedy(error: Error, args: &ChangesArgs) -> anyhow::Error {
    let is_lost = matches!(
        error.problem().and_then(Problem::known_code),
        Some(Code::TokenIncarnation | Code::TokenCluster | Code::TokenFuture)
    );
    match args.position.as_ref().filter(|path| is_lost && path.exists()) {
        Some(path) => anyhow!(
            "{error}\nhint: to start again from a snapshot, delete {} and pass --from beginning",
            path.display()
        ),
        None => error.into(),
    }
}

fn open(args: &ChangesArgs) -> anyhow::Result<Changes> {
    let saved = args.position.as_deref().map(read_position).transpose()?.flatten();
    let start = match (saved, args.from.as_str()) {
        (Some(token), _) => Start::Token(token),
        (None, "beginning") => Start::Beginning,
        (None, "now") => Start::Now,
        (None, token) => Start::Token(Token::from(token)),
    };
    let mut builder = args.client.connect()?.changes().from(start).filter(args.filter.filter());
    if !args.fields.is_empty() {
        builder = builder.fields(args.fields.iter().cloned());
    }
    if args.no_body {
        builder = builder.without_bodies();
    }
    if args.history {
        builder = builder.history();
    }
    if args.until_now {
        builder = builder.until_now();
    }
    Ok(builder.follow()?)
}

fn read_position(path: &Path) -> anyhow::Result<Option<Token>> {
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(Some(Token::from(text.trim()))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Saves the resume token if events were printed since the last save.
fn save_position(args: &ChangesArgs, changes: &Changes, unsaved: &mut usize) -> anyhow::Result<()> {
    let (Some(path), Some(token)) = (&args.position, changes.token()) else { return Ok(()) };
    if std::mem::take(unsaved) == 0 {
        return Ok(());
    }
    let saved = durable::replace(path, format!("{}\n", token.as_str()).as_bytes(), durable::SHARED);
    saved.with_context(|| format!("cannot write {}", path.display()))
}

const COLUMNS: [Column; 8] = [
    table::number("SHARD", 5),
    table::number("SEQ", 10),
    table::text("OP", 8),
    table::text("ZIP", 8),
    table::text("ID", 24),
    table::number("PRICE", 11),
    table::number("BEFORE", 11),
    table::text("CHANGED", 24),
];

/// Prints changes. JSON output also marks the start and end of a snapshot: a listing that is absent
/// between the two markers no longer exists.
pub(crate) struct Printer {
    format: Format,
}

impl Printer {
    pub(crate) fn new(format: Format) -> Printer {
        Printer { format }
    }

    /// Prints the table header, if the format has one.
    pub(crate) fn begin(&self) -> anyhow::Result<()> {
        match self.format {
            Format::Table => output::line(&table::head(&COLUMNS)),
            Format::Ndjson | Format::Json => Ok(()),
        }
    }

    pub(crate) fn event(&self, event: &Event) -> anyhow::Result<()> {
        let is_table = self.format == Format::Table;
        let control = match event {
            Event::Change(change) if is_table => return output::line(&row(change)),
            Event::Change(change) => return output::line(&object(change)?),
            Event::StateBegin => json!({"control": "resync-begin"}),
            Event::ShardBegin { shard } => json!({"control": "resync-begin", "shard": shard.0}),
            Event::ShardEnd { shard } => json!({"control": "state-end", "shard": shard.0}),
            Event::StateEnd { .. } => json!({"control": "state-end"}),
            // The remaining events do not affect listings.
            _ => return Ok(()),
        };
        if is_table { Ok(()) } else { output::line(&control.to_string()) }
    }
}

fn op(change: &Change) -> &'static str {
    match (&change.what, change.is_state) {
        (ChangeOp::Upsert(_), true) => "snapshot",
        (ChangeOp::Upsert(_), false) => "upsert",
        (ChangeOp::MovedTo(_), _) => "moved",
        // This includes deletes delivered during a catch-up.
        _ => "delete",
    }
}

fn row(change: &Change) -> String {
    let price = match &change.what {
        ChangeOp::Upsert(Some(listing)) => {
            crate::listings::price_cell(&platbook_listing::read(listing.body()))
        }
        _ => String::new(),
    };
    let before = change.before.as_ref().and_then(|facts| facts.price);
    let cells = [
        change.shard.to_string(),
        change.seq.0.to_string(),
        op(change).to_string(),
        change.zip.to_string(),
        change.id.to_string(),
        price,
        before.map_or(String::new(), |price| price.to_string()),
        change.changed.join(","),
    ];
    table::row(&COLUMNS, cells)
}

/// Serializes a change and its listing in the format of the HTTP API.
fn object(change: &Change) -> anyhow::Result<String> {
    let op = if matches!(change.what, ChangeOp::Upsert(_)) { "upsert" } else { "delete" };
    let reason = match &change.what {
        _ if change.is_state => "state",
        ChangeOp::MovedTo(_) => "moved",
        _ => "feed",
    };
    let mut head = json!({
        "shard": change.shard.0,
        "seq": change.seq.0.to_string(),
        "op": op,
        "reason": reason,
        "id": change.id.as_str(),
        "zip": change.zip.to_string(),
        "revision": change.revision.0.to_string(),
        "before": change.before,
    });
    if !change.is_state {
        head["prev"] = change.prev.0.to_string().into();
        head["at"] = change.at.0.into();
        head["changed"] = change.changed.clone().into();
    }
    if let ChangeOp::MovedTo(zip) = &change.what {
        head["moved_to"] = zip.to_string().into();
    }
    if let Some(transition) = change.passage {
        head["filter"] = match transition {
            FilterTransition::Enter => "enter",
            FilterTransition::Update => "update",
            _ => "leave",
        }
        .into();
    }
    let mut line = head.to_string();
    if let ChangeOp::Upsert(Some(listing)) = &change.what {
        line.pop();
        line.push_str(",\"listing\":");
        line.push_str(
            std::str::from_utf8(listing.body()).context("the listing is not valid UTF-8")?,
        );
        line.push('}');
    }
    Ok(line)
}
