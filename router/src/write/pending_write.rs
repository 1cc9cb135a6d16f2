//! The state machine for one message. It chooses the next operation and interprets responses and
//! failures, but performs no I/O.
//!
//! Once a step may have taken effect, the message ends with a verdict or an unknown outcome, never
//! with a rejection. This includes busy messages, which have been recorded and whose rows readers
//! may have seen.

mod reordering;

use bytes::Bytes;
use platbook_parser::{Prepared, PreparedBody};
use platbook_protocol::agreement::calls::Doubted;
use platbook_protocol::command::{Operation, Outcome, Tag};
use platbook_protocol::coordination::{Coordination, Step, UnexpectedAnswer, Verdict};
use platbook_protocol::late::write::DatedWrite;
use platbook_protocol::late::{Dating, Purpose, Received};
use platbook_protocol::planted::OrderingBug;
use platbook_protocol::register::{Admission, Decision, Label, Message};
use platbook_protocol::rpc::RowView;
use platbook_protocol::vetting::Vetting;
use platbook_protocol::{ListingId, Revision, ShardId, Slot, Zip};

use super::{Delivery, Mode};
use crate::batch::{LOST, ProposalOutcome};
use crate::error::Failure;

/// Maximum number of retries behind a newer, unfinished write if the caller will resend anyway.
const BUSY_TRIES_MAX: u8 = 8;
/// A decision that precedes a message's send time by this much is not the message's own.
const EARLIER_MS: u64 = 500;

/// The result of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WriteResult {
    /// The write protocol reached a verdict.
    Verdict(Verdict),
    /// The write did not complete. The failure applies to the message as a whole.
    Failed(Failure),
    /// The message had no effect, because it would lift an opt-out that it does not mention, or
    /// because the register at this revision has no sketch by which to rule that out.
    LiftsOptOut { revision: Revision },
    /// The message had no effect, because it would lose to a send time in the future.
    LostToFuture,
}

/// The next call of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextCall {
    /// An operation, see [`PendingWrite::op`], in the shard of this slot.
    Op(Slot),
    /// A linearizable read of the row.
    Row(Zip),
    /// The listing must be compressed first; see [`PendingWrite::on_compressed`].
    Compress,
    /// No further call is needed.
    Nothing,
}

/// How a message proceeds after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// Make the next call.
    Continue,
    /// Retry after a backoff.
    Pause,
    /// The message has a result.
    Done,
}

/// A message in progress.
pub(crate) struct PendingWrite {
    id: ListingId,
    body: Option<PreparedBody>,
    uncompressed: Option<Bytes>,
    coordination: DatedWrite,
    /// The first admission and its dating, unless the message is conditional or a repair.
    first: Option<(Admission, Option<Dating>)>,
    /// The highest revision of a row that was read.
    seen: Revision,
    vetting: Option<Vetting>,
    leeway_ms: Option<u64>,
    /// The admission of a [`Mode::Immediate`] message that has not been reordered yet.
    reorderable: Option<Admission>,
    /// The verdict from before a reordering, which stands unless the reordering has an effect.
    first_verdict: Option<Verdict>,
    /// Whether an admission has found the listing deleted.
    was_deleted: bool,
    /// Whether the register's decision is needed, which [`Operation::Deliver`] does not return.
    needs_decision: bool,
    /// Whether a step may have had an effect.
    maybe_applied: bool,
    /// Whether an operation may have been applied although its response was lost.
    is_lost: bool,
    /// Whether the caller will resend the message, so that the router need not wait for other
    /// messages.
    is_resent: bool,
    is_digest: bool,
    /// Whether the register has answered with [`Outcome::Protected`].
    is_protected: bool,
    /// The register's revision, if it has answered with [`Outcome::LostToFuture`].
    lost_to_future: Option<Revision>,
    busy_tries: u8,
    /// Whether the last verdict was "busy".
    is_busy: bool,
    /// The failure that caused the current backoff.
    last_failure: Option<Failure>,
    result: Option<WriteResult>,
    /// The revision whose body the register can release, now that the message has its result.
    release: Option<Revision>,
}

