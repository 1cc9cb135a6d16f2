//! The write protocol, as a state machine without I/O.
//!
//! A listing's register and rows may be in different shards, so a write takes several steps:
//!
//! 1. Admit the message to the register, which returns a decision and a revision.
//! 2. Write the row in the target ZIP and wait for the result.
//! 3. Erase the rows in any previous ZIPs.
//! 4. Settle the register, then acknowledge the message.
//!
//! If there is nothing to erase, the message is acknowledged once its row is written, and a body
//! held by the register is released afterwards. The router, the sweeper and the model checker all
//! drive the same [`Coordination`].
//!
//! - The coordinator follows the decision, not the message. A delete may have no effect, and an
//!   upsert may delete the listing if its timestamps make an earlier delete win.
//! - Every step is idempotent, and a coordinator may crash at any point: a later delivery for the
//!   same ID completes the work. After an unknown outcome, the driver either repeats
//!   [`Coordination::next`] or drops the message without acknowledging it.
//! - If one shard owns the register and all rows ([`is_within_shard`]), it performs every step in
//!   one command, which is equivalent to an uninterrupted coordinator.
//! - Only the revision proves that a row was written. A matching digest does not, because the row
//!   may hold the same body from an earlier version, and a delayed write of an intermediate version
//!   could still overwrite it.

use bincode::{Decode, Encode};

use crate::command::{Outcome, Tag};
use crate::conditional::WriteKey;
use crate::correction::without_times;
use crate::register::{Admission, Admitted, Decision, Label, Message, Register, Settled};
use crate::row::{Row, WriteOutcome};
use crate::{Digest, Revision, TimeMs, Zip};

/// Maximum readmissions, after an expired write or a newer decision, before a message is left for
/// redelivery.
pub const READMITS_MAX: u8 = 8;

/// The next action for the driver, which passes the result to [`Coordination::on`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    /// `Operation::Admit` in the shard of the id, with the body if `keep_body` is set.
    Admit(Admission),
    /// A linearizable read of the row, without its body.
    CheckRow {
        /// The ZIP of the row.
        zip: Zip,
    },
    /// `Operation::Write` in the shard of the ZIP. A driver without the body drops the message.
    Write {
        /// The ZIP of the row.
        zip: Zip,
        /// The revision assigned by the register.
        revision: Revision,
        /// The digest of the upsert.
        digest: Digest,
    },
    /// `Operation::Erase` in the shard of the ZIP.
    Erase {
        /// The ZIP of the row.
        zip: Zip,
        /// The revision assigned by the register.
        revision: Revision,
        /// The ZIP it moved to; `None` where it was deleted.
        moved_to: Option<Zip>,
    },
    /// `Operation::Settle` in the shard of the id.
    Settle {
        /// The revision of the completed decision.
        revision: Revision,
    },
    /// The verdict is final and can be returned to the caller. The driver should later send
    /// `Operation::Settle` to release the held body, and may ignore its result. Otherwise the
    /// sweeper settles the register.
    Release {
        /// The final verdict.
        verdict: Verdict,
        /// The revision of the completed decision.
        revision: Revision,
    },
    /// The coordination is complete.
    Finished(Verdict),
}

/// The final result of delivering a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Verdict {
    /// The message, or a newer one, is durably applied. Delete it from the queue.
    Acknowledge {
        /// The outcome to report to the user.
        label: Label,
        /// The revision of the winning decision.
        revision: Revision,
        /// Whether `revision` identifies this message's listing, rather than a newer one or a
        /// delete.
        is_own: bool,
    },
    /// A newer message is still being applied, so leave this one in the queue to retry shortly.
    /// This does not count towards quarantine.
    Busy,
    /// The ID is unknown and the message predates the tombstone retention. Quarantine it.
    TooOld,
    /// The `If-Match` revision is not the current one. No effect.
    PreconditionFailed {
        /// The current revision.
        revision: Revision,
    },
}

/// Result of a [`Step`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The result of `Admit`.
    Admitted(Admitted),
    /// The row found by `CheckRow`.
    Row(Option<Row>),
    /// The result of `Write`.
    Written(WriteOutcome),
    /// The result of `Erase`.
    Erased,
    /// The result of `Settle` and `Release`.
    Settled(Settled),
    /// The result of `Admit` when the shard also performed all remaining steps.
    Delivered {
        /// The register's label for the message.
        label: Label,
        /// The final verdict.
        verdict: Verdict,
    },
}

