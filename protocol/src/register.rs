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

use std::collections::BTreeSet;

use bincode::{Decode, Encode};

use crate::command::{Condition, Tag};
use crate::conditional::WriteKey;
use crate::planted::OrderingBug;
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
    pub suspect: Option<SuspectReason>,
}

/// The reason an ID is on the suspects list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum SuspectReason {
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
    /// A version lacks much of what an older one had.
    PartialRecord,
    /// Two versions describe different homes.
    KeyConflict,
    /// Its rows and its register differed, and its right state is lost or unknown.
    Diverged,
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

/// The state of one listing ID. The default value represents an unknown ID.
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
    /// Identifies the last conditional write, so that its retry is recognised.
    pub matched: Option<Matched>,
    /// Whether a body is stored with the register until it is settled.
    pub held: bool,
}

/// What identifies an accepted conditional write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Matched {
    /// The write's key.
    Key(WriteKey),
    /// The condition of a delete that had no key.
    Consumed(Revision),
}

impl Register {
    /// Merges a message into the register and returns the decision. The register is unchanged if
    /// the result is [`Decision::TooOld`] or [`Decision::PreconditionFailed`].
    pub fn admit(&mut self, admission: Admission, tag: Option<Tag>, context: &Context) -> Admitted {
        // A tagged message does not come from the queue, so it has no age.
        if self.is_unknown() && tag.is_none() && admission.queued_at < context.register_horizon {
            return Admitted::too_old();
        }
        let (mut message, clamped) = clamp(admission.message, context.skew_ms);
        let mut is_repeat = false;
        if let Some(expected) = admission.if_match {
            is_repeat = self.is_retry(&message, expected, tag);
            if !is_repeat {
                let Some(raised) = self.accept(message, expected, tag, context.skew_ms) else {
                    return Admitted::refused(self.revision);
                };
                message = raised;
            }
        }
        if self.is_unknown() {
            self.revision = context.shard_floor;
        }
        let joined = self.join(message, context);
        let label = match is_repeat {
            // The first attempt's timestamps were raised, so the retry would otherwise look stale.
            true => Label::Duplicate,
            false => self.label(&message, &joined),
        };
        let suspect = match clamped && label != Label::Duplicate {
            true => Some(SuspectReason::ModifiedAhead),
            false => self.suspicion(&message, &joined, context.skew_ms),
        };
        let decision = self.decide(message, joined, context, &admission);
        Admitted { decision, label, suspect }
    }

    /// Clears the pending erasures and held body, unless a newer decision has superseded
    /// `revision`.
    pub fn settle(&mut self, revision: Revision) -> Settled {
        if self.revision != revision {
            return Settled::NotCurrent;
        }
        self.old.clear();
        self.held = false;
        Settled::Done
    }

    /// Returns whether no message has been recorded for the ID.
    pub fn is_unknown(&self) -> bool {
        self.upsert.is_none() && self.delete.is_none()
    }

    /// Returns whether the register has pending erasures or a held body.
    pub fn is_unsettled(&self) -> bool {
        self.held || !self.old.is_empty()
    }

    fn decide(
        &mut self,
        message: Message,
        joined: Joined,
        context: &Context,
        admission: &Admission,
    ) -> Decision {
        let Admission { floor, keep_body, .. } = *admission;
        let fresh = self.revision.next().max(Revision::at(context.clock)).max(floor);
        if joined.changed {
            self.revision = fresh.max(context.shard_floor);
            if let (true, Some(zip)) = (self.alive, self.zip) {
                self.old.insert(zip);
            }
            match joined.upsert {
                Some(upsert) if joined.alive => self.zip = Some(upsert.zip),
                _ => self.died = self.revision,
            }
            // A body held for an older decision is obsolete.
            self.held = false;
        }
        self.upsert = joined.upsert;
        self.delete = joined.delete;
        self.alive = joined.alive;
        if let (true, Some(zip)) = (self.alive, self.zip) {
            self.old.remove(&zip);
        }
        let mine = self.alive && is_body_of(&message, self.upsert);
        if mine || (!self.alive && !self.old.is_empty()) {
            let is_renewed = !joined.changed && self.revision < floor;
            if is_renewed {
                self.revision = fresh;
            }
            self.held |= mine && keep_body && (joined.changed || is_renewed);
            return Decision::Do {
                revision: self.revision,
                target: if self.alive { self.zip } else { None },
                erase: self.old.iter().copied().collect(),
                settle: self.is_unsettled(),
            };
        }
        let revision = self.revision;
        match (self.alive, self.zip) {
            (true, Some(zip)) if self.old.is_empty() => Decision::CheckRow { zip, revision },
            (true, Some(_) | None) => Decision::Busy,
            (false, _) => Decision::Settled { revision },
        }
    }

