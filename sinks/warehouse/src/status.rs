//! `platbook warehouse status`: reports size, age, progress and gaps.

use platbook_program::output::{self, Format, OutputArgs};
use platbook_program::table::{self as screen, number, text};
use platbook_server::Clock;
use serde_json::{Value, json};

use crate::compact::rows_of;
use crate::derive::STATE_TABLE;
use crate::lookup::Freshness;
use crate::progress;
use crate::ranges::{self, Layout};
use crate::table::{Table, optional};
use crate::{audit, changes, history, market};
use platbook_delta::scope::Scope;
use platbook_storage::Location;

/// Arguments of `platbook warehouse status`.
#[derive(Debug, clap::Args)]
pub struct StatusArgs {
    /// Location of the tables
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_WAREHOUSE")]
    at: Location,
    #[command(flatten)]
    output: OutputArgs,
}

/// Prints the status.
pub async fn run(args: StatusArgs) -> anyhow::Result<()> {
    let clock = Clock::system();
    let files = || Scope::files(|_| true);
    let table = Table::open_scope(args.at.open()?, changes::TABLE, clock.clone(), files()).await?;
    let mut status = status(&table, clock.wall().0);
    let state = optional(table.sibling(STATE_TABLE, Scope::header()).await)?;
    let Freshness { as_of, is_current } = Freshness::of(&table, state.as_ref());
    let mut derived = Vec::new();
    for name in [history::TABLE, market::EVENTS_TABLE, market::ALL_MARKETS_TABLE, market::TABLE] {
        let found = optional(table.sibling(name, files()).await)?;
        let mut row = found.as_ref().map_or(json!({"table": name}), size);
        row["committed_seconds_ago"] =
            json!(as_of.map(|at| clock.wall().0.saturating_sub(at.0) / 1_000));
        derived.push(row);
    }
    status["derived"] = derived.into();
    status["derived_is_current"] = is_current.into();
    match args.output.format() {
        Format::Ndjson => output::line(&status.to_string()),
        Format::Json => output::line(&format!("{status:#}")),
        Format::Table => print(&status),
    }
}

fn size(table: &Table) -> Value {
    let files = || table.snapshot().files.values();
    json!({
        "table": table.name(),
        "version": table.snapshot().version,
        "files": files().len(),
        "bytes": files().map(|file| file.size).sum::<i64>(),
        "rows": files().filter_map(rows_of).sum::<usize>(),
    })
}

fn status(table: &Table, now_ms: u64) -> Value {
    let snapshot = table.snapshot();
    let newest = snapshot.transactions.values().filter_map(|txn| txn.last_updated).max();
    let age = newest.map(|newest| now_ms.saturating_sub(newest as u64) / 1_000);
    let shards = progress::of_shards(snapshot);
    let shards = shards.iter().map(|(shard, progress)| {
        let seq = progress.seq.map(|seq| seq.to_string());
        json!({"shard": shard, "seq": seq, "gaps": progress.gaps})
    });
    let mut status = size(table);
    status["committed_seconds_ago"] = json!(age);
    status["shards"] = shards.collect();
    status["cluster_replacements"] = json!(progress::replacements(snapshot));
    status["ranges"] = Layout::of(table).divide(ranges::ALL).len().into();
    status["overwritten_before"] = json!(audit::last_loss(snapshot));
    status
}

fn print(status: &Value) -> anyhow::Result<()> {
    let columns = [
        text("TABLE", 16),
        number("ROWS", 14),
        number("FILES", 7),
        number("BYTES", 16),
        number("VERSION", 9),
        number("SECONDS OLD", 11),
    ];
    output::line(&screen::head(&columns))?;
    let names = ["table", "rows", "files", "bytes", "version", "committed_seconds_ago"];
    for table in [status].into_iter().chain(status["derived"].as_array().into_iter().flatten()) {
        output::line(&screen::row(&columns, names.map(|name| screen::shown(&table[name]))))?;
    }
    if status["derived_is_current"] == false {
        output::line("the derived tables lack the latest changes")?;
    }
    if let Some(version) = status["overwritten_before"].as_u64() {
        output::line(&audit::describe(version))?;
    }
    for replacement in status["cluster_replacements"].as_array().into_iter().flatten() {
        let at = jiff::Timestamp::from_millisecond(replacement["at"].as_i64().unwrap_or(0))?;
        let cluster = screen::shown(&replacement["cluster"]);
        output::line(&format!("{at}: switched to cluster {cluster}"))?;
    }
    let gaps = status["shards"].as_array().into_iter().flatten().filter(|s| s["gaps"] != json!([]));
    for shard in gaps {
        output::line(&format!("shard {}: missed changes {}", shard["shard"], shard["gaps"]))?;
    }
    Ok(())
}
