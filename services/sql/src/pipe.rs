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
use platbook_protocol::TimeMs;
use platbook_server::View;
use platbook_warehouse::gaps::gaps;
use platbook_warehouse::lookup::{Locator, Versions};
use platbook_warehouse::month::Month;
use serde_json::json;
use tokio::task::{JoinSet, block_in_place, spawn_blocking};

use crate::engine::Engine;
use crate::listings_at::UNCORRECTED;
use crate::query::Query;
use crate::{history, reductions};

/// The request `@timeline ID ZIP` returns the versions that make up a listing's price history.
/// Without the ZIP, it returns all versions.
const TIMELINE: &str = "@timeline";
/// The request `@gaps ZIP` returns the periods in which changes of the ZIP can be missing.
const GAPS: &str = "@gaps";
/// The console shows these rows as they are. It compares those of other queries with the store.
const TRENDS: &str = "@trends";
/// The columns of a version that takes effect at its own time.
const VERSION: &str = "coalesce(effective_at, changed_at) AS began, zip, revision, body";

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
        [name, zip] if name == GAPS => {
            for gap in gaps(&engine.header().await?).iter().filter(|gap| gap.has_zip(zip)) {
                let [from, until] = [gap.from, gap.until].map(|time| Some(time?.0));
                send(number, &json!({"from": from, "until": until}).to_string())?;
            }
            return Ok(());
        }
        [name, id, zip] if name == TIMELINE => {
            let versions = match engine.index.pin().await? {
                Some(state) => locator.versions(&state, zip, id).await?,
                None => None,
            };
            timeline(engine, id, versions).await?
        }
        [name, id] if name == TIMELINE => timeline(engine, id, None).await?,
        [text, values @ ..] => {
            reductions::narrow(engine, locator, Query::of(text, values.to_vec())?).await?
        }
        [] => anyhow::bail!("the query is missing"),
    };
    let view = if words[0] == TRENDS { View::Public } else { View::of_files() };
    let mut session = engine.session(&query, view).await?;
    let query = history::narrow(engine, &mut session, &query).await?.unwrap_or(query);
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
async fn timeline(engine: &Engine, id: &str, versions: Option<Versions>) -> anyhow::Result<Query> {
    let mut values = vec![id.to_string()];
    let mut filter = "id = $1".to_string();
    if let Some(Versions { zips, .. }) = &versions {
        values.extend(zips.iter().cloned());
        let places: Vec<String> = (2..=values.len()).map(|at| format!("${at}")).collect();
        filter += &format!(" AND zip IN ({})", places.join(", "));
    }
    let sql = format!("SELECT id FROM listing_corrections WHERE {filter}");
    let probe = Query { sql, values: values.clone() };
    let mut session = engine.session(&probe, View::of_files()).await?;
    if session.plan(&probe).await?.count().await? > 0 {
        let first = versions.map_or(Month::of(TimeMs(0)), |Versions { marks, since, .. }| {
            marks.into_iter().map(|(month, _)| month).fold(Month::of(since), Month::min)
        });
        return Ok(Query { sql: corrected_timeline(&filter, first), values });
    }
    if let Some(Versions { marks, since, .. }) = versions {
        let term = |sign, month: Month, at: u64| {
            format!(
                "(month {sign} '{month}' AND changed_at {sign} \
                 arrow_cast({at}000, 'Timestamp(Microsecond, Some(\"UTC\"))'))"
            )
        };
        let mut terms = vec![term(">=", Month::of(since), since.0)];
        terms.extend(marks.into_iter().map(|(month, at)| term("=", month, at.0)));
        filter += &format!(" AND {}", any(&terms));
    }
    let sql = format!(
        "SELECT began AS changed_at, zip, body FROM (SELECT {VERSION} FROM listing_changes \
         WHERE op = 'upsert' AND reason <> 'late' AND {filter}) ORDER BY began, revision"
    );
    Ok(Query { sql, values })
}

/// Takes the times of a corrected listing from its history. The store's hidden versions are always
/// included, because the console shows nothing of a deleted listing that ended in one.
/// `first` is the first partition of `listing_changes` that can have a version.
fn corrected_timeline(filter: &str, first: Month) -> String {
    let stored = format!("{filter} AND month >= '{first}'");
    format!(
        "SELECT began AS changed_at, zip, body FROM (\
         SELECT version_from AS began, zip, revision, body \
         FROM (SELECT zip, revision, version_from FROM listing_history \
         WHERE valid_from = version_from AND {filter}) AS history \
         JOIN (SELECT zip, revision, body FROM listing_changes WHERE op = 'upsert' AND {stored}) \
         AS bodies USING (zip, revision) \
         UNION SELECT {VERSION} FROM {UNCORRECTED} AND op = 'upsert' AND {stored} \
         UNION SELECT {VERSION} FROM listing_changes \
         WHERE visibility = 'hidden' AND reason <> 'late' AND {stored}) ORDER BY began, revision"
    )
}

/// Joins conditions as a balanced tree, because the planner recurses through it.
fn any(terms: &[String]) -> String {
    if terms.len() < 2 {
        return terms.concat();
    }
    let (left, right) = terms.split_at(terms.len() / 2);
    format!("({} OR {})", any(left), any(right))
}
