//! Client errors.
//!
//! A write has three possible outcomes: `Ok` means that it is durable, [`WriteError::NotDone`] that
//! it definitely had no effect, and [`WriteError::Unknown`] that it may have been applied. Reads
//! have no effects, so [`Error`] has no unknown case.

use std::sync::Arc;
use std::time::Duration;

use platbook_parser::JsonError;
use platbook_protocol::id::BadListingId;
use platbook_protocol::zip::BadZip;

use crate::problem::Problem;
use crate::single_write::Write;

/// A cloneable underlying error.
pub type Source = Arc<dyn std::error::Error + Send + Sync>;

/// Wraps an error or a message as a source.
pub(crate) fn source(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Source {
    Arc::from(error.into())
}

/// An error from a call that had no effect.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An argument is invalid; nothing was sent.
    #[error(transparent)]
    Argument(#[from] ArgumentError),
    /// The router rejected the request, and would reject a retry too.
    #[error("refused: {0}")]
    Refused(Box<Problem>),
    /// The call did not succeed before its deadline. It can be retried later.
    #[error("no response within {deadline:?} after {attempts} attempts")]
    Unavailable {
        /// The deadline of the call.
        deadline: Duration,
        /// The number of attempts made.
        attempts: u32,
        /// The error of the last attempt.
        #[source]
        last: AttemptError,
    },
    /// The router's response could not be parsed.
    #[error("invalid response from the router")]
    BadAnswer {
        /// The reason.
        #[source]
        source: Source,
    },
    /// A stream was interrupted. The data delivered so far is correct but incomplete.
    #[error("the stream was interrupted")]
    BrokenStream {
        /// The reason.
        #[source]
        source: Source,
    },
}

/// An error from a write, which either failed or has an unknown outcome.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WriteError {
    /// The write had no effect and never will.
    #[error(transparent)]
    NotDone(#[from] Error),
    /// The write may have been applied, or may still be.
    #[error(transparent)]
    Unknown(#[from] UnknownOutcome),
}

/// A write with an unknown outcome. Any of its attempts may still be applied.
///
/// Resending the same write is safe and resolves the outcome, because every attempt carries the
/// original timestamp, which the store uses for deduplication.
///
/// ```no_run
/// # async fn f(client: platbook_client::Client) -> Result<(), platbook_client::WriteError> {
/// use platbook_client::WriteError;
/// match client.delete("7129300520").await {
///     Err(WriteError::Unknown(unknown)) => {
///         if let Some(write) = unknown.write() {
///             client.send(write).await?; // the same deletion, not another one
///         }
///     }
///     known => drop(known?),
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, thiserror::Error)]
#[error("outcome unknown after {attempts} attempts")]
pub struct UnknownOutcome {
    pub(crate) attempts: u32,
    #[source]
    pub(crate) last: AttemptError,
    pub(crate) write: Option<Box<Write>>,
}

/// The error of one attempt.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AttemptError {
    /// The connection could not be established, so the request was not sent.
    #[error("cannot connect to {endpoint}")]
    Connect {
        /// The router's URL.
        endpoint: String,
        /// The error of the connector.
        #[source]
        source: Source,
    },
    /// The connection failed during the request or response.
    #[error("the connection to {endpoint} was lost")]
    Broken {
        /// The router's URL.
        endpoint: String,
        /// The error of the connection.
        #[source]
        source: Source,
    },
    /// No complete response arrived before the deadline.
    #[error("no response from {endpoint} before the deadline")]
    Late {
        /// The router's URL.
        endpoint: String,
    },
    /// The router, or a proxy in front of it, returned an error.
    #[error("{0}")]
    Answered(Box<Problem>),
    /// The response had a success status but could not be parsed.
    #[error("the response could not be parsed")]
    BadAnswer {
        /// The reason.
        #[source]
        source: Source,
    },
    /// Some lines of a bulk request are not done yet.
    #[error("{lines} lines are still pending")]
    Unfinished {
        /// The number of unfinished lines.
        lines: usize,
    },
    /// The request's task ended because its runtime shut down.
    #[error("the client's runtime was shut down")]
    Abandoned,
    /// The credentials are not available.
    #[error("the bearer token cannot be read")]
    Credentials {
        /// The reason.
        #[source]
        source: Source,
    },
}

