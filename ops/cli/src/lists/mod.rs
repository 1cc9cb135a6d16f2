//! `platbook quarantine` and `platbook suspects`: messages and listings that need manual review.

mod bulk;
mod retry;

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::ArgGroup;
use platbook_client::ClientFlags;
use platbook_client::admin::{Admin, Page};
use platbook_client::internal::mapping_retries;
use platbook_ingest::Objects;
use platbook_source::SourceMapping;
use serde_json::Value;

use self::bulk::{Action, Bulk};
use self::retry::Retrier;
use crate::listings::read;
use crate::output::{self, Format, OutputArgs};
use crate::table::{self, Column};

/// The number of entries requested per page.
const PAGE_SIZE: u32 = 500;

/// Arguments of `platbook quarantine`.
#[derive(Debug, clap::Args)]
pub(crate) struct QuarantineArgs {
    #[command(subcommand)]
    action: QuarantineAction,
}

/// Subcommands of `platbook quarantine`.
#[derive(Debug, clap::Subcommand)]
enum QuarantineAction {
    /// List quarantined messages without their bodies
    List(ListArgs),
    /// Show a message and its body
    Show(MessageArgs),
    /// Retry messages, or one message with a corrected body
    Retry(RetryArgs),
    /// Delete messages permanently
    Drop(DropArgs),
}

/// Arguments of `quarantine list` and `suspects`.
#[derive(Debug, clap::Args)]
struct ListArgs {
    #[command(flatten)]
    client: ClientFlags,
    #[command(flatten)]
    output: OutputArgs,
}

/// Selects a quarantined message.
#[derive(Debug, clap::Args)]
struct MessageArgs {
    /// Message ID assigned by the queue
    message_id: String,
    #[command(flatten)]
    client: ClientFlags,
}

/// Arguments of `quarantine retry`.
#[derive(Debug, clap::Args)]
struct RetryArgs {
    /// File with a replacement body, such as a corrected message; `-` is standard input. Without
    /// --mapping, it must be mapped already
    #[arg(long, value_name = "FILE")]
    body: Option<PathBuf>,
    /// Mapping of the source that sent the messages; those with another `id_prefix` stay in
    /// quarantine
    #[arg(long, value_name = "FILE")]
    mapping: Option<PathBuf>,
    /// Object store endpoint for messages that point to S3; defaults to AWS_ENDPOINT_URL, then AWS
    #[arg(long, value_name = "URL", env = "AWS_ENDPOINT_URL_S3")]
    s3_endpoint_url: Option<String>,
    /// Use dummy credentials, for an object store that does not check signatures
    #[arg(long, env = "PLATBOOK_NO_SIGN_REQUEST")]
    no_sign_request: bool,
    #[command(flatten)]
    messages: MessagesArgs,
}

/// Arguments of `quarantine drop`.
#[derive(Debug, clap::Args)]
struct DropArgs {
    /// Confirm --all or --code, which otherwise only count the messages
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    messages: MessagesArgs,
}

/// Selects quarantined messages.
#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("selection").required(true).args(["message_id", "all", "code"])))]
struct MessagesArgs {
    /// Message IDs assigned by the queue
    message_id: Vec<String>,
    /// Select every message
    #[arg(long)]
    all: bool,
    /// Select the messages with this error code, such as `too_old`; repeatable
    #[arg(long, value_delimiter = ',')]
    code: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `platbook suspects`.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct SuspectsArgs {
    #[command(subcommand)]
    action: Option<SuspectsAction>,
    #[command(flatten)]
    list: ListArgs,
}

/// Subcommands of `platbook suspects`.
#[derive(Debug, clap::Subcommand)]
enum SuspectsAction {
    /// List the suspects, which is the default
    List(ListArgs),
    /// Take listings off the list without changing them
    Clear(ClearArgs),
}

/// Arguments of `suspects clear`.
#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("selection").required(true).args(["id", "all", "reason"])))]
struct ClearArgs {
    /// Listing IDs
    id: Vec<String>,
    /// Select every suspect except the `half_written` ones, which still lack a write
    #[arg(long)]
    all: bool,
    /// Select the suspects with this reason, such as `modified_ahead`; repeatable
    #[arg(long, value_delimiter = ',')]
    reason: Vec<String>,
    /// Confirm --all or --reason, which otherwise only count the suspects
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    client: ClientFlags,
    #[command(flatten)]
    output: OutputArgs,
}

impl MessagesArgs {
    fn admin(&self, is_mapped: bool) -> anyhow::Result<Admin> {
        let client = self.client.connect()?;
        Ok(if is_mapped { mapping_retries(&client).admin() } else { client.admin() })
    }

