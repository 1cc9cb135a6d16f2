//! Extends the write protocol so that no message is acknowledged before history can learn of it.
//!
//! A message that arrives in order takes no further step. There are two additions:
//!
//! - An admission normally omits the body. If the message is late, the shard refuses it with
//!   [`Outcome::BodyNeeded`], and it is admitted again with the body.
//! - A message can be overtaken between its admission and its write, or can find that it must
//!   write the row for another copy. It then asks the register's shard for a report.

use super::{Dating, Purpose, Received};
use crate::Revision;
use crate::command::{Carrier, Operation, Outcome, Submission};
use crate::coordination::{Answer, Coordination, Step, UnexpectedAnswer, Verdict};
use crate::correction::without_times;
use crate::op::Body;
use crate::register::{Admission, Decision, Message};
use crate::row::{Row, WriteOutcome};
use crate::vetting::Vetting;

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
    omits_times: bool,
}

impl DatedWrite {
    /// Wraps a coordination that has not begun.
    pub fn new(coordination: Coordination, dating: Option<Dating>) -> DatedWrite {
        DatedWrite {
            coordination,
            dating,
            target: None,
            is_report_due: false,
            needs_body: false,
            omits_times: false,
        }
    }

    /// Makes every admission go [`without_times`].
    #[must_use]
    pub fn omitting_times(self) -> DatedWrite {
        DatedWrite { omits_times: true, ..self }
    }

    /// Returns the current step. A request for a report has the form of an admission.
    pub fn next(&self) -> Step {
        let step = match self.dating.filter(|_| self.is_report_due) {
            Some(Dating { received: Received { sent, message }, .. }) => Step::Admit(Admission {
                message,
                queued_at: sent,
                floor: Revision(0),
                if_match: None,
                keep_body: false,
            }),
            None => self.coordination.next(),
        };
        match step {
            Step::Admit(admission) if self.omits_times => Step::Admit(without_times(admission)),
            step => step,
        }
    }

    /// Returns the operation of the current step, or `None` if the step is a read, is the end, or
    /// lacks its body. `may_deliver` says whether an admission may also perform the later steps.
    pub fn operation<'a>(
        &self,
        id: &'a str,
        body: Option<Body<'a>>,
        vetting: Option<Vetting>,
        may_deliver: impl FnOnce(&Message) -> bool,
    ) -> Option<Operation<'a>> {
        let cause = self.dating.map(|dating| dating.received);
        Some(match self.next() {
            Step::Admit(admission) => {
                let is_delivery = may_deliver(&admission.message);
                let body = body.filter(|_| is_delivery || admission.keep_body || self.needs_body);
                if let Some(received) = cause.filter(|_| self.is_report_due) {
                    let carrier = Carrier { admission, vetting, is_delivery };
                    return Some(Operation::Report { id, received, body, carrier });
                }
                let (tag, dating) = (self.coordination.tag(), self.dating);
                let one =
                    Submission { tag, dating, vetting, ..Submission::new(id, admission, body) };
                if is_delivery { Operation::Deliver(one) } else { Operation::Admit(one) }
            }
            Step::Write { zip, revision, digest } => {
                Operation::Write { id, zip, revision, digest, body: body?, cause }
            }
            Step::Erase { zip, revision, moved_to } => {
                Operation::Erase { id, zip, revision, moved_to, cause }
            }
            Step::Settle { revision } | Step::Release { revision, .. } => {
                Operation::Settle { id, revision }
            }
            Step::CheckRow { .. } | Step::Finished(_) => return None,
        })
    }

    /// Returns whether the current step is an admission that must include the body.
    pub fn needs_body(&self) -> bool {
        self.needs_body
    }

    /// Advances with the outcome of the current step's operation.
    pub fn on_outcome(&mut self, outcome: Outcome) -> Result<(), UnexpectedAnswer> {
        let had_body = std::mem::take(&mut self.needs_body);
        let answer = match outcome {
            Outcome::BodyNeeded => {
                let is_dated_admission =
                    self.dating.is_some() && matches!(self.next(), Step::Admit(_));
                self.needs_body = is_dated_admission;
                return if is_dated_admission && !had_body {
                    Ok(())
                } else {
                    Err(UnexpectedAnswer)
                };
            }
            Outcome::Reported if self.is_report_due => {
                self.is_report_due = false;
                return Ok(());
            }
            outcome => Answer::from_outcome(outcome).ok_or(UnexpectedAnswer)?,
        };
        self.on(answer)
    }

    /// Advances with the row that [`Step::CheckRow`] has found.
    pub fn on_row(&mut self, row: Option<Row>) -> Result<(), UnexpectedAnswer> {
        self.on(Answer::Row(row))
    }

    fn on(&mut self, answer: Answer) -> Result<(), UnexpectedAnswer> {
        let Some(dating) = &mut self.dating else { return self.coordination.on(answer) };
        if self.is_report_due {
            return Err(UnexpectedAnswer);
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