impl Answer {
    /// Converts an operation's outcome. Returns `None` if it is not the result of any step.
    pub fn from_outcome(outcome: Outcome) -> Option<Answer> {
        Some(match outcome {
            Outcome::Admitted(admitted) => Answer::Admitted(admitted),
            Outcome::Delivered { label, verdict } => Answer::Delivered { label, verdict },
            // These end the coordination without an effect. Its driver reports the exact reason.
            Outcome::Protected { revision, .. } => Answer::Admitted(Admitted::refused(revision)),
            Outcome::LostToFuture { .. } => Answer::Admitted(Admitted::too_old()),
            Outcome::Written(written) => Answer::Written(written),
            Outcome::Erased => Answer::Erased,
            Outcome::Settled(settled) => Answer::Settled(settled),
            Outcome::BodyNeeded
            | Outcome::Reported
            | Outcome::Swept { .. }
            | Outcome::Migrated { .. }
            | Outcome::Offset(_)
            | Outcome::Noted
            | Outcome::QuarantineFull
            | Outcome::WrongShard => return None,
        })
    }
}

/// The result does not match the current step, which remains pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the result does not match the current coordination step")]
pub struct UnexpectedAnswer;

/// The progress of one message delivery towards a [`Verdict`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Coordination {
    admission: Admission,
    /// The tag of the first admission.
    tag: Option<Tag>,
    /// Whether later admissions go [`without_times`]. This is so for a conditional write and for
    /// one whose body is held, because their times can come from the cluster's clock.
    omits_times: bool,
    /// The label from the first admission. Later admissions would report a duplicate.
    label: Option<Label>,
    readmits: u8,
    /// The key of an accepted conditional upsert, until a row shows that it was not fenced.
    unproven: Option<WriteKey>,
    stage: Stage,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Stage {
    Admit,
    /// The message is superseded, and is acknowledged only if the winner's row exists.
    CheckWinner {
        zip: Zip,
        revision: Revision,
    },
    /// The message was seen before, so check the row to avoid sending the body again.
    CheckTarget(Work, Target),
    Write(Work, Target),
    Erase(Work),
    /// The flag is the verdict's `is_own`.
    Settle(Revision, bool),
    Release(Verdict, Revision),
    Finished(Verdict),
}