    async fn run(
        self,
        action: Action,
        is_confirmed: bool,
        retrier: Option<Retrier>,
    ) -> anyhow::Result<()> {
        let admin = self.admin(retrier.as_ref().is_some_and(|one| one.mapping.is_some()))?;
        let ids = self.message_id.into_iter().collect();
        let codes = if self.all { Vec::new() } else { self.code };
        Bulk { action, ids, codes, is_confirmed, retrier }.run(&admin, self.output.format()).await
    }
}

/// Runs `platbook quarantine`.
pub(crate) async fn run_quarantine(args: QuarantineArgs) -> anyhow::Result<()> {
    match args.action {
        QuarantineAction::List(args) => {
            let admin = args.client.connect()?.admin();
            let page = async |cursor: Option<String>| {
                admin.quarantine_list(PAGE_SIZE, cursor.as_deref()).await
            };
            let columns = [
                ("message_id", table::text("MESSAGE", 36)),
                ("code", table::text("CODE", 20)),
                ("detail", table::text("DETAIL", 60)),
                ("listing_id", table::text("LISTING", 40)),
            ];
            list(&args.output, &columns, page).await
        }
        QuarantineAction::Show(args) => {
            let admin = args.client.connect()?.admin();
            let found = admin.quarantine_get(&args.message_id).await?;
            let message = found.with_context(|| missing(&args.message_id))?;
            output::line(&serde_json::to_string_pretty(&message)?)
        }
        QuarantineAction::Retry(args) => {
            let RetryArgs { body, mapping, s3_endpoint_url, no_sign_request, messages } = args;
            let mapping = mapping.as_deref().map(SourceMapping::open).transpose()?;
            let objects = Objects::new(s3_endpoint_url.as_deref(), no_sign_request);
            let retrier = Retrier { mapping, objects };
            let [id] = messages.message_id.as_slice() else {
                ensure!(body.is_none(), "--body replaces one message: give exactly one message ID");
                // A retry loses nothing: a message keeps its order, and stays if it fails again.
                return messages.run(Action::Retry, true, Some(retrier)).await;
            };
            let body = body.as_ref().map(read).transpose()?;
            let admin = messages.admin(retrier.mapping.is_some())?;
            output::line(&retrier.retry(&admin, id, body).await?.to_string())
        }
        QuarantineAction::Drop(DropArgs { yes, messages }) => {
            match messages.message_id.as_slice() {
                [id] => Ok(messages.client.connect()?.admin().quarantine_drop(id).await?),
                _ => messages.run(Action::Drop, yes, None).await,
            }
        }
    }
}

fn missing(message_id: &str) -> String {
    format!("message {message_id} is not in quarantine")
}

/// Runs `platbook suspects`.
pub(crate) async fn run_suspects(args: SuspectsArgs) -> anyhow::Result<()> {
    match args.action.unwrap_or(SuspectsAction::List(args.list)) {
        SuspectsAction::List(args) => list_suspects(args).await,
        SuspectsAction::Clear(args) => {
            let ids = args.id.into_iter().collect();
            let codes = if args.all { Vec::new() } else { args.reason };
            let bulk =
                Bulk { action: Action::Clear, ids, codes, is_confirmed: args.yes, retrier: None };
            bulk.run(&args.client.connect()?.admin(), args.output.format()).await
        }
    }
}

async fn list_suspects(args: ListArgs) -> anyhow::Result<()> {
    let admin = args.client.connect()?.admin();
    let page = async |cursor: Option<String>| admin.suspects(PAGE_SIZE, cursor.as_deref()).await;
    let columns = [("id", table::text("ID", 40)), ("reason", table::text("REASON", 40))];
    list(&args.output, &columns, page).await
}

async fn list(
    args: &OutputArgs,
    columns: &[(&str, Column)],
    mut page: impl AsyncFnMut(Option<String>) -> Result<Page, platbook_client::Error>,
) -> anyhow::Result<()> {
    let format = args.format();
    let shapes: Vec<Column> = columns.iter().map(|(_, column)| *column).collect();
    if format == Format::Table {
        output::line(&table::head(&shapes))?;
    }
    let mut all = Vec::new();
    let mut cursor = None;
    loop {
        let Page { items, next, .. } = page(cursor).await?;
        for item in items {
            match format {
                Format::Table => {
                    let value = |(field, _): &(&str, Column)| table::shown(&item[*field]);
                    output::line(&table::row(&shapes, columns.iter().map(value)))?;
                }
                Format::Ndjson => output::line(&item.to_string())?,
                Format::Json => all.push(item),
            }
        }
        match next {
            Some(_) => cursor = next,
            None if format == Format::Json => {
                return output::line(&Value::Array(all).to_string());
            }
            None => return Ok(()),
        }
    }
}
