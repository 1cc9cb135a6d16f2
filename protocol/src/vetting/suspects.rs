//! The reasons for which a listing is a suspect, and the responses that contain them.
//!
//! Each type extends a released one, whose values it encodes identically. The further reasons occur
//! only from format level 7 on, so no earlier release receives them.

use bincode::{Decode, Encode};

use crate::register::{Suspicion, Upsert};
use crate::rpc::QuarantineRecord;
use crate::{Revision, TimeMs};

/// Why a listing needs review.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum SuspectReason {
    /// See [`Suspicion::ModifiedBeforeDelete`].
    ModifiedBeforeDelete,
    /// See [`Suspicion::ModifiedAhead`].
    ModifiedAhead,
    /// See [`Suspicion::HalfWritten`].
    HalfWritten,
    /// See [`Suspicion::Outranked`].
    Outranked,
    /// A version lacks much of what an older one had.
    PartialRecord,
    /// Two versions describe different homes.
    KeyConflict,
    /// Its rows and its register differed, and its right state is lost or unknown.
    Diverged,
}

impl From<Suspicion> for SuspectReason {
    fn from(suspicion: Suspicion) -> SuspectReason {
        match suspicion {
            Suspicion::ModifiedBeforeDelete => SuspectReason::ModifiedBeforeDelete,
            Suspicion::ModifiedAhead => SuspectReason::ModifiedAhead,
            Suspicion::HalfWritten => SuspectReason::HalfWritten,
            Suspicion::Outranked => SuspectReason::Outranked,
        }
    }
}

impl SuspectReason {
    /// Returns the reason if it concerns the order of the messages rather than their content.
    pub fn of_order(self) -> Option<Suspicion> {
        match self {
            SuspectReason::ModifiedBeforeDelete => Some(Suspicion::ModifiedBeforeDelete),
            SuspectReason::ModifiedAhead => Some(Suspicion::ModifiedAhead),
            SuspectReason::HalfWritten => Some(Suspicion::HalfWritten),
            SuspectReason::Outranked => Some(Suspicion::Outranked),
            // As after a salvage, the released reason asks for the listing to be sent again.
            SuspectReason::Diverged => Some(Suspicion::HalfWritten),
            SuspectReason::PartialRecord | SuspectReason::KeyConflict => None,
        }
    }
}

/// [`Listed`](crate::rpc::Listed), with every reason.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum ListPage {
    /// The ID and record of each message.
    Quarantine(Vec<(String, QuarantineRecord)>),
    /// The listing ID, reason and detection time of each suspect.
    Suspects(Vec<(String, SuspectReason, TimeMs)>),
}

/// [`Winners`](crate::rpc::lookup::Winners), with every reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Standing {
    /// The greatest upsert.
    pub upsert: Option<Upsert>,
    /// The greatest delete.
    pub delete: Option<TimeMs>,
    /// Whether the upsert wins.
    pub alive: bool,
    /// The revision of the last decision, or `None` if the listing has never been live.
    pub revision: Option<Revision>,
    /// Why and since when the ID is a suspect.
    pub suspect: Option<(SuspectReason, TimeMs)>,
}
