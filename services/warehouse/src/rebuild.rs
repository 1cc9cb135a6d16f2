//! `platbook warehouse rebuild`: recomputes the listing columns from the stored bodies.
//!
//! The `model` column identifies the field mapping and time zone that produced a row. Maintenance
//! recomputes rows of release `2d7497f`, which have none, and rows with a previous time zone. Only
//! this command applies a different mapping, because a process that was started without its
//! configuration file must not rewrite the table. The same goes for a newer level of the columns,
//! because an upgrade must not rewrite all history unasked.
//!
//! Each file is replaced in one commit, so a rebuild can run alongside the writers and resumes
//! after an interruption.

use std::collections::BTreeSet;

use arrow_array::cast::AsArray;
use arrow_array::types::{Int64Type, TimestampMicrosecondType};
use arrow_array::{Array, BooleanArray, RecordBatch};
use arrow_schema::ArrowError;
use arrow_select::zip::zip;
use futures_util::TryStreamExt;
use platbook_delta::action::Add;
use platbook_delta::scope::Scope as Files;
use platbook_program::output;
use platbook_protocol::TimeMs;
use platbook_server::Clock;
use platbook_storage::Location;
use serde_json::json;

use crate::calendar::ZoneArgs;
use crate::changes::{self, BODY, MODEL, previous_price, previous_status};
use crate::column::{BatchBuilder, Value};
use crate::derive::{Mode, Watermark, derive_slots, open_state};
use crate::error::WarehouseError;
use crate::listing::{self, Interpreter};
use crate::ranges::{self, Part};
use crate::rewrite::replace_file;
use crate::table::{Committed, Table};
use crate::{metrics, scan};

/// Arguments of `platbook warehouse rebuild`.
#[derive(Debug, clap::Args)]
pub struct RebuildArgs {
    /// Location of the tables
    #[arg(long = "warehouse")]
    #[arg(value_name = "DIR|s3://BUCKET/PREFIX", env = "PLATBOOK_WAREHOUSE")]
    at: Location,
    /// Rebuild only part I of N of the slot ranges, counted from 0
    #[arg(long, value_name = "I/N", default_value = "0/1")]
    part: Part,
    #[command(flatten)]
    zone: ZoneArgs,
}

/// Recomputes outdated rows, rebuilds the derived tables and prints a report.
///
/// # Errors
///
/// Fails if the tables are unavailable. Files that were already replaced stay so.
pub async fn run(args: RebuildArgs) -> anyhow::Result<()> {
    let storage = args.at.open()?;
    let clock = Clock::system();
    let mut header = Table::open_scope(storage, changes::TABLE, clock, Files::header()).await?;
    args.zone.save(&mut header).await?;
    let mut files = 0;
    let mut months = 0;
    let all = Watermark::ranges(&open_state(&header).await?);
    let own: Vec<_> = all.iter().filter(|range| args.part.0.contains(range.first)).collect();
    tracing::info!("this run rebuilds {} of the {} slot ranges", own.len(), all.len());
    for &range in own {
        let mut table = header.sibling(changes::TABLE, ranges::scope(&[range])).await?;
        files += reinterpret(&mut table, Scope::AnyMapping).await?;
        drop(table);
        months = months.max(derive_slots(&header, range, Mode::Rebuild).await?.months);
    }
    if all.len() > 1 {
        // A later range may have found listings that have moved to an earlier one.
        derive_slots(&header, args.part.0, Mode::Incremental).await?;
    }
    metrics::log_warnings();
    output::line(&json!({"files": files, "months": months}).to_string())
}

/// Selects the outdated rows to recompute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    SameMapping,
    AnyMapping,
}

impl Scope {
    pub(crate) fn includes(self, model: Option<&str>, interpreter: &Interpreter) -> bool {
        model.is_none_or(|model| match self {
            Scope::AnyMapping => model != interpreter.model(),
            Scope::SameMapping => {
                interpreter.has_mapping_of(model) && !interpreter.has_time_zone_of(model)
            }
        })
    }
}

