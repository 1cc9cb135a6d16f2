//! `platbook group`: manages consumer groups, whose members divide the shards among themselves.

use anyhow::{Context, anyhow};
use platbook_client::changes::Start;
use platbook_client::group::{Batch, Group, GroupOptions};
use platbook_client::{ClientFlags, Problem, Token};
use platbook_protocol::group::owner::IDENTITY_BYTES_MAX;
use platbook_protocol::problem::Code;
use platbook_protocol::status::{GroupStatus, GroupSummary};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::changes::{FilterArgs, Printer};
use crate::output::{self, Format, OutputArgs};
use crate::screen::Screen;
use crate::table::{self, Column};

/// Arguments of `platbook group`.
#[derive(Debug, clap::Args)]
pub(crate) struct GroupArgs {
    #[command(subcommand)]
    action: GroupAction,
}

/// Subcommands of `platbook group`.
#[derive(Debug, clap::Subcommand)]
enum GroupAction {
    /// Create a consumer group unless it already exists
    Create(CreateArgs),
    /// List consumer groups and their lag
    List(ListArgs),
    /// Show a group's members, shard assignments and offsets
    Show(NameArgs),
    /// Join a group, print its changes and acknowledge them
    Follow(FollowArgs),
    /// Move a group to another position
    Seek(SeekArgs),
    /// Hand a group to another identity, or remove its owner
    Owner(OwnerArgs),
    /// Pause delivery to a group
    Pause(NameArgs),
    /// Resume delivery to a paused group
    Resume(NameArgs),
    /// Delete a group and its offsets
    Delete(NameArgs),
}

/// Arguments of `group create`.
#[derive(Debug, clap::Args)]
struct CreateArgs {
    /// Position: `beginning`, `now`, a time such as 2026-12-17T09:00:00Z, or a resume token
    #[arg(long, value_name = "WHERE", default_value = "now")]
    from: String,
    /// Include every retained change, even if a later change superseded it
    #[arg(long)]
    history: bool,
    /// Own the group, so that other identities cannot join or acknowledge it
    #[arg(long)]
    owned: bool,
    /// Hours to retain unacknowledged changes for the group; defaults to one week
    #[arg(long, value_name = "HOURS")]
    lease_hours: Option<u32>,
    /// Stop retaining changes for the group on nodes whose log exceeds this size
    #[arg(long, value_name = "BYTES")]
    lease_bytes: Option<u64>,
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    of: NameArgs,
}

/// Arguments of `group list`.
#[derive(Debug, clap::Args)]
struct ListArgs {
    #[command(flatten)]
    client: ClientFlags,
    #[command(flatten)]
    output: OutputArgs,
}

/// Selects a consumer group.
#[derive(Debug, clap::Args)]
struct NameArgs {
    /// Group name
    name: String,
    #[command(flatten)]
    client: ClientFlags,
    #[command(flatten)]
    output: OutputArgs,
}

impl NameArgs {
    fn group(&self) -> anyhow::Result<Group> {
        Ok(self.client.connect()?.group(&self.name))
    }
}

/// Arguments of `group follow`.
#[derive(Debug, clap::Args)]
struct FollowArgs {
    /// Member name, which should be stable across restarts; defaults to a random name
    #[arg(long, value_name = "NAME")]
    member: Option<String>,
    /// Session timeout in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 15)]
    #[arg(value_parser = clap::value_parser!(u64).range(3..=600))]
    session: u64,
    /// Omit the listing bodies
    #[arg(long)]
    no_body: bool,
    /// Stop after at least this many changes
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    #[command(flatten)]
    of: NameArgs,
}

/// Arguments of `group seek`.
#[derive(Debug, clap::Args)]
struct SeekArgs {
    /// Position: `beginning`, `now`, a time such as 2026-12-17T09:00:00Z, or a resume token
    #[arg(long, value_name = "WHERE")]
    to: String,
    /// Print how many changes would be redelivered or skipped, without moving the group
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    of: NameArgs,
}

/// Arguments of `group owner`.
#[derive(Debug, clap::Args)]
struct OwnerArgs {
    /// New owner: `cert:SPIFFE_ID` or `token:ISSUER#SUBJECT`
    #[arg(long, value_name = "IDENTITY", required_unless_present = "remove")]
    to: Option<String>,
    /// Open the group to all identities; services do not adopt it again
    #[arg(long, conflicts_with = "to")]
    remove: bool,
    #[command(flatten)]
    of: NameArgs,
}

