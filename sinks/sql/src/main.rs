//! The `platbook-sql` program, which runs read-only SQL queries on the warehouse with DataFusion.
//!
//! It pins the latest version of each table, binds the [`query`]'s parameters, and streams the
//! result to [`mod@print`] or [`plot`].

mod files;
mod gaps;
mod listings_at;
mod plot;
mod print;
mod prune;
mod query;
mod trino;

use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::error::ErrorKind::MissingRequiredArgument;
use clap::{CommandFactory, Parser};
use datafusion::catalog::TableFunctionImpl;
use datafusion::execution::context::SQLOptions;
use datafusion::execution::memory_pool::FairSpillPool;
use datafusion::execution::object_store::ObjectStoreUrl;
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::prelude::{SessionConfig, SessionContext};
use platbook_program::logging::{self, LoggingArgs};
use platbook_program::output;
use platbook_program::run::{self, EXIT_FAILURE};
use platbook_program::settings::{Invocation, Scope, SettingsArgs};
use platbook_program::shutdown::interruptible;
use platbook_server::Clock;
use platbook_storage::Location;
use platbook_warehouse::error::WarehouseError;
use platbook_warehouse::table::Table;
use platbook_warehouse::{changes, history, market};

use crate::files::Files;
use crate::listings_at::ListingsAt;
use crate::print::Format;
use crate::query::Query;

/// The minimum memory that sorting needs.
const MEMORY_MIB_MIN: usize = 64;

/// Query the warehouse with SQL
///
/// Tables: listing_changes has one row per change; listing_history has the validity interval of
/// each version; listing_events has new listings, price changes and closings by date; zip_days has
/// daily sale statistics per ZIP, and market_days adds leases and land; warehouse_gaps lists missed
/// changes.
/// listings_at('2026-11-01 12:00') returns the listings as of that time.
#[derive(Debug, Parser)]
#[command(name = "platbook-sql", max_term_width = 100, arg_required_else_help = true)]
#[command(after_help = query::predefined())]
struct Cli {
    #[command(flatten)]
    settings: SettingsArgs,
    #[command(flatten)]
    logging: LoggingArgs,
    /// SQL text, `-` to read it from standard input, or a predefined query such as `@prices`
    // A query can start with a `--` comment.
    #[arg(allow_hyphen_values = true, value_name = "SQL|@NAME")]
    query: String,
    /// Values to bind to $1, $2 and so on
    #[arg(value_name = "VALUE")]
    values: Vec<String>,
    /// Location of the tables; required except with --trino
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_WAREHOUSE")]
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
}

fn main() {
    let scope = Scope { command: "sql", ..Scope::default() };
    run::run(scope, act, |_| EXIT_FAILURE)
}

fn act(invocation: Invocation<Cli>) -> anyhow::Result<()> {
    let mut cli = invocation.cli;
    logging::start(&cli.logging)?;
    if cli.query == "-" {
        cli.query.clear();
        std::io::stdin().read_to_string(&mut cli.query).context("reading the query")?;
    }
    let query = Query::of(&cli.query, std::mem::take(&mut cli.values))?;
    if cli.trino {
        ensure!(Query::is_predefined(&cli.query), "--trino translates only predefined queries");
        return output::line(&trino::translate(&query)?);
    }
    // clap's `required_unless_present` would ignore a value from the configuration file.
    let Some(at) = &cli.at else {
        let message = "the location of the tables is missing; pass --at or set PLATBOOK_WAREHOUSE";
        Cli::command().bin_name("platbook sql").error(MissingRequiredArgument, message).exit();
    };
    if cli.duckdb {
        return print_for_duckdb(at, &query);
    }
    let longest = Duration::from_secs(cli.seconds);
    interruptible(
        async {
            match tokio::time::timeout(longest, execute(&cli, at, &query)).await {
                Ok(result) => result,
                Err(_) => bail!("query timed out after {} s; increase --seconds", cli.seconds),
            }
        },
        true,
    )
}