    fn join(&self, message: Message, context: &Context) -> Joined {
        let (upsert, delete) = match message {
            Message::Upsert(m) => match self.upsert {
                Some(u) if u.version >= m.version => (Some(u), self.delete),
                _ => (Some(m), self.delete),
            },
            Message::Delete { sent } => (self.upsert, self.delete.max(Some(sent))),
        };
        // Only a message that carries the body can revive a listing, even after a settings change.
        let alive =
            is_alive(upsert, delete, context) && (self.alive || is_body_of(&message, upsert));
        let same_body = upsert.map(|u| u.version.digest) == self.upsert.map(|u| u.version.digest);
        let changed = alive != self.alive || (alive && !same_body);
        Joined { upsert, delete, alive, changed }
    }

    fn label(&self, message: &Message, joined: &Joined) -> Label {
        match message {
            Message::Delete { sent } => match self.delete {
                Some(known) if known == *sent => Label::Duplicate,
                Some(known) if known > *sent => Label::Stale,
                _ if joined.alive => Label::Stale,
                _ => Label::Applied,
            },
            Message::Upsert(m) => {
                let known = self.upsert.map(|u| u.version);
                let same = known.is_some_and(|v| v.digest == m.version.digest);
                let won = joined.upsert.map(|u| u.version) == Some(m.version);
                let outlives = Some(m.version.sent) > joined.delete;
                match (same, won) {
                    (true, _) if known == Some(m.version) => Label::Duplicate,
                    (true, false) => Label::Duplicate,
                    (true, true) if self.alive && joined.alive => Label::Unchanged,
                    (_, true) if joined.alive => Label::Applied,
                    (false, false) if joined.alive => Label::Stale,
                    // This upsert, or the one that it replaces, is newer than the delete by only
                    // one clock.
                    (_, won) if outlives || (won && self.alive) => Label::Suspect,
                    (_, true) | (false, false) => Label::Stale,
                }
            }
        }
    }

    /// Returns the reason to flag the ID, if any. Whichever message produces an inconsistent state
    /// detects it, so detection does not depend on message order.
    fn suspicion(&self, message: &Message, joined: &Joined, skew_ms: u64) -> Option<SuspectReason> {
        let deleted = joined.delete?;
        let upsert = joined.upsert?.version;
        if self.upsert == joined.upsert && self.delete == joined.delete {
            let late = match message {
                Message::Upsert(m) => m.version != upsert && m.version.sent > deleted,
                Message::Delete { .. } => false,
            };
            return (late && !joined.alive).then_some(SuspectReason::Outranked);
        }
        if upsert.sent > deleted && upsert.modified.0 < deleted.0.saturating_sub(skew_ms) {
            return Some(SuspectReason::ModifiedBeforeDelete);
        }
        let killed_by_upsert = self.alive && !joined.alive && self.delete == joined.delete;
        killed_by_upsert.then_some(SuspectReason::Outranked)
    }

    /// Returns whether a precondition holds.
    fn meets(&self, expected: Revision) -> bool {
        match Condition::from_if_match(expected) {
            Condition::Absent => !self.alive,
            Condition::Present => self.alive,
            Condition::Revision(revision) => self.alive && self.revision == revision,
            Condition::Unchanged => false,
        }
    }

    /// Returns whether a conditional message was already applied, in which case its precondition is
    /// skipped.
    fn is_retry(&self, message: &Message, expected: Revision, tag: Option<Tag>) -> bool {
        match tag {
            Some(Tag::Key(key)) if !OrderingBug::AnyRepeat.is_planted_for_test() => {
                self.matched == Some(Matched::Key(key))
            }
            Some(Tag::Reorder) => false,
            Some(Tag::Key(_)) | None => self.is_repeat_of(message, expected),
        }
    }

