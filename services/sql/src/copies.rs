//! Replaces the files of many months in a scan with their copy that is sorted by ZIP.
//!
//! The copy has the same rows, so the choice affects only the cost. A file without a copy is read
//! itself, and so is every file if the copy lacks a column or is missing from the storage.

use std::collections::HashSet;
use std::sync::Arc;

use datafusion::arrow::array::{AsArray, BooleanArray};
use datafusion::arrow::datatypes::{DataType, Field, Int64Type, Schema, SchemaRef};
use datafusion::catalog::Session;
use datafusion::common::DFSchema;
use datafusion::datasource::table_schema::TableSchema;
use datafusion::error::Result;
use datafusion::execution::object_store::ObjectStoreUrl;
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, Operator, Volatility, col, create_udf,
};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExecBuilder;
use futures_util::{StreamExt, stream};
use object_store::ObjectStoreExt;
use platbook_warehouse::by_zip::Copies;
use platbook_warehouse::table::Table;
use platbook_warehouse::{by_zip, history};

use crate::files::{partitioned, read_files};
use crate::prune::DataFile;

/// The number of files whose existence is checked concurrently.
const CHECKS_MAX: usize = 16;

/// What a query reads from a public table.
pub(crate) struct Request<'a> {
    pub(crate) table: &'a str,
    pub(crate) columns: SchemaRef,
    pub(crate) filters: &'a [Expr],
    /// The only ZIPs that the filters accept.
    pub(crate) zips: Option<&'a [String]>,
}

/// Returns whether a filter accepts only the first row of each version in `listing_history`.
fn selects_first_rows(filter: &Expr) -> bool {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = filter else {
        return false;
    };
    let mut names = [left, right].map(|side| side.try_as_col().map(|column| column.name.as_str()));
    names.sort_unstable();
    names == [Some("valid_from"), Some("version_from")]
}

impl Request<'_> {
    /// Removes the `files` whose copy is cheaper to read, and returns the plan that reads it.
    pub(crate) async fn substitute(
        &self,
        state: &dyn Session,
        url: &ObjectStoreUrl,
        copies: &Table,
        files: &mut Vec<DataFile<'_>>,
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        let Some((schema, projection)) = self.projection() else { return Ok(None) };
        let found = Copies::find(copies, self.table, files.iter().map(|file| file.1), self.zips);
        let is_copied = |file: &DataFile<'_>| found.sources.contains(&by_zip::source_id(file.1));
        let public_bytes: i64 = files.iter().filter(|it| is_copied(it)).map(|it| it.1.size).sum();
        let copy_bytes: i64 = found.files.iter().map(|file| file.size).sum();
        // Without a ZIP, the copy is read whole, also for a few of its months.
        let is_cheaper = found.files.len() < found.sources.len()
            && (self.zips.is_some() || copy_bytes <= public_bytes);
        if !is_cheaper || !exist(copies, &found).await {
            return Ok(None);
        }
        files.retain(|file| !is_copied(file));
        let list = found.files.iter().map(|file| partitioned(copies, file)).collect();
        let schema = TableSchema::builder(schema).build();
        let rows = read_files(state, url, schema, list, Some(projection), None)?;
        of_sources(state, rows, found.sources).map(Some)
    }

    /// Returns the schema of the copy, and the places of the requested columns and of the source in
    /// it. Returns `None` if the copy lacks rows or columns that the query needs.
    fn projection(&self) -> Option<(SchemaRef, Vec<usize>)> {
        let has_rows = self.table != history::TABLE || self.filters.iter().any(selects_first_rows);
        if !has_rows || !by_zip::COPIED.contains(&self.table) {
            return None;
        }
        let columns = by_zip::columns(self.table).into_iter();
        let fields = columns.map(|column| Field::new(column.name, column.kind.arrow(), true));
        let schema = Schema::new(fields.collect::<Vec<Field>>());
        let names = self.columns.fields().iter().map(|field| field.name().as_str());
        let places = names.chain([by_zip::SOURCE]).map(|name| schema.index_of(name).ok());
        let places = places.collect::<Option<_>>()?;
        Some((Arc::new(schema), places))
    }
}

async fn exist(copies: &Table, found: &Copies<'_>) -> bool {
    let paths: Vec<_> = found.files.iter().map(|file| copies.path_of(file)).collect();
    let checks = stream::iter(paths).map(|path| {
        let storage = copies.storage().clone();
        async move { storage.head(&path).await.is_ok() }
    });
    checks.buffer_unordered(CHECKS_MAX).all(std::future::ready).await
}

/// Keeps the rows of the `sources`, and drops the last column, which names a row's source.
fn of_sources(
    state: &dyn Session,
    rows: Arc<dyn ExecutionPlan>,
    sources: HashSet<i64>,
) -> Result<Arc<dyn ExecutionPlan>> {
    // An `IN` list would have the planner visit each of thousands of literals many times.
    let is_listed = move |arguments: &[ColumnarValue]| {
        let ids = ColumnarValue::values_to_arrays(arguments)?;
        let ids = ids[0].as_primitive::<Int64Type>();
        let mask = BooleanArray::from_unary(ids, |id| sources.contains(&id));
        Ok(ColumnarValue::Array(Arc::new(mask)))
    };
    // DataFusion takes functions with the same name for the same.
    let name = format!("is_source_{:016x}", rand::random::<u64>());
    let kinds = vec![DataType::Int64];
    let function =
        create_udf(&name, kinds, DataType::Boolean, Volatility::Immutable, Arc::new(is_listed));
    let schema = DFSchema::try_from(rows.schema())?;
    let predicate =
        state.create_physical_expr(function.call(vec![col(by_zip::SOURCE)]), &schema)?;
    let others = (0..schema.fields().len() - 1).collect();
    Ok(Arc::new(FilterExecBuilder::new(predicate, rows).apply_projection(Some(others))?.build()?))
}
