//! Errors from the ingester and the sender.

use platbook_server::AccessError;
pub use platbook_server::ListenError;

use crate::lines::LineError;
use crate::queue::QueueError;

/// Why sending stopped.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// An input file could not be read.
    #[error(transparent)]
    Lines(#[from] LineError),
    /// The reader thread could not be started.
    #[error("cannot start a thread")]
    Thread(#[source] std::io::Error),
    /// A call to the queue failed.
    #[error(transparent)]
    Queue(#[from] QueueError),
    /// The queue permanently rejected some messages.
    #[error("the queue refused {count} messages; first error: {first}")]
    Refused {
        /// The number of rejected messages.
        count: u64,
        /// The error code and text for the first one.
        first: String,
    },
}

/// An error that prevents the ingester from starting or stops it.
#[derive(Debug, thiserror::Error)]
pub enum IngestError {
    /// A limit is too small to make progress.
    #[error("{name} must be at least {least}")]
    LimitTooSmall {
        /// The setting.
        name: &'static str,
        /// The minimum value given the other settings.
        least: u64,
    },
    /// The certificate, key or CA certificates could not be loaded.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// The health and metrics address could not be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The router client's settings are invalid.
    #[error(transparent)]
    Client(#[from] platbook_client::ArgumentError),
    /// The field mapping contains an invalid JSON pointer.
    #[error(transparent)]
    Fields(#[from] platbook_parser::FieldMapError),
    /// A pipeline stage exited on its own, which indicates a bug.
    #[error("an ingester stage exited unexpectedly")]
    StageEnded,
}