impl PendingWrite {
    /// A message before its first call.
    pub(crate) fn new(delivery: Delivery) -> PendingWrite {
        let Delivery { prepared, uncompressed, if_match, keep_body, mode, is_dated, .. } = delivery;
        let Prepared { id, message, queued_at, body } = prepared;
        let admission = Admission { message, queued_at, floor: Revision(0), if_match, keep_body };
        let has_own_time =
            matches!(message, Message::Upsert(one) if one.version.modified != one.version.sent);
        let purpose = match (mode, if_match) {
            (Mode::Plain, None) | (Mode::Digest, _) => Some(Purpose::Ordinary),
            // A later send time does not help a version that loses by its modification time.
            (Mode::Immediate, None) if has_own_time => Some(Purpose::Ordinary),
            // If it loses, it is reordered rather than late.
            (Mode::Immediate, None) => Some(Purpose::Unreported),
            // The send times of conditional writes and republished listings do not order them.
            _ => None,
        };
        let received = Received::of(&admission);
        let dating = purpose.filter(|_| is_dated).map(|purpose| Dating { received, purpose });
        let (admission, tag) = match mode {
            Mode::Plain | Mode::Immediate | Mode::Digest => (admission, None),
            Mode::Keyed(key) => (admission, Some(Tag::Key(key))),
            Mode::Republish(floor) => (Admission { floor, ..admission }, None),
        };
        let is_reorderable =
            mode == Mode::Immediate && !OrderingBug::NeverReordered.is_planted_for_test();
        PendingWrite {
            id,
            body,
            uncompressed,
            coordination: DatedWrite::new(Coordination::tagged(admission, tag), dating),
            first: purpose.map(|_| (admission, dating)),
            seen: Revision(0),
            vetting: delivery.vetting,
            leeway_ms: delivery.leeway_ms,
            reorderable: is_reorderable.then_some(admission),
            first_verdict: None,
            was_deleted: false,
            needs_decision: false,
            maybe_applied: false,
            is_lost: false,
            is_resent: !keep_body || matches!(mode, Mode::Republish(_)),
            is_digest: mode == Mode::Digest,
            is_protected: false,
            lost_to_future: None,
            busy_tries: 0,
            is_busy: false,
            last_failure: None,
            result: None,
            release: None,
        }
    }

    /// Returns the listing ID.
    pub(crate) fn id(&self) -> &ListingId {
        &self.id
    }

    /// The next call.
    pub(crate) fn next_call(&self) -> NextCall {
        if self.result.is_some() {
            return NextCall::Nothing;
        }
        match self.coordination.next() {
            _ if self.needs_body() && self.uncompressed.is_some() => NextCall::Compress,
            Step::Admit(_) | Step::Settle { .. } => NextCall::Op(Slot::of_id(self.id.as_str())),
            Step::Write { zip, .. } | Step::Erase { zip, .. } => NextCall::Op(Slot::of_zip(&zip)),
            Step::CheckRow { zip } => NextCall::Row(zip),
            Step::Release { .. } | Step::Finished(_) => NextCall::Nothing,
        }
    }

    /// Returns whether the next step writes the row or reports a late version.
    fn needs_body(&self) -> bool {
        self.coordination.needs_body() || matches!(self.coordination.next(), Step::Write { .. })
    }

    /// The ZIP of the listing, if this message has written it.
    pub(crate) fn new_zip(&self) -> Option<Zip> {
        match (&self.result, self.coordination.message()) {
            (
                Some(WriteResult::Verdict(Verdict::Acknowledge { label: Label::Applied, .. })),
                Message::Upsert(upsert),
            ) => Some(upsert.zip),
            _ => None,
        }
    }

    /// Returns the listing if a row that its register does not know may have defeated this message.
    /// `is_alone` says that the request has no other message.
    pub(crate) fn doubt(&self, is_alone: bool) -> Option<Doubted> {
        let Some(WriteResult::Verdict(Verdict::Acknowledge { label, revision, .. })) = self.result
        else {
            return None;
        };
        let (Admission { message, queued_at, keep_body, .. }, _) = self.first?;
        let is_delete = matches!(message, Message::Delete { .. });
        let has_erased = revision.time().0 + EARLIER_MS >= queued_at.0;
        let is_doubtful = match label {
            _ if !is_delete => self.seen > revision,
            // Those who promise to resend are feeds, whose usual messages must cost no more.
            Label::Applied => !has_erased || (is_alone && keep_body),
            Label::Duplicate => keep_body,
            Label::Unchanged | Label::Stale | Label::Suspect => false,
        };
        let deleted_at = is_delete.then_some(queued_at);
        is_doubtful.then(|| Doubted { id: self.id.to_string(), zip: None, deleted_at })
    }

    /// Discards the result, so that the message is admitted again. Returns whether it can be.
    pub(crate) fn start_again(&mut self) -> bool {
        let Some((admission, dating)) = self.first.take() else { return false };
        self.coordination = DatedWrite::new(Coordination::tagged(admission, None), dating);
        (self.result, self.first_verdict, self.maybe_applied) = (None, None, true);
        true
    }

    /// Takes the operation that releases the body, once, with its slot.
    pub(crate) fn take_release(&mut self) -> Option<(Slot, Operation<'_>)> {
        let revision = self.release.take()?;
        let id = self.id.as_str();
        Some((Slot::of_id(id), Operation::Settle { id, revision }))
    }

