//! The warehouse's error type.

use parquet::errors::ParquetError;
use platbook_delta::error::LogError;

/// An error from reading or writing a table.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WarehouseError {
    /// The transaction log could not be read or written.
    #[error("{table}: {source}")]
    Log {
        /// The table name.
        table: String,
        /// The underlying error.
        source: LogError,
    },
    /// A request to the directory or bucket failed.
    #[error("{0}")]
    Storage(#[from] object_store::Error),
    /// A Parquet file could not be read or written.
    #[error("cannot read or write a data file: {0}")]
    Parquet(#[from] ParquetError),
    /// An operation on in-memory columns failed.
    #[error("{0}")]
    Arrow(#[from] arrow_schema::ArrowError),
    /// The table does not exist.
    #[error(
        "table {table} does not exist; create it with `platbook warehouse --warehouse LOCATION`"
    )]
    Missing {
        /// The table name.
        table: String,
    },
    /// Another writer has changed the type of a column.
    #[error("column `{column}` of {table} has type {found}, expected {expected}")]
    Schema {
        /// The table name.
        table: String,
        /// The column name.
        column: String,
        /// The type in the table.
        found: String,
        /// The type that this release writes.
        expected: String,
    },
    /// The table has an unknown column, which a rewrite would drop.
    #[error("cannot rewrite {table}: unknown column `{column}`; use the release that added it")]
    Later {
        /// The table name.
        table: String,
        /// The column name.
        column: String,
    },
    /// A merge read an unexpected number of rows. Its inputs are left unchanged.
    #[error("compaction read {found} rows instead of {expected}; a data file may be corrupt")]
    Rows {
        /// The row count according to the log.
        expected: usize,
        /// The number of rows read.
        found: usize,
    },
    /// Another member of the group has committed changes for the same shards.
    #[error("another member has committed changes for the same shards")]
    TakenOver,
    /// The table was restored from an older copy while this process had it open.
    #[error("version {version} of {table} is no longer in its log; the table was rolled back")]
    RolledBack {
        /// The table name.
        table: String,
        /// The version that this process had read.
        version: u64,
    },
    /// The tables name a time zone that this release does not know.
    #[error("cannot use the time zone of the tables: {0}")]
    TimeZone(#[from] platbook_parser::BadZone),
    /// A temporary file could not be written or read.
    #[error("{0:#}")]
    Temporary(anyhow::Error),
    /// The state from which the derived tables are updated is corrupt.
    #[error("cannot decode the state of the derived tables: {0}")]
    State(String),
    /// The records of forgotten listings could not be read.
    #[error(transparent)]
    Forgotten(#[from] platbook_storage::ErasureError),
    /// A background task panicked or was cancelled.
    #[error("a background task failed: {0}")]
    Stopped(#[from] tokio::task::JoinError),
}

impl WarehouseError {
    /// Returns whether a file is missing or its state is corrupt, so that a retry cannot succeed.
    pub(crate) fn is_data_loss(&self) -> bool {
        let storage = match self {
            WarehouseError::State(_) => return true,
            WarehouseError::Storage(error) => Some(error),
            WarehouseError::Parquet(ParquetError::External(error)) => error.downcast_ref(),
            _ => None,
        };
        matches!(storage, Some(object_store::Error::NotFound { .. }))
    }
}
