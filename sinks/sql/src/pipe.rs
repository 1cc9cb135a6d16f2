//! Answers the console's queries for as long as it keeps standard input open.
//!
//! A request is a line with a JSON array: a number, and a query with its parameters. Each line of
//! output starts with that number and a space. It continues with a row as a JSON object, or ends
//! the result with `.`, or with `!` and an error.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use datafusion::arrow::json::WriterBuilder;
use datafusion::arrow::json::writer::LineDelimited;
use futures_util::TryStreamExt;
use platbook_warehouse::lookup::{Locator, Versions};
use platbook_warehouse::month::Month;
use tokio::task::{JoinSet, block_in_place, spawn_blocking};

use crate::engine::Engine;
use crate::query::Query;

/// The request `@timeline ID ZIP` returns the versions that make up a listing's price history.
const TIMELINE: &str = "@timeline";

pub(crate) async fn run(engine: Engine, timeout: Duration) -> anyhow::Result<()> {
    let shared = Arc::new((engine, Locator::default()));
    let mut tasks = JoinSet::new();
    while let Some(line) = spawn_blocking(|| std::io::stdin().lines().next()).await? {
        let (number, words): (u64, Vec<String>) = serde_json::from_str(&line?)?;
        let shared = shared.clone();
        while let Some(ended) = tasks.try_join_next() {
            ended??;
        }
        tasks.spawn(async move {
            let result =
                tokio::time::timeout(timeout, answer(&shared.0, &shared.1, number, &words));
            match result.await.unwrap_or_else(|_| Err(anyhow!("timed out"))) {
                Ok(()) => send(number, "."),
                Err(error) => send(number, &format!("!{error:#}").replace('\n', " ")),
            }
        });
    }
    Ok(tasks.join_all().await.into_iter().collect::<Result<(), _>>()?)
}

fn send(number: u64, lines: &str) -> std::io::Result<()> {
    block_in_place(|| {
        lines.lines().try_for_each(|line| writeln!(std::io::stdout(), "{number} {line}"))
    })
}

async fn answer(
    engine: &Engine,
    locator: &Locator,
    number: u64,
    words: &[String],
) -> anyhow::Result<()> {
    let query = match words {
        [name, id, zip] if name == TIMELINE => match engine.index.pin().await? {
            Some(state) => timeline(id, locator.versions(&state, zip, id).await?),
            None => timeline(id, None),
        },
        [text, values @ ..] => Query::of(text, values.to_vec())?,
        [] => anyhow::bail!("the query is missing"),
    };
    let mut session = engine.session(&query).await?;
    let mut rows = session.plan(&query).await?.execute_stream().await?;
    drop(session);
    while let Some(batch) = rows.try_next().await? {
        let objects = WriterBuilder::new().with_explicit_nulls(true);
        let mut writer = objects.build::<_, LineDelimited>(Vec::new());
        writer.write(&batch)?;
        send(number, &String::from_utf8(writer.into_inner())?)?;
    }
    Ok(())
}

/// Builds a query whose filters select few files. Without the index, it reads all.
fn timeline(id: &str, versions: Option<Versions>) -> Query {
    let mut values = vec![id.to_string()];
    let mut filter = String::new();
    if let Some(Versions { zips, marks, since }) = versions {
        values.extend(zips);
        let places: Vec<String> = (2..=values.len()).map(|at| format!("${at}")).collect();
        let term = |sign, month: Month, at: u64| {
            format!(
                "(month {sign} '{month}' AND changed_at {sign} \
                 arrow_cast({at}000, 'Timestamp(Microsecond, Some(\"UTC\"))'))"
            )
        };
        let mut terms = vec![term(">=", Month::of(since), since.0)];
        terms.extend(marks.into_iter().map(|(month, at)| term("=", month, at.0)));
        filter = format!("AND zip IN ({}) AND {}", places.join(", "), any(&terms));
    }
    let sql = format!(
        "SELECT changed_at, zip, body FROM listing_changes \
         WHERE id = $1 AND op = 'upsert' {filter} ORDER BY changed_at, revision"
    );
    Query { sql, values }
}

/// Joins conditions as a balanced tree, because the planner recurses through it.
fn any(terms: &[String]) -> String {
    if terms.len() < 2 {
        return terms.concat();
    }
    let (left, right) = terms.split_at(terms.len() / 2);
    format!("({} OR {})", any(left), any(right))
}
