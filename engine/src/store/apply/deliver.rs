//! Applies `Deliver`, which completes a write in one operation if the register and rows share a
//! shard.

use platbook_protocol::Slot;
use platbook_protocol::coordination::{Answer, Coordination, Step, Verdict, is_within_shard};
use platbook_protocol::internal::{DatedWrite, Purpose};
use platbook_protocol::op::{Body, OpOutcome};
use platbook_protocol::register::{Admission, Message};

use super::row::RowKey;
use super::{ApplyBatch, Scope};
use crate::error::StoreError;

impl<'a> ApplyBatch<'a> {
    /// Performs all steps of the write protocol. If a row is in another shard, performs only the
    /// admission and leaves the remaining steps to the router.
    pub(super) fn deliver(
        &mut self,
        scope: &mut Scope,
        id: &str,
        admission: Admission,
        body: Option<Body<'a>>,
    ) -> Result<OpOutcome, StoreError> {
        let has_body = body.is_some() || matches!(admission.message, Message::Delete { .. });
        if !has_body || scope.dating.is_some_and(|dating| dating.purpose == Purpose::Report) {
            return self.admit(scope, id, admission, body);
        }
        // The row is written in the same batch, so the register need not hold the body.
        let at_once = Admission { keep_body: false, ..admission };
        let before = self.register(id)?.unwrap_or_default();
        let decided = self.decide(scope, before, at_once);
        let owns = |zip: &_| self.owns(Slot::of_zip(zip));
        let horizon = self.horizon_for(id, decided.register.revision, scope.stamp.clock)?;
        if !is_within_shard(&decided.admitted.decision, owns, horizon) {
            return match admission.keep_body {
                true => self.admit(scope, id, admission, body),
                false => self.take(scope, id, decided, None).map(OpOutcome::Admitted),
            };
        }
        let unconfirmed = self.unconfirmed.len();
        let admitted = self.take(scope, id, decided, None)?;
        let label = admitted.label;
        let mut coordination =
            DatedWrite::new(Coordination::tagged(at_once, scope.tag), scope.dating);
        let mut response = Answer::Admitted(admitted);
        loop {
            coordination.on(response).expect("the result matches the current step");
            scope.dating = coordination.dating();
            scope.tag = coordination.tag();
            let outcome = match coordination.next() {
                Step::Finished(verdict) => {
                    // Any other verdict has seen the winner's row.
                    if verdict != Verdict::Busy {
                        self.unconfirmed.truncate(unconfirmed);
                    }
                    return Ok(OpOutcome::Delivered { label, verdict });
                }
                Step::CheckRow { zip } => {
                    response = Answer::Row(self.overlay.row(zip, id)?.map(|known| known.row));
                    continue;
                }
                Step::Write { zip, revision, digest } => {
                    let body = body.expect("an upsert is only executed with its body");
                    self.write(scope, RowKey { zip, id }, revision, digest, body)?
                }
                Step::Erase { zip, revision, moved_to } => {
                    self.erase(scope, RowKey { zip, id }, revision, moved_to)?
                }
                Step::Settle { revision } | Step::Release { revision, .. } => {
                    self.settle(&scope.stamp, id, revision)?
                }
                Step::Admit(admission) => {
                    self.admit(scope, id, admission, body.filter(|_| coordination.needs_body()))?
                }
            };
            response = Answer::from_outcome(outcome).expect("the outcome matches the current step");
        }
    }
}
