//! Applies repair commands, and records the decisions whose rows the leader must check.

use platbook_protocol::command::Outcome;
use platbook_protocol::correction::Lowering;
use platbook_protocol::fences::Fences;
use platbook_protocol::future::shard_times::ShardTimes;
use platbook_protocol::op::Stamp;
use platbook_protocol::repair::Repair;
use platbook_protocol::{Revision, Slot, TimeMs};

use super::ApplyBatch;
use crate::error::StoreError;
use crate::store::key::{self, Key};
use crate::store::value::{fences, unconfirmed};

/// The most records that one command deletes. A leader checks fewer at a time.
const CONFIRMED_MAX: usize = 8_192;

impl ApplyBatch<'_> {
    pub(super) fn repair(&mut self, stamp: &Stamp, repair: Repair) -> Result<Outcome, StoreError> {
        match repair {
            Repair::Fence { zip, revision } if self.owns(Slot::of_zip(&zip)) => {
                self.state.horizon = self.state.horizon.max(revision.next());
            }
            Repair::FenceListing { zip, id, revision } if self.owns(Slot::of_zip(&zip)) => {
                self.state.horizon = self.state.horizon.max(revision.next());
                let mut listed = self.fences()?;
                listed.add(&id, revision);
                self.overlay.put(&Key::Fences(self.shard), fences::encode(&listed));
            }
            Repair::HalfWritten { id, revision } if self.owns(Slot::of_id(&id)) => {
                self.mark_half_written(&id, revision, stamp.clock)?;
            }
            Repair::LowerTimes { id } if self.owns(Slot::of_id(&id)) => {
                self.lower_times(&id, stamp)?;
            }
            Repair::BeginTimeCheck => self.state.times.iter_mut().for_each(ShardTimes::begin_check),
            Repair::EndTimeCheck { remaining } => {
                self.state.times.iter_mut().for_each(|times| times.end_check(remaining));
            }
            Repair::Realign(found) if self.owns(Slot::of_id(&found.id)) => {
                self.realign(stamp, &found)?;
            }
            Repair::BeginComparison => self.begin_comparison(stamp.clock),
            Repair::Compared { begun, next } => self.note_compared(begun, next)?,
            Repair::Confirmed { through } => {
                let range = key::unconfirmed_range(self.shard, through);
                for bytes in self.overlay.keys(&range, CONFIRMED_MAX)? {
                    self.overlay.delete(&key::decode_stored(&bytes)?);
                }
            }
            Repair::ResetHorizons => {
                let horizons = self.state.horizons();
                self.state.set_horizons(horizons.reset(stamp.clock, stamp.tombstone_retention_ms));
                // The search for half-written listings may have advanced with the wrong clock.
                self.overlay.delete(&Key::Swept(self.shard));
            }
            _ => return Ok(Outcome::WrongShard),
        }
        Ok(Outcome::Noted)
    }

    /// Returns the horizon that applies to a write of a listing, in an entry with this clock.
    pub(super) fn horizon_for(
        &self,
        id: &str,
        revision: Revision,
        clock: TimeMs,
    ) -> Result<Revision, StoreError> {
        let (horizon, before_reset) = (self.state.horizon, self.state.horizon_before_reset);
        // The horizon includes every fence that no reset has lifted, so most writes need no read.
        if Some(revision) >= before_reset {
            return Ok(horizon);
        }
        let rule = Lowering::of_shard(clock, self.state.retention_clock);
        Ok(rule.horizon_for(revision, horizon, before_reset).max(self.fences()?.horizon_of(id)))
    }

    fn fences(&self) -> Result<Fences, StoreError> {
        Ok(self.overlay.get(&Key::Fences(self.shard), fences::decode)?.unwrap_or_default())
    }

    /// Stores the unconfirmed decisions of the current entry under its log index.
    pub(super) fn record_unconfirmed(&mut self, index: u64) {
        if !self.unconfirmed.is_empty() {
            let value = unconfirmed::encode(&self.unconfirmed);
            self.overlay.put(&Key::Unconfirmed(self.shard, index), value);
            self.unconfirmed.clear();
        }
    }
}
