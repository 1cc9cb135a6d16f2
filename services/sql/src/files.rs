//! A DataFusion table provider for one version of a warehouse table.

use std::sync::{Arc, Weak};

use async_trait::async_trait;
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, ScalarValue, plan_err};
use datafusion::datasource::listing::PartitionedFile;
use datafusion::datasource::physical_plan::{FileGroup, FileScanConfigBuilder, ParquetSource};
use datafusion::datasource::source::DataSourceExec;
use datafusion::datasource::table_schema::TableSchema;
use datafusion::datasource::{TableType, provider_as_source, source_as_provider};
use datafusion::error::Result;
use datafusion::execution::object_store::ObjectStoreUrl;
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{
    BinaryExpr, Expr, LogicalPlan, Operator, TableProviderFilterPushDown, TableScan,
};
use datafusion::physical_optimizer::pruning::PruningPredicateBuilder;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::union::UnionExec;
use platbook_delta::action::Add;
use platbook_server::FullAccess;
use platbook_warehouse::column::Column;
use platbook_warehouse::lookup::files_within;
use platbook_warehouse::table::Table;

use crate::copies::Request;
use crate::coverage::{Coverage, Reach};
use crate::engine::Pinned;
use crate::prune::{self, DataFile};
use crate::public::{Mask, MaskExec, Purpose};

/// `IN` lists of up to this many values prune files.
const IN_LIST_MAX: usize = 1_000;

/// What a scan returns of the stored rows.
#[derive(Clone, Debug)]
pub(crate) enum Exposure {
    Stored(FullAccess),
    Masked(Mask),
}

/// The files of a table.
#[derive(Clone, Debug)]
pub(crate) struct Files {
    url: ObjectStoreUrl,
    schema: TableSchema,
    table: Weak<Pinned>,
    copies: Weak<Pinned>,
    coverage: Weak<Coverage>,
    reach: Reach,
    exposure: Exposure,
}

impl Files {
    /// Creates a provider for `table`, whose storage is registered as `url`.
    pub(crate) fn new(
        url: &ObjectStoreUrl,
        table: Weak<Pinned>,
        columns: impl Iterator<Item = Column>,
        exposure: Exposure,
    ) -> Files {
        let fields = columns.map(|column| Field::new(column.name, column.kind.arrow(), true));
        let month = Arc::new(Field::new(prune::MONTH, DataType::Utf8, true));
        let schema = Schema::new(fields.collect::<Vec<Field>>());
        Files {
            url: url.clone(),
            schema: TableSchema::builder(Arc::new(schema))
                .with_table_partition_cols(vec![month])
                .build(),
            table,
            copies: Weak::new(),
            coverage: Weak::new(),
            reach: Reach::Filtered,
            exposure,
        }
    }

    /// Lets scans read the [copies](crate::copies) of files instead.
    pub(crate) fn with_copies(self, copies: Weak<Pinned>) -> Files {
        Files { copies, ..self }
    }

    /// Lets scans note the gaps that they cover.
    pub(crate) fn with_coverage(self, coverage: &Arc<Coverage>) -> Files {
        Files { coverage: Arc::downgrade(coverage), ..self }
    }

    pub(crate) fn with_reach(self, reach: Reach) -> Files {
        Files { reach, ..self }
    }

    pub(crate) fn with_mask(self, mask: Mask) -> Files {
        Files { exposure: Exposure::Masked(mask), ..self }
    }

    /// Changes the purpose of the mask, if there is one.
    pub(crate) fn with_purpose(self, purpose: Purpose) -> Files {
        match self.exposure.clone() {
            Exposure::Masked(mask) => self.with_mask(mask.with_purpose(purpose)),
            Exposure::Stored(_) => self,
        }
    }

    /// Returns the files that can have rows that satisfy the filters, which accept only `zips`.
    fn select<'a>(
        &self,
        state: &dyn Session,
        table: &'a Table,
        filters: &[Expr],
        zips: Option<&[String]>,
    ) -> Result<Vec<DataFile<'a>>> {
        let is_wanted = |month: &str| !filters.iter().any(|filter| excludes_month(filter, month));
        let candidates = match zips {
            Some(zips) => files_within(table, zips, is_wanted),
            None => table.files().collect(),
        };
        let mut pruning = None;
        if let Some(filter) = conjunction(filters.iter().cloned()) {
            let schema = DFSchema::try_from(self.schema())?;
            let predicate = state.create_physical_expr(filter, &schema)?;
            pruning = PruningPredicateBuilder::new()
                .with_file_schema(self.schema())
                .with_max_in_list_size(IN_LIST_MAX)
                .build(predicate);
        }
        if let Some(coverage) = self.coverage.upgrade() {
            coverage.note(self.reach, zips, pruning.as_deref());
        }
        // A filter that cannot be evaluated on the bounds, such as a failing cast, prunes nothing.
        let matching = pruning.and_then(|pruning| prune::matching(&candidates, &pruning).ok());
        Ok(matching.unwrap_or(candidates))
    }

    /// Returns the plan that reads the stored rows.
    async fn read(
        &self,
        state: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let Some(table) = self.table.upgrade() else {
            return plan_err!("cannot read a table that the query does not name");
        };
        let zips = filters.iter().find_map(zips_of).filter(|zips| zips.len() <= IN_LIST_MAX);
        let mut files = self.select(state, &table, filters, zips.as_deref())?;
        let mut copied = None;
        if let Some(copies) = self.copies.upgrade() {
            let columns = self.projected(projection)?;
            let request = Request { table: table.name(), columns, filters, zips: zips.as_deref() };
            copied = request.substitute(state, &self.url, &copies, &mut files).await?;
        }
        let files = files.into_iter().map(|(month, file)| {
            let month = ScalarValue::Utf8(month.map(|month| month.to_string()));
            partitioned(&table, file).with_partition_values(vec![month])
        });
        let projection = projection.map(<[usize]>::to_vec);
        let public =
            read_files(state, &self.url, self.schema.clone(), files.collect(), projection, limit)?;
        UnionExec::try_new([public].into_iter().chain(copied).collect())
    }

    fn projected(&self, projection: Option<&[usize]>) -> Result<SchemaRef> {
        let Some(places) = projection else { return Ok(self.schema()) };
        Ok(Arc::new(self.schema().project(places)?))
    }
}