/// Replaces the files that have outdated rows, and returns their number.
pub(crate) async fn reinterpret(table: &mut Table, scope: Scope) -> Result<usize, WarehouseError> {
    table.add_columns(changes::columns()).await?;
    let interpreter = Interpreter::of(table)?;
    let mut replaced = 0;
    loop {
        let mut outdated = Vec::new();
        let mut has_other_mapping = false;
        for (month, file) in table.files() {
            let models = models(table, file).await?;
            has_other_mapping |= models.iter().flatten().any(|m| !interpreter.has_mapping_of(m));
            if models.iter().any(|model| scope.includes(model.as_deref(), &interpreter)) {
                outdated.push((month, file.clone()));
            }
        }
        if has_other_mapping && scope == Scope::SameMapping {
            warn_of_other_mapping();
        }
        let expected = replaced + outdated.len();
        for (index, (month, file)) in outdated.iter().enumerate() {
            if !table.snapshot().files.contains_key(&file.path) {
                continue;
            }
            tracing::info!("recomputing columns in file {} of {}", index + 1, outdated.len());
            let convert = |rows: &RecordBatch| recompute(rows, &interpreter, scope);
            let committed = replace_file(table, *month, file, "UPDATE", convert).await?;
            replaced += usize::from(committed == Committed::Done);
        }
        // Otherwise, concurrent compaction may have moved outdated rows into new files.
        if replaced == expected {
            return Ok(replaced);
        }
    }
}

pub(crate) fn warn_of_other_mapping() {
    tracing::warn!(
        "some rows were interpreted with a different field mapping; check --config, or run \
         `platbook warehouse rebuild --warehouse LOCATION` to apply the current one"
    );
}

/// Returns the distinct values of a file's `model` column.
async fn models(table: &Table, file: &Add) -> Result<BTreeSet<Option<String>>, WarehouseError> {
    let mut batches = std::pin::pin!(scan::rows(table, file, &[MODEL], None, scan::ROWS).await?);
    let mut models = BTreeSet::new();
    while let Some(batch) = batches.try_next().await? {
        let mut values: Vec<_> = batch[MODEL.name].as_string::<i32>().iter().collect();
        values.dedup();
        models.extend(values.into_iter().map(|model| model.map(str::to_string)));
    }
    Ok(models)
}

fn recompute(
    rows: &RecordBatch,
    interpreter: &Interpreter,
    scope: Scope,
) -> Result<RecordBatch, ArrowError> {
    let previous = changes::columns().filter(|column| column.name.ends_with("_before"));
    let columns = previous.chain([MODEL]).chain(listing::columns());
    let mut builder = BatchBuilder::new(columns, rows.num_rows());
    let prices = rows["price_before"].as_primitive::<Int64Type>();
    let statuses = rows["status_before"].as_string::<i32>();
    let [arrived, sent] = [changes::CHANGED_AT, changes::EFFECTIVE_AT]
        .map(|name| rows[name].as_primitive::<TimestampMicrosecondType>());
    for (row, body) in rows[BODY].as_string::<i32>().iter().enumerate() {
        builder.push(previous_price(prices.is_valid(row).then(|| prices.value(row) as u64)));
        builder.push(previous_status(statuses.is_valid(row).then(|| statuses.value(row))));
        builder.push(Value::Text(interpreter.model()));
        let times = if sent.is_valid(row) { sent } else { arrived };
        let changed_at = TimeMs((times.value(row) / 1_000).max(0).cast_unsigned());
        interpreter.append(body, changed_at, &mut builder);
    }
    let recomputed = builder.finish()?;
    let models = rows[MODEL.name].as_string::<i32>().iter();
    let mask: BooleanArray = models.map(|model| Some(scope.includes(model, interpreter))).collect();
    let columns = changes::columns().map(|column| match recomputed.column_by_name(column.name) {
        Some(values) => zip(&mask, values, &rows[column.name]),
        None => Ok(rows[column.name].clone()),
    });
    RecordBatch::try_new(rows.schema(), columns.collect::<Result<_, _>>()?)
}
