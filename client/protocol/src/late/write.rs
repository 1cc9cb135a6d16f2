//! Extends the write protocol so that no message is acknowledged before history can learn of it.
//!
//! A message that arrives in order takes no further step. There are two additions:
//!
//! - An admission normally omits the body. If the message is late, the shard refuses it with
//!   [`BODY_NEEDED`], and it is admitted again with the body.
//! - A message can be overtaken between its admission and its write, or can find that it must
//!   write the row for another copy. It then asks the register's shard for a report.

use super::Received;
use super::op::{Dating, Purpose};
use crate::Revision;
use crate::conditional_op::Tag;
use crate::coordination::{Answer, Coordination, Step, UnexpectedAnswer, Verdict};
use crate::register::{Admission, Decision, Message, Settled};
use crate::row::WriteOutcome;

/// The result of a dated admission that had no effect, and must be repeated with its body.
pub const BODY_NEEDED: Settled = Settled::NotCurrent;

/// A [`Coordination`] whose operations name their message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DatedWrite {
    coordination: Coordination,
    /// `None` leaves the coordination as it is, and dates its changes by their arrival.
    dating: Option<Dating>,
    /// The revision at which the last decision lets this message write its row.
    target: Option<Revision>,
    is_report_due: bool,
    needs_body: bool,
}

impl DatedWrite {
    /// Wraps a coordination that has not begun.
    pub fn new(coordination: Coordination, dating: Option<Dating>) -> DatedWrite {
        DatedWrite { coordination, dating, target: None, is_report_due: false, needs_body: false }
    }

    /// Returns the current step. A request for a report has the form of an admission.
    pub fn next(&self) -> Step {
        match self.dating.filter(|_| self.is_report_due) {
            Some(Dating { received: Received { sent, message }, .. }) => Step::Admit(Admission {
                message,
                queued_at: sent,
                floor: Revision(0),
                if_match: None,
                keep_body: false,
            }),
            None => self.coordination.step(),
        }
    }

    /// Returns what the current step's operation must be encoded with.
    pub fn dating(&self) -> Option<Dating> {
        let dating = self.dating?;
        match self.coordination.step() {
            _ if self.is_report_due => Some(Dating { purpose: Purpose::Report, ..dating }),
            Step::Admit(_) => Some(dating),
            Step::Write { .. } | Step::Erase { .. } => {
                Some(Dating { purpose: Purpose::Ordinary, ..dating })
            }
            _ => None,
        }
    }

    /// Returns whether the current step is an admission that must include the body.
    pub fn needs_body(&self) -> bool {
        self.needs_body
    }

    /// Advances with the result of the current step.
    pub fn on(&mut self, answer: Answer) -> Result<(), UnexpectedAnswer> {
        let is_admission = matches!(self.next(), Step::Admit(_));
        let Some(dating) = &mut self.dating else { return self.coordination.on(answer) };
        let had_body = std::mem::take(&mut self.needs_body);
        if is_admission && answer == Answer::Settled(BODY_NEEDED) {
            self.needs_body = true;
            return if had_body { Err(UnexpectedAnswer) } else { Ok(()) };
        }
        if std::mem::take(&mut self.is_report_due) {
            return Ok(());
        }
        // A message that waits for a newer one is admitted repeatedly, but needs only one report.
        let mut has_lost = matches!(answer, Answer::Delivered { verdict: Verdict::Busy, .. });
        if let Answer::Admitted(admitted) = &answer {
            has_lost = matches!(admitted.decision, Decision::Busy | Decision::CheckRow { .. });
            self.target = match admitted.decision {
                Decision::Do { revision, target: Some(_), .. } => Some(revision),
                _ => None,
            };
        }
        if has_lost {
            dating.purpose = Purpose::Unreported;
        }
        let is_report_due = match (&answer, self.target) {
            (Answer::Written(outcome), _) => *outcome == WriteOutcome::Superseded,
            (Answer::Row(row), Some(own)) => row.is_none_or(|row| row.revision() != own),
            _ => false,
        };
        self.coordination.on(answer)?;
        self.is_report_due = is_report_due;
        Ok(())
    }

    /// See [`Coordination::tag`].
    pub fn tag(&self) -> Option<Tag> {
        self.coordination.tag()
    }

    /// See [`Coordination::message`].
    pub fn message(&self) -> Message {
        self.coordination.message()
    }

    /// See [`Coordination::is_in_doubt`].
    pub fn is_in_doubt(&self) -> bool {
        self.coordination.is_in_doubt()
    }

    /// See [`Coordination::start_over`].
    pub fn start_over(&mut self) {
        self.coordination.start_over();
    }
}
