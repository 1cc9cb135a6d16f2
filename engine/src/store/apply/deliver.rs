//! Applies `Deliver`, which completes a write in one operation if the register and rows share a
//! shard.

use platbook_protocol::Slot;
use platbook_protocol::command::{Outcome, Submission};
use platbook_protocol::coordination::{Coordination, Step, Verdict, is_within_shard};
use platbook_protocol::late::write::DatedWrite;
use platbook_protocol::register::Message;

use super::future::Screened;
use super::{ApplyBatch, Scope};
use crate::error::StoreError;

impl<'a> ApplyBatch<'a> {
    /// Performs all steps of the write protocol. If a row is in another shard, performs only the
    /// admission and leaves the remaining steps to the router.
    pub(super) fn deliver(
        &mut self,
        scope: &mut Scope,
        submission: Submission<'a>,
    ) -> Result<Outcome, StoreError> {
        let Submission { id, body, tag, dating, vetting, .. } = submission;
        if body.is_none() && matches!(submission.message, Message::Upsert(_)) {
            return self.admit(scope, submission);
        }
        // The row is written in the same batch, so the register need not hold the body.
        let at_once = Submission { keep_body: false, ..submission };
        let Screened { record: before, is_refused } = self.screen(scope, &at_once)?;
        let revision = before.register.revision;
        if is_refused {
            return Ok(Outcome::LostToFuture { revision });
        }
        let Some(decided) = self.decide(scope, before, &at_once) else {
            return Ok(Outcome::Protected { revision, is_delivery: true });
        };
        let owns = |zip: &_| self.owns(Slot::of_zip(zip));
        let horizon = self.horizon_for(id, decided.register.revision, scope.stamp.clock)?;
        if !is_within_shard(&decided.admitted.decision, owns, horizon) {
            return match submission.keep_body {
                true => self.admit(scope, submission),
                false => self.take(scope, id, decided, None).map(Outcome::Admitted),
            };
        }
        let unconfirmed = self.unconfirmed.len();
        let admitted = self.take(scope, id, decided, None)?;
        let label = admitted.label;
        let mut write = DatedWrite::new(Coordination::tagged(at_once.admission(), tag), dating);
        let mut advanced = write.on_outcome(Outcome::Admitted(admitted));
        loop {
            advanced.expect("the result matches the current step");
            advanced = match write.next() {
                Step::Finished(verdict) => {
                    // Any other verdict has seen the winner's row.
                    if verdict != Verdict::Busy {
                        self.unconfirmed.truncate(unconfirmed);
                    }
                    return Ok(Outcome::Delivered { label, verdict });
                }
                Step::CheckRow { zip } => {
                    write.on_row(self.overlay.row(zip, id)?.map(|known| known.row))
                }
                _ => {
                    let op = write.operation(id, body, vetting, |_| false);
                    let op = op.expect("an upsert is only executed with its body");
                    write.on_outcome(self.op(scope, op)?)
                }
            };
        }
    }
}