    /// Returns the next operation, or `None` if the next call is not an operation. `may_deliver`
    /// reports whether the target shard supports [`Operation::Deliver`] and also owns the slot.
    pub(crate) fn op(&self, may_deliver: impl Fn(Slot) -> bool) -> Option<Operation<'_>> {
        let id = self.id.as_str();
        let body = self.body.as_ref().filter(|_| self.uncompressed.is_none());
        let body = body.map(PreparedBody::as_body);
        let mut op =
            self.coordination.operation(id, body, self.vetting, |message| match message {
                Message::Upsert(upsert) => may_deliver(Slot::of_zip(&upsert.zip)),
                // Only the register records which ZIPs hold the rows.
                Message::Delete { .. } => !self.needs_decision && may_deliver(Slot::of_id(id)),
            })?;
        // A shard recognises any other sequence number by itself, which saves the feed its bytes.
        if let Operation::Admit(one) | Operation::Deliver(one) = &mut op
            && one.queued_at == one.message.sent()
        {
            one.leeway_ms = self.leeway_ms;
        }
        Some(op)
    }

    /// Returns the JSON that [`NextCall::Compress`] refers to.
    pub(crate) fn uncompressed(&self) -> Bytes {
        self.uncompressed.clone().unwrap_or_default()
    }

    /// Completes the body with its frame, or fails the message if compression failed.
    pub(crate) fn on_compressed(&mut self, frame: Option<Vec<u8>>) {
        self.uncompressed = None;
        match (&mut self.body, frame) {
            (Some(body), Some(frame)) => body.frame = frame,
            _ => {
                let reason = "the listing could not be compressed".into();
                self.fail(Failure::Unknown { shard: ShardId::SYSTEM, reason });
            }
        }
    }

    /// Handles the result of an operation on `shard`.
    pub(crate) fn on_proposed(
        &mut self,
        shard: ShardId,
        result: Result<ProposalOutcome, Failure>,
    ) -> Progress {
        self.is_lost |= result.as_ref().is_ok_and(|proposed| proposed.is_lost);
        self.on_op(shard, result.map(|proposed| proposed.outcome))
    }

    fn on_op(&mut self, shard: ShardId, result: Result<Outcome, Failure>) -> Progress {
        match result {
            Ok(outcome) => {
                self.is_protected = matches!(outcome, Outcome::Protected { .. });
                if let Outcome::Admitted(admitted) = &outcome {
                    self.was_deleted |= matches!(
                        admitted.decision,
                        Decision::Settled { .. } | Decision::Do { target: None, .. }
                    );
                }
                if let Outcome::LostToFuture { revision } = outcome {
                    // An earlier attempt may have taken effect. A reordering follows a first
                    // verdict, which had none.
                    if self.is_lost || (self.maybe_applied && self.first_verdict.is_none()) {
                        let reason = "a write with a future send time overtook this one".into();
                        return self.fail(Failure::Unknown { shard, reason });
                    }
                    self.lost_to_future = Some(revision);
                }
                let advanced = self.coordination.on_outcome(outcome);
                self.on_response(shard, advanced)
            }
            Err(failure) => self.on_failure(failure),
        }
    }

    /// Handles the result of a row read from `shard`.
    pub(crate) fn on_row(
        &mut self,
        shard: ShardId,
        result: Result<Option<RowView>, Failure>,
    ) -> Progress {
        match result {
            Ok(view) => {
                let found = view.as_ref().map(|view| view.row.revision());
                self.seen = self.seen.max(found.unwrap_or_default());
                let advanced = self.coordination.on_row(view.map(|view| view.row));
                self.on_response(shard, advanced)
            }
            Err(failure) => self.on_failure(failure),
        }
    }

    /// Backs off because the shard for the next step is not known yet.
    pub(crate) fn on_no_shard(&mut self) -> Progress {
        let reason = "no shard owns the slot".into();
        self.pause(Failure::Unavailable { shard: ShardId::SYSTEM, reason })
    }

    /// Fails the message because it must write a row but has no body.
    pub(crate) fn on_no_body(&mut self) -> Progress {
        self.fail(unexpected(ShardId::SYSTEM))
    }

    /// Ends the message at the deadline.
    pub(crate) fn give_up(&mut self) {
        if self.is_busy && self.is_resent {
            // The message is recorded, and the request with the newer message will complete the
            // write.
            self.result = Some(WriteResult::Verdict(Verdict::Busy));
            return;
        }
        let late = || Failure::Unavailable {
            shard: ShardId::SYSTEM,
            reason: "the deadline passed".into(),
        };
        let failure = self.last_failure.take().unwrap_or_else(late);
        self.fail(failure);
    }

    /// The result.
    pub(crate) fn into_result(mut self) -> WriteResult {
        if self.result.is_none() {
            self.give_up();
        }
        self.result.expect("giving up sets a result")
    }

    fn on_response(&mut self, shard: ShardId, advanced: Result<(), UnexpectedAnswer>) -> Progress {
        if advanced.is_err() {
            return self.fail(unexpected(shard));
        }
        self.last_failure = None;
        self.is_busy = false;
        let verdict = match self.coordination.next() {
            Step::Finished(verdict) => verdict,
            Step::Release { verdict, revision } => {
                self.release = Some(revision);
                verdict
            }
            // The register has the listing, but its row is missing.
            Step::Write { revision, .. } if self.is_digest => {
                Verdict::PreconditionFailed { revision }
            }
            // The digest has been overtaken, and history needs its listing. The shard does not say
            // at which revision.
            Step::Admit(_) if self.is_digest && self.needs_body() => {
                Verdict::PreconditionFailed { revision: Revision(0) }
            }
            Step::Admit(_)
            | Step::CheckRow { .. }
            | Step::Write { .. }
            | Step::Erase { .. }
            | Step::Settle { .. } => {
                self.maybe_applied = true;
                return Progress::Continue;
            }
        };
        self.on_verdict(shard, verdict)
    }

    fn on_verdict(&mut self, shard: ShardId, verdict: Verdict) -> Progress {
        if let Some(progress) = self.reorder(shard, verdict) {
            return progress;
        }
        match verdict {
            Verdict::Busy if !self.is_resent || self.busy_tries < BUSY_TRIES_MAX => {
                // Another message, usually of the same request, is being written.
                self.maybe_applied = true;
                self.busy_tries = self.busy_tries.saturating_add(1);
                self.is_busy = true;
                self.coordination.start_over();
                let reason = "a newer write to the listing is incomplete".into();
                self.pause(Failure::Unknown { shard, reason })
            }
            // A conditional admission reports every repetition as a duplicate.
            Verdict::Acknowledge { label: Label::Duplicate, revision, is_own }
                if self.is_digest =>
            {
                let verdict = Verdict::Acknowledge { label: Label::Unchanged, revision, is_own };
                self.result = Some(WriteResult::Verdict(verdict));
                Progress::Done
            }
            // The first attempt may have succeeded, and another write followed it.
            Verdict::PreconditionFailed { .. } if self.is_lost => {
                self.fail(Failure::Unknown { shard, reason: LOST.into() })
            }
            _ if self.coordination.is_in_doubt() => {
                let reason = "another write to the listing overtook this one".into();
                self.fail(Failure::Unknown { shard, reason })
            }
            Verdict::Busy
            | Verdict::Acknowledge { .. }
            | Verdict::TooOld
            | Verdict::PreconditionFailed { .. } => {
                let is_refused = matches!(verdict, Verdict::PreconditionFailed { .. });
                let is_futile = is_refused || self.outranked_at(verdict).is_some();
                let verdict = self.first_verdict.filter(|_| is_futile).unwrap_or(verdict);
                self.result = Some(match verdict {
                    Verdict::PreconditionFailed { revision } if self.is_protected => {
                        WriteResult::LiftsOptOut { revision }
                    }
                    Verdict::TooOld if self.lost_to_future.is_some() => WriteResult::LostToFuture,
                    verdict => WriteResult::Verdict(verdict),
                });
                Progress::Done
            }
        }
    }

    fn on_failure(&mut self, failure: Failure) -> Progress {
        match failure {
            // Wait if the write has begun; otherwise the client sends it again.
            Failure::Overloaded { .. } if self.maybe_applied => self.pause(failure),
            Failure::Split { is_lost, .. } => {
                self.is_lost |= is_lost;
                self.maybe_applied |= is_lost;
                self.pause(failure)
            }
            Failure::Overloaded { .. }
            | Failure::DiskFull { .. }
            | Failure::Unavailable { .. }
            | Failure::Unknown { .. }
            | Failure::Refused { .. } => self.fail(failure),
        }
    }

    fn pause(&mut self, last_failure: Failure) -> Progress {
        self.last_failure = Some(last_failure);
        Progress::Pause
    }

    fn fail(&mut self, failure: Failure) -> Progress {
        let failure = match failure {
            Failure::Overloaded { shard, .. }
            | Failure::DiskFull { shard }
            | Failure::Unavailable { shard, .. }
            | Failure::Split { shard, .. }
            | Failure::Refused { shard, .. }
                if self.maybe_applied =>
            {
                Failure::Unknown { shard, reason: failure.to_string().into() }
            }
            failure => failure,
        };
        self.result = Some(WriteResult::Failed(failure));
        Progress::Done
    }
}

fn unexpected(shard: ShardId) -> Failure {
    Failure::Refused { shard, reason: "unexpected response type for this write step".into() }
}

#[cfg(test)]
mod tests;
