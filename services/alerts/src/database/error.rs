//! The errors of both back ends.

use platbook_runtime::SinkError;
use platbook_server::blocking::WorkLost;

/// A failure to read or write the database.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StateError {
    #[error("cannot access the alerts database")]
    Database(#[source] Box<redb::Error>),
    #[error("the alerts database contains an invalid row")]
    Row(#[from] serde_json::Error),
    #[error("the alerts database contains an invalid binary value")]
    Encoding,
    #[error(
        "database format {found} is newer than the supported format {supported}; upgrade Platbook"
    )]
    Format { found: u32, supported: u32 },
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Lost(#[from] WorkLost),
    #[error("a delivery task failed: {0}")]
    Task(String),
    /// A PostgreSQL operation failed without taking effect.
    #[error(transparent)]
    Unavailable(anyhow::Error),
    /// PostgreSQL did not confirm a commit.
    #[error("the outcome of a commit is unknown")]
    OutcomeUnknown(#[source] anyhow::Error),
}

impl StateError {
    /// Returns whether a retry can succeed. After an I/O error redb rejects all transactions until
    /// it is reopened, so its errors are fatal.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, StateError::Unavailable(_) | StateError::OutcomeUnknown(_))
    }
}

impl From<StateError> for SinkError {
    fn from(error: StateError) -> SinkError {
        if error.is_transient() { SinkError::transient(error) } else { SinkError::fatal(error) }
    }
}

pub(crate) type Result<T> = std::result::Result<T, StateError>;
