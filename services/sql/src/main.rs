//! The `platbook-sql` program, which runs read-only SQL queries on the warehouse with DataFusion.
//!
//! It pins the latest version of each table, binds the [`query`]'s parameters, and streams the
//! result to [`mod@print`] or [`plot`].

mod copies;
mod coverage;
mod duckdb;
mod engine;
mod files;
mod gaps;
mod history;
mod json;
mod listings_at;
mod pipe;
mod planner;
mod plot;
mod print;
mod prune;
mod public;
mod query;
mod reductions;
mod remedies;
mod sales;
mod serve;
mod trino;
mod warnings;

use std::io::Read;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::error::ErrorKind::MissingRequiredArgument;
use clap::{CommandFactory, Parser, Subcommand};
use platbook_program::logging::{self, LoggingArgs};
use platbook_program::output;
use platbook_program::run::{self, EXIT_FAILURE};
use platbook_program::settings::{Invocation, Scope, SettingsArgs};
use platbook_program::shutdown::interruptible;
use platbook_server::View;
use platbook_storage::Location;
use platbook_warehouse::lookup::Locator;

use crate::engine::{Engine, Lifetime};
use crate::print::Format;
use crate::query::Query;

/// The query with which the console starts a [`pipe`].
const PIPE: &str = "@pipe";

/// Query the warehouse with SQL
///
/// Tables: listing_changes has one row per change; listing_history has the validity interval of
/// each version; listing_events has new listings, price changes and closings by date; zip_days has
/// daily sale statistics per ZIP, and market_days adds leases and land; warehouse_gaps lists missed
/// changes; listing_sales has each sale with its asking price and its home.
/// listings_at('2026-11-01 12:00') returns the listings as of that time, and listings_known_at
/// those that had arrived by then. warehouse_progress says up to when the history is complete.
#[derive(Debug, Parser)]
#[command(name = "platbook-sql", max_term_width = 100, arg_required_else_help = true)]
#[command(after_help = query::predefined())]
#[command(
    disable_help_subcommand = true,
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true
)]
struct Cli {
    #[command(flatten)]
    settings: SettingsArgs,
    #[command(flatten)]
    logging: LoggingArgs,
    /// SQL text, `-` to read it from standard input, or a predefined query such as `@prices`
    #[arg(allow_hyphen_values = true, value_parser = not_a_flag)]
    #[arg(value_name = "SQL|@NAME", required = true)]
    query: Option<String>,
    /// Values to bind to $1, $2 and so on
    #[arg(value_name = "VALUE")]
    values: Vec<String>,
    /// Location of the tables; required except with --trino
    #[arg(long = "warehouse")]
    #[arg(value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_WAREHOUSE")]
    at: Option<Location>,
    /// Output format; default: a table on a terminal, NDJSON in a pipe
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
    /// Plot the result against its first column: as text on a terminal, otherwise as SVG
    #[arg(long, conflicts_with = "output")]
    plot: bool,
    /// Memory limit in MiB; larger sorts and joins spill to disk
    #[arg(long, value_name = "MIB", default_value_t = 1_024)]
    memory_mib: usize,
    /// Query timeout in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    seconds: u64,
    /// Print the equivalent DuckDB statements instead of running the query
    #[arg(long)]
    duckdb: bool,
    /// Print a predefined query in Trino's dialect instead of running it
    #[arg(long, conflicts_with = "duckdb")]
    trino: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Serve read-only queries to psql, pandas and other PostgreSQL clients
    Serve(serve::ServeArgs),
}

/// A query can start with a `--` comment, so an unknown flag arrives in its place. Such a query has
/// a second line, which a flag does not.
fn not_a_flag(word: &str) -> Result<String, &'static str> {
    if word.starts_with('-') && word != "-" && !word.contains(['\n', '\r']) {
        return Err("there is no such flag");
    }
    Ok(word.to_string())
}

fn main() {
    let scope = Scope { command: "sql", ..Scope::default() };
    run::run(scope, act, |_| EXIT_FAILURE)
}

