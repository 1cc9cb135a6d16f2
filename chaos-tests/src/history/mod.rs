//! Per-listing operation histories and their consistency checks.
//!
//! [`linear`] checks linearizability (Wing and Gong's algorithm, with Lowe's just-in-time
//! linearization and memoization). [`order`] compares the revisions in the responses, which is
//! weaker but fast.
//!
//! Every write has a unique stamp, used both for the message's two timestamps and as the value that
//! reads return. The register keeps the highest stamp, so a write with a lower stamp is reported as
//! stale and has no effect.

pub mod linear;
pub mod order;

use serde::Serialize;

/// One client operation on one listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Call {
    /// The client's number.
    pub client: u32,
    /// When the request was sent, in microseconds since the history began.
    pub began: u64,
    /// When the response arrived. `None` means that the outcome is unknown, so the call may take
    /// effect at any later time, or never.
    pub ended: Option<u64>,
    /// The operation and its response.
    pub what: Operation,
}

/// An operation and its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Operation {
    /// An upsert or a delete.
    Write {
        /// The write's stamp, at least 1.
        stamp: u64,
        /// Whether the write is a delete.
        deletes: bool,
        /// The response.
        answer: WriteAnswer,
    },
    /// A read by id.
    Read {
        /// The version returned, or `None` if the listing was not found.
        seen: Option<ObservedVersion>,
    },
}

impl Operation {
    /// The stamp that a read returned, if there was a listing.
    fn seen(&self) -> Option<u64> {
        match self {
            Operation::Read { seen } => seen.map(|seen| seen.stamp),
            Operation::Write { .. } => None,
        }
    }
}

/// The response to a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum WriteAnswer {
    /// The write was applied.
    Done {
        /// The listing's revision at the time of the response, which may be that of a later write.
        revision: u64,
    },
    /// The store has a newer write. This write may still have been visible earlier, if the router
    /// retried it after a lost response.
    Stale,
    /// The write was rejected and will never take effect.
    Refused {
        /// The HTTP status code.
        status: u16,
    },
    /// The outcome is unknown.
    Nothing,
}

/// The version of a listing that a read returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct ObservedVersion {
    /// The stamp of the observed write.
    pub stamp: u64,
    /// The listing's revision.
    pub revision: u64,
}

#[cfg(test)]
pub(crate) mod script {
    //! Shorthand constructors for test histories.

    use super::{Call, ObservedVersion, Operation, WriteAnswer};

    fn call((began, ended): (u64, u64), what: Operation) -> Call {
        let ended = (ended != u64::MAX).then_some(ended);
        Call { client: 0, began, ended, what }
    }

    /// The end time of a write with an unknown outcome.
    pub(crate) const NEVER: u64 = u64::MAX;

    pub(crate) fn put(times: (u64, u64), stamp: u64) -> Call {
        let response = if times.1 == NEVER {
            WriteAnswer::Nothing
        } else {
            WriteAnswer::Done { revision: stamp }
        };
        call(times, Operation::Write { stamp, deletes: false, answer: response })
    }

    pub(crate) fn delete(times: (u64, u64), stamp: u64) -> Call {
        let response = if times.1 == NEVER {
            WriteAnswer::Nothing
        } else {
            WriteAnswer::Done { revision: stamp }
        };
        call(times, Operation::Write { stamp, deletes: true, answer: response })
    }

    pub(crate) fn stale(times: (u64, u64), stamp: u64) -> Call {
        call(times, Operation::Write { stamp, deletes: false, answer: WriteAnswer::Stale })
    }

    pub(crate) fn refused(times: (u64, u64), stamp: u64) -> Call {
        let response = WriteAnswer::Refused { status: 503 };
        call(times, Operation::Write { stamp, deletes: false, answer: response })
    }

    pub(crate) fn read(times: (u64, u64), stamp: u64) -> Call {
        call(times, Operation::Read { seen: Some(ObservedVersion { stamp, revision: stamp }) })
    }

    pub(crate) fn none(times: (u64, u64)) -> Call {
        call(times, Operation::Read { seen: None })
    }
}
