//! Encodes a snapshot as a Parquet checkpoint with one action per row.

use std::sync::{Arc, LazyLock};

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{Array, BooleanArray, RecordBatch};
use arrow_json::{LineDelimitedWriter, ReaderBuilder};
use arrow_schema::{ArrowError, DataType, Field, Fields, Schema};
use arrow_select::filter::filter_record_batch;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use parquet::arrow::async_reader::{AsyncFileReader, ParquetRecordBatchStreamBuilder};
use parquet::arrow::{ArrowWriter, ProjectionMask};
use parquet::basic::Compression;
use parquet::errors::ParquetError;
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::properties::WriterProperties;

use crate::action::Action;
use crate::scope::Scope;

/// Rows per record batch.
const ROWS: usize = 8_192;
/// Rows per row group, which a reader holds in memory.
const GROUP_ROWS: usize = 8 * ROWS;

/// The checkpoint schema of the protocol, with one column per action type.
static SCHEMA: LazyLock<Arc<Schema>> = LazyLock::new(|| {
    let text = || DataType::Utf8;
    let long = || DataType::Int64;
    let texts = || DataType::List(Arc::new(Field::new("element", DataType::Utf8, true)));
    let pairs = || {
        let pair = [("key", text(), false), ("value", text(), true)];
        DataType::Map(Arc::new(Field::new("key_value", fields(pair), false)), false)
    };
    let format = [("provider", text(), true), ("options", pairs(), true)];
    let columns = [
        (
            "protocol",
            fields([
                ("minReaderVersion", DataType::Int32, true),
                ("minWriterVersion", DataType::Int32, true),
                ("readerFeatures", texts(), true),
                ("writerFeatures", texts(), true),
            ]),
            true,
        ),
        (
            "metaData",
            fields([
                ("id", text(), true),
                ("name", text(), true),
                ("description", text(), true),
                ("format", fields(format), true),
                ("schemaString", text(), true),
                ("partitionColumns", texts(), true),
                ("configuration", pairs(), true),
                ("createdTime", long(), true),
            ]),
            true,
        ),
        (
            "txn",
            fields([
                ("appId", text(), true),
                ("version", long(), true),
                ("lastUpdated", long(), true),
            ]),
            true,
        ),
        (
            "domainMetadata",
            fields([
                ("domain", text(), true),
                ("configuration", text(), true),
                ("removed", DataType::Boolean, true),
            ]),
            true,
        ),
        (
            "remove",
            fields([
                ("path", text(), true),
                ("deletionTimestamp", long(), true),
                ("dataChange", DataType::Boolean, true),
            ]),
            true,
        ),
        (
            "add",
            fields([
                ("path", text(), true),
                ("partitionValues", pairs(), true),
                ("size", long(), true),
                ("modificationTime", long(), true),
                ("dataChange", DataType::Boolean, true),
                ("stats", text(), true),
            ]),
            true,
        ),
    ];
    let DataType::Struct(columns) = fields(columns) else { unreachable!("it is a structure") };
    Arc::new(Schema::new(columns))
});

fn fields<const N: usize>(fields: [(&str, DataType, bool); N]) -> DataType {
    let field = |(name, kind, is_nullable)| Field::new(name, kind, is_nullable);
    DataType::Struct(Fields::from_iter(fields.map(field)))
}

