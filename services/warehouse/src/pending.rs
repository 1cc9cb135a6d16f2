//! Rows that have been received but not yet written to a file.

use std::collections::BTreeMap;

use platbook_client::changes::Event;
use platbook_client::group::Batch;
use platbook_protocol::{Slot, SlotRange, TimeMs};

use crate::changes::{Reason, Row, encode};
use crate::error::WarehouseError;
use crate::file::Encoded;
use crate::late::Report;
use crate::listing::Interpreter;
use crate::month::Month;
use crate::ranges::Layout;
use crate::resync::{Deletion, Verdict};

/// The approximate size of a row without its listing body.
pub(crate) const ROW_BYTES: usize = 256;

/// Buffered rows. They borrow their data from the batches, so listing bodies are not copied.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    /// Each batch, with one verdict per event.
    batches: Vec<(Batch, Vec<Verdict>)>,
    deletions: Vec<(Deletion, Reason)>,
    bytes: usize,
}

impl Pending {
    /// Returns the approximate memory use, which is zero only if there are no rows.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn add_batch(&mut self, batch: &Batch, verdicts: Vec<Verdict>) {
        if verdicts.iter().all(|verdict| *verdict == Verdict::Skip) {
            return;
        }
        // Skipped rows count too, because the whole batch stays in memory.
        for change in batch.changes() {
            self.bytes += ROW_BYTES + Row::of(change).body().len();
        }
        for event in batch.events() {
            if let Event::Late(late) = event {
                self.bytes += ROW_BYTES + late.listing.as_ref().map_or(0, |one| one.body().len());
            }
        }
        self.batches.push((batch.clone(), verdicts));
    }

    pub(crate) fn reports(&self, now: TimeMs) -> Vec<Report> {
        let events = self.batches.iter().flat_map(|(batch, all)| batch.events().iter().zip(all));
        let reports = events.filter_map(|event| match event {
            (Event::Late(late), Verdict::Write) => Some(Report::of(late, now)),
            _ => None,
        });
        reports.collect()
    }

    pub(crate) fn add_deletion(&mut self, deletion: Deletion, reason: Reason) {
        self.bytes += ROW_BYTES;
        self.deletions.push((deletion, reason));
    }

    /// Encodes one file for each month and range that has rows.
    pub(crate) fn encode(
        &self,
        now: TimeMs,
        interpreter: &Interpreter,
        layout: &Layout,
    ) -> Result<Vec<(Month, SlotRange, Encoded)>, WarehouseError> {
        let current = Month::of(now);
        let place = |row: &Row<'_>| {
            (row.month(current), layout.range_of(Slot::of(row.zip.as_bytes())).first)
        };
        let mut files: BTreeMap<(Month, Slot), Vec<Row<'_>>> = BTreeMap::new();
        for (deletion, reason) in &self.deletions {
            let row = Row { reason: *reason, ..deletion.row(now) };
            files.entry(place(&row)).or_default().push(row);
        }
        for (batch, verdicts) in &self.batches {
            for (event, verdict) in batch.events().iter().zip(verdicts) {
                let Event::Change(change) = event else { continue };
                let mut row = Row::of(change);
                match *verdict {
                    Verdict::Skip => continue,
                    Verdict::Write | Verdict::WriteAs(_) => {}
                    Verdict::Restore(_) => row.reason = Reason::RestoredState,
                }
                if let Verdict::WriteAs(revision) | Verdict::Restore(Some(revision)) = *verdict {
                    row = Row { revision, changed_at: now, ..row };
                }
                files.entry(place(&row)).or_default().push(row);
            }
        }
        let file =
            |((month, slot), rows)| Ok((month, layout.range_of(slot), encode(rows, interpreter)?));
        files.into_iter().map(file).collect()
    }
}
