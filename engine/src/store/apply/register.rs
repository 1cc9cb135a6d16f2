//! Applies `Admit`, `Report` and `Settle`, which update a listing's register, held body and time
//! index entry.

use platbook_protocol::backup::SavedRegister;
use platbook_protocol::command::{Outcome, Submission};
use platbook_protocol::late::trail::{Finding, Losers, Trail};
use platbook_protocol::late::{Dating, Purpose, Received, Rule};
use platbook_protocol::op::{Body, Stamp};
use platbook_protocol::planted::OrderingBug;
use platbook_protocol::register::{
    Admitted, Context, Decision, Label, Message, Register, Settled, SuspectReason,
};
use platbook_protocol::vetting::{Vetted, vet};
use platbook_protocol::{Revision, Seq, TimeMs};

use super::future::Screened;
use super::{ApplyBatch, Scope};
use crate::error::StoreError;
use crate::store::key::Key;
use crate::store::ordering_cache::Cause;
use crate::store::value::effects::Effect;
use crate::store::value::list::{DUE, SuspectRecord};
use crate::store::value::register::{RegisterRecord, encode_held};
use crate::store::value::unconfirmed::Unconfirmed;

/// The result of merging a message into a register, before it is stored.
pub(super) struct Decided {
    before: RegisterRecord,
    pub(super) admitted: Admitted,
    pub(super) register: Register,
    message: Message,
    trail: Trail,
    finding: Option<Finding>,
    vetted: Vetted,
}

/// Returns whether a report needs a body that the operation does not have.
fn lacks_body(finding: Option<&Finding>, body: Option<Body<'_>>) -> bool {
    body.is_none() && finding.is_some_and(|finding| finding.needs_body)
}

impl Scope {
    fn losers(&self) -> Losers {
        if self.rules.reports_losers { Losers::Reported } else { Losers::Dropped }
    }
}

impl<'a> ApplyBatch<'a> {
    pub(super) fn admit(
        &mut self,
        scope: &mut Scope,
        mut submission: Submission<'a>,
    ) -> Result<Outcome, StoreError> {
        let Submission { id, body, .. } = submission;
        submission.keep_body &= body.is_some();
        let Screened { record: before, is_refused } = self.screen(scope, &submission)?;
        let revision = before.register.revision;
        if is_refused {
            return Ok(Outcome::LostToFuture { revision });
        }
        let Some(decided) = self.decide(scope, before, &submission) else {
            return Ok(Outcome::Protected { revision, is_delivery: false });
        };
        if lacks_body(decided.finding.as_ref(), body) {
            return Ok(Outcome::BodyNeeded);
        }
        Ok(Outcome::Admitted(self.take(scope, id, decided, body)?))
    }

    /// Reports a message that was admitted earlier, without a new decision.
    pub(super) fn report(
        &mut self,
        scope: &mut Scope,
        id: &str,
        received: Received,
        body: Option<Body<'a>>,
    ) -> Result<Outcome, StoreError> {
        let before = self.register(id)?.unwrap_or_default();
        let mut after = before.clone();
        let register = &before.register;
        let rule = Rule::of(&scope.stamp);
        let dating = Dating { received, purpose: Purpose::Report };
        let finding = after.trail.observe(dating, register, register, rule, scope.losers());
        if lacks_body(finding.as_ref(), body) {
            return Ok(Outcome::BodyNeeded);
        }
        self.publish(scope, finding);
        self.put_record(id, &before, after, scope.stamp.clock);
        Ok(Outcome::Reported)
    }

    /// Adds a report to the change stream.
    fn publish(&mut self, scope: &mut Scope, finding: Option<Finding>) {
        let Some(finding) = finding else { return };
        self.state.seq = Seq(self.state.seq.0 + 1);
        scope.effects.push(Effect::Late { ordinal: scope.ordinal, seq: self.state.seq, finding });
    }

