//! Applies log entries by decoding them, evaluating the protocol rules and building one write
//! batch.
//!
//! Applying must be deterministic across replicas. It depends only on the entries, their stamps and
//! the stored state, and not on how entries are grouped into batches.

mod checkpoint;
mod consumer_group;
mod count;
mod deliver;
mod history;
mod journal;
mod list;
mod migrate;
mod overlay;
mod register;
mod repair;
mod row;
mod sweep;
mod system;
mod totals;

pub use list::{QUARANTINE_BYTES_MAX, QUARANTINE_COUNT_MAX};
use platbook_protocol::internal::{Annotations, Dating, Tag, Vetting, annotated_ops};
use platbook_protocol::op::{Op, OpIter, OpOutcome, Stamp};
use platbook_protocol::planted::Bug;
use platbook_protocol::time::credible_stamp;
use platbook_protocol::{ShardId, Slot, SlotRange};

use self::overlay::Overlay;
use self::totals::Totals;
use super::contents::ledger::Ledger;
use super::db::{Batch, Db, MayWait};
use super::headcount::Headcount;
use super::key::Key;
use super::value::effects::{Effect, EffectsRecord};
use super::value::row::TotalsByZip;
use super::value::state::{Membership, State};
use super::value::unconfirmed::Unconfirmed;
use super::working_set::WorkingSet;
use super::{Applied, Entry, EntryBody, Position};
use crate::command::{self, Command, CommandError};
use crate::error::StoreError;

/// Entries being applied; nothing is visible before the batch is written.
pub(super) struct ApplyBatch<'a> {
    shard: ShardId,
    slots: Option<SlotRange>,
    overlay: Overlay<'a>,
    totals: Totals<'a>,
    stored_ledger: &'a Ledger,
    ledger: Ledger,
    has_lost_zip: bool,
    journal: journal::Journal,
    /// The decisions of the current entry whose rows only their senders can write.
    unconfirmed: Vec<Unconfirmed>,
    before: State,
    state: State,
    membership: Option<Membership>,
    operations: u64,
    admissions: u64,
    suspicions: u64,
}

/// A write batch and the state that it produces.
pub(super) struct Outcome {
    pub(super) batch: Batch,
    pub(super) state: State,
    /// The membership, where one of the entries set it.
    pub(super) membership: Option<Membership>,
    pub(super) operations: u64,
    /// The messages that registers have decided on, and how many made their listing a suspect.
    pub(super) admissions: u64,
    pub(super) suspicions: u64,
    /// The changes in the numbers of listings and suspects.
    pub(super) headcounts: Vec<(Slot, Headcount)>,
    /// The ZIP totals that the batch changes.
    pub(super) totals: TotalsByZip,
    pub(super) ledger: Ledger,
    /// Whether the batch writes to a ZIP that has vanished.
    pub(super) has_lost_zip: bool,
}

/// The context for applying one entry's operations.
struct Scope {
    stamp: Stamp,
    marker_retention_ms: u64,
    is_level_4: bool,
    is_level_8: bool,
    ordinal: u32,
    /// The tag of the current operation or step.
    tag: Option<Tag>,
    /// The message that the current operation or step names.
    dating: Option<Dating>,
    /// What the current operation says about its listing.
    vetting: Option<Vetting>,
    effects: Vec<Effect>,
}

