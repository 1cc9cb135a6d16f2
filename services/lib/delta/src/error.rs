//! The error type of the transaction log.

/// An error from reading or writing a transaction log.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LogError {
    /// A request to the directory or bucket failed.
    #[error("storage request failed: {0}")]
    Storage(#[from] object_store::Error),
    /// The log is not contiguous.
    #[error("the log is missing version {missing} but has version {found}; restore the file")]
    Gap {
        /// The first missing version.
        missing: u64,
        /// The latest existing version.
        found: u64,
    },
    /// A log file is corrupt.
    #[error("{file}: {reason}")]
    Malformed {
        /// The storage path of the file.
        file: String,
        /// A description of the problem.
        reason: String,
    },
    /// Another writer has enabled table features that this crate does not support.
    #[error("the table requires features that Platbook does not support: {0}")]
    Unsupported(String),
    /// The outcome of a commit is unknown. Read the log before deleting any of its files.
    #[error("the outcome of committing version {version} is unknown: {source}")]
    Unknown {
        /// The version of the attempted commit.
        version: u64,
        /// The last storage error.
        source: object_store::Error,
    },
}
