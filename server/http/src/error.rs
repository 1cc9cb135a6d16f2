//! The error type of the client.

use std::fmt::Write;

/// A call that produced no complete response. An HTTP error status is not an `Error`.
///
/// The message includes the chain of causes, so logging it with `Display` loses nothing.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
}

/// The stage at which a call failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The URL or the request is malformed. Nothing was sent.
    Invalid,
    /// Name resolution, the TCP connection or the TLS handshake failed. Nothing was sent.
    Connect,
    /// The connection failed before the response headers arrived.
    Request,
    /// The connection failed while the response body was being read.
    Body,
    /// The deadline passed. The server may still execute the request.
    Timeout,
    /// The response body exceeds the size limit.
    TooLarge,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: String) -> Error {
        Error { kind, message }
    }

    pub(crate) fn caused_by(kind: ErrorKind, call: &str, cause: &dyn std::error::Error) -> Error {
        let mut message = format!("{call} failed");
        let mut next = Some(cause);
        while let Some(cause) = next {
            write!(message, ": {cause}").expect("writing to a string cannot fail");
            next = cause.source();
        }
        Error { kind, message }
    }

    /// Returns the stage at which the call failed.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }
}
