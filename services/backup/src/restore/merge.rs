//! Reduces the records of a backup to the final state of each listing and quarantined message.
//!
//! A listing's rows may come from several shards, so the highest revision wins. Its register comes
//! from one ordered stream, so the last record wins, unless a later scan has replaced its slot.

use anyhow::{Context, bail};
use platbook_protocol::backup::{
    OrderingRecord, Replay, RestoredListing, SavedMessage, SavedRegister,
};
use platbook_protocol::{Revision, Slot, TimeMs, codec};
use serde_json::value::RawValue;

use super::choices::Withheld;
use super::misdated::{self, FileIndex, Misdated};
use super::sort::Sorter;
use crate::lines::Record;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
/// Without ordering state, older changes are clamped to this age. It exceeds the maximum retention
/// of a queue.
const AGE_MAX_MS: u64 = 15 * DAY_MS;

const CORRUPT: &str = "the scratch file is corrupt";

/// The first byte of a sorted value.
const ROW: u8 = 0;
const REGISTER: u8 = 1;
const MESSAGE: u8 = 2;
/// Wraps a value whose time is later than the restored one, but may turn out to be wrong.
const LATE: u8 = 3;
/// What a version withholds, even if it is later than the restored time.
const CHOICE: u8 = 4;

/// The source of the restored ordering state.
#[derive(Clone, Copy, Debug)]
pub(super) enum OrderingSource {
    /// The backup's registers, which are complete up to this time.
    Registers { until: TimeMs },
    /// The times at which the rows were written.
    RowTimes { now: TimeMs },
    /// Sequence number 0, which any later message supersedes.
    NoSequence,
}

/// The final state under one ID, which may name both a listing and a message.
pub(super) struct Merged {
    pub(super) listing: Option<RestoredListing>,
    /// When the store wrote the listing's latest row.
    pub(super) written: TimeMs,
    /// The ID and register of a live listing whose latest row has no body, as after `forget`.
    pub(super) bodiless: Option<(String, SavedRegister)>,
    pub(super) message: Option<(String, SavedMessage)>,
    /// The share of the records that has been merged.
    pub(super) percent: u64,
}

pub(super) struct Merger {
    sorter: Sorter,
    /// Later records are ignored, unless they are misdated.
    at: TimeMs,
    /// The number of scans of each slot so far.
    scans: Vec<u32>,
    records: u64,
    pub(super) misdated: Misdated,
    /// The cluster time, to which future send times are lowered. `None` with sequence numbers.
    pub(super) now: Option<TimeMs>,
}

impl Merger {
    pub(super) fn new(sorter: Sorter, at: TimeMs) -> Merger {
        let misdated = Misdated::new(at);
        Merger { sorter, at, scans: vec![0; 1 << 16], records: 0, misdated, now: None }
    }

    /// Returns the restored time, unless every change is restored.
    pub(super) fn at(&self) -> Option<TimeMs> {
        Some(self.at).filter(|at| at.0 != u64::MAX)
    }

    /// Notes what a version withholds.
    pub(super) fn push_choice(
        &mut self,
        id: &str,
        revision: Revision,
        withheld: Withheld,
    ) -> anyhow::Result<()> {
        self.push_encoded(id.as_bytes(), &codec::encode(&(CHOICE, revision, withheld as u8)))
    }

    /// Adds the next record. A scan replaces earlier records only if it is known to be complete.
    pub(super) fn push(&mut self, record: Record<'_>, is_complete: bool) -> anyhow::Result<()> {
        self.misdated.observe(&record);
        let scan = |id: &str| self.scans[usize::from(Slot::of_id(id).0)];
        let (at, id, value) = match &record {
            Record::Row(line) => {
                let body = line.listing.map(RawValue::get);
                (line.at(), &*line.id, codec::encode(&(ROW, line.revision()?, line.at(), body)))
            }
            Record::Ordering(OrderingRecord::Register { at, id, state }) => {
                (*at, id.as_str(), codec::encode(&(REGISTER, scan(id), state)))
            }
            Record::Ordering(OrderingRecord::Quarantine { at, id, message }) => {
                (*at, id.as_str(), codec::encode(&(MESSAGE, scan(id), message)))
            }
            Record::Ordering(OrderingRecord::Reset { first, last }) => {
                for slot in *first..=*last {
                    self.scans[usize::from(slot)] += u32::from(is_complete);
                }
                return Ok(());
            }
        };
        let value = if at <= self.at {
            value
        } else {
            codec::encode(&(LATE, self.misdated.file, at, value))
        };
        self.push_encoded(id.as_bytes(), &value)
    }