    /// Checks a precondition, and returns the message with timestamps that supersede the current
    /// state.
    fn accept(
        &mut self,
        message: Message,
        expected: Revision,
        tag: Option<Tag>,
        skew_ms: u64,
    ) -> Option<Message> {
        if tag == Some(Tag::Reorder) {
            let is_current = !self.is_unknown() && self.revision == expected;
            return is_current.then(|| self.reordered(message));
        }
        let raised = self.meets(expected).then(|| self.raise(message, expected, skew_ms))?;
        if let Some(Tag::Key(key)) = tag {
            self.matched = Some(Matched::Key(key));
        }
        Some(raised)
    }

    /// Returns the message as if it had been sent after all that the register has seen.
    fn reordered(&self, message: Message) -> Message {
        let sent = self.sent_after_all(&message);
        let Message::Upsert(mut m) = message else { return Message::Delete { sent } };
        // A listing without a modification time uses its send time for both.
        if m.version.modified == m.version.sent {
            m.version.modified = sent;
        }
        m.version.sent = sent;
        Message::Upsert(m)
    }

    fn sent_after_all(&self, message: &Message) -> TimeMs {
        let latest = self.upsert.map(|u| u.version.sent).max(self.delete);
        message.sent().max(TimeMs(latest.map_or(0, |latest| latest.0.saturating_add(1))))
    }

    /// Recognises the retry of a write without a key by its content, which cannot tell it from an
    /// identical write by another client.
    ///
    /// `Absent` and `Present` do not identify a single write. For those, a retry is
    /// distinguished from a new identical write by carrying the first attempt's `sent`.
    fn is_repeat_of(&self, message: &Message, expected: Revision) -> bool {
        let is_open =
            matches!(Condition::from_if_match(expected), Condition::Absent | Condition::Present);
        match message {
            Message::Upsert(m) => {
                let taken = self.upsert.map(|u| u.version.sent);
                let is_same = self.alive && is_body_of(message, self.upsert);
                is_same && (!is_open || Some(m.version.sent) <= taken)
            }
            Message::Delete { sent } => {
                let consumed = self.matched == Some(Matched::Consumed(expected));
                let is_retry = !is_open || Some(*sent) <= self.delete;
                self.delete == Some(*sent) || (!self.alive && consumed && is_retry)
            }
        }
    }

    /// Raises an accepted conditional message's timestamps so that it supersedes the current state.
    fn raise(&mut self, message: Message, expected: Revision, skew_ms: u64) -> Message {
        let upsert = self.upsert.map(|u| u.version);
        let sent = self.sent_after_all(&message);
        match message {
            Message::Delete { .. } => {
                self.matched = Some(Matched::Consumed(expected));
                Message::Delete { sent }
            }
            Message::Upsert(mut m) => {
                let replaced = upsert.map_or(TimeMs(0), |v| v.modified);
                let credible = TimeMs(self.delete.map_or(0, |d| d.0.saturating_sub(skew_ms)));
                m.version.modified = m.version.modified.max(replaced).max(credible);
                m.version.sent = sent;
                Message::Upsert(m)
            }
        }
    }
}

/// The result of merging a message, before the register is updated.
struct Joined {
    upsert: Option<Upsert>,
    delete: Option<TimeMs>,
    alive: bool,
    changed: bool,
}

/// Returns whether the message carries the same body as `upsert`, possibly with a different `sent`.
/// The digest covers the ZIP, `modified` and body, so either copy may write the row.
fn is_body_of(message: &Message, upsert: Option<Upsert>) -> bool {
    match message {
        Message::Upsert(m) => upsert.is_some_and(|u| u.version.digest == m.version.digest),
        Message::Delete { .. } => false,
    }
}

impl Admitted {
    /// Returns the result of a failed precondition in a register at `revision`.
    pub(crate) fn refused(revision: Revision) -> Admitted {
        Admitted::plain(Decision::PreconditionFailed { revision }, Label::Stale)
    }

    /// Returns the result of a message that its sender must quarantine.
    pub(crate) fn too_old() -> Admitted {
        Admitted::plain(Decision::TooOld, Label::Stale)
    }

    fn plain(decision: Decision, label: Label) -> Admitted {
        Admitted { decision, label, suspect: None }
    }
}
