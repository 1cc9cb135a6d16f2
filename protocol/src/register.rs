//! The register, which resolves conflicting messages for one listing ID.
//!
//! # Design
//!
//! The feed is unordered and at-least-once. Rows are partitioned by ZIP, but a delete carries only
//! an ID, and an update may change the ZIP. Each ID therefore has a register, partitioned by ID,
//! that decides which message wins and records the ZIPs that may hold a row.
//!
//! The register keeps two last-writer-wins values: the greatest upsert by
//! `(modified, sent, digest)` and the greatest delete by `sent`. `modified` comes from the MLS
//! provider's clock and `sent` from the queue's. By default, the listing is live if the upsert was
//! sent after the delete and was not modified before it, allowing for clock skew. If the clocks
//! disagree, the ID is reported as a *suspect*.
//!
//! Admitting a message yields a [`Decision`], which [`crate::coordination`] applies to the rows.
//! The register is *unsettled* while it has rows to erase or holds a body.
//!
//! In `sequenced` ordering, `modified` and `sent` both hold the provider's sequence number and the
//! skew is zero. The same rule then orders by sequence alone and produces no suspects.
//!
//! # Invariants
//!
//! - Taking a maximum is commutative and idempotent, so unconditional messages yield the same
//!   winners regardless of order and duplication.
//! - The rule depends only on its arguments, so all replicas reach the same decision.
//! - Every change of content or liveness gets a higher revision, even if the clock steps back or
//!   the register was garbage collected in between.
//! - Once a deleted listing's register is collected, messages older than the retention period are
//!   rejected, so they cannot resurrect it.

pub mod state;

use std::collections::BTreeSet;

use bincode::{Decode, Encode};

pub use crate::version::Version;
use crate::{Revision, TimeMs, Zip};

/// The [`Admission::if_match`] value that requires the listing to exist, at any revision.
pub const IF_PRESENT: Revision = Revision(u64::MAX);
/// The [`Admission::if_match`] value that requires the listing not to exist.
pub const IF_ABSENT: Revision = Revision(u64::MAX - 1);

/// The version and ZIP of an upsert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Upsert {
    /// The version, which orders upserts.
    pub version: Version,
    /// Its ZIP.
    pub zip: Zip,
}

/// One message about one id, without its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Message {
    /// Create or update. The register clamps an implausibly late `version.modified`.
    Upsert(Upsert),
    /// Delete. Deletes are ordered by the queue's clock.
    Delete {
        /// The time at which the queue accepted the message.
        sent: TimeMs,
    },
}

impl Message {
    /// Returns the message's `sent` value.
    pub fn sent(&self) -> TimeMs {
        match self {
            Message::Upsert(upsert) => upsert.version.sent,
            Message::Delete { sent } => *sent,
        }
    }
}

/// A request to admit a message to a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Admission {
    /// The message.
    pub message: Message,
    /// The time at which the queue accepted the message, even in `sequenced` ordering.
    pub queued_at: TimeMs,
    /// The minimum revision: the horizon returned by an expired write, or zero on the first
    /// attempt.
    pub floor: Revision,
    /// The revision that the caller wants to replace, [`IF_PRESENT`] or [`IF_ABSENT`].
    pub if_match: Option<Revision>,
    /// Whether the register keeps the body until the write is settled, because the caller might
    /// never send it again.
    pub keep_body: bool,
}

/// The rule that decides whether an upsert re-creates a deleted listing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Recreate {
    /// Both clocks must place it after the delete. This assumes that republishing updates
    /// `modified`.
    #[default]
    BothClocks,
    /// Only the queue's clock must place it after the delete. The ID is still reported as a
    /// suspect.
    QueueTime,
}

/// The inputs to a decision that come from the batch's stamp and the shard's state.
#[derive(Clone, Copy, Debug)]
pub struct Context {
    /// The proposer's clock.
    pub clock: TimeMs,
    /// The maximum expected skew between the two clocks.
    pub skew_ms: u64,
    /// The rule for re-creating a deleted listing.
    pub recreate: Recreate,
    /// The greatest revision of any collected register. Revisions of unknown IDs start above it.
    pub shard_floor: Revision,
    /// Messages for unknown ids queued before this are [`Decision::TooOld`].
    pub register_horizon: TimeMs,
}

