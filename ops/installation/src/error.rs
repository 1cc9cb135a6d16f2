//! The error type of local installations and their checks.

use std::path::PathBuf;
use std::time::Duration;

/// An error from managing or checking a local installation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The program did not start.
    #[error("cannot start {name}")]
    Start {
        /// The name of the process.
        name: String,
        /// The system error.
        #[source]
        source: std::io::Error,
    },
    /// A signal could not be sent.
    #[error("cannot signal {name}")]
    Signal {
        /// The name of the process.
        name: String,
        /// The system error.
        #[source]
        source: std::io::Error,
    },
    /// The process exited unexpectedly.
    #[error("{name} exited ({status}); its log is {}:\n{tail}", log.display())]
    Ended {
        /// The name of the process.
        name: String,
        /// The exit status.
        status: std::process::ExitStatus,
        /// The path of the log file.
        log: PathBuf,
        /// The last lines of the log.
        tail: String,
    },
    /// A file or directory could not be accessed.
    #[error("cannot access {}", path.display())]
    File {
        /// The affected path.
        path: PathBuf,
        /// The system error.
        #[source]
        source: std::io::Error,
    },
    /// No loopback port is free.
    #[error("no free port on loopback")]
    Ports {
        /// The system error.
        #[source]
        source: std::io::Error,
    },
    /// An HTTP request failed.
    #[error("{url}: {reason}")]
    Http {
        /// The request URL.
        url: String,
        /// The cause of the failure.
        reason: String,
    },
    /// Invalid data.
    #[error("{what} is malformed: {reason}")]
    Malformed {
        /// A description of the data.
        what: String,
        /// The reason that the data is invalid.
        reason: String,
    },
    /// A check failed, which indicates a bug in the store or in the check.
    #[error("{what}")]
    Violated {
        /// A description of the violation.
        what: String,
    },
    /// A condition that was not met in time.
    #[error("timed out after {} s: {what}; last error: {last}", waited.as_secs())]
    Waited {
        /// The condition.
        what: String,
        /// The timeout.
        waited: Duration,
        /// The last error.
        last: String,
    },
}