    /// Evaluates a message against the register without storing anything. Returns `None` if the
    /// register is [protected](Outcome::Protected) from it.
    pub(super) fn decide(
        &self,
        scope: &Scope,
        before: RegisterRecord,
        submission: &Submission<'_>,
    ) -> Option<Decided> {
        let stamp = &scope.stamp;
        let mut register = before.register.clone();
        let context = self.context(stamp);
        let admitted = register.admit(submission.admission(), submission.tag, &context);
        let Submission { message, vetting, .. } = *submission;
        let vetted = vet(&message, vetting, before.sketch, (&before.register, &register))?;
        let is_refused =
            matches!(admitted.decision, Decision::TooOld | Decision::PreconditionFailed { .. });
        let mut trail = before.trail.clone();
        let (rule, losers) = (Rule::of(stamp), scope.losers());
        let observe = |dating| trail.observe(dating, &before.register, &register, rule, losers);
        let finding = submission.dating.filter(|_| !is_refused).and_then(observe);
        Some(Decided { before, register, admitted, message, trail, finding, vetted })
    }

    pub(super) fn context(&self, stamp: &Stamp) -> Context {
        Context {
            clock: stamp.clock,
            skew_ms: stamp.skew_ms,
            recreate: stamp.recreate,
            shard_floor: self.state.floor,
            register_horizon: self.state.register_horizon,
        }
    }

    /// Stores a decision.
    pub(super) fn take(
        &mut self,
        scope: &mut Scope,
        id: &str,
        decided: Decided,
        body: Option<Body<'a>>,
    ) -> Result<Admitted, StoreError> {
        let Decided { before, register, admitted, message, trail, finding, vetted } = decided;
        self.admissions += 1;
        self.publish(scope, finding);
        self.hold(id, &before.register, &register, &message, body);
        let is_new = register.revision != before.register.revision;
        // The first message for an ID also sets the revision, without deciding anything.
        self.decisions += u64::from(is_new && register.zip.is_some());
        // A superseded message also draws attention to the winner, which may predate level 5.
        let is_awaited = matches!(admitted.decision, Decision::CheckRow { .. });
        if is_new || (is_awaited && !before.is_half_written) {
            self.note_unconfirmed(id, &register);
        }
        if is_new && before.is_half_written {
            self.clear_half_written(id)?;
        }
        let is_half_written = before.is_half_written && !is_new;
        let (touched, sketch, misdated) = (before.touched, vetted.sketch, before.misdated);
        let after = RegisterRecord { register, touched, is_half_written, trail, sketch, misdated };
        self.put_record(id, &before, after, scope.stamp.clock);
        self.note_suspect(id, &admitted, scope.stamp.clock)?;
        if let Some(reason) = vetted.suspect {
            self.put_suspect(id, reason, scope.stamp.clock)?;
        }
        Ok(admitted)
    }

    /// Has the leader check the row of a decision that only its sender can complete.
    fn note_unconfirmed(&mut self, id: &str, register: &Register) {
        if let Some(zip) = register.zip.filter(|_| register.alive && !register.held)
            && self.state.is_level_5()
            && !OrderingBug::NeverConfirmed.is_planted_for_test()
        {
            let revision = register.revision;
            self.unconfirmed.push(Unconfirmed { id: id.to_string(), zip, revision });
        }
    }

    /// Lists a listing as a suspect, and keeps it among the unsettled ones until its row appears
    /// or a newer decision is taken.
    pub(super) fn mark_half_written(
        &mut self,
        id: &str,
        revision: Revision,
        clock: TimeMs,
    ) -> Result<(), StoreError> {
        let is_current = |known: &RegisterRecord| known.register.revision == revision;
        let Some(before) = self.register(id)?.filter(is_current) else { return Ok(()) };
        if before.register.alive && !before.is_half_written {
            // The register keeps its age, or it would leave the backlog until it is due again.
            self.put_register(id, &before, (before.register.clone(), true), before.touched);
            self.put_suspect(id, SuspectReason::HalfWritten, clock)?;
        }
        Ok(())
    }

    pub(super) fn settle(
        &mut self,
        stamp: &Stamp,
        id: &str,
        revision: Revision,
    ) -> Result<Outcome, StoreError> {
        let before = self.register(id)?.unwrap_or_default();
        let mut register = before.register.clone();
        let settled = register.settle(revision);
        if settled == Settled::Done {
            if before.register.held {
                self.overlay.delete(&Key::Held(id));
            }
            self.clear_half_written(id)?;
            self.put_register(id, &before, (register, false), stamp.clock);
        }
        Ok(Outcome::Settled(settled))
    }