async fn execute(cli: &Cli, at: &Location, query: &Query) -> anyhow::Result<()> {
    let context = context(cli, at, query).await?;
    let read_only = SQLOptions::new().with_allow_ddl(false).with_allow_dml(false);
    let rows = context.sql_with_options(&query.sql, read_only).await?;
    let rows = rows.with_param_values(query.scalars())?.execute_stream().await?;
    if cli.plot {
        plot::print(rows).await
    } else {
        print::print(rows, cli.output.unwrap_or_else(Format::detect)).await
    }
}

/// Creates a session with the latest version of every table.
async fn context(cli: &Cli, at: &Location, query: &Query) -> anyhow::Result<SessionContext> {
    let pool = Arc::new(FairSpillPool::new(cli.memory_mib.max(MEMORY_MIB_MIN) << 20));
    let runtime = RuntimeEnvBuilder::new().with_memory_pool(pool).build_arc()?;
    let mut config = SessionConfig::new().with_information_schema(true);
    config.options_mut().execution.parquet.pushdown_filters = true;
    config.options_mut().set("datafusion.execution.time_zone", "+00:00")?;
    let context = SessionContext::new_with_config_rt(config, runtime);
    let storage = at.open()?;
    let clock = Clock::system();
    let url = ObjectStoreUrl::parse("platbook://warehouse")?;
    context.register_object_store(url.as_ref(), storage.clone());
    let changes = Table::open(storage.clone(), changes::TABLE, clock.clone()).await?;
    let files = Files::new(&url, &changes, changes::columns());
    context.register_table(changes::TABLE, Arc::new(files))?;
    context.register_table(gaps::TABLE, Arc::new(gaps::table(&changes)?))?;
    let mut of_history = None;
    for name in [history::TABLE, market::TABLE, market::ALL_MARKETS_TABLE, market::EVENTS_TABLE] {
        let table = match Table::open(storage.clone(), name, clock.clone()).await {
            // The derived tables are created by the first round of maintenance.
            Err(WarehouseError::Missing { .. }) => {
                if query.mentions(name) {
                    tracing::warn!(
                        "{name} does not exist yet; run `platbook warehouse compact --at {at}`"
                    );
                }
                continue;
            }
            opened => opened?,
        };
        let files = match name {
            history::TABLE => Files::new(&url, &table, history::columns()),
            market::ALL_MARKETS_TABLE => Files::new(&url, &table, market::all_markets_columns()),
            market::EVENTS_TABLE => Files::new(&url, &table, market::event_columns()),
            _ => Files::new(&url, &table, market::columns()),
        };
        context.register_table(name, Arc::new(files))?;
        if name == history::TABLE {
            of_history = Some(table);
        }
    }
    let at = ListingsAt {
        context: context.clone(),
        changes,
        history: of_history,
        now: clock.wall(),
        values: query.values.clone(),
    };
    let function: Arc<dyn TableFunctionImpl> = Arc::new(at);
    context.register_udtf("listings_at", function);
    Ok(context)
}

/// Prints statements that run the query on the same tables in DuckDB.
fn print_for_duckdb(at: &Location, query: &Query) -> anyhow::Result<()> {
    if query.mentions("listings_at") {
        bail!("DuckDB has no listings_at: filter listing_history on valid_from and valid_to");
    }
    let quoted = |path: String| format!("'{}'", path.replace('\'', "''"));
    output::line("INSTALL delta; LOAD delta;")?;
    // A warehouse that has not been upgraded yet lacks these tables.
    let optional = [market::ALL_MARKETS_TABLE, market::EVENTS_TABLE];
    let optional = optional.into_iter().filter(|name| query.mentions(name));
    for name in [changes::TABLE, history::TABLE, market::TABLE].into_iter().chain(optional) {
        let path = quoted(format!("{at}/{name}"));
        output::line(&format!("CREATE VIEW {name} AS FROM delta_scan({path});"))?;
    }
    output::line(&query.for_duckdb())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use platbook_program::flags;
    use platbook_program::sibling::SQL_KEYS;

    use super::Cli;

    #[test]
    fn flags_follow_the_conventions_and_match_the_settings_keys() {
        flags::check(Cli::command(), &SQL_KEYS);
    }
}
