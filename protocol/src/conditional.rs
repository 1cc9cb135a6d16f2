//! Makes conditional writes linearizable.
//!
//! The register checks a condition against its latest decision, but readers see a decision only
//! once its row is written. Three rules close that gap:
//!
//! - A refusal by the register is only provisional. [`Arbitration`] reads the listing, and the
//!   write is refused only if the condition fails for what a reader sees.
//! - If the condition holds for readers, an unwritten decision is in the way. The writer waits for
//!   its row. If the row does not arrive, the writer *fences* the decision, by raising the horizon
//!   of every shard that it could write to, and then takes its place.
//! - A fenced writer is admitted again. If it was conditional too and another has taken its place,
//!   its outcome is unknown: see [`Coordination::is_in_doubt`].
//!
//! A retry is recognised by its [`WriteKey`], so that two clients that send the same body for the
//! same revision do not both succeed.
//!
//! [`Coordination::is_in_doubt`]: crate::coordination::Coordination::is_in_doubt

use crate::register::IF_ABSENT;
use crate::rpc::RegisterView;
use crate::{Revision, Zip};

/// Identifies a conditional write and all its retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct WriteKey(u64);

impl WriteKey {
    /// Creates a key from 62 bits of a hash or a random number.
    pub fn from_bits(bits: u64) -> WriteKey {
        WriteKey(bits & (u64::MAX >> 2))
    }

    /// The inverse of [`WriteKey::from_bits`].
    pub fn bits(self) -> u64 {
        self.0
    }
}

/// The next action of an [`Arbitration`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ArbitrationStep {
    /// Read the register and pass it to [`Arbitration::on_register`].
    ReadRegister,
    /// Propose a [`Repair::Fence`](crate::repair::Repair::Fence) to the shard of the ZIP, and then
    /// call [`Arbitration::on_fenced`].
    Fence {
        /// A ZIP that an unwritten decision could write to.
        zip: Zip,
        /// The highest revision to fence.
        revision: Revision,
    },
    /// Read the listing by ID and pass the result to [`Arbitration::on_listing`].
    ReadListing,
}

/// The result of an [`Arbitration`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Ruling {
    /// The condition fails for readers too, so refuse the write.
    Refuse {
        /// The revision that readers see, or the register's if the listing is absent.
        revision: Revision,
    },
    /// The condition holds. Admit the write again with this condition.
    Admit {
        /// The state that the register must still have.
        if_match: Revision,
    },
    /// The condition holds, but a decision has not written its row. Start another arbitration.
    Wait {
        /// The revision of that decision.
        pending: Revision,
    },
}

/// Decides what becomes of a write that the register has refused. Performs no I/O.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Arbitration {
    to_fence: Option<Revision>,
    /// The register's revision and whether the listing is live, once they have been read.
    decided: Option<(Revision, bool)>,
    unfenced: Vec<Zip>,
}

impl Arbitration {
    /// Starts an arbitration. It fences the decision `to_fence` if that is still the latest one.
    pub fn new(to_fence: Option<Revision>) -> Arbitration {
        Arbitration { to_fence, decided: None, unfenced: Vec::new() }
    }

    /// Returns the current step, which stays the same until its result is supplied.
    pub fn next(&self) -> ArbitrationStep {
        match (self.decided, self.unfenced.last()) {
            (None, _) => ArbitrationStep::ReadRegister,
            (Some((revision, _)), Some(&zip)) => ArbitrationStep::Fence { zip, revision },
            (Some(_), None) => ArbitrationStep::ReadListing,
        }
    }

    /// Supplies the register, or `None` if the ID is unknown.
    pub fn on_register(&mut self, view: Option<RegisterView>) {
        self.decided = Some(view.as_ref().map_or((Revision(0), false), |v| (v.revision, v.alive)));
        if let Some(view) = view.filter(|view| view.alive && Some(view.revision) == self.to_fence) {
            // Earlier decisions may be unwritten too. Their ZIPs are among the old ones.
            self.unfenced = view.old.into_iter().chain(view.zip).collect();
        }
    }

    /// Records that the current fence is in place.
    pub fn on_fenced(&mut self) {
        self.unfenced.pop();
    }

    /// Supplies the revision that a reader sees, and whether the write's condition holds for it.
    pub fn on_listing(self, visible: Option<Revision>, holds: bool) -> Ruling {
        debug_assert_eq!(self.next(), ArbitrationStep::ReadListing);
        let (decided, is_alive) = self.decided.unwrap_or_default();
        let is_pending = is_alive && visible < Some(decided);
        match (holds, is_pending) {
            (false, _) => Ruling::Refuse { revision: visible.unwrap_or(decided) },
            (true, false) => Ruling::Admit { if_match: visible.unwrap_or(IF_ABSENT) },
            (true, true) if self.to_fence == Some(decided) => Ruling::Admit { if_match: decided },
            (true, true) => Ruling::Wait { pending: decided },
        }
    }
}
