//! The released [`Admission`] and [`OpOutcome`], as adapters of the types in `command`.

use crate::Revision;
use crate::command::{Condition, Outcome, Submission};
use crate::coordination::Verdict;
use crate::op::{Body, OpOutcome};
use crate::register::{Admission, Admitted, IF_ABSENT, IF_PRESENT, Label, Settled};

/// No listing has this revision, so only a repetition can satisfy it.
const IF_UNCHANGED: Revision = Revision(0);

impl Condition {
    /// Interprets an [`Admission::if_match`].
    pub fn from_if_match(if_match: Revision) -> Condition {
        match if_match {
            IF_PRESENT => Condition::Present,
            IF_ABSENT => Condition::Absent,
            IF_UNCHANGED => Condition::Unchanged,
            revision => Condition::Revision(revision),
        }
    }

    /// Reverses [`Condition::from_if_match`].
    pub fn to_if_match(self) -> Revision {
        match self {
            Condition::Present => IF_PRESENT,
            Condition::Absent => IF_ABSENT,
            Condition::Unchanged => IF_UNCHANGED,
            Condition::Revision(revision) => revision,
        }
    }
}

impl<'a> Submission<'a> {
    /// Creates a submission without a tag, a dating or a sketch.
    pub fn new(id: &'a str, admission: Admission, body: Option<Body<'a>>) -> Submission<'a> {
        let Admission { message, queued_at, floor, if_match, keep_body } = admission;
        Submission {
            id,
            message,
            queued_at,
            floor,
            condition: if_match.map(Condition::from_if_match),
            tag: None,
            dating: None,
            vetting: None,
            leeway_ms: None,
            body,
            keep_body,
        }
    }

    /// Reverses [`Submission::new`].
    pub fn admission(&self) -> Admission {
        let Submission { message, queued_at, floor, keep_body, .. } = *self;
        let if_match = self.condition.map(Condition::to_if_match);
        Admission { message, queued_at, floor, if_match, keep_body }
    }
}

impl Outcome {
    /// Converts the outcome to the type that released functions return, which has fewer variants.
    pub fn into_released(self) -> OpOutcome {
        match self {
            Outcome::Admitted(admitted) => OpOutcome::Admitted(admitted),
            Outcome::Delivered { label, verdict } => OpOutcome::Delivered { label, verdict },
            Outcome::Protected { revision, is_delivery: false } => {
                OpOutcome::Admitted(Admitted::refused(revision))
            }
            Outcome::Protected { revision, is_delivery: true } => {
                let verdict = Verdict::PreconditionFailed { revision };
                OpOutcome::Delivered { label: Label::Stale, verdict }
            }
            Outcome::LostToFuture { .. } => OpOutcome::Admitted(Admitted::too_old()),
            Outcome::BodyNeeded => OpOutcome::Settled(Settled::NotCurrent),
            Outcome::Reported => OpOutcome::Settled(Settled::Done),
            Outcome::Written(written) => OpOutcome::Written(written),
            Outcome::Erased => OpOutcome::Erased,
            Outcome::Settled(settled) => OpOutcome::Settled(settled),
            Outcome::Swept { collected, more } => OpOutcome::Swept { collected, more },
            Outcome::Migrated { more } => OpOutcome::Swept { collected: 0, more },
            Outcome::Offset(offset) => OpOutcome::Offset(offset),
            Outcome::Noted => OpOutcome::Noted,
            Outcome::QuarantineFull => OpOutcome::QuarantineFull,
            Outcome::WrongShard => OpOutcome::WrongShard,
        }
    }
}
