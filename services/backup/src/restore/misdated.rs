//! Restores the records that were stamped while the cluster time was ahead.
//!
//! Such a record belongs in a restore to any time after the correction. The correction shows in the
//! file names or, if the backup was not running or kept the wrong time, in the journal of a shard.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use platbook_protocol::backup::{OrderingCursor, OrderingRecord, RestoredListing};
use platbook_protocol::correction::{CORRECTION_MS, Lowering};
use platbook_protocol::{Slot, TimeMs};

use crate::lines::Record;
use crate::name::Name;
use crate::timeline::{Correction, Detector, Timeline};

/// Later send times are lowered. A router refuses those that are 30 seconds ahead.
const SENT_AHEAD_MS_MAX: u64 = 20_000;
/// The default skew allowance. A modification time beyond it is lowered with the send time.
const SKEW_MS: u64 = 300_000;

/// Identifies a file among those of all partitions, in the order of reading.
pub(super) type FileIndex = u32;

/// Collects the corrections before the restored time while the files are read.
#[derive(Debug, Default)]
pub(super) struct Misdated {
    at: TimeMs,
    /// The wrong times, with the files in which they can occur.
    wrong: Vec<(RangeInclusive<FileIndex>, RangeInclusive<u64>)>,
    /// The file that is being read.
    pub(super) file: FileIndex,
    /// The first file of the current partition, and the times in the names of all its files.
    first_file: FileIndex,
    times: Vec<TimeMs>,
    /// The earliest restorable time of the partition.
    from: TimeMs,
    /// The journal of each shard, by its first slot.
    journals: BTreeMap<u16, Journal>,
    /// The journals' corrections that the current file has revealed, with their slots.
    found: Vec<(u16, Correction)>,
}

#[derive(Debug)]
struct Journal {
    last_slot: u16,
    detector: Detector,
}

impl Misdated {
    pub(super) fn new(at: TimeMs) -> Misdated {
        Misdated { at, ..Misdated::default() }
    }

    pub(super) fn begin_partition(&mut self, files: &[Name]) {
        let timeline = Timeline::of(files);
        self.first_file = self.file;
        self.times = files.iter().map(|file| file.at).collect();
        self.from = timeline.right.first().map_or(TimeMs(0), |(_, at)| *at);
        self.journals.clear();
        for (index, Correction { first, by, .. }) in timeline.corrections {
            if by <= self.at {
                // Names lag behind the records, so they give only the magnitude of the wrong times.
                let files = self.first_file..=self.first_file + index as FileIndex;
                self.wrong.push((files, by.0.midpoint(first.0)..=u64::MAX));
            }
        }
    }

    pub(super) fn observe(&mut self, record: &Record<'_>) {
        let Record::Ordering(OrderingRecord::Register { at, id, .. }) = record else { return };
        let Slot(slot) = Slot::of_id(id);
        let Some((&first_slot, journal)) = self.journals.range_mut(..=slot).next_back() else {
            return;
        };
        // The records of a scan have no time.
        if *at > TimeMs(0) && slot <= journal.last_slot {
            // Once the present has reached the wrong times, they no longer identify their records.
            self.found.retain(|(own, correction)| *own != first_slot || *at < correction.first);
            self.found.extend(journal.detector.observe(*at).map(|found| (first_slot, found)));
        }
    }

    /// Ends a file, whose trailer has these cursors.
    pub(super) fn end_file(&mut self, cursors: &[OrderingCursor]) {
        // After a split, the records of the two halves are not in one order.
        let is_unsplit = |first: &u16, journal: &Journal| {
            cursors.iter().any(|cursor| (cursor.first, cursor.last) == (*first, journal.last_slot))
        };
        self.journals.retain(|first, journal| is_unsplit(first, journal));
        for (slot, Correction { first, last, by }) in std::mem::take(&mut self.found) {
            if by <= self.at && self.journals.contains_key(&slot) {
                // Rows follow their decisions, and other shards have seen the same error.
                let earliest = first.0.saturating_sub(CORRECTION_MS).max(by.0.midpoint(first.0));
                let files = self.first_file..=self.last_file_before(by);
                self.wrong.push((files, earliest..=last.0.saturating_add(CORRECTION_MS)));
            }
        }
        for cursor in cursors {
            let journal = Journal { last_slot: cursor.last, detector: Detector::after(self.from) };
            self.journals.entry(cursor.first).or_insert(journal);
        }
        self.file += 1;
    }