impl<'a> ApplyBatch<'a> {
    /// Starts a batch on top of `state`. `known` caches stored ZIP totals.
    pub(super) fn new(
        (shard, slots): (ShardId, Option<SlotRange>),
        db: &'a Db,
        state: State,
        (known, stored_ledger): (&'a TotalsByZip, &'a Ledger),
        may_wait: MayWait,
    ) -> ApplyBatch<'a> {
        ApplyBatch {
            shard,
            slots,
            overlay: Overlay::new(db, may_wait, stored_ledger.has_all_metadata()),
            totals: Totals::over(known),
            stored_ledger,
            ledger: stored_ledger.clone(),
            has_lost_zip: false,
            journal: journal::Journal::default(),
            unconfirmed: Vec::new(),
            before: state,
            state,
            membership: None,
            operations: 0,
            admissions: 0,
            suspicions: 0,
        }
    }

    /// Supplies values that were read under the same write lock.
    pub(super) fn use_prefetched(&mut self, values: WorkingSet<'a>) {
        self.overlay.set = values.into();
    }

    /// Applies the next entry.
    pub(super) fn entry(&mut self, entry: &'a Entry) -> Result<Applied, StoreError> {
        self.check_order(entry.position)?;
        let index = entry.position.index;
        let applied = match &entry.body {
            EntryBody::Blank => Applied::Blank,
            EntryBody::Membership(bytes) => {
                let position = Some(entry.position);
                self.membership = Some(Membership { position, bytes: bytes.clone() });
                Applied::Blank
            }
            EntryBody::Command(payload) if payload.starts_with(&command::GROUP_HEAD) => {
                Applied::System(Box::new(self.request_group(payload, index)?))
            }
            EntryBody::Command(payload) if payload.starts_with(&command::REWIND_HEAD) => {
                Applied::System(Box::new(self.rewind(payload, index)?))
            }
            EntryBody::Command(payload) if payload.starts_with(&command::CHECKPOINT_HEAD) => {
                Applied::System(Box::new(self.change_checkpoint(payload, index)?))
            }
            EntryBody::Command(payload) => {
                let (command, marker_retention_ms) = command::decode_with_retention(payload)
                    .map_err(|e| self.bad_entry(index, e))?;
                match command {
                    Command::Ops { stamp, ops } => {
                        let scope = self.scope(payload, stamp, marker_retention_ms);
                        Applied::Ops(self.ops(index, payload, scope, ops)?)
                    }
                    Command::System(command) => {
                        Applied::System(Box::new(self.system(command, index)?))
                    }
                    // The caller performs the split separately.
                    Command::Split(_) => Applied::Split(false),
                }
            }
        };
        if let Some(sum) = &mut self.state.command_sum {
            sum.add(entry);
        }
        self.state.position = Some(entry.position);
        Ok(applied)
    }

    /// Starts an entry with operations. The first one of format level 5 sets the retention clock.
    fn scope(&mut self, payload: &[u8], mut stamp: Stamp, marker_retention_ms: u64) -> Scope {
        if command::is_level_5(payload) {
            self.state.retention_clock.get_or_insert(stamp.clock);
        }
        // A repair needs the true time, because the retention clock may be what it corrects.
        if let Some(retention) = self.state.retention_clock
            && !command::is_repairs(payload)
        {
            stamp.clock = credible_stamp(stamp.clock, retention);
        }
        let is_level_4 = command::is_level_4(payload);
        Scope {
            stamp,
            marker_retention_ms,
            is_level_4,
            is_level_8: command::is_level_8(payload),
            ordinal: 0,
            tag: None,
            dating: None,
            vetting: None,
            effects: Vec::new(),
        }
    }

    /// Applies the operations or the repair commands of an entry.
    fn ops(
        &mut self,
        index: u64,
        payload: &[u8],
        mut scope: Scope,
        ops: OpIter<'a>,
    ) -> Result<Vec<OpOutcome>, StoreError> {
        if command::is_level_7(payload) {
            self.start_counting()?;
        }
        let mut outcomes = Vec::new();
        for op in annotated_ops(ops) {
            let ordinal = scope.ordinal;
            let (op, Annotations { tag, dating, vetting }) = op
                .map_err(|source| CommandError::Codec { ordinal, source })
                .and_then(|dated| command::check_op(ordinal, &dated.0).map(|()| dated))
                .map_err(|e| self.bad_entry(index, e))?;
            (scope.tag, scope.dating, scope.vetting) = (tag, dating, vetting);
            outcomes.push(self.op(&mut scope, op)?);
            scope.ordinal += 1;
        }
        for repair in command::decode_repairs(payload).map_err(|e| self.bad_entry(index, e))? {
            outcomes.push(self.repair(&scope.stamp, repair)?);
        }
        if let (Some(era), Some(first)) = (crate::history::era_of(payload), scope.effects.first()) {
            self.enter_era(era, first.seq())?;
        }
        let clock = scope.stamp.clock;
        self.record(index, scope);
        self.record_unconfirmed(index);
        self.write_journal(index, clock, command::is_level_3(payload))?;
        Ok(outcomes)
    }

    /// Ends the batch.
    pub(super) fn finish(mut self) -> Result<Outcome, StoreError> {
        let mut headcounts = self.listing_changes()?;
        headcounts.extend(self.overlay.suspect_changes()?);
        let totals = self.finish_totals();
        self.finish_ledger()?;
        let written =
            if Bug::AppliedApart.is_planted_for_test() { self.before } else { self.state };
        self.overlay.put(&Key::State(self.shard), written.encode());
        if let Some(membership) = &self.membership {
            self.overlay.put(&Key::Membership(self.shard), membership.encode());
        }
        Ok(Outcome {
            batch: self.overlay.into_batch(),
            state: self.state,
            membership: self.membership,
            operations: self.operations,
            admissions: self.admissions,
            suspicions: self.suspicions,
            headcounts,
            totals,
            ledger: self.ledger,
            has_lost_zip: self.has_lost_zip,
        })
    }

    fn op(&mut self, scope: &mut Scope, op: Op<'a>) -> Result<OpOutcome, StoreError> {
        self.operations += 1;
        if op_slot(&op).is_some_and(|slot| !self.owns(slot)) {
            return Ok(OpOutcome::WrongShard);
        }
        match op {
            Op::Admit { id, admission, body } => self.admit(scope, id, admission, body),
            Op::Deliver { id, admission, body } => self.deliver(scope, id, admission, body),
            Op::Write { id, zip, revision, digest, body } => {
                self.write(scope, row::RowKey { zip, id }, revision, digest, body)
            }
            Op::Erase { id, zip, revision, moved_to } => {
                self.erase(scope, row::RowKey { zip, id }, revision, moved_to)
            }
            Op::Settle { id, revision } => self.settle(&scope.stamp, id, revision),
            Op::Sweep { .. } if scope.is_level_4 && op == command::MIGRATE_ROWS => {
                self.migrate_rows()
            }
            Op::Sweep { collect_max } => {
                self.sweep(&scope.stamp, scope.marker_retention_ms, collect_max)
            }
            Op::Quarantine { message_id, record } => self.quarantine(scope, message_id, record),
            Op::Unquarantine { message_id } => self.unquarantine(message_id),
            Op::ClearSuspect { id } => {
                self.overlay.delete(&Key::Suspect(id));
                Ok(OpOutcome::Noted)
            }
            Op::Claim { group, claim } => self.claim(scope, group, claim),
            Op::Acknowledge { group, generation, position } => {
                self.acknowledge(scope, group, generation, position)
            }
            Op::ForgetOffset { group, generation } => self.forget_offset(group, generation),
        }
    }

    /// Stores an entry's effects under its log index. Consumers read the bodies from the log.
    fn record(&mut self, index: u64, scope: Scope) {
        if !scope.effects.is_empty() {
            let effects = EffectsRecord { clock: scope.stamp.clock, effects: scope.effects };
            self.overlay.put(&Key::Effects(self.shard, index), effects.encode());
        }
    }

    fn owns(&self, slot: Slot) -> bool {
        self.slots.is_some_and(|slots| slots.contains(slot))
    }

    /// Checks that entries are consecutive. A gap would lose a write and a repeat would apply it
    /// twice, so either stops the shard.
    fn check_order(&self, position: Position) -> Result<(), StoreError> {
        let found = position.index;
        let expected = match self.state.position {
            Some(applied) => applied.index + 1,
            // Logs begin at 0 or 1.
            None => found.min(1),
        };
        match found == expected {
            true => Ok(()),
            false => Err(StoreError::OutOfOrder { shard: self.shard, found, expected }),
        }
    }

    fn bad_entry(&self, index: u64, source: CommandError) -> StoreError {
        StoreError::Entry { shard: self.shard, index, source }
    }
}

/// Returns an operation's slot, or `None` if it applies to the whole shard.
fn op_slot(op: &Op<'_>) -> Option<Slot> {
    match op {
        Op::Admit { id, .. }
        | Op::Deliver { id, .. }
        | Op::Settle { id, .. }
        | Op::ClearSuspect { id } => Some(Slot::of_id(id)),
        Op::Write { zip, .. } | Op::Erase { zip, .. } => Some(Slot::of_zip(zip)),
        Op::Quarantine { message_id, .. } | Op::Unquarantine { message_id } => {
            Some(Slot::of(message_id.as_bytes()))
        }
        Op::Sweep { .. } | Op::Claim { .. } | Op::Acknowledge { .. } | Op::ForgetOffset { .. } => {
            None
        }
    }
}
