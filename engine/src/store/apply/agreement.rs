//! Applies the repairs that make rows and registers agree, and records the shard's tenures.

use platbook_protocol::agreement::calls::{ComparisonCursor, Realignment, Remedy};
use platbook_protocol::agreement::realign::Evidence;
use platbook_protocol::agreement::{TENURES_MAX, Tenure};
use platbook_protocol::correction::is_correction;
use platbook_protocol::history::Era;
use platbook_protocol::id::check_listing_id;
use platbook_protocol::op::{Body, Stamp};
use platbook_protocol::register::{Register, SuspectReason};
use platbook_protocol::{Revision, TimeMs};

use super::ApplyBatch;
use crate::command::SUMMARY_BYTES_MAX;
use crate::error::StoreError;
use crate::store::agreement::{DueComparison, decode, encode};
use crate::store::key::Key;
use crate::store::value::register::{RegisterRecord, encode_held};

/// A longer pause ends a tenure, because the clock may have been wrong before or after it.
const PAUSE_MS_MAX: u64 = 60 * 60 * 1_000;

fn is_continued(tenure: Tenure, clock: TimeMs) -> bool {
    !is_correction(tenure.last, clock) && clock.0.saturating_sub(tenure.last.0) <= PAUSE_MS_MAX
}

impl ApplyBatch<'_> {
    /// Records that the current entry has a message that led to no new decision.
    pub(super) fn extend_tenure(&mut self, era: Era, clock: TimeMs) -> Result<(), StoreError> {
        // A term begins with a blank entry, so the previous entry has the same one.
        let leader = (self.state.position.map_or(0, |position| position.term), era);
        let mut current = Tenure { leader, first: clock, last: clock };
        match self.overlay.get(&Key::Tenure(self.shard), decode::<Tenure>)? {
            Some(known) if known.leader == leader && is_continued(known, clock) => {
                (current.first, current.last) = (known.first.min(clock), known.last.max(clock));
            }
            Some(ended) => {
                let mut earlier = self.earlier_tenures()?;
                earlier.push(ended);
                // A time in the future came from a wrong clock, and would cover a later rewind.
                earlier.retain(|tenure| !is_correction(tenure.last, clock));
                earlier.drain(..earlier.len().saturating_sub(TENURES_MAX));
                self.overlay.put(&Key::EarlierTenures(self.shard), encode(&earlier));
            }
            None => {}
        }
        self.overlay.put(&Key::Tenure(self.shard), encode(&current));
        Ok(())
    }

    fn earlier_tenures(&self) -> Result<Vec<Tenure>, StoreError> {
        let key = Key::EarlierTenures(self.shard);
        Ok(self.overlay.get(&key, decode::<Vec<Tenure>>)?.unwrap_or_default())
    }

    /// Changes a register so that it accounts for the rows that the leader has found.
    pub(super) fn realign(&mut self, stamp: &Stamp, found: &Realignment) -> Result<(), StoreError> {
        let Realignment { ref id, seen, ref rows, is_intact, deleted_at, .. } = *found;
        if check_listing_id(id).is_err() {
            return Ok(());
        }
        let before = self.register(id)?.unwrap_or_default();
        if seen != (before.register.revision, before.register.is_unsettled()) {
            return Ok(());
        }
        let mut tenures = self.earlier_tenures()?;
        tenures.extend(self.overlay.get(&Key::Tenure(self.shard), decode::<Tenure>)?);
        let evidence = Evidence { tenures: &tenures, is_intact, deleted_at };
        let mut register = before.register.clone();
        let Some(realigned) = register.realign(rows, evidence, &self.context(stamp)) else {
            return Ok(());
        };
        match (realigned.held, &found.body) {
            (Some((_, needed)), Some((digest, summary, frame)))
                if needed == *digest && summary.len() <= SUMMARY_BYTES_MAX =>
            {
                self.overlay.put(&Key::Held(id), encode_held(&Body { summary, frame }));
            }
            (Some(_), _) => return Ok(()),
            (None, _) if before.register.held && !register.held => {
                self.overlay.delete(&Key::Held(id));
            }
            (None, _) => {}
        }
        let digest = |one: &Register| one.upsert.map(|upsert| upsert.version.digest);
        let sketch = before.sketch.filter(|_| digest(&before.register) == digest(&register));
        let is_half_written = realigned.is_half_written;
        let after = RegisterRecord { register, is_half_written, sketch, ..before.clone() };
        self.put_record(id, &before, after, stamp.clock);
        match realigned.remedy {
            Remedy::Corrected => self.clear_half_written(id),
            Remedy::Suspect => self.put_suspect(id, SuspectReason::Diverged, stamp.clock),
        }
    }

    /// Orders a comparison of all the shard's rows and registers, in place of any current one.
    pub(super) fn begin_comparison(&mut self, clock: TimeMs) {
        // A router may still hold a damaged leader's decision, and could write its row behind the
        // comparison. This makes it ask the register again.
        self.state.horizon = self.state.horizon.max(Revision::at(clock));
        let due = DueComparison { begun: clock, next: ComparisonCursor::default() };
        self.overlay.put(&Key::Comparison(self.shard), encode(&due));
    }

    /// Records the progress of a comparison, unless another has been ordered since.
    pub(super) fn note_compared(
        &mut self,
        begun: TimeMs,
        next: Option<ComparisonCursor>,
    ) -> Result<(), StoreError> {
        let key = Key::Comparison(self.shard);
        if self.overlay.get(&key, decode::<DueComparison>)?.is_some_and(|due| due.begun == begun) {
            match next {
                Some(next) => self.overlay.put(&key, encode(&DueComparison { begun, next })),
                None => self.overlay.delete(&key),
            }
        }
        Ok(())
    }
}
