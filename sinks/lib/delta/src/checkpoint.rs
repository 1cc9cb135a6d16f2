//! Encodes a snapshot as a Parquet checkpoint with one action per row.

use std::sync::{Arc, LazyLock};

use arrow_json::{LineDelimitedWriter, ReaderBuilder};
use arrow_schema::{ArrowError, DataType, Field, Fields, Schema};
use bytes::Bytes;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::basic::Compression;
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;

use crate::action::Action;

/// Rows per record batch.
const ROWS: usize = 8_192;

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

/// Encodes the actions as a checkpoint.
pub(crate) fn encode(actions: &[Action]) -> Result<Bytes, CheckpointError> {
    let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
    let mut writer = ArrowWriter::try_new(Vec::new(), SCHEMA.clone(), Some(properties))?;
    let mut decoder = ReaderBuilder::new(SCHEMA.clone()).with_batch_size(ROWS).build_decoder()?;
    for rows in actions.chunks(ROWS) {
        decoder.serialize(rows)?;
        if let Some(batch) = decoder.flush()? {
            writer.write(&batch)?;
        }
    }
    Ok(writer.into_inner()?.into())
}

/// Decodes the actions of a checkpoint.
pub(crate) fn decode(file: Bytes) -> Result<Vec<Action>, CheckpointError> {
    let reader = ParquetRecordBatchReaderBuilder::try_new(file)?.with_batch_size(ROWS).build()?;
    let mut actions = Vec::new();
    for batch in reader {
        let mut lines = LineDelimitedWriter::new(Vec::new());
        lines.write(&batch?)?;
        lines.finish()?;
        for line in lines.into_inner().split(|byte| *byte == b'\n').filter(|line| !line.is_empty())
        {
            actions.push(serde_json::from_slice(line)?);
        }
    }
    Ok(actions)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::action::{Add, Domain, Format, Metadata, Protocol, Remove, Transaction};

    #[test]
    fn every_action_round_trips() {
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
        assert_eq!(decode(file.clone()).unwrap(), actions);
        let zeros = Bytes::from(vec![0; file.len()]);
        for broken in [file.slice(..file.len() / 2), file.slice(..file.len() - 1), zeros] {
            assert!(decode(broken).is_err());
        }
    }
}
