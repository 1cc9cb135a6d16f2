//! A DataFusion table provider for one version of a warehouse table.

use std::sync::{Arc, Weak};

use async_trait::async_trait;
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{DFSchema, ScalarValue, plan_err};
use datafusion::datasource::TableType;
use datafusion::datasource::listing::PartitionedFile;
use datafusion::datasource::physical_plan::{FileGroup, FileScanConfigBuilder, ParquetSource};
use datafusion::datasource::source::DataSourceExec;
use datafusion::datasource::table_schema::TableSchema;
use datafusion::error::Result;
use datafusion::execution::object_store::ObjectStoreUrl;
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, TableProviderFilterPushDown};
use datafusion::physical_optimizer::pruning::PruningPredicateBuilder;
use datafusion::physical_plan::ExecutionPlan;
use platbook_warehouse::column::Column;
use platbook_warehouse::lookup::files_of_zips;

use crate::engine::Pinned;
use crate::prune;

/// `IN` lists of up to this many values prune files.
const IN_LIST_MAX: usize = 1_000;

/// The files of a table.
#[derive(Debug)]
pub(crate) struct Files {
    url: ObjectStoreUrl,
    schema: TableSchema,
    table: Weak<Pinned>,
}

impl Files {
    /// Creates a provider for `table`, whose storage is registered as `url`.
    pub(crate) fn new(
        url: &ObjectStoreUrl,
        table: Weak<Pinned>,
        columns: impl Iterator<Item = Column>,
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
        }
    }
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
        let Some(table) = self.table.upgrade() else {
            return plan_err!("cannot read a table that the query does not name");
        };
        let candidates =
            match filters.iter().find_map(zips_of).filter(|zips| zips.len() <= IN_LIST_MAX) {
                Some(zips) => files_of_zips(&table, &zips),
                None => table.files().collect(),
            };
        // The optimiser gives this source the filters.
        let source = ParquetSource::new(self.schema.clone())
            .with_table_parquet_options(state.default_table_options().parquet);
        let mut pruning = None;
        if let Some(filter) = conjunction(filters.iter().cloned()) {
            let schema = DFSchema::try_from(self.schema())?;
            let predicate = state.create_physical_expr(filter, &schema)?;
            pruning = PruningPredicateBuilder::new()
                .with_file_schema(self.schema())
                .with_max_in_list_size(IN_LIST_MAX)
                .build(predicate);
        }
        // A filter that cannot be evaluated on the bounds, such as a failing cast, prunes nothing.
        let matching = pruning.and_then(|pruning| prune::matching(&candidates, &pruning).ok());
        let mut by_size = matching.unwrap_or(candidates);
        by_size.sort_by_key(|(_, file)| std::cmp::Reverse(file.size));
        // Distribute the files evenly, one group per thread.
        let groups = state.config().target_partitions().clamp(1, by_size.len().max(1));
        let mut files = vec![Vec::new(); groups];
        for (at, (month, file)) in by_size.into_iter().enumerate() {
            let month = ScalarValue::Utf8(month.map(|month| month.to_string()));
            let file = PartitionedFile::new(
                table.path_of(file).to_string(),
                u64::try_from(file.size).unwrap_or(0),
            );
            files[at % groups].push(file.with_partition_values(vec![month]));
        }
        let config = FileScanConfigBuilder::new(self.url.clone(), Arc::new(source))
            .with_file_groups(files.into_iter().map(FileGroup::new).collect())
            .with_projection_indices(projection.map(<[usize]>::to_vec))?
            .with_limit(limit)
            .build();
        Ok(DataSourceExec::from_data_source(config))
    }
}