/// Runs `platbook group`.
pub(crate) async fn run(args: GroupArgs, stop: CancellationToken) -> anyhow::Result<()> {
    if let GroupAction::Follow(args) = args.action {
        return follow(args, stop).await;
    }
    // One-shot commands need no graceful shutdown.
    stop.run_until_cancelled(run_once(args.action)).await.unwrap_or(Ok(()))
}

async fn run_once(action: GroupAction) -> anyhow::Result<()> {
    match action {
        GroupAction::Create(args) => create(&args).await,
        GroupAction::List(args) => {
            let groups = args.client.connect()?.admin().group_summaries().await?;
            print_all(&args.output, &groups)
        }
        GroupAction::Show(args) => {
            let found = args.group()?.status().await?;
            let missing =
                || format!("consumer group {} not found; see `platbook group list`", args.name);
            print_group(&args.output, &found.with_context(missing)?)
        }
        GroupAction::Seek(args) => {
            let moved = args.of.group()?.seek(&args.to, args.dry_run).await?;
            print_moves(&args.of.output, &moved)
        }
        GroupAction::Owner(args) => {
            print_group(&args.of.output, &args.of.group()?.hand_over(args.to.as_deref()).await?)
        }
        GroupAction::Pause(args) => {
            print_group(&args.output, &args.group()?.set_paused(true).await?)
        }
        GroupAction::Resume(args) => {
            print_group(&args.output, &args.group()?.set_paused(false).await?)
        }
        GroupAction::Delete(args) => delete(&args).await,
        GroupAction::Follow(_) => anyhow::bail!("`group follow` is not a one-shot command"),
    }
}

/// Succeeds if the group is absent, so that a script can repeat it, but points out a likely typo.
async fn delete(args: &NameArgs) -> anyhow::Result<()> {
    let group = args.group()?;
    let was_absent = matches!(group.status().await, Ok(None));
    group.delete().await?;
    if was_absent {
        let name = &args.name;
        Screen::new()
            .say(&format!("consumer group {name} did not exist; see `platbook group list`"));
    }
    Ok(())
}

async fn create(args: &CreateArgs) -> anyhow::Result<()> {
    let mut group = args.of.group()?;
    if args.owned {
        let client = &args.of.client;
        anyhow::ensure!(
            client.tls.is_some() || client.bearer_file.is_some(),
            "cannot create group {}: --owned needs an identity; pass --bearer-file or --tls",
            args.of.name
        );
        group = group.owned();
    }
    let created = group.ensure_exists(&options(args)).await?;
    print_group(&args.of.output, &created)?;
    anyhow::ensure!(
        !args.owned || created.summary.owner.is_some(),
        "group {} exists but has no owner: ownership requires a router with authentication, \
         and adopting an existing group requires the `write` permission",
        args.of.name
    );
    Ok(())
}

fn options(args: &CreateArgs) -> GroupOptions {
    let start = match args.from.as_str() {
        "beginning" => Start::Beginning,
        "now" => Start::Now,
        // The router distinguishes times and tokens.
        text => Start::Token(Token::from(text)),
    };
    let mut options = GroupOptions::new().from(start).filter(args.filter.filter());
    if args.history {
        options = options.history();
    }
    if let Some(hours) = args.lease_hours {
        options = options.lease_hours(hours);
    }
    if let Some(bytes) = args.lease_bytes {
        options = options.lease_bytes(bytes);
    }
    options
}

async fn follow(args: FollowArgs, stop: CancellationToken) -> anyhow::Result<()> {
    let mut group = args.of.group()?.session(std::time::Duration::from_secs(args.session));
    if let Some(member) = &args.member {
        group = group.member(member);
    }
    if args.no_body {
        group = group.without_bodies();
    }
    let printer = Printer::new(args.of.output.format());
    printer.begin()?;
    let mut received = 0_u64;
    let handler = |batch: Batch| {
        let printed = batch.events().iter().try_for_each(|event| printer.event(event));
        received += batch.changes().count() as u64;
        let is_enough = args.limit.is_some_and(|limit| received >= limit);
        if is_enough || printed.as_ref().is_err_and(output::is_closed_pipe) {
            stop.cancel();
        }
        async { printed }
    };
    group.run_until(handler, stop.cancelled()).await.map_err(|error| {
        match error.problem().and_then(Problem::known_code) {
            Some(Code::GroupNotFound | Code::TokenIncarnation) => anyhow!(
                "{error}\nhint: a restore or a rewind deletes all groups; to start from a \
                 snapshot, run `platbook group create {} --from beginning`",
                args.of.name
            ),
            _ => error.into(),
        }
    })
}

