//! Notes which listings the change stream has changed in the ZIPs that have a mirror.
//!
//! Marks only save work. Each names its predecessor in the ZIP, so a mirror uses them only if they
//! lead from its own version to the store's without a gap. Any of them can therefore be dropped.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};

use platbook_client::changes::{Change, ChangeOp};
use platbook_protocol::{Revision, Seq, Zip};

/// With more changes, it is cheaper to read the ZIP than each listing.
const ZIP_MARKS_MAX: usize = 1_000;
/// About 10 MB with IDs of the usual length.
const MARKS_MAX: usize = 100_000;

/// The current revisions of some listings by their IDs, or `None` for those that have left the ZIP.
pub(super) type Changed = BTreeMap<String, Option<Revision>>;

struct Mark {
    prev: Seq,
    seq: Seq,
    id: String,
    revision: Option<Revision>,
}

#[derive(Default)]
struct Trail {
    /// The last change that is known to be in the ZIP's mirror.
    read_until: Option<Seq>,
    marks: Vec<Mark>,
}

#[derive(Default)]
struct Trails {
    by_zip: HashMap<Zip, Trail>,
    marks: usize,
}

#[derive(Default)]
pub(crate) struct Marks(Mutex<Trails>);

impl Marks {
    fn trails(&self) -> MutexGuard<'_, Trails> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn record(&self, change: &Change) {
        self.push(change.zip, || Mark {
            prev: change.prev,
            seq: change.seq,
            id: change.id.to_string(),
            revision: match change.what {
                ChangeOp::Delete | ChangeOp::MovedTo(_) => None,
                _ => Some(change.revision),
            },
        });
    }

    fn push(&self, zip: Zip, mark: impl FnOnce() -> Mark) {
        let trails = &mut *self.trails();
        let Some(trail) = trails.by_zip.get_mut(&zip) else { return };
        let mark = mark();
        // The stream can lag behind a read, and repeats its last changes after an error.
        if trail.marks.last().map(|last| last.seq).or(trail.read_until) >= Some(mark.seq) {
            return;
        }
        if trails.marks == MARKS_MAX {
            *trails = Trails::default();
        } else if trail.marks.len() == ZIP_MARKS_MAX {
            trails.by_zip.remove(&zip);
            trails.marks -= ZIP_MARKS_MAX;
        } else {
            trail.marks.push(mark);
            trails.marks += 1;
        }
    }

    /// Forgets every ZIP, because the stream has missed changes or belongs to another store.
    pub(crate) fn clear(&self) {
        *self.trails() = Trails::default();
    }

    /// Starts to mark a ZIP. Call it before reading the ZIP, so that no later change is missed.
    pub(super) fn watch(&self, zip: Zip) {
        self.trails().by_zip.entry(zip).or_default();
    }

    /// Drops the marks of the changes that have been read.
    pub(super) fn advance(&self, zip: Zip, read_until: Seq) {
        let trails = &mut *self.trails();
        let Some(trail) = trails.by_zip.get_mut(&zip) else { return };
        let read = trail.marks.partition_point(|mark| mark.seq <= read_until);
        trail.marks = trail.marks.split_off(read);
        trail.read_until = Some(read_until);
        trails.marks -= read;
    }

    /// Returns the effect of the changes after `from` and up to `to`, if all of them are marked.
    pub(super) fn between(&self, zip: Zip, from: Seq, to: Seq) -> Option<Changed> {
        let trails = self.trails();
        let marks = trails.by_zip.get(&zip)?.marks.iter();
        let mut changed = Changed::new();
        let mut reached = from;
        for mark in marks.filter(|mark| from < mark.seq && mark.seq <= to) {
            if mark.prev != reached {
                return None;
            }
            reached = mark.seq;
            changed.insert(mark.id.clone(), mark.revision);
        }
        (reached == to).then_some(changed)
    }

    /// Returns the number of changes that the stream has delivered after `seq`, if it is known.
    pub(super) fn count_after(&self, zip: Zip, seq: Seq) -> Option<usize> {
        let trails = self.trails();
        let trail = trails.by_zip.get(&zip)?;
        (trail.read_until == Some(seq)).then_some(trail.marks.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ZIP: Zip = Zip::Unknown;

    fn push(marks: &Marks, zip: Zip, prev: u64, seq: u64) {
        let revision = Some(Revision(seq));
        marks.push(zip, || Mark { prev: Seq(prev), seq: Seq(seq), id: "a".into(), revision });
    }

    #[test]
    fn only_an_unbroken_chain_of_marks_leads_to_a_version() {
        let marks = Marks::default();
        push(&marks, ZIP, 0, 2);
        marks.watch(ZIP);
        // The stream repeats change 5, and misses change 9.
        for (prev, seq) in [(2, 5), (2, 5), (5, 7), (9, 11)] {
            push(&marks, ZIP, prev, seq);
        }
        let between = |from, to| marks.between(ZIP, Seq(from), Seq(to)).map(|found| found["a"]);
        assert_eq!([between(2, 5), between(2, 7)], [5, 7].map(|at| Some(Some(Revision(at)))));
        assert_eq!([between(0, 7), between(2, 9), between(2, 11), between(7, 5)], [None; 4]);
        marks.advance(ZIP, Seq(7));
        assert_eq!([7, 5].map(|seq| marks.count_after(ZIP, Seq(seq))), [Some(1), None]);
        marks.clear();
        assert_eq!(marks.count_after(ZIP, Seq(7)), None);
    }

    #[test]
    fn too_many_marks_are_dropped_and_their_zips_become_unknown() {
        let marks = Marks::default();
        let fill = |zip, count: usize| {
            marks.watch(zip);
            marks.advance(zip, Seq(0));
            (0..count as u64).for_each(|seq| push(&marks, zip, seq, seq + 1));
            marks.count_after(zip, Seq(0))
        };
        assert_eq!((fill(ZIP, ZIP_MARKS_MAX + 1), marks.trails().marks), (None, 0));
        for number in 0..MARKS_MAX / ZIP_MARKS_MAX {
            let zip = Zip::try_parse(&(10_000 + number).to_string()).unwrap();
            assert_eq!(fill(zip, ZIP_MARKS_MAX), Some(ZIP_MARKS_MAX));
        }
        assert_eq!((fill(ZIP, 1), marks.trails().marks), (None, 0));
    }
}
