//! Reads a listing by ID: first its register, then the rows that the register points to.
//!
//! The register and rows may be in different shards, and the listing can move between the reads.
//! The reader therefore accepts a row only if it is consistent with the register, and restarts if
//! its copy of the register is stale. A listing that stays live is never reported missing, and
//! successive reads never return a lower revision. A delete takes effect when the register admits
//! it.
//!
//! A caller that can guess the ZIP may fetch that row concurrently with the register. A live row
//! with exactly the register's revision is correct regardless of when it was read, because the
//! register was current. Any other guessed row is ignored ([`ReadById::on_guess`]).

use bincode::{Decode, Encode};

use crate::row::Row;
use crate::rpc::RegisterView;
use crate::{Revision, Zip};

/// The per-ID response to `POST /rpc/listings`, whose request is a
/// [`ReadRegisters`](crate::rpc::ReadRegisters). It includes the row if that is in the same shard.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum ListingView {
    /// No such listing.
    NotFound,
    /// The listing.
    Found {
        /// The listing's ZIP.
        zip: Zip,
        /// Its revision.
        revision: Revision,
        /// Compressed listing.
        frame: Vec<u8>,
    },
    /// A required row is in another shard, so only the register is returned.
    Elsewhere(RegisterView),
}

/// The next linearizable read for the driver. After each read, the driver must check its deadline
/// on a monotonic clock and, if it has passed, fail as unavailable instead of returning a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReadStep {
    /// Read the register and pass it to [`ReadById::on_register`].
    ReadRegister,
    /// Read a row and pass it to [`ReadById::on_row`].
    ReadRow {
        /// The ZIP of the row.
        zip: Zip,
    },
    /// The read is complete.
    Finished(Reading),
}

/// The result of a read by ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Reading {
    /// The listing exists. Its body is the last one that [`ReadById::on_row`] asked the driver to
    /// keep.
    Found {
        /// The listing's ZIP.
        zip: Zip,
        /// Its revision.
        revision: Revision,
    },
    /// No such listing.
    NotFound,
}

/// The state machine for one read by ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ReadById {
    stage: Stage,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    #[default]
    Register,
    Rows(Rows),
    Finished(Reading),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Rows {
    revision: Revision,
    died: Revision,
    /// The ZIP currently being read.
    zip: Zip,
    is_home: bool,
    /// ZIPs still to read.
    old: Vec<Zip>,
    best: Option<(Revision, Zip)>,
    /// The highest tombstone revision seen.
    mark: Revision,
}

impl ReadById {
    /// Starts a read.
    pub fn new() -> ReadById {
        ReadById::default()
    }

    /// Returns the current step, which stays the same until its result is supplied.
    pub fn next(&self) -> ReadStep {
        match &self.stage {
            Stage::Register => ReadStep::ReadRegister,
            Stage::Rows(rows) => ReadStep::ReadRow { zip: rows.zip },
            Stage::Finished(reading) => ReadStep::Finished(*reading),
        }
    }

    /// Supplies the register, or `None` if the ID is unknown.
    pub fn on_register(&mut self, view: Option<RegisterView>) {
        debug_assert_eq!(self.next(), ReadStep::ReadRegister);
        let view = view.filter(|view| view.alive);
        let home = view.as_ref().and_then(|view| view.zip);
        self.stage = match (view, home) {
            (Some(RegisterView { revision, died, old, .. }), Some(zip)) => {
                let (best, mark) = (None, Revision(0));
                Stage::Rows(Rows { revision, died, zip, is_home: true, old, best, mark })
            }
            (Some(_), None) | (None, _) => Stage::Finished(Reading::NotFound),
        };
    }

    /// Supplies a row that was read before or concurrently with the register. Completes the read
    /// and returns `true` if it matches the register exactly; otherwise the row is ignored.
    pub fn on_guess(&mut self, zip: Zip, row: Option<Row>) -> bool {
        let Stage::Rows(rows) = &self.stage else { return false };
        let revision = rows.revision;
        let is_it = rows.is_home
            && rows.zip == zip
            && row.is_some_and(|row| row.is_live() && row.revision() == revision);
        if is_it {
            self.stage = Stage::Finished(Reading::Found { zip, revision });
        }
        is_it
    }

    /// Supplies the requested row, or `None` if it does not exist. Returns whether the driver must
    /// keep its body in place of any earlier one.
    pub fn on_row(&mut self, row: Option<Row>) -> bool {
        let Stage::Rows(rows) = &mut self.stage else {
            debug_assert!(false, "received a row that was not requested");
            return false;
        };
        let (next, keep) = rows.on_row(row);
        if let Some(stage) = next {
            self.stage = stage;
        }
        keep
    }
}

impl Rows {
    /// Returns the next stage, if it changes, and whether this row is the best so far.
    fn on_row(&mut self, row: Option<Row>) -> (Option<Stage>, bool) {
        let mut keep = false;
        if let Some(row) = row {
            let found = row.revision();
            // The register changed after it was read.
            let outdated = found > self.revision;
            // The move has completed, so the target row was written after it was read.
            let moved = !self.is_home && !row.is_live() && found == self.revision;
            if outdated || moved {
                return (Some(Stage::Register), false);
            }
            if self.is_home && row.is_live() && found == self.revision {
                let reading = Reading::Found { zip: self.zip, revision: found };
                return (Some(Stage::Finished(reading)), true);
            }
            // Ignore rows from before the last delete.
            if found > self.died && row.is_live() && Some((found, self.zip)) > self.best {
                self.best = Some((found, self.zip));
                keep = true;
            } else if found > self.died && !row.is_live() {
                self.mark = self.mark.max(found);
            }
        }
        if let Some(zip) = self.old.pop() {
            (self.zip, self.is_home) = (zip, false);
            return (None, keep);
        }
        let stage = match self.best {
            // A newer tombstone implies a row that these reads missed, so start again.
            Some((revision, _)) if self.mark > revision => Stage::Register,
            None if self.mark > Revision(0) => Stage::Register,
            Some((revision, zip)) => Stage::Finished(Reading::Found { zip, revision }),
            None => Stage::Finished(Reading::NotFound),
        };
        (Some(stage), keep)
    }
}