const GROUPS: [Column; 7] = [
    table::text("GROUP", 24),
    table::text("STATE", 8),
    table::number("MEMBERS", 7),
    table::number("BEHIND", 10),
    table::number("SECONDS", 8),
    table::number("OVERTAKEN", 9),
    table::text("OWNER", IDENTITY_BYTES_MAX),
];

const SHARDS: [Column; 6] = [
    table::number("SHARD", 5),
    table::text("MEMBER", 24),
    table::number("ACKNOWLEDGED", 12),
    table::number("NEWEST", 10),
    table::number("BEHIND", 10),
    table::number("SECONDS", 8),
];

const MOVES: [(&str, Column); 5] = [
    ("shard", table::number("SHARD", 5)),
    ("from", table::number("FROM", 10)),
    ("to", table::number("TO", 10)),
    ("again", table::number("AGAIN", 10)),
    ("skipped", table::number("SKIPPED", 10)),
];

fn print_all(args: &OutputArgs, groups: &[GroupSummary]) -> anyhow::Result<()> {
    match args.format() {
        Format::Table => {
            // Other commands take the name, so it must not be truncated.
            let mut columns = GROUPS;
            let widths = groups.iter().map(|group| group.name.len());
            columns[0].width = widths.fold(columns[0].width, usize::max);
            output::line(&table::head(&columns))?;
            groups.iter().try_for_each(|group| output::line(&group_row(&columns, group)))
        }
        Format::Ndjson => {
            groups.iter().try_for_each(|group| output::line(&json!(group).to_string()))
        }
        Format::Json => output::line(&json!(groups).to_string()),
    }
}

fn group_row(columns: &[Column], group: &GroupSummary) -> String {
    let cells = [
        group.name.clone(),
        group.state.clone(),
        group.members.len().to_string(),
        table::optional(group.lag),
        table::optional(group.lag_seconds),
        group.overtaken.to_string(),
        table::optional(group.owner.as_ref()),
    ];
    table::row(columns, cells)
}

fn print_group(args: &OutputArgs, group: &GroupStatus) -> anyhow::Result<()> {
    if args.format() != Format::Table {
        return output::line(&json!(group).to_string());
    }
    print_all(args, std::slice::from_ref(&group.summary))?;
    output::line(&format!("\n{}", table::head(&SHARDS)))?;
    for shard in &group.shards {
        let reader = group.summary.members.iter().find(|one| one.shards.contains(&shard.shard));
        let progress = shard.progress.as_ref().ok();
        let cells = [
            shard.shard.to_string(),
            table::optional(reader.map(|reader| &reader.member)),
            table::optional(progress.map(|progress| progress.seq)),
            table::optional(progress.map(|progress| progress.newest)),
            table::optional(progress.map(|progress| progress.lag)),
            table::optional(progress.and_then(|progress| progress.lag_seconds)),
        ];
        output::line(&table::row(&SHARDS, cells))?;
    }
    Ok(())
}

fn print_moves(args: &OutputArgs, moved: &Value) -> anyhow::Result<()> {
    match args.format() {
        Format::Table => rows(&MOVES, moved["shards"].as_array().into_iter().flatten().cloned()),
        Format::Ndjson | Format::Json => output::line(&moved.to_string()),
    }
}

fn rows(columns: &[(&str, Column)], items: impl Iterator<Item = Value>) -> anyhow::Result<()> {
    let shapes: Vec<Column> = columns.iter().map(|(_, column)| *column).collect();
    output::line(&table::head(&shapes))?;
    for item in items {
        let value = |(field, _): &(&str, Column)| table::shown(&item[*field]);
        output::line(&table::row(&shapes, columns.iter().map(value)))?;
    }
    Ok(())
}