    pub(super) fn register(&self, id: &str) -> Result<Option<RegisterRecord>, StoreError> {
        self.overlay.get(&Key::Register(id), RegisterRecord::decode)
    }

    /// Stores the body of a new decision, or deletes the body of a superseded one.
    fn hold(
        &mut self,
        id: &str,
        before: &Register,
        after: &Register,
        message: &Message,
        body: Option<Body<'a>>,
    ) {
        let mine = match (message, &after.upsert) {
            (Message::Upsert(m), Some(u)) => m.version.digest == u.version.digest,
            (Message::Upsert(_) | Message::Delete { .. }, _) => false,
        };
        let decided = !before.held || before.revision != after.revision;
        match (before.held, after.held, body) {
            (_, true, Some(body)) if mine && decided => {
                self.overlay.put(&Key::Held(id), encode_held(&body));
            }
            (true, false, _) => self.overlay.delete(&Key::Held(id)),
            (true | false, true, _) | (false, false, _) => {}
        }
    }

    fn put_register(
        &mut self,
        id: &str,
        before: &RegisterRecord,
        (register, is_half_written): (Register, bool),
        clock: TimeMs,
    ) {
        let after = RegisterRecord { register, is_half_written, ..before.clone() };
        self.put_record(id, before, after, clock);
    }

    pub(super) fn put_record(
        &mut self,
        id: &str,
        before: &RegisterRecord,
        mut after: RegisterRecord,
        clock: TimeMs,
    ) {
        // A rejected message must not create a register.
        if after == *before || after.register.is_unknown() {
            return;
        }
        // The trail alone postpones neither the sweeper nor the expiry of a tombstone.
        if after.register != before.register || after.is_half_written != before.is_half_written {
            after.touched = before.touched.max(clock);
        }
        let (old_due, new_due) = (before.due(id), after.due(id));
        if old_due != new_due {
            if let Some(due) = old_due {
                self.overlay.delete(&Key::Due(self.shard, due));
            }
            if let Some(due) = new_due {
                self.overlay.put(&Key::Due(self.shard, due), DUE.to_vec());
            }
        }
        let value = after.encode();
        let is_update =
            !before.register.is_unknown() && after.register.revision != before.register.revision;
        if SavedRegister::of(&after.register) != SavedRegister::of(&before.register) {
            // Backups include only the register itself.
            let saved =
                RegisterRecord { trail: Trail::default(), sketch: None, misdated: None, ..after };
            self.journal(&Key::Register(id), &saved.encode());
        }
        let cause = if is_update { Cause::Update } else { Cause::Other };
        self.overlay.put_for(cause, &Key::Register(id), &value);
    }

    /// Records a suspect. Duplicates are skipped, because the original was recorded and may have
    /// been cleared since.
    fn note_suspect(
        &mut self,
        id: &str,
        admitted: &Admitted,
        noticed: TimeMs,
    ) -> Result<(), StoreError> {
        match (admitted.suspect, admitted.label) {
            (None, _) | (Some(_), Label::Duplicate) => Ok(()),
            (
                Some(suspicion),
                Label::Applied | Label::Unchanged | Label::Stale | Label::Suspect,
            ) => self.put_suspect(id, suspicion, noticed),
        }
    }

    pub(super) fn put_suspect(
        &mut self,
        id: &str,
        suspicion: SuspectReason,
        noticed: TimeMs,
    ) -> Result<(), StoreError> {
        self.suspicions += 1;
        let known = self.overlay.get(&Key::Suspect(id), SuspectRecord::decode)?;
        let replaces = match known {
            None => true,
            // This reason is cleared when the listing settles, so it must not replace a lasting
            // one.
            Some(_) if suspicion == SuspectReason::HalfWritten => false,
            Some(known) => known.suspicion != suspicion,
        };
        if replaces {
            let record = SuspectRecord { suspicion, noticed };
            self.overlay.put(&Key::Suspect(id), record.encode());
        }
        Ok(())
    }

    pub(super) fn clear_half_written(&mut self, id: &str) -> Result<(), StoreError> {
        let known = self.overlay.get(&Key::Suspect(id), SuspectRecord::decode)?;
        if known.is_some_and(|known| known.suspicion == SuspectReason::HalfWritten) {
            self.overlay.delete(&Key::Suspect(id));
        }
        Ok(())
    }
}
