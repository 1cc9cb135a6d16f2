//! Applies log entries by decoding them, evaluating the protocol rules and building one write
//! batch.
//!
//! Applying must be deterministic across replicas. It depends only on the entries, their stamps and
//! the stored state, and not on how entries are grouped into batches.

mod agreement;
mod checkpoint;
mod consumer_group;
mod count;
mod deliver;
mod future;
mod history;
mod journal;
mod list;
mod migrate;
mod overlay;
mod register;
mod repair;
mod row;
pub(super) mod rules;
mod sweep;
mod system;
mod totals;

pub use list::{QUARANTINE_BYTES_MAX, QUARANTINE_COUNT_MAX};
use platbook_protocol::command::{Command, Header, Operation, Operations, Outcome, Repair};
use platbook_protocol::op::Stamp;
use platbook_protocol::planted::Bug;
use platbook_protocol::time::credible_stamp;
use platbook_protocol::{ShardId, Slot, SlotRange};

use self::overlay::Overlay;
use self::rules::Rules;
use self::totals::Totals;
use super::Reply;
use super::contents::ledger::Ledger;
use super::db::{Batch, Db, MayWait};
use super::headcount::Headcount;
use super::key::Key;
use super::value::effects::{Effect, EffectsRecord};
use super::value::row::TotalsByZip;
use super::value::state::{Membership, State};
use super::value::unconfirmed::Unconfirmed;
use super::working_set::WorkingSet;
use super::{Entry, EntryBody, Position};
use crate::command::{self, CommandError};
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
    /// The messages that have given their registers a new revision.
    decisions: u64,
}

/// A write batch and the state that it produces.
pub(super) struct Finished {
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
    rules: Rules,
    ordinal: u32,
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
            decisions: 0,
        }
    }

    /// Supplies values that were read under the same write lock.
    pub(super) fn use_prefetched(&mut self, values: WorkingSet<'a>) {
        self.overlay.set = values.into();
    }

    /// Applies the next entry.
    pub(super) fn entry(&mut self, entry: &'a Entry) -> Result<Reply, StoreError> {
        self.check_order(entry.position)?;
        let index = entry.position.index;
        let applied = match &entry.body {
            EntryBody::Blank => Reply::Blank,
            EntryBody::Membership(bytes) => {
                let position = Some(entry.position);
                self.membership = Some(Membership { position, bytes: bytes.clone() });
                Reply::Blank
            }
            EntryBody::Command(payload) => {
                let command = Command::decode(payload)
                    .map_err(|error| self.bad_entry(index, error.into()))?;
                self.command(index, command)?
            }
        };
        if let Some(sum) = &mut self.state.command_sum {
            sum.add(entry);
        }
        self.state.position = Some(entry.position);
        Ok(applied)
    }

    fn command(&mut self, index: u64, command: Command<'a>) -> Result<Reply, StoreError> {
        Ok(match command {
            Command::Batch(header, operations) => {
                Reply::Outcomes(self.operations(index, header, operations)?)
            }
            Command::Repairs(stamp, repairs) => {
                Reply::Outcomes(self.repairs(index, stamp, repairs)?)
            }
            Command::System(operation) => Reply::System(Box::new(self.system(operation, index)?)),
            // The caller performs the split separately.
            Command::Split(_) => Reply::Split(false),
        })
    }

    fn operations(
        &mut self,
        index: u64,
        header: Header,
        operations: Operations<'a>,
    ) -> Result<Vec<Outcome>, StoreError> {
        let Header { level, mut stamp, marker_retention_ms, era } = header;
        let rules = Rules::of(level);
        self.note_stamp(stamp.clock, rules.screens_future_times);
        if rules.starts_retention_clock {
            self.state.retention_clock.get_or_insert(stamp.clock);
        }
        if let Some(retention) = self.state.retention_clock {
            stamp.clock = credible_stamp(stamp.clock, retention);
        }
        if rules.starts_ledger {
            self.start_counting()?;
        }
        let mut scope =
            Scope { stamp, marker_retention_ms, rules, ordinal: 0, effects: Vec::new() };
        let mut outcomes = Vec::new();
        let (mut messages, decisions) = (0, self.decisions);
        for op in operations {
            let ordinal = scope.ordinal;
            let op = op
                .map_err(|source| self.bad_entry(index, CommandError::Codec { ordinal, source }))?;
            command::check_op(ordinal, &op).map_err(|error| self.bad_entry(index, error))?;
            self.operations += 1;
            messages += u64::from(matches!(op, Operation::Admit(_) | Operation::Deliver(_)));
            let is_own = op.slot().is_none_or(|slot| self.owns(slot));
            outcomes.push(if is_own { self.op(&mut scope, op)? } else { Outcome::WrongShard });
            scope.ordinal += 1;
        }
        if let Some(first) = scope.effects.first().filter(|_| rules.enters_era) {
            self.enter_era(era, first.seq())?;
        }
        if rules.extends_tenure && messages > self.decisions - decisions {
            self.extend_tenure(era, stamp.clock)?;
        }
        self.record(index, scope);
        self.record_unconfirmed(index);
        self.write_journal(index, stamp.clock, rules.starts_journal)?;
        Ok(outcomes)
    }

    fn repairs(
        &mut self,
        index: u64,
        stamp: Stamp,
        repairs: Vec<Repair>,
    ) -> Result<Vec<Outcome>, StoreError> {
        // The stamp keeps the true time, because the retention clock may be what a repair corrects.
        self.state.retention_clock.get_or_insert(stamp.clock);
        self.note_stamp(stamp.clock, false);
        let outcomes = repairs.into_iter().map(|repair| self.repair(&stamp, repair));
        let outcomes = outcomes.collect::<Result<_, _>>()?;
        self.write_journal(index, stamp.clock, true)?;
        Ok(outcomes)
    }

    /// Ends the batch.
    pub(super) fn finish(mut self) -> Result<Finished, StoreError> {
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
        Ok(Finished {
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

    /// Applies an operation whose slot belongs to the shard.
    fn op(&mut self, scope: &mut Scope, op: Operation<'a>) -> Result<Outcome, StoreError> {
        match op {
            Operation::Admit(submission) => self.admit(scope, submission),
            Operation::Deliver(submission) => self.deliver(scope, submission),
            Operation::Report { id, received, body, .. } => self.report(scope, id, received, body),
            Operation::Write { id, zip, revision, digest, body, .. } => {
                self.write(scope, row::RowKey { zip, id }, revision, digest, body)
            }
            Operation::Erase { id, zip, revision, moved_to, .. } => {
                self.erase(scope, row::RowKey { zip, id }, revision, moved_to)
            }
            Operation::Settle { id, revision } => self.settle(&scope.stamp, id, revision),
            Operation::Sweep { collect_max } => {
                self.sweep(&scope.stamp, scope.marker_retention_ms, collect_max)
            }
            Operation::MigrateRows => self.migrate_rows(),
            Operation::Quarantine { message_id, record } => {
                self.quarantine(scope, message_id, record)
            }
            Operation::Unquarantine { message_id } => self.unquarantine(message_id),
            Operation::ClearSuspect { id } => {
                self.overlay.delete(&Key::Suspect(id));
                Ok(Outcome::Noted)
            }
            Operation::Claim { group, claim } => self.claim(scope, group, claim),
            Operation::Acknowledge { group, generation, position } => {
                self.acknowledge(scope, group, generation, position)
            }
            Operation::ForgetOffset { group, generation } => self.forget_offset(group, generation),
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