    /// Adds a record from [`Merger::reduce`].
    pub(super) fn push_encoded(&mut self, id: &[u8], value: &[u8]) -> anyhow::Result<()> {
        self.records += 1;
        let pushed = self.sorter.push(id, value);
        pushed.context("cannot write the scratch file; choose another --scratch-dir")
    }

    /// Visits the records that no other supersedes, with their IDs. Merging those of all
    /// partitions gives the same result as merging the partitions themselves, because a register
    /// and its scans come from a single partition.
    pub(super) fn reduce(
        self,
        mut each: impl FnMut(&str, &[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.visit(|Latest { id, row, body, register, message, choice }, _| {
            let values = [
                row.map(|(revision, at)| codec::encode(&(ROW, revision, at, body))),
                register.map(|state| codec::encode(&(REGISTER, 0_u32, Some(state)))),
                message.map(|message| codec::encode(&(MESSAGE, 0_u32, Some(message)))),
                choice
                    .map(|(revision, withheld)| codec::encode(&(CHOICE, revision, withheld as u8))),
            ];
            values.iter().flatten().try_for_each(|value| each(&id, value))
        })
    }

    /// Visits the IDs in order.
    pub(super) fn finish(
        self,
        source: OrderingSource,
        mut each: impl FnMut(Merged) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let (now, mut lowered, mut restricted) = (self.now, 0_u64, 0_u64);
        self.visit(|mut latest, percent| {
            restricted += u64::from(latest.apply_choice());
            let mut merged = latest.into_merged(source, percent)?;
            if let Some((listing, now)) = merged.listing.as_mut().zip(now) {
                lowered += u64::from(misdated::lower(listing, now));
            }
            each(merged)
        })?;
        if restricted > 0 {
            tracing::info!(
                listings = restricted,
                "keeping the opt-outs and withheld addresses from after the restored time"
            );
        }
        if lowered > 0 {
            tracing::warn!(
                listings = lowered,
                "a wrong clock had put send times in the future; they now count as the present"
            );
        }
        Ok(())
    }

    fn visit(self, mut each: impl FnMut(Latest, u64) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let mut latest = Latest::default();
        let mut done = 0;
        self.sorter.finish(|id, value| {
            if latest.id.as_bytes() != id {
                let next = Latest { id: String::from_utf8(id.to_vec())?, ..Latest::default() };
                let previous = std::mem::replace(&mut latest, next);
                each(previous, 100 * done / self.records)?;
            }
            done += 1;
            let last_scan = self.scans[usize::from(Slot::of(id).0)];
            if value.get(1) != Some(&LATE) {
                return latest.add(value, last_scan);
            }
            let (_, file, at, value): (u8, FileIndex, TimeMs, Vec<u8>) = codec::decode(value)?;
            if self.misdated.is_earlier(file, at) { latest.add(&value, last_scan) } else { Ok(()) }
        })?;
        each(latest, 100)
    }
}

#[derive(Default)]
struct Latest {
    id: String,
    /// The revision and time of the latest row.
    row: Option<(Revision, TimeMs)>,
    body: Option<String>,
    register: Option<SavedRegister>,
    message: Option<SavedMessage>,
    /// The newest version that states a choice.
    choice: Option<(Revision, Withheld)>,
}

impl Latest {
    fn add(&mut self, value: &[u8], last_scan: u32) -> anyhow::Result<()> {
        // The codec starts a value with its version.
        match value.get(1).copied() {
            Some(ROW) => {
                let (_, revision, at, body): (u8, _, _, Option<String>) = codec::decode(value)?;
                let known = self.row.map(|(revision, _)| (revision, self.body.is_some()));
                if known < Some((revision, body.is_some())) {
                    self.row = Some((revision, at));
                    self.body = body;
                }
            }
            Some(REGISTER) => {
                let (_, scan, state): (u8, u32, Option<SavedRegister>) = codec::decode(value)?;
                self.register = state.filter(|_| scan == last_scan);
            }
            Some(MESSAGE) => {
                let (_, scan, message): (u8, u32, Option<SavedMessage>) = codec::decode(value)?;
                self.message = message.filter(|_| scan == last_scan);
            }
            Some(CHOICE) => {
                let (_, revision, index): (u8, Revision, u8) = codec::decode(value)?;
                let withheld = Withheld::ALL.get(usize::from(index)).context(CORRUPT)?;
                self.choice = self.choice.max(Some((revision, *withheld)));
            }
            _ => bail!(CORRUPT),
        }
        Ok(())
    }

    /// Restricts the body as a later version does. Returns whether that has changed it.
    fn apply_choice(&mut self) -> bool {
        match (self.choice, self.row, &mut self.body) {
            (Some((later, withheld)), Some((own, _)), Some(body)) if later > own => {
                withheld.apply(body)
            }
            _ => false,
        }
    }

    fn into_merged(self, source: OrderingSource, percent: u64) -> anyhow::Result<Merged> {
        let Latest { id, row, mut body, register, message, .. } = self;
        let (revision, at) = row.unwrap_or_default();
        let mut replay = Replay::default();
        let mut sent = TimeMs(0);
        let mut bodiless = None;
        match (source, register) {
            (OrderingSource::Registers { .. }, Some(register)) => {
                replay = register.replay(body.is_some().then_some(revision));
                if register.alive && row.is_some() && body.is_none() {
                    bodiless = Some((id.clone(), register));
                }
                body = body.filter(|_| register.alive);
            }
            // A recent row is merely ahead of its register. An old row belongs to a listing that
            // moved to another partition, was deleted there, and whose tombstone has since expired.
            (OrderingSource::Registers { until }, None) => {
                body = body.filter(|_| at.0 >= until.0.saturating_sub(DAY_MS));
            }
            (OrderingSource::RowTimes { now }, _) => {
                sent = at.max(TimeMs(now.0.saturating_sub(AGE_MAX_MS)));
                // No queued message is old enough to predate a delete that would be clamped.
                replay.delete = (body.is_none() && sent == at).then_some(at);
            }
            (OrderingSource::NoSequence, _) => {}
        }
        let message = message.map(|message| (id.clone(), message));
        let listing = body.map(RawValue::from_string).transpose()?;
        let is_known = listing.is_some() || replay.delete.is_some();
        let listing = is_known.then_some(RestoredListing { id, replay, sent, listing });
        // A snapshot repeats old rows, and a revision can run ahead of the clock.
        Ok(Merged { listing, written: at.min(revision.time()), bodiless, message, percent })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tombstone(id: &str, at: u64) -> OrderingRecord {
        let state = SavedRegister { delete: Some(TimeMs(at)), ..SavedRegister::default() };
        OrderingRecord::Register { at: TimeMs(at), id: id.into(), state: Some(state) }
    }

    fn tombstones(records: &[OrderingRecord], at: u64, is_complete: bool) -> String {
        let mut merger = Merger::new(Sorter::new(&std::env::temp_dir(), 1).unwrap(), TimeMs(at));
        for record in records {
            merger.push(Record::Ordering(record.clone()), is_complete).unwrap();
        }
        let mut found = Vec::new();
        let collect = |merged: Merged| {
            let show = |one: RestoredListing| format!("{}{}", one.id, one.replay.delete.unwrap());
            found.extend(merged.listing.map(show));
            Ok(())
        };
        merger.finish(OrderingSource::Registers { until: TimeMs(at) }, collect).unwrap();
        found.join(" ")
    }

    #[test]
    fn the_last_register_before_the_restored_time_wins() {
        let expired = OrderingRecord::Register { at: TimeMs(4), id: "b".into(), state: None };
        let records = [tombstone("b", 1), tombstone("a", 2), tombstone("a", 3), expired];
        assert_eq!(tombstones(&records, 2, true), "a2 b1");
        assert_eq!(tombstones(&records, 4, true), "a3");
    }

    #[test]
    fn only_a_complete_scan_replaces_the_earlier_records_of_its_slots() {
        let slot = Slot::of_id("a").0;
        let reset = OrderingRecord::Reset { first: slot, last: slot };
        let records = [tombstone("a", 1), tombstone("b", 2), reset, tombstone("a", 3)];
        assert_eq!(tombstones(&records[..3], 9, true), "b2");
        assert_eq!(tombstones(&records[..3], 9, false), "a1 b2");
        assert_eq!(tombstones(&records, 9, true), "a3 b2");
    }
}
