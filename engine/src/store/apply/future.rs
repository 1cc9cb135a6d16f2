//! Applies the rules for send times that a wrong clock has put in the future.

use platbook_protocol::TimeMs;
use platbook_protocol::command::Submission;
use platbook_protocol::correction::Lowering;
use platbook_protocol::future::shard_times::ShardTimes;
use platbook_protocol::future::{Screening, StoredRegister};
use platbook_protocol::op::Stamp;
use platbook_protocol::register::SuspectReason;
use platbook_protocol::time::CLOCK_ERROR_MS_MAX;

use super::{ApplyBatch, Scope};
use crate::error::StoreError;
use crate::store::value::register::RegisterRecord;

/// A register, after a message has been compared with its future times.
pub(super) struct Screened {
    pub(super) record: RegisterRecord,
    pub(super) is_refused: bool,
}

fn stored(record: &RegisterRecord) -> StoredRegister<'_> {
    let RegisterRecord { register, touched, misdated, .. } = record;
    StoredRegister { register, touched: *touched, misdated: *misdated }
}

impl ApplyBatch<'_> {
    /// Notes an entry's stamp, as the leader gave it. Once a shard has begun to do so, it includes
    /// every entry, because a new leader may briefly use an earlier level.
    pub(super) fn note_stamp(&mut self, stamp: TimeMs, may_start: bool) {
        match &mut self.state.times {
            Some(times) => times.on_stamp(stamp),
            none if may_start => *none = Some(ShardTimes::starting_at(stamp)),
            None => {}
        }
    }

    /// Reads the register of a message, and stores what its future times require.
    pub(super) fn screen(
        &mut self,
        scope: &Scope,
        submission: &Submission<'_>,
    ) -> Result<Screened, StoreError> {
        let (id, context) = (submission.id, self.context(&scope.stamp));
        let before = self.register(id)?.unwrap_or_default();
        let times = self.state.times.as_mut().filter(|_| scope.rules.screens_future_times);
        let screening = times.map(|times| times.screen(stored(&before), submission, &context));
        let (register, misdated, is_refused) = match screening {
            None | Some(Screening::Sound) => {
                return Ok(Screened { record: before, is_refused: false });
            }
            Some(Screening::Lowered(register)) => (register, None, false),
            Some(Screening::Noted(note)) => (before.register.clone(), Some(note), false),
            Some(Screening::Refused(note)) => (before.register.clone(), Some(note), true),
        };
        let after = RegisterRecord { register, misdated, ..before.clone() };
        self.put_record(id, &before, after, scope.stamp.clock);
        if is_refused {
            self.report_future(id, &before, scope.stamp.clock)?;
        }
        Ok(Screened { record: self.register(id)?.unwrap_or_default(), is_refused })
    }

    /// Lowers or notes the future times in a register. The listing becomes a suspect, because those
    /// times may have outranked later messages.
    pub(super) fn lower_times(&mut self, id: &str, stamp: &Stamp) -> Result<(), StoreError> {
        let Some(before) = self.register(id)? else { return Ok(()) };
        let retention = self.state.retention_clock;
        let rule = Lowering::of_shard(stamp.clock, retention);
        let mut register = before.register.clone();
        // Unless `repair-clock` has reset the retention clock, the stamp may be behind.
        let present = TimeMs(stamp.clock.0.saturating_add(CLOCK_ERROR_MS_MAX));
        let may_lower =
            retention <= Some(present) || rule.future(register.upsert, register.delete).is_some();
        let repaired = match self.state.times {
            Some(times) if may_lower => {
                times.lowered(stored(&before), stamp.skew_ms).map(|lowered| (lowered, None))
            }
            Some(times) => times.noted(stored(&before)).map(|note| (register, Some(note))),
            None => rule
                .apply(&mut register.upsert, &mut register.delete, stamp.skew_ms)
                .then_some((register, None)),
        };
        let Some((register, misdated)) = repaired else { return Ok(()) };
        // `touched` stays in the future with the revision. Collecting the register any earlier
        // would pass that revision on to all new listings, through the shard's floor.
        let after = RegisterRecord { register, misdated, ..before.clone() };
        self.put_record(id, &before, after, stamp.clock);
        self.report_future(id, &before, stamp.clock)
    }

    fn report_future(
        &mut self,
        id: &str,
        record: &RegisterRecord,
        noticed: TimeMs,
    ) -> Result<(), StoreError> {
        // The report of a half-written listing is more urgent, and is not repeated.
        if record.is_half_written {
            return Ok(());
        }
        self.put_suspect(id, SuspectReason::ModifiedAhead, noticed)
    }
}
