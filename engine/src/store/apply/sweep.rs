//! Applies `Sweep`, which advances the horizons and collects expired tombstones and registers.
//!
//! The time index yields candidates in time order; each is checked against its row or register.

use platbook_protocol::command::Outcome;
use platbook_protocol::op::Stamp;
use platbook_protocol::register::SuspectReason;
use platbook_protocol::time::advance_retention;
use platbook_protocol::{TimeMs, row};

use super::ApplyBatch;
use crate::error::StoreError;
use crate::store::key::{self, Due, DueKind, Key, KeyRange};
use crate::store::value::list::{decode_swept, encode_swept};

/// Number of time index keys read per page.
const PAGE: usize = 512;
/// An unsettled listing without a held body is reported as half-written after this long. The delay
/// gives the sweeper and queue redelivery time to complete it.
const HALF_WRITTEN_AFTER_MS: u64 = 10 * 60 * 1000;

/// The work budget of a sweep.
struct Allowance {
    collected: u32,
    max: u32,
}

impl Allowance {
    fn is_spent(&self) -> bool {
        self.collected >= self.max
    }
}

impl ApplyBatch<'_> {
    pub(super) fn sweep(
        &mut self,
        stamp: &Stamp,
        marker_retention_ms: u64,
        collect_max: u32,
    ) -> Result<Outcome, StoreError> {
        let retention = self.state.retention_clock.map(|was| advance_retention(was, stamp.clock));
        self.state.retention_clock = retention;
        let clock = retention.map_or(stamp.clock, |retention| retention.min(stamp.clock));
        let remembered = TimeMs(clock.0.saturating_sub(stamp.tombstone_retention_ms));
        self.state.horizon = row::horizon_after(self.state.horizon, clock);
        self.state.register_horizon = self.state.register_horizon.max(remembered);

        let mut allowance = Allowance { collected: 0, max: collect_max };
        let markers = TimeMs(clock.0.saturating_sub(marker_retention_ms));
        let mut more = self.collect(DueKind::Marker, markers, clock, &mut allowance)?;
        let registers = self.state.register_horizon;
        more |= self.collect(DueKind::Dead, registers, clock, &mut allowance)?;
        self.list_half_written(clock)?;
        more |= self.count_more()?;
        Ok(Outcome::Swept { collected: allowance.collected, more })
    }

    /// Collects items older than `before`. Returns whether it stopped because the budget ran out.
    fn collect(
        &mut self,
        kind: DueKind,
        before: TimeMs,
        clock: TimeMs,
        allowance: &mut Allowance,
    ) -> Result<bool, StoreError> {
        let mut range = key::due_range(self.shard, kind, before);
        loop {
            let page = self.overlay.keys(&range, PAGE)?;
            for bytes in &page {
                if allowance.is_spent() {
                    return Ok(true);
                }
                let Key::Due(_, due) = key::decode_stored(bytes)? else { continue };
                if self.collect_one(due, clock)? {
                    allowance.collected += 1;
                }
            }
            match page.last() {
                Some(last) if page.len() == PAGE => range.lower = behind(last),
                Some(_) | None => return Ok(false),
            }
        }
    }

    /// Collects one tombstone or deleted register. Returns `false` if it must be retained.
    fn collect_one(&mut self, due: Due<'_>, clock: TimeMs) -> Result<bool, StoreError> {
        match due {
            Due::Marker { zip, id, .. } => {
                let Some(known) = self.overlay.row(zip, id)? else { return Ok(false) };
                if !row::is_collectable(known.row, self.state.horizon, clock) {
                    return Ok(false);
                }
                self.overlay.delete(&Key::Row(zip, id));
                if known.has_metadata {
                    self.overlay.delete(&Key::RowMetadata(zip, id));
                }
                // Consumers behind this change can no longer catch up from rows.
                self.state.markers_behind = self.state.markers_behind.max(known.seq);
            }
            Due::Dead { id, .. } => {
                let Some(record) = self.register(id)? else { return Ok(false) };
                // Raise the floor so that a re-created listing gets a higher revision than it ever
                // had.
                self.state.floor = self.state.floor.max(record.register.revision);
                self.journal(&Key::Register(id), &[]);
                self.overlay.delete(&Key::Register(id));
            }
            Due::Unsettled { .. } => return Ok(false),
        }
        self.overlay.delete(&Key::Due(self.shard, due));
        Ok(true)
    }

    /// Adds long-unsettled listings without a held body to the suspects list.
    fn list_half_written(&mut self, clock: TimeMs) -> Result<(), StoreError> {
        let before = TimeMs(clock.0.saturating_sub(HALF_WRITTEN_AFTER_MS));
        let mut range = key::due_range(self.shard, DueKind::Unsettled, before);
        if let Some((touched, id)) = self.overlay.get(&Key::Swept(self.shard), decode_swept)? {
            let seen = Key::Due(self.shard, Due::Unsettled { touched, id: &id }).encode();
            range.lower = range.lower.max(behind(&seen));
        }
        self.list_half_written_in(&range, clock)
    }

    fn list_half_written_in(&mut self, range: &KeyRange, clock: TimeMs) -> Result<(), StoreError> {
        let page = self.overlay.keys(range, PAGE)?;
        for bytes in &page {
            let Key::Due(_, Due::Unsettled { touched, id }) = key::decode_stored(bytes)? else {
                continue;
            };
            let register = self.register(id)?.unwrap_or_default().register;
            if register.alive && !register.held {
                self.put_suspect(id, SuspectReason::HalfWritten, clock)?;
            }
            self.overlay.put(&Key::Swept(self.shard), encode_swept(touched, id));
        }
        Ok(())
    }
}

/// Returns the smallest key that sorts after this one.
pub(super) fn behind(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
