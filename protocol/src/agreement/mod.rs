//! Decides whether a listing's rows agree with its register, and how to make them agree.
//!
//! The write protocol keeps them in agreement as long as registers remember their decisions. Two
//! faults leave a row with a revision that its register has never issued:
//!
//! - A *damaged* leader has lost the register, and takes an old message for a new one. The intact
//!   replicas refuse the message, but the router follows the leader. The register is right.
//! - The register was *lost or rewound* on all replicas. The row is then the only copy of an
//!   acknowledged write.
//!
//! The register and the row look alike in both cases, so the shard's [`Tenure`]s tell them apart.
//!
//! # Invariants
//!
//! - A live row is erased only if the register is intact, and either shows the listing deleted or
//!   has its right row in another ZIP.
//! - A listing whose right version is lost or unknown becomes a suspect, and the register then
//!   accepts that version again.
//! - A row is only rewritten or erased at a higher revision, so consumers follow.

pub mod calls;
pub mod realign;

use bincode::{Decode, Encode};

use crate::history::Era;
use crate::register::Register;
use crate::row::Row;
use crate::rpc::RegisterView;
use crate::{TimeMs, Zip};

/// The most earlier tenures that a shard remembers.
pub const TENURES_MAX: usize = 1_024;

/// The period in which one leader has logged messages that led to no new decision.
///
/// A revision contains the time of its log entry. If that lies in a tenure, the entry is still part
/// of the shard's history. The entries that a rewind has lost lie between two tenures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Tenure {
    /// The leader's term and era. A term can repeat after a rewind, and an era can span terms.
    pub leader: (u64, Era),
    /// The earliest time of such an entry.
    pub first: TimeMs,
    /// The latest one.
    pub last: TimeMs,
}

impl Tenure {
    /// Returns whether `time` lies in the period.
    pub fn contains(&self, time: TimeMs) -> bool {
        (self.first..=self.last).contains(&time)
    }
}

/// Returns whether a row cannot be the result of the register's decisions, complete or not.
///
/// The answer is final only if the register had this state both before and after the row was read.
pub fn is_stray(register: Option<&RegisterView>, zip: Zip, row: Row) -> bool {
    let Some(register) = register else { return row.is_live() };
    let is_home = register.alive && register.zip == Some(zip);
    match row {
        Row::Live { revision, .. } if is_home => revision > register.revision,
        Row::Live { revision, .. } => revision >= register.revision || !register.old.contains(&zip),
        Row::Marker { revision, .. } if is_home => revision >= register.revision,
        // Consumers would take the marker for the listing's last event.
        Row::Marker { revision, .. } => register.alive && revision > register.revision,
    }
}

impl Register {
    /// Like [`is_stray`], but also compares the body of the current decision's row.
    pub fn contradicts(&self, zip: Zip, row: Row) -> bool {
        let Register { alive, revision, died, .. } = *self;
        let old = self.old.iter().copied().collect();
        let view = RegisterView { alive, zip: self.zip, revision, died, old };
        let is_current = row.is_live() && row.revision() == revision;
        is_stray((!self.is_unknown()).then_some(&view), zip, row)
            || (is_current && !self.has_body_of(zip, row))
    }

    /// Returns whether a row holds the greatest upsert, at any revision.
    fn has_body_of(&self, zip: Zip, row: Row) -> bool {
        let Row::Live { digest, .. } = row else { return false };
        self.upsert.is_some_and(|upsert| (upsert.zip, upsert.version.digest) == (zip, digest))
    }
}
