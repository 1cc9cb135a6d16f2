//! Commands that repair or protect a shard without changing any listing. They require
//! [`Level::REPAIRS`](crate::level::Level::REPAIRS).

use bincode::{Decode, Encode};

use crate::{Revision, ShardId, Zip};

/// Maximum commands per request.
pub const REPAIRS_MAX: usize = 512;

/// One command. All are idempotent, and result in `Noted` or `WrongShard`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub enum Repair {
    /// Raises the horizon above `revision`, so that a stalled write must be admitted again.
    Fence {
        /// A ZIP of the shard.
        zip: Zip,
        /// The highest revision that must no longer be written.
        revision: Revision,
    },
    /// Reports a listing as half-written, unless a newer decision has superseded `revision`.
    HalfWritten {
        /// The listing ID.
        id: String,
        /// The decision whose row is missing.
        revision: Revision,
    },
    /// Forgets the unconfirmed decisions of log entries whose rows have been checked.
    Confirmed {
        /// The index of the last such entry.
        through: u64,
    },
    /// Resets horizons that a wrong clock has moved; see [`crate::time::Horizons::reset`].
    ResetHorizons,
    /// Lowers the times in a register that a wrong clock has put in the future, and reports the
    /// listing as a suspect. Requires format level 6.
    #[doc(hidden)]
    LowerTimes {
        /// The listing ID.
        id: String,
    },
    /// Like `Fence`, but outlasts `ResetHorizons` for one listing. Requires format level 7.
    #[doc(hidden)]
    FenceListing {
        /// A ZIP of the shard.
        zip: Zip,
        /// The listing ID.
        id: String,
        /// The highest revision that must no longer be written.
        revision: Revision,
    },
}

/// `POST /rpc/repair`: applies commands and returns a [`Proposed`](crate::rpc::Proposed). Sent to
/// the shard's leader.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ProposeRepairs {
    /// The shard.
    pub shard: ShardId,
    /// The time remaining until the caller's deadline, in milliseconds.
    pub deadline_ms: u32,
    /// The commands.
    pub repairs: Vec<Repair>,
}
