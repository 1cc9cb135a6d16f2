//! The actions of a commit, named as in the Delta Lake protocol.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// One line of a commit file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// The provenance of the commit. Platbook writes it first.
    CommitInfo(CommitInfo),
    /// The protocol versions and features that clients must support.
    Protocol(Protocol),
    /// The schema and partitioning.
    MetaData(Metadata),
    /// Adds a data file.
    Add(Add),
    /// Removes a data file.
    Remove(Remove),
    /// Records an application's progress.
    Txn(Transaction),
    /// Sets or removes a named configuration string.
    DomainMetadata(Domain),
}

/// The provenance of a commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CommitInfo {
    /// Milliseconds since 1970.
    pub timestamp: i64,
    /// The operation, such as `WRITE`.
    #[serde(default)]
    pub operation: String,
    /// The name and version of the writer.
    #[serde(default)]
    pub engine_info: String,
    /// A random id that is unique to the commit.
    #[serde(default)]
    pub txn_id: String,
}

impl CommitInfo {
    /// Creates the provenance for a new Platbook commit.
    pub fn new(operation: &str, timestamp: i64) -> CommitInfo {
        CommitInfo {
            timestamp,
            operation: operation.to_string(),
            engine_info: concat!("Platbook/", env!("CARGO_PKG_VERSION")).to_string(),
            txn_id: format!("{:032x}", rand::random::<u128>()),
        }
    }
}

/// The protocol versions and features that clients must support.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Protocol {
    /// The minimum reader version. Every reader supports version 1.
    pub min_reader_version: i32,
    /// The minimum writer version. Version 7 uses `writer_features`.
    pub min_writer_version: i32,
    /// The features that readers must support, present only for reader version 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reader_features: Option<Vec<String>>,
    /// The features that writers must support.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writer_features: Option<Vec<String>>,
}

impl Protocol {
    /// The only table feature that Platbook uses.
    const FEATURE: &str = "domainMetadata";

    /// Returns the protocol for new tables, which every reader can open.
    pub fn ours() -> Protocol {
        Protocol {
            min_reader_version: 1,
            min_writer_version: 7,
            reader_features: None,
            writer_features: Some(vec![Protocol::FEATURE.to_string()]),
        }
    }

    /// Describes the requirements that this crate does not support, if any.
    pub(crate) fn unknown(&self) -> Option<String> {
        if self.min_reader_version > 1 || self.min_writer_version != 7 {
            let Protocol { min_reader_version: reader, min_writer_version: writer, .. } = self;
            return Some(format!("reader version {reader}, writer version {writer}"));
        }
        let features = self.writer_features.iter().flatten();
        let unknown: Vec<&str> =
            features.map(String::as_str).filter(|name| *name != Protocol::FEATURE).collect();
        (!unknown.is_empty()).then(|| unknown.join(", "))
    }
}

/// The schema and partitioning of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Metadata {
    /// A random id that never changes.
    pub id: String,
    /// The display name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The data file format, always Parquet.
    pub format: Format,
    /// The schema as JSON.
    pub schema_string: String,
    /// The partition columns, which are not stored in the data files.
    pub partition_columns: Vec<String>,
    /// The table properties.
    pub configuration: BTreeMap<String, String>,
    /// Milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_time: Option<i64>,
}

/// The format of data files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Format {
    /// The format name, `parquet`.
    pub provider: String,
    /// The format options. Platbook sets none.
    #[serde(default)]
    pub options: BTreeMap<String, String>,
}

impl Default for Format {
    fn default() -> Format {
        Format { provider: "parquet".to_string(), options: BTreeMap::new() }
    }
}

/// A data file of the table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Add {
    /// The percent-encoded path, relative to the table.
    pub path: String,
    /// The values of the partition columns.
    pub partition_values: BTreeMap<String, String>,
    /// The size in bytes.
    pub size: i64,
    /// Milliseconds since 1970.
    pub modification_time: i64,
    /// False if the file only rearranges existing rows.
    pub data_change: bool,
    /// The row count and column bounds as JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stats: Option<String>,
}

/// The tombstone of a removed data file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Remove {
    /// The path of the corresponding [`Add`].
    pub path: String,
    /// Milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_timestamp: Option<i64>,
    /// False if the rows were moved to other files.
    pub data_change: bool,
}

/// An application's progress, committed atomically with its data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Transaction {
    /// The application id.
    pub app_id: String,
    /// An application-defined version number.
    pub version: i64,
    /// Milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_updated: Option<i64>,
}

/// A named configuration string.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Domain {
    /// The domain name.
    pub domain: String,
    /// The value.
    pub configuration: String,
    /// Whether this action removes the domain.
    pub removed: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_serialize_as_specified() {
        let line = concat!(
            r#"{"add":{"path":"month=2026-12/a.parquet","partitionValues":{"month":"2026-12"},"#,
            r#""size":841454,"modificationTime":1512909768000,"dataChange":true,"#,
            r#""stats":"{\"numRecords\":1}"}}"#,
        );
        let action: Action = serde_json::from_str(line).unwrap();
        assert_eq!(serde_json::to_string(&action).unwrap(), line);
        let line = concat!(
            r#"{"protocol":{"minReaderVersion":1,"minWriterVersion":7,"#,
            r#""writerFeatures":["domainMetadata"]}}"#,
        );
        assert_eq!(serde_json::to_string(&Action::Protocol(Protocol::ours())).unwrap(), line);
    }

    #[test]
    fn unsupported_table_features_are_detected() {
        assert_eq!(Protocol::ours().unknown(), None);
        let vectors = Protocol { min_reader_version: 3, ..Protocol::ours() };
        assert!(vectors.unknown().is_some());
        let features = Some(vec!["domainMetadata".into(), "rowTracking".into()]);
        let tracked = Protocol { writer_features: features, ..Protocol::ours() };
        assert_eq!(tracked.unknown().as_deref(), Some("rowTracking"));
    }
}
