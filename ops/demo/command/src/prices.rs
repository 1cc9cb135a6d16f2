//! Loads the warehouse and computes monthly median prices with both `platbook sql` and DuckDB.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::process::{Output, Stdio};

use anyhow::{Context, ensure};
use platbook_installation::{Installation, Service};
use platbook_launch::services::Services;
use platbook_launch::siblings::{SQL, WAREHOUSE};
use platbook_program::output;
use platbook_program::parent;
use platbook_program::screen::Screen;
use platbook_program::table::{self, Column};
use platbook_provider::Expected;
use platbook_provider::medians::{self, Medians};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

const ZIPS: [&str; 3] = ["98052", "98103", "98115"];
const MONTHS_SHOWN: usize = 12;
const COLUMNS: [Column; 4] = [
    table::text("month", 8),
    table::number(ZIPS[0], 9),
    table::number(ZIPS[1], 9),
    table::number(ZIPS[2], 9),
];
const QUERY: &str = "\
SELECT zip, date_trunc('month', close_date) AS sold, median(CAST(close_price AS DOUBLE))
FROM listing_history
WHERE valid_to > now() AND close_price IS NOT NULL AND zip IN ('98052', '98103', '98115')
GROUP BY 1, 2";

/// Writes every change so far into the tables, if the installation has a warehouse.
pub(crate) async fn load(installation: &Installation) -> anyhow::Result<()> {
    let Some(tables) = installation.place(Service::Warehouse) else { return Ok(()) };
    let args = ["--warehouse", &tables, "--until-now", "--router", &installation.url("router")];
    run(WAREHOUSE.find()?, &args, "").await.map(drop)
}

/// Queries, checks and prints the medians. The step is skipped with a notice if the programs are
/// not installed. In an interactive demo the user may already have changed listings, so a
/// difference from `expected` is reported without stopping the demo.
pub(crate) async fn show(
    services: &Services,
    expected: &Expected,
    is_interactive: bool,
    screen: &mut Screen,
) -> anyhow::Result<()> {
    let sql = match WAREHOUSE.find().and(SQL.find()) {
        Ok(sql) => sql,
        Err(missing) => {
            screen.say(&format!("skipping monthly prices: {missing}"));
            return Ok(());
        }
    };
    let tables = services.installation().path("warehouse");
    let result = run(&sql, &["--warehouse", &tables, "-o", "csv", QUERY], "").await?;
    let found = read(&result).context("parsing the output of platbook sql")?;
    let expected = medians::expected(expected, &ZIPS);
    if found != expected {
        ensure!(is_interactive, "platbook sql: {found:?}; expected: {expected:?}");
        screen.say("the medians differ from the replayed sales; were listings changed since?");
    }
    let expected = found;
    let script = run(&sql, &["--warehouse", &tables, "--duckdb", QUERY], "").await?;
    // DuckDB's progress bar would be mixed into the CSV output.
    let quiet = "SET enable_progress_bar = false";
    let by = match run("duckdb", &["-csv", "-bail", "-cmd", quiet], &script).await {
        Ok(result) => {
            let found = read(&result).context("parsing the output of DuckDB")?;
            ensure!(found == expected, "DuckDB: {found:?}; expected: {expected:?}");
            "platbook sql and DuckDB agree"
        }
        Err(error) if is_missing(&error) => "by platbook sql; install DuckDB to cross-check",
        Err(error) => {
            screen.say(&format!("the DuckDB query failed: {error:#}"));
            "by platbook sql"
        }
    };
    print(&expected, by)
}

/// Runs a program to completion and returns its standard output.
pub(crate) async fn run(
    program: impl AsRef<OsStr>,
    args: &[&str],
    input: &str,
) -> anyhow::Result<String> {
    let program = program.as_ref();
    let running = || format!("running {}", Path::new(program).display());
    let mut child = Command::new(program)
        .args(args)
        .env(parent::VARIABLE, std::process::id().to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        // Only the parent receives Ctrl-C; it then stops its children.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .with_context(running)?;
    let mut stdin = child.stdin.take().context("the child's standard input is not piped")?;
    // If the child exits without reading, its exit status and stderr explain the failure.
    let _ = stdin.write_all(input.as_bytes()).await;
    drop(stdin);
    let Output { status, stdout, stderr } = child.wait_with_output().await.with_context(running)?;
    let diagnostics = String::from_utf8_lossy(&stderr);
    ensure!(status.success(), "{}: {status}: {}", running(), diagnostics.trim());
    Ok(String::from_utf8_lossy(&stdout).into_owned())
}

fn is_missing(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<io::Error>();
    error.is_some_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// Parses CSV with a header and three columns: ZIP, date or timestamp, and median.
fn read(csv: &str) -> anyhow::Result<Medians> {
    let line = |line: &str| {
        let mut cells = line.split(',');
        let (zip, day, price) = (cells.next()?, cells.next()?.get(..7)?, cells.next()?);
        Some(((zip.to_string(), day.to_string()), price.parse().ok()?))
    };
    let lines = csv.lines().skip(1).map(|text| line(text).with_context(|| text.to_string()));
    lines.collect()
}

fn print(medians: &Medians, by: &str) -> anyhow::Result<()> {
    output::line(&format!("\nmedian price of sales ({by})"))?;
    output::line(&table::head(&COLUMNS))?;
    let months: BTreeSet<&str> = medians.keys().map(|(_, month)| month.as_str()).collect();
    for month in months.iter().skip(months.len().saturating_sub(MONTHS_SHOWN)) {
        let price = |zip: &str| medians.get(&(zip.to_string(), month.to_string()));
        let prices = ZIPS.iter().map(|zip| price(zip).map_or(String::new(), f64::to_string));
        output::line(&table::row(&COLUMNS, [month.to_string()].into_iter().chain(prices)))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_both_query_engines_is_parsed() {
        let month = |month: &str| ("98103".to_string(), month.to_string());
        let expected = Medians::from([(month("2014-05"), 550_000.0), (month("2014-06"), 1.5)]);
        let days = "zip,sold,median\n98103,2014-05-01,550000.0\n98103,2014-06-01,1.5\n";
        assert_eq!(read(days).unwrap(), expected);
        assert_eq!(read(&days.replace("-01,", "-01T00:00:00Z,")).unwrap(), expected);
        assert!(read("zip\nError: no such table").is_err());
    }
}