/// The state of one listing ID, as readers see it. The default value represents an unknown ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Register {
    /// Greatest upsert.
    pub upsert: Option<Upsert>,
    /// Greatest delete.
    pub delete: Option<TimeMs>,
    /// Whether the listing exists. This is derived, but is stored because the settings may change.
    pub alive: bool,
    /// The listing's current ZIP, or its last ZIP if it is deleted.
    pub zip: Option<Zip>,
    /// Revision of the last decision.
    pub revision: Revision,
    /// The revision of the last deletion. Readers ignore rows at or below it.
    pub died: Revision,
    /// ZIPs that may still hold a row and must be erased.
    pub old: BTreeSet<Zip>,
    /// Identifies the last conditional write, so that its retry is recognised. This is the write's
    /// key or, for a delete without one, the revision that it consumed.
    pub matched: Revision,
    /// Whether a body is stored with the register until it is settled.
    pub held: bool,
}

/// The outcome reported to the user. Callers must act on the [`Decision`], never on the label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Label {
    /// The message updated the register.
    Applied,
    /// The body is identical and only `sent` is newer, so there is no new revision or change.
    Unchanged,
    /// The message was already received.
    Duplicate,
    /// A newer message supersedes this one.
    Stale,
    /// The message was recorded, but the two clocks disagree, so it needs review.
    Suspect,
}

/// The action required of the process that delivered the message.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Decision {
    /// Quarantine the message: the ID is unknown and the message predates the tombstone retention.
    TooOld,
    /// No steps remain, so acknowledge the message.
    Settled {
        /// Revision of the last decision.
        revision: Revision,
    },
    /// A newer message has not written its rows yet: do not acknowledge.
    Busy,
    /// Superseded: acknowledge only if the row has at least this revision.
    CheckRow {
        /// The ZIP of the winning upsert.
        zip: Zip,
        /// Revision of the winner.
        revision: Revision,
    },
    /// Write the target (if any) and then erase the others, all at `revision`.
    Do {
        /// Revision for all these steps.
        revision: Revision,
        /// The ZIP to write, or `None` if the listing is deleted.
        target: Option<Zip>,
        /// The ZIPs from which to erase the listing.
        erase: Vec<Zip>,
        /// Whether `Settle` must follow (something is erased, or a body is held).
        settle: bool,
    },
    /// The `If-Match` revision is not the current one.
    PreconditionFailed {
        /// The current revision.
        revision: Revision,
    },
}

/// A decision with its label and whether the id is to be listed as a suspect.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Admitted {
    /// The required action.
    pub decision: Decision,
    /// The outcome to report.
    pub label: Label,
    /// The reason to flag the ID for review, if any.
    pub suspect: Option<Suspicion>,
}

/// The reason an ID is on the suspects list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Suspicion {
    /// The upsert follows the delete by the queue's clock but precedes it by the MLS provider's.
    ModifiedBeforeDelete,
    /// `modified` was ahead of `sent` by more than the allowed skew and was clamped, or a wrong
    /// clock had put a time in the future and that has been lowered.
    ModifiedAhead,
    /// A decision's rows were never written, and no body is held to complete it.
    HalfWritten,
    /// An upsert was sent after the delete, but the listing is deleted: the winning upsert has a
    /// later `modified` and was sent before the delete.
    Outranked,
}

/// Returns whether the greatest upsert wins over the greatest delete. The delete wins ties.
pub fn is_alive(upsert: Option<Upsert>, delete: Option<TimeMs>, context: &Context) -> bool {
    let Some(u) = upsert else { return false };
    let Some(d) = delete else { return true };
    let by_operator = u.version.modified_latest().0 >= d.0.saturating_sub(context.skew_ms);
    u.version.sent > d && (by_operator || context.recreate == Recreate::QueueTime)
}

pub(crate) fn clamp(message: Message, skew_ms: u64) -> (Message, bool) {
    let Message::Upsert(mut m) = message else { return (message, false) };
    let limit = m.version.modified_credible(skew_ms);
    let clamped = m.version.modified > limit;
    m.version.modified = m.version.modified.min(limit);
    (Message::Upsert(m), clamped)
}

/// The result of `Settle`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Settled {
    /// The register is settled.
    Done,
    /// A newer decision exists, so the message must be admitted again.
    NotCurrent,
}