    /// Returns the last file that can have rows from before `time`. While the backup catches up,
    /// they trail the journal.
    fn last_file_before(&self, time: TimeMs) -> FileIndex {
        let later = self.times.iter().skip((self.file - self.first_file) as usize);
        self.file + later.take_while(|at| **at < time).count() as FileIndex
    }

    /// Returns whether a record with a time after the restored one was in fact written before it.
    pub(super) fn is_earlier(&self, file: FileIndex, at: TimeMs) -> bool {
        self.wrong.iter().any(|(files, times)| files.contains(&file) && times.contains(&at.0))
    }
}

/// Lowers a listing's future send times to `now`, and returns whether it had any.
pub(super) fn lower(listing: &mut RestoredListing, now: TimeMs) -> bool {
    let rule = Lowering { now, limit: TimeMs(now.0 + SENT_AHEAD_MS_MAX) };
    let is_future = listing.sent > rule.limit;
    if is_future {
        listing.sent = now;
    }
    rule.apply(&mut listing.replay.upsert, &mut listing.replay.delete, SKEW_MS) || is_future
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timeline::tests::{DAY, START, files};

    /// Reads files, each with its name's time and those of its journal, in seconds since `START`.
    /// Returns the times of the records that a restore to `at` includes.
    fn restored(series: &[(u64, &[u64])], at: u64) -> Vec<u64> {
        let time = |seconds: u64| TimeMs((START + seconds) * 1_000);
        let mut misdated = Misdated::new(time(at));
        let names: Vec<u64> = series.iter().map(|(name, _)| START + name).collect();
        misdated.begin_partition(&files(&names));
        let mut records = Vec::new();
        for (_, journal) in series {
            for &seconds in *journal {
                let record =
                    OrderingRecord::Register { at: time(seconds), id: "a".into(), state: None };
                misdated.observe(&Record::Ordering(record));
                records.push((misdated.file, seconds));
            }
            misdated.end_file(&[OrderingCursor::start(0, u16::MAX)]);
        }
        records
            .retain(|(file, seconds)| *seconds <= at || misdated.is_earlier(*file, time(*seconds)));
        records.into_iter().map(|(_, seconds)| seconds).collect()
    }

    #[test]
    fn future_records_are_restored_from_the_correction_on() {
        let continuous: &[(u64, &[u64])] =
            &[(0, &[]), (10, &[5, DAY + 12]), (DAY + 20, &[DAY + 15]), (30, &[]), (50, &[45])];
        let stuck: &[(u64, &[u64])] =
            &[(0, &[]), (DAY + 20, &[5, DAY + 12, DAY + 15]), (DAY + 20, &[30, 45])];
        let afterwards: &[(u64, &[u64])] = &[(0, &[]), (60, &[5, DAY + 12, DAY + 15, 30, 45])];
        for series in [continuous, stuck, afterwards] {
            assert_eq!(restored(series, 8), [5]);
            assert_eq!(restored(series, 40)[..3], [5, DAY + 12, DAY + 15]);
            assert!(!restored(series, 40).contains(&45));
        }
    }

    #[test]
    fn later_records_with_the_same_times_are_not_restored() {
        let next_day: &[(u64, &[u64])] =
            &[(0, &[]), (60, &[DAY + 12, 30]), (DAY + 60, &[DAY + 12])];
        assert_eq!(restored(next_day, 100), [DAY + 12, 30]);
        let same_file: &[(u64, &[u64])] = &[(0, &[]), (DAY + 60, &[DAY + 12, 30, DAY + 13])];
        assert_eq!(restored(same_file, 100), [30]);
    }
}
