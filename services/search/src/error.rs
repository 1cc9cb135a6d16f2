//! Classifies engine errors. An error is temporary unless it proves otherwise.

use std::io::{self, ErrorKind};

use platbook_runtime::SinkError;
use platbook_server::blocking::WorkLost;
use tantivy::TantivyError;
use tantivy::directory::error::{OpenDirectoryError, OpenReadError};

use crate::remote::RemoteError;

/// An error from either engine.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EngineError {
    #[error("cannot access the embedded index")]
    Embedded(#[from] TantivyError),
    #[error("cannot access the data directory")]
    Directory(#[from] io::Error),
    #[error("the index is corrupt or incomplete: {0}")]
    Corrupt(String),
    #[error("the index has an older format or another field mapping")]
    Outdated,
    #[error("q: the query has too many conditions; remove some words")]
    TooComplex,
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Task(#[from] WorkLost),
}

impl EngineError {
    /// Classifies an error from opening an embedded index. A failure of the operating system, such
    /// as a full disk or too many open files, says nothing about the contents of the index.
    pub(crate) fn of_open(error: TantivyError) -> EngineError {
        let is_corrupt = match &error {
            TantivyError::IoError(cause)
            | TantivyError::OpenReadError(OpenReadError::IoError { io_error: cause, .. }) => {
                matches!(cause.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof)
            }
            TantivyError::OpenDirectoryError(cause) => {
                matches!(cause, OpenDirectoryError::DoesNotExist(_))
            }
            TantivyError::OpenWriteError(_)
            | TantivyError::LockFailure(..)
            | TantivyError::SystemError(_) => false,
            _ => true,
        };
        if is_corrupt { EngineError::Corrupt(error.to_string()) } else { error.into() }
    }

    /// Returns whether the index has lost committed data and must be replaced.
    pub(crate) fn is_data_loss(&self) -> bool {
        matches!(self, EngineError::Corrupt(_))
    }
}

impl From<EngineError> for SinkError {
    fn from(error: EngineError) -> SinkError {
        if error.is_data_loss() { SinkError::fatal(error) } else { SinkError::transient(error) }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::index::Writer;

    #[test]
    fn only_missing_or_corrupt_files_count_as_data_loss() {
        let dir = tempfile::tempdir().unwrap();
        let is_lost =
            || EngineError::of_open(Writer::open(dir.path()).err().unwrap()).is_data_loss();
        let writer = Writer::open(dir.path()).unwrap();
        assert!(!is_lost(), "the index is locked");
        drop(writer);
        let metadata = dir.path().join("meta.json");
        fs::write(&metadata, "{").unwrap();
        assert!(is_lost(), "the metadata is truncated");
        fs::remove_file(&metadata).unwrap();
        fs::create_dir(&metadata).unwrap();
        assert!(!is_lost(), "the read fails");
        fs::remove_dir_all(dir.path()).unwrap();
        assert!(is_lost(), "the directory was deleted");
    }
}