/// Changes the provider of each table, given with its name, in the plan of a view.
pub(crate) fn map_scans(
    plan: LogicalPlan,
    change: impl Fn(&str, Files) -> Files,
) -> Result<LogicalPlan> {
    let replace = |node| {
        let LogicalPlan::TableScan(scan) = node else { return Ok(Transformed::no(node)) };
        let provider = source_as_provider(&scan.source)?;
        let Some(files) = provider.downcast_ref::<Files>() else {
            return Ok(Transformed::no(LogicalPlan::TableScan(scan)));
        };
        let source = provider_as_source(Arc::new(change(scan.table_name.table(), files.clone())));
        Ok(Transformed::yes(LogicalPlan::TableScan(TableScan { source, ..scan })))
    };
    Ok(plan.transform_down_with_subqueries(replace)?.data)
}

/// Returns whether a filter is a comparison that a month fails. This spares parsing the statistics
/// of that month's files.
fn excludes_month(filter: &Expr, month: &str) -> bool {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = filter else { return false };
    let is_month = left.try_as_col().is_some_and(|column| column.name == prune::MONTH);
    let bound = right.as_literal().and_then(|value| value.try_as_str().flatten());
    let Some(bound) = bound.filter(|_| is_month) else { return false };
    match op {
        Operator::Eq => month != bound,
        Operator::Gt => month <= bound,
        Operator::GtEq => month < bound,
        Operator::Lt => month >= bound,
        Operator::LtEq => month > bound,
        _ => false,
    }
}

pub(crate) fn partitioned(table: &Table, file: &Add) -> PartitionedFile {
    PartitionedFile::new(table.path_of(file).to_string(), u64::try_from(file.size).unwrap_or(0))
}

/// Returns the plan that reads the files.
pub(crate) fn read_files(
    state: &dyn Session,
    url: &ObjectStoreUrl,
    schema: TableSchema,
    mut files: Vec<PartitionedFile>,
    projection: Option<Vec<usize>>,
    limit: Option<usize>,
) -> Result<Arc<dyn ExecutionPlan>> {
    // The optimiser gives this source the filters.
    let source = ParquetSource::new(schema)
        .with_table_parquet_options(state.default_table_options().parquet);
    files.sort_by_key(|file| std::cmp::Reverse(file.object_meta.size));
    // Distribute the files evenly, one group per thread.
    let count = state.config().target_partitions().clamp(1, files.len().max(1));
    let mut groups = vec![Vec::new(); count];
    for (at, file) in files.into_iter().enumerate() {
        groups[at % count].push(file);
    }
    let config = FileScanConfigBuilder::new(url.clone(), Arc::new(source))
        .with_file_groups(groups.into_iter().map(FileGroup::new).collect())
        .with_projection_indices(projection)?
        .with_limit(limit)
        .build();
    Ok(DataSourceExec::from_data_source(config))
}

/// Returns the only ZIPs that a filter accepts, if it names them.
fn zips_of(filter: &Expr) -> Option<Vec<String>> {
    let is_zip = |side: &Expr| side.try_as_col().is_some_and(|column| column.name == "zip");
    let text = |side: &Expr| Some(side.as_literal()?.try_as_str()??.to_string());
    match filter {
        Expr::InList(list) if !list.negated && is_zip(&list.expr) => {
            list.list.iter().map(text).collect()
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::Eq if is_zip(left) => Some(vec![text(right)?]),
            Operator::And => zips_of(left).or_else(|| zips_of(right)),
            Operator::Or => Some([zips_of(left)?, zips_of(right)?].concat()),
            _ => None,
        },
        _ => None,
    }
}

#[async_trait]
impl TableProvider for Files {
    fn schema(&self) -> SchemaRef {
        self.schema.table_schema().clone()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        // Filters prune files and row groups, but DataFusion must still apply them to each row.
        Ok(vec![TableProviderFilterPushDown::Inexact; filters.len()])
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let wanted = self.projected(projection)?;
        let mask = match &self.exposure {
            Exposure::Masked(mask) if !mask.is_needless(&wanted) => mask,
            _ => return self.read(state, projection, filters, limit).await,
        };
        let filters: Vec<Expr> = filters.iter().filter(|it| mask.may_prune(it)).cloned().collect();
        let inputs = mask.inputs(&self.schema(), &wanted)?;
        // A limit would also count the rows that the mask drops.
        let stored = self.read(state, Some(&inputs), &filters, None).await?;
        Ok(MaskExec::above(stored, mask.clone(), wanted))
    }
}