/// The step that follows the write and all erases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum FinalStep {
    /// No further step is needed.
    Nothing,
    /// Clear the register's pending erasures. This precedes the verdict, because a newer message
    /// with nothing to erase is acknowledged on its row alone.
    Settle,
    /// Release the held body after the verdict.
    Release,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Target {
    zip: Zip,
    digest: Digest,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Work {
    revision: Revision,
    moved_to: Option<Zip>,
    /// The ZIPs still to erase, taken from the end.
    erase: Vec<Zip>,
    afterwards: FinalStep,
}

impl Work {
    fn new(revision: Revision, moved_to: Option<Zip>, erase: Vec<Zip>, settle: bool) -> Work {
        let afterwards = match (settle, erase.is_empty()) {
            (false, _) => FinalStep::Nothing,
            (true, false) => FinalStep::Settle,
            (true, true) => FinalStep::Release,
        };
        Work { revision, moved_to, erase, afterwards }
    }
}

impl Coordination {
    /// Starts a delivery without a tag.
    pub fn new(admission: Admission) -> Coordination {
        Coordination::tagged(admission, None)
    }

    /// Starts a delivery. The tag applies only if the admission has a condition.
    pub fn tagged(mut admission: Admission, tag: Option<Tag>) -> Coordination {
        let tag = admission.if_match.and(tag);
        if tag.is_some() {
            // Format level 5 stores the tag instead of this time, and every level must agree.
            admission.queued_at = admission.message.sent();
        }
        Coordination {
            admission,
            tag,
            omits_times: false,
            label: None,
            readmits: 0,
            unproven: None,
            stage: Stage::Admit,
        }
    }

    /// Returns whether the verdict must be reported as an unknown outcome, because another
    /// conditional write may have succeeded in place of this one.
    pub fn is_in_doubt(&self) -> bool {
        self.unproven.is_some()
    }

    /// Returns the message being delivered.
    pub fn message(&self) -> Message {
        self.admission.message
    }

    /// Restarts after [`Verdict::Busy`], for a driver that retries instead of waiting for
    /// redelivery. The label is kept, and the precondition is not checked again.
    pub fn start_over(&mut self) {
        self.readmits = 0;
        self.stage = Stage::Admit;
    }

    /// Starts the sweeper's completion of an unsettled register, or returns `None` if it is
    /// settled.
    ///
    /// If the row was never written and no body is held, this reaches a [`Step::Write`] that cannot
    /// be performed, and the listing is half-written.
    pub fn finishing(register: &Register) -> Option<Coordination> {
        if !register.is_unsettled() {
            return None;
        }
        let message = match (register.alive, register.upsert, register.delete) {
            (true, Some(upsert), _) => Message::Upsert(upsert),
            (false, _, Some(sent)) => Message::Delete { sent },
            (false, Some(upsert), None) => Message::Upsert(upsert),
            (_, None, None) | (true, None, Some(_)) => return None,
        };
        // Time 0 prevents re-creating a register that was collected in the meantime.
        let queued_at = TimeMs(0);
        let floor = Revision(0);
        Some(Coordination::new(Admission {
            message,
            queued_at,
            floor,
            if_match: None,
            keep_body: false,
        }))
    }

    /// Returns the tag of the current step, if that is a conditional admission.
    pub fn tag(&self) -> Option<Tag> {
        self.unproven.map(Tag::Key).or(self.tag).filter(|_| self.stage == Stage::Admit)
    }

    /// Returns the current step, which stays the same until its result is supplied. An admission
    /// must be sent with its [tag](Coordination::tag).
    pub fn next(&self) -> Step {
        match &self.stage {
            Stage::Admit => Step::Admit(self.next_admission()),
            Stage::CheckWinner { zip, .. } => Step::CheckRow { zip: *zip },
            Stage::CheckTarget(_, target) => Step::CheckRow { zip: target.zip },
            Stage::Write(work, Target { zip, digest }) => {
                Step::Write { zip: *zip, revision: work.revision, digest: *digest }
            }
            Stage::Erase(Work { revision, moved_to, erase, .. }) => Step::Erase {
                zip: *erase.last().expect("the erase stage ends after its last erase"),
                revision: *revision,
                moved_to: *moved_to,
            },
            Stage::Settle(revision, _) => Step::Settle { revision: *revision },
            Stage::Release(verdict, revision) => {
                Step::Release { verdict: *verdict, revision: *revision }
            }
            Stage::Finished(verdict) => Step::Finished(*verdict),
        }
    }

    /// Advances with the result of the current step.
    pub fn on(&mut self, response: Answer) -> Result<(), UnexpectedAnswer> {
        self.unproven = self.unproven_after(&response);
        let stage = std::mem::replace(&mut self.stage, Stage::Admit);
        self.stage = match (stage, response) {
            (Stage::Admit, Answer::Admitted(admitted)) => self.on_admitted(admitted)?,
            (Stage::Admit, Answer::Delivered { label, verdict }) => {
                self.label.get_or_insert(label);
                self.forget_first_admission();
                Stage::Finished(self.relabelled(verdict))
            }
            (Stage::CheckWinner { revision, .. }, Answer::Row(row)) => {
                match stands(row, revision) {
                    true => Stage::Finished(self.acknowledge(revision, false)),
                    false => Stage::Finished(Verdict::Busy),
                }
            }
            (Stage::CheckTarget(work, target), Answer::Row(row)) => {
                match stands(row, work.revision) {
                    true => self.after_target(work),
                    false => Stage::Write(work, target),
                }
            }
            (Stage::Write(work, _), Answer::Written(outcome)) => match outcome {
                // Erase even if the write was superseded, as the newer message may not know these
                // ZIPs.
                WriteOutcome::Done | WriteOutcome::Superseded => self.after_target(work),
                WriteOutcome::Expired { horizon } => {
                    self.admission.floor = self.admission.floor.max(horizon);
                    self.admit_again()
                }
            },
            (Stage::Erase(mut work), Answer::Erased) => {
                work.erase.pop();
                self.after_target(work)
            }
            (Stage::Settle(revision, is_own), Answer::Settled(Settled::Done)) => {
                Stage::Finished(self.acknowledge(revision, is_own))
            }
            (Stage::Settle(_, _), Answer::Settled(Settled::NotCurrent)) => self.admit_again(),
            (Stage::Release(verdict, _), Answer::Settled(_)) => Stage::Finished(verdict),
            (stage, _) => {
                self.stage = stage;
                return Err(UnexpectedAnswer);
            }
        };
        Ok(())
    }

    fn unproven_after(&self, response: &Answer) -> Option<WriteKey> {
        let key = match (self.tag, self.admission.message) {
            (Some(Tag::Key(key)), Message::Upsert(_)) => Some(key),
            _ => self.unproven,
        };
        let is_at = |row: &Option<Row>, revision| row.is_some_and(|row| row.revision() == revision);
        match (&self.stage, response) {
            (_, Answer::Admitted(admitted)) => match admitted.decision {
                Decision::Do { target: Some(_), .. } | Decision::CheckRow { .. } => key,
                Decision::Busy => key,
                Decision::TooOld | Decision::PreconditionFailed { .. } => self.unproven,
                Decision::Do { target: None, .. } | Decision::Settled { .. } => None,
            },
            (_, Answer::Delivered { verdict: Verdict::Busy, .. }) => key,
            (_, Answer::Delivered { verdict: Verdict::Acknowledge { .. }, .. })
            | (_, Answer::Written(WriteOutcome::Done | WriteOutcome::Superseded)) => None,
            (
                Stage::CheckTarget(Work { revision, .. }, _) | Stage::CheckWinner { revision, .. },
                Answer::Row(row),
            ) if is_at(row, *revision) => None,
            _ => self.unproven,
        }
    }

    fn next_admission(&self) -> Admission {
        let admission =
            if self.omits_times { without_times(self.admission) } else { self.admission };
        match self.unproven {
            // No register has this revision, so only the key can let the admission succeed.
            Some(_) => Admission { if_match: Some(Revision(0)), ..admission },
            None => admission,
        }
    }

    fn on_admitted(&mut self, admitted: Admitted) -> Result<Stage, UnexpectedAnswer> {
        let known = admitted.label != Label::Applied;
        self.label.get_or_insert(admitted.label);
        let stage = match (admitted.decision, self.admission.message) {
            (Decision::TooOld, _) => Stage::Finished(Verdict::TooOld),
            (Decision::Busy, _) => Stage::Finished(Verdict::Busy),
            (Decision::PreconditionFailed { revision }, _) => {
                Stage::Finished(Verdict::PreconditionFailed { revision })
            }
            (Decision::Settled { revision }, _) => {
                Stage::Finished(self.acknowledge(revision, false))
            }
            (Decision::CheckRow { zip, revision }, _) => Stage::CheckWinner { zip, revision },
            (Decision::Do { revision, target: None, erase, settle }, _) => {
                self.after_target(Work::new(revision, None, erase, settle))
            }
            (Decision::Do { revision, target: Some(zip), erase, settle }, Message::Upsert(m)) => {
                let target = Target { zip, digest: m.version.digest };
                let work = Work::new(revision, Some(zip), erase, settle);
                match known {
                    true => Stage::CheckTarget(work, target),
                    false => Stage::Write(work, target),
                }
            }
            // A delete has no body, so it can never have a target.
            (Decision::Do { target: Some(_), .. }, Message::Delete { .. }) => {
                return Err(UnexpectedAnswer);
            }
        };
        self.forget_first_admission();
        Ok(stage)
    }

    /// Drops the precondition, its tag and `keep_body`, which apply only to the first admission.
    fn forget_first_admission(&mut self) {
        self.omits_times |= self.tag.take().is_some() || self.admission.keep_body;
        self.admission.if_match = None;
        self.admission.keep_body = false;
    }

    /// The verdict with the label of the first admission.
    fn relabelled(&self, verdict: Verdict) -> Verdict {
        match verdict {
            Verdict::Acknowledge { revision, is_own, .. } => self.acknowledge(revision, is_own),
            Verdict::Busy | Verdict::TooOld | Verdict::PreconditionFailed { .. } => verdict,
        }
    }

    fn after_target(&self, work: Work) -> Stage {
        let revision = work.revision;
        // The register assigns a target only to the message that carries the winning body.
        let is_own = work.moved_to.is_some();
        let verdict = || self.acknowledge(revision, is_own);
        match (work.erase.is_empty(), work.afterwards) {
            (false, _) => Stage::Erase(work),
            (true, FinalStep::Settle) => Stage::Settle(revision, is_own),
            (true, FinalStep::Release) => Stage::Release(verdict(), revision),
            (true, FinalStep::Nothing) => Stage::Finished(verdict()),
        }
    }

    fn admit_again(&mut self) -> Stage {
        if self.readmits == READMITS_MAX {
            return Stage::Finished(Verdict::Busy);
        }
        self.readmits += 1;
        Stage::Admit
    }

    fn acknowledge(&self, revision: Revision, is_own: bool) -> Verdict {
        let label = self.label.expect("a message is admitted before it is acknowledged");
        Verdict::Acknowledge { label, revision, is_own }
    }
}

/// Returns whether the register's shard can complete a decision by itself: it owns every ZIP
/// involved, and the write is not below its horizon.
pub fn is_within_shard(
    decision: &Decision,
    owns: impl Fn(&Zip) -> bool,
    horizon: Revision,
) -> bool {
    match decision {
        Decision::Do { revision, target, erase, .. } => {
            (target.is_none() || *revision >= horizon) && target.iter().chain(erase).all(owns)
        }
        Decision::CheckRow { zip, .. } => owns(zip),
        Decision::TooOld
        | Decision::Settled { .. }
        | Decision::Busy
        | Decision::PreconditionFailed { .. } => true,
    }
}

/// Returns whether the target row proves that a decision was applied. A row at `revision` was
/// written by that decision, and a higher revision supersedes it.
fn stands(row: Option<Row>, revision: Revision) -> bool {
    row.is_some_and(|row| row.revision() >= revision)
}