/// An error from encoding or decoding a checkpoint.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CheckpointError {
    #[error(transparent)]
    Arrow(#[from] ArrowError),
    #[error(transparent)]
    Parquet(#[from] ParquetError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// Builds a checkpoint from a sequence of actions.
pub(crate) struct Encoder {
    writer: ArrowWriter<Vec<u8>>,
    pub(crate) rows: usize,
}

impl Encoder {
    /// Starts with a row group of `header`, so that readers that need no files can skip the rest.
    pub(crate) fn new(header: &[Action]) -> Result<Encoder, CheckpointError> {
        let properties = WriterProperties::builder()
            .set_compression(Compression::SNAPPY)
            .set_max_row_group_row_count(Some(GROUP_ROWS));
        let writer = ArrowWriter::try_new(Vec::new(), SCHEMA.clone(), Some(properties.build()))?;
        let mut encoder = Encoder { writer, rows: 0 };
        encoder.write(header)?;
        encoder.writer.flush()?;
        Ok(encoder)
    }

    pub(crate) fn write(&mut self, actions: &[Action]) -> Result<(), CheckpointError> {
        let mut decoder =
            ReaderBuilder::new(SCHEMA.clone()).with_batch_size(ROWS).build_decoder()?;
        for rows in actions.chunks(ROWS) {
            decoder.serialize(rows)?;
            if let Some(batch) = decoder.flush()? {
                self.writer.write(&batch)?;
            }
        }
        self.rows += actions.len();
        Ok(())
    }

    pub(crate) fn finish(self) -> Result<Bytes, CheckpointError> {
        Ok(self.writer.into_inner()?.into())
    }
}

/// Encodes the actions as a checkpoint.
pub(crate) fn encode(actions: &[Action]) -> Result<Bytes, CheckpointError> {
    Encoder::new(actions)?.finish()
}

/// Streams the actions within `scope`, and reads only the columns and row groups that have any.
pub(crate) async fn decode(
    file: impl AsyncFileReader + Unpin + 'static,
    scope: Scope,
) -> Result<impl Stream<Item = Result<Vec<Action>, CheckpointError>> + Unpin, CheckpointError> {
    // Another writer's Arrow schema could give the paths a different string type.
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let builder = ParquetRecordBatchStreamBuilder::new_with_options(file, options).await?;
    let files = [("add", scope.has_files()), ("remove", scope.has_tombstones)];
    let skipped: Vec<&str> = files.iter().filter(|kind| !kind.1).map(|kind| kind.0).collect();
    let roots = builder.parquet_schema().root_schema().get_fields();
    let roots = (0..roots.len()).filter(|at| !skipped.contains(&roots[*at].name()));
    let mask = ProjectionMask::roots(builder.parquet_schema(), roots);
    let groups = builder.metadata().row_groups();
    let groups = (0..groups.len()).filter(|at| !has_only(&groups[*at], &skipped)).collect();
    let rows =
        builder.with_projection(mask).with_row_groups(groups).with_batch_size(ROWS).build()?;
    Ok(rows.map(move |batch| actions(&batch?, &scope)))
}

/// Returns whether the statistics prove that every row is one of the given file actions.
fn has_only(group: &RowGroupMetaData, kinds: &[&str]) -> bool {
    let rows = group.num_rows() as u64;
    let counts = group.columns().iter().filter_map(|column| {
        let [kind, field] = column.column_path().parts() else { return None };
        let nulls = column.statistics()?.null_count_opt()?;
        (kinds.contains(&kind.as_str()) && field == "path").then(|| rows.saturating_sub(nulls))
    });
    counts.sum::<u64>() == rows
}

fn actions(batch: &RecordBatch, scope: &Scope) -> Result<Vec<Action>, CheckpointError> {
    // Converting a row is the expensive step, so paths are filtered first.
    let mut kept = vec![false; batch.num_rows()];
    let columns = batch.schema_ref().fields().iter().zip(batch.columns());
    for (kind, column) in columns.filter(|(_, column)| column.null_count() < column.len()) {
        let field = |name| column.as_struct_opt().and_then(|action| action.column_by_name(name));
        let paths = field("path").and_then(|paths| paths.as_string_opt::<i32>());
        // Other writers also give tombstones a size, which must not exclude them.
        let sizes = field("size").filter(|_| kind.name() == "add");
        let sizes = sizes.and_then(|sizes| sizes.as_primitive_opt::<Int64Type>());
        for (row, keep) in kept.iter_mut().enumerate().filter(|(row, _)| column.is_valid(*row)) {
            let size = sizes.map(|sizes| sizes.value(row));
            *keep |= paths.is_none_or(|paths| scope.includes(paths.value(row), size));
        }
    }
    let mut lines = LineDelimitedWriter::new(Vec::new());
    lines.write(&filter_record_batch(batch, &BooleanArray::from(kept))?)?;
    lines.finish()?;
    let lines = lines.into_inner();
    Ok(serde_json::Deserializer::from_slice(&lines).into_iter().collect::<Result<_, _>>()?)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::action::{Add, Domain, Format, Metadata, Protocol, Remove, Transaction};

    async fn read(file: Bytes, scope: Scope) -> Result<Vec<Action>, CheckpointError> {
        futures_util::TryStreamExt::try_concat(decode(std::io::Cursor::new(file), scope).await?)
            .await
    }

    #[tokio::test]
    async fn every_action_round_trips() {
        let pair = |a: &str, b: &str| BTreeMap::from([(a.to_string(), b.to_string())]);
        let mut actions = vec![
            Action::Protocol(Protocol::ours()),
            Action::MetaData(Metadata {
                id: "1".into(),
                name: Some("listing_changes".into()),
                format: Format::default(),
                schema_string: r#"{"type":"struct","fields":[]}"#.into(),
                partition_columns: vec!["month".into()],
                configuration: pair("delta.appendOnly", "false"),
                created_time: Some(5),
            }),
            Action::Txn(Transaction { app_id: "s1".into(), version: 7, last_updated: None }),
            Action::DomainMetadata(Domain {
                domain: "s1".into(),
                configuration: "a \"token\"\n".into(),
                removed: false,
            }),
            Action::Remove(Remove {
                path: "b".into(),
                deletion_timestamp: Some(1),
                data_change: false,
            }),
        ];
        // Use enough actions to span several batches.
        actions.extend((0..20_000).map(|number| {
            Action::Add(Add {
                path: format!("month=2026-12/{number}.parquet"),
                partition_values: pair("month", "2026-12"),
                size: i64::MAX - number,
                modification_time: 1,
                data_change: true,
                stats: (number % 2 == 0).then(|| r#"{"numRecords":1}"#.to_string()),
            })
        }));
        let file = encode(&actions).unwrap();
        assert_eq!(read(file.clone(), Scope::all()).await.unwrap(), actions);
        assert_eq!(read(file.clone(), Scope::header()).await.unwrap(), actions[..4]);
        let one = Scope::files(|path| path == "b" || path.ends_with("/0.parquet"));
        assert_eq!(read(file.clone(), one).await.unwrap()[4..], actions[5..6]);
        let by_size = Scope::files_by_size(|_, size| size == i64::MAX - 1);
        assert_eq!(read(file.clone(), by_size).await.unwrap()[4..], actions[6..7]);
        let zeros = Bytes::from(vec![0; file.len()]);
        for broken in [file.slice(..file.len() / 2), file.slice(..file.len() - 1), zeros] {
            assert!(read(broken, Scope::all()).await.is_err());
        }
    }
}