/// An invalid argument.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ArgumentError {
    /// An invalid listing ID.
    #[error(transparent)]
    Id(#[from] BadListingId),
    /// An invalid ZIP.
    #[error(transparent)]
    Zip(#[from] BadZip),
    /// Invalid JSON.
    #[error(transparent)]
    Json(#[from] JsonError),
    /// A value that cannot be serialised.
    #[error("cannot serialize the listing as JSON")]
    Serialise(#[source] Arc<serde_json::Error>),
    /// An invalid router URL.
    #[error("invalid router URL {url:?}: {reason}")]
    Url {
        /// The URL as given.
        url: String,
        /// The reason.
        reason: String,
    },
    /// A bearer token over an unencrypted connection.
    #[error("{url}: refusing to send a bearer token without TLS; use https")]
    TokenInTheClear {
        /// The router's URL.
        url: String,
    },
    /// A bearer token that is not valid in a header.
    #[error("the bearer token must be non-empty, printable ASCII without spaces")]
    Token,
    /// Unusable certificates or keys.
    #[error("bad TLS settings: {what}")]
    Tls {
        /// The setting that is invalid.
        what: &'static str,
        /// The error of the TLS library.
        #[source]
        source: Source,
    },
}

impl From<std::convert::Infallible> for ArgumentError {
    fn from(never: std::convert::Infallible) -> ArgumentError {
        match never {}
    }
}

impl Error {
    /// Whether the same call may succeed later.
    pub fn retryable(&self) -> bool {
        match self {
            Error::Unavailable { .. } | Error::BrokenStream { .. } => true,
            Error::Argument(_) | Error::Refused(_) | Error::BadAnswer { .. } => false,
        }
    }

    /// The router's problem document, if it sent one.
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Error::Refused(problem) => Some(problem),
            Error::Unavailable { last, .. } => last.problem(),
            Error::Argument(_) | Error::BadAnswer { .. } | Error::BrokenStream { .. } => None,
        }
    }

    pub(crate) fn bad_response(
        error: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> Error {
        Error::BadAnswer { source: source(error) }
    }
}

impl WriteError {
    /// Returns whether resending the write is safe and may succeed. For an unknown outcome, this is
    /// true if [`UnknownOutcome::write`] returns the write.
    pub fn retryable(&self) -> bool {
        match self {
            WriteError::NotDone(error) => error.retryable(),
            WriteError::Unknown(unknown) => unknown.write.is_some(),
        }
    }

    /// Whether the outcome is unknown.
    pub fn is_unknown(&self) -> bool {
        matches!(self, WriteError::Unknown(_))
    }

    /// The router's problem document, if it sent one.
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            WriteError::NotDone(error) => error.problem(),
            WriteError::Unknown(unknown) => unknown.last.problem(),
        }
    }

    /// Attaches `write` to an unknown outcome. If an earlier call may have applied the write, a
    /// rejection or timeout is also reported as unknown.
    pub(crate) fn about(self, write: &Write) -> WriteError {
        let (attempts, last) = match self {
            WriteError::Unknown(UnknownOutcome { attempts, last, .. }) => (attempts, last),
            WriteError::NotDone(Error::Refused(problem)) if write.is_in_doubt() => {
                (1, AttemptError::Answered(problem))
            }
            WriteError::NotDone(Error::Unavailable { attempts, last, .. })
                if write.is_in_doubt() =>
            {
                (attempts, last)
            }
            WriteError::NotDone(error) => return WriteError::NotDone(error),
        };
        let write = Some(Box::new(write.clone().in_doubt()));
        WriteError::Unknown(UnknownOutcome { attempts, last, write })
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Error {
        Error::Refused(Box::new(problem))
    }
}

impl From<ArgumentError> for WriteError {
    fn from(error: ArgumentError) -> WriteError {
        WriteError::NotDone(Error::Argument(error))
    }
}

impl UnknownOutcome {
    /// Creates an unknown outcome, for testing error handling.
    pub fn new(attempts: u32, last: AttemptError) -> UnknownOutcome {
        UnknownOutcome { attempts, last, write: None }
    }

    /// Returns the number of attempts made.
    pub fn attempts(&self) -> u32 {
        self.attempts
    }

    /// The error of the last attempt.
    pub fn last(&self) -> &AttemptError {
        &self.last
    }

    /// The write, to be sent again with [`crate::Client::send`]; `None` for administrative calls
    /// and for lines, which the caller keeps.
    pub fn write(&self) -> Option<&Write> {
        self.write.as_deref()
    }

    /// Consumes the error and returns the write.
    pub fn into_write(self) -> Option<Write> {
        self.write.map(|write| *write)
    }
}

impl AttemptError {
    /// The router's problem document, if it sent one.
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            AttemptError::Answered(problem) => Some(problem),
            AttemptError::Connect { .. }
            | AttemptError::Broken { .. }
            | AttemptError::Late { .. }
            | AttemptError::BadAnswer { .. }
            | AttemptError::Unfinished { .. }
            | AttemptError::Abandoned
            | AttemptError::Credentials { .. } => None,
        }
    }
}

/// Formats an error and all its sources on one line, for logging.
///
/// ```
/// let inner = std::io::Error::other("disk on fire");
/// let error = platbook_client::Error::BrokenStream { source: std::sync::Arc::new(inner) };
/// assert_eq!(platbook_client::error::chain(&error), "the stream was interrupted: disk on fire");
/// ```
pub fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    let sources = std::iter::successors(Some(error), |error| error.source());
    sources.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_in_doubt_write_is_never_reported_as_not_done() {
        let write = Write::delete("a").expect("an id");
        let refused = || WriteError::NotDone(Error::from(Problem::new(507, "disk_full", "")));
        assert!(matches!(refused().about(&write), WriteError::NotDone(_)));
        let late = AttemptError::Late { endpoint: "http://a".into() };
        let WriteError::Unknown(unknown) =
            WriteError::from(UnknownOutcome::new(2, late)).about(&write)
        else {
            panic!("expected an unknown outcome")
        };
        let again = unknown.into_write().expect("its write");
        assert_eq!(again, write);
        assert!(refused().about(&again).is_unknown());
    }
}