fn act(invocation: Invocation<Cli>) -> anyhow::Result<()> {
    let mut cli = invocation.cli;
    logging::start(&cli.logging)?;
    platbook_listing::configure(|name| invocation.file.table(name))?;
    // If the trace level passes this limit, DataFusion prints batches among the results, whatever
    // the filter.
    let is_verbose =
        ["debug", "trace"].iter().any(|it| cli.logging.log.to_lowercase().contains(it));
    log::set_max_level(if is_verbose { log::LevelFilter::Debug } else { log::LevelFilter::Info });
    if let Some(Action::Serve(args)) = cli.action.take() {
        return serve::run(args);
    }
    let mut text = cli.query.take().unwrap_or_default();
    let longest = Duration::from_secs(cli.seconds);
    if let (PIPE, Some(at)) = (text.as_str(), &cli.at) {
        return interruptible(
            async { pipe::run(Engine::new(at, cli.memory_mib, Lifetime::Server)?, longest).await },
            false,
        );
    }
    ensure!(
        text != "serve",
        "put the options after the command: platbook sql serve --warehouse DIR"
    );
    if text == "-" {
        text.clear();
        std::io::stdin().read_to_string(&mut text).context("reading the query")?;
    }
    let query = Query::of(&text, std::mem::take(&mut cli.values))?;
    if cli.trino {
        ensure!(Query::is_predefined(&text), "--trino translates only predefined queries");
        return output::line(&trino::translate(&query)?);
    }
    // clap's `required_unless_present` would ignore a value from the configuration file.
    let Some(at) = &cli.at else {
        let message = "the location of the tables is missing; pass --warehouse or set \
            PLATBOOK_WAREHOUSE (a development cluster has them in platbook-data/warehouse)";
        Cli::command().bin_name("platbook sql").error(MissingRequiredArgument, message).exit();
    };
    if cli.duckdb {
        return output::line(&duckdb::translate(at, &query)?);
    }
    interruptible(
        async {
            match tokio::time::timeout(longest, execute(&cli, at, &query)).await {
                Ok(result) => result.map_err(with_remedy),
                Err(_) => bail!("query timed out after {} s; increase --seconds", cli.seconds),
            }
        },
        true,
    )
}

fn with_remedy(error: anyhow::Error) -> anyhow::Error {
    error.downcast_ref().and_then(remedies::explain).map_or(error, anyhow::Error::msg)
}

async fn execute(cli: &Cli, at: &Location, query: &Query) -> anyhow::Result<()> {
    let engine = Engine::new(at, cli.memory_mib, Lifetime::Command)?;
    let query = &reductions::narrow(&engine, &Locator::default(), query.clone()).await?;
    let mut session = engine.session(query, View::of_files()).await?;
    let narrowed = history::narrow(&engine, &mut session, query).await?;
    let planned = session.plan(narrowed.as_ref().unwrap_or(query)).await;
    // A warning can also explain why planning has failed.
    session.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    let rows = planned?.execute_stream().await?;
    session.coverage.warning().iter().for_each(|warning| tracing::warn!("{warning}"));
    drop((session, engine));
    if cli.plot {
        plot::print(rows).await
    } else {
        print::print(rows, cli.output.unwrap_or_else(Format::detect)).await
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};
    use platbook_program::flags;

    use super::Cli;

    #[test]
    fn an_unknown_flag_is_not_taken_for_a_comment() {
        for flag in ["--at", "--at=tables", "-x"] {
            let error = Cli::try_parse_from(["sql", flag, "SELECT 1"]).unwrap_err().to_string();
            assert!(error.contains(flag) && error.contains("no such flag"), "{error}");
        }
        for query in ["-", "-- one\nSELECT 1", "SELECT -1"] {
            assert_eq!(Cli::try_parse_from(["sql", query]).unwrap().query.unwrap(), query);
        }
    }

    #[test]
    fn flags_follow_the_conventions() {
        flags::check(Cli::command());
    }
}
