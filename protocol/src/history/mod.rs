//! The identity of a shard's history.
//!
//! When disks return to an earlier state, the cluster ID, Raft terms and sequence numbers can all
//! repeat with other content. Each replica therefore draws a random [`Era`] when it starts, and
//! stamps it on the entries that it proposes. A shard records the first change of each era. A
//! restored disk needs a new process, so the changes that follow a rewind are in a new era.
//!
//! A reader remembers a [`Point`]: its position, and the shard's era when it last read. The point
//! belongs to the shard's history if that era exists and did not end before the position. Restarts,
//! elections, moves and splits only append eras, so they keep every point valid.
//!
//! [`marks`] adds eras to resume tokens, and [`calls`] defines the RPCs.

pub mod calls;
pub mod marks;

use bincode::{Decode, Encode};

use crate::Seq;
use crate::planted::OrderingBug;

/// The number of eras that a shard remembers.
const ERAS_MAX: usize = 1_024;

/// Identifies the changes that one replica proposed during one run of its process. The default
/// stands for the changes before [`Level::ERAS`](crate::level::Level::ERAS).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Era(pub u32);

/// What a reader has seen of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Point {
    /// The shard's era after the reader last read from it.
    pub era: Era,
    /// The reader's position, which may be in an earlier era.
    pub seq: Seq,
}

/// The eras of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Eras {
    /// Each era after its first change, in ascending order. Never empty.
    starts: Vec<(Seq, Era)>,
}

impl Default for Eras {
    fn default() -> Eras {
        Eras { starts: vec![(Seq(0), Era::default())] }
    }
}

impl Eras {
    /// The inverse of [`Eras::starts`]. Returns `None` if the list is empty or does not ascend.
    pub fn from_starts(starts: Vec<(Seq, Era)>) -> Option<Eras> {
        let ascends = starts.is_sorted_by(|a, b| a.0 < b.0);
        (ascends && !starts.is_empty()).then_some(Eras { starts })
    }

    /// Returns the first change of each era, and the era.
    pub fn starts(&self) -> &[(Seq, Era)] {
        &self.starts
    }

    /// Returns the era of the last change.
    pub fn current(&self) -> Era {
        self.era_of(Seq(u64::MAX)).unwrap_or_default()
    }

    /// Returns the era of a change, or `None` if it has been forgotten.
    pub fn era_of(&self, seq: Seq) -> Option<Era> {
        let begun = self.starts.partition_point(|(first, _)| *first <= seq);
        Some(self.starts[begun.checked_sub(1)?].1)
    }

    /// Records that `era` begins with the change `first`.
    pub fn begin(&mut self, first: Seq, era: Era) {
        self.starts.push((first, era));
        if self.starts.len() > ERAS_MAX {
            self.starts.remove(0);
        }
    }

    /// Returns whether `point` belongs to the history that ends with the change `newest`. A point
    /// that precedes every remembered era is accepted, because nothing contradicts it.
    pub fn contains(&self, point: Point, newest: Seq) -> bool {
        if OrderingBug::UnnoticedRewind.is_planted_for_test() {
            return true;
        }
        // A replica that leads twice without a restart has two eras with one ID.
        let next =
            self.starts.iter().rposition(|(_, era)| *era == point.era).map_or(0, |at| at + 1);
        match self.starts.get(next) {
            Some((first, _)) => point.seq < *first,
            None => point.seq <= newest,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn eras(starts: &[(u64, u32)]) -> Eras {
        let mut eras = Eras::default();
        starts.iter().for_each(|(first, era)| eras.begin(Seq(*first), Era(*era)));
        eras
    }

    fn point(era: u32, seq: u64) -> Point {
        Point { era: Era(era), seq: Seq(seq) }
    }

    #[test]
    fn later_eras_keep_every_point_valid() {
        let eras = eras(&[(3, 7), (6, 8), (9, 7)]);
        for point in [point(0, 0), point(0, 2), point(7, 5), point(8, 1), point(8, 8), point(7, 12)]
        {
            assert!(eras.contains(point, Seq(12)), "{point:?}");
        }
        assert_eq!((eras.era_of(Seq(8)), eras.current()), (Some(Era(8)), Era(7)));
    }

    #[test]
    fn a_point_of_a_lost_history_is_refused_after_its_position_has_been_overtaken() {
        // Era 7 once reached change 9, and era 8 followed it. The disks returned to change 5.
        let (idle, busy) = (eras(&[(3, 7)]), eras(&[(3, 7), (6, 9)]));
        for (eras, newest) in [(idle, Seq(5)), (busy, Seq(100))] {
            assert!(eras.contains(point(7, 5), newest));
            for lost in [point(7, 6), point(7, 9), point(8, 4), point(8, 12)] {
                assert!(!eras.contains(lost, newest), "{lost:?}");
            }
        }
    }

    #[test]
    fn only_points_before_the_remembered_eras_are_accepted_unchecked() {
        let starts: Vec<_> = (1..=ERAS_MAX as u32 + 5).map(|era| (u64::from(era), era)).collect();
        let eras = eras(&starts);
        assert_eq!((eras.starts().len(), eras.era_of(Seq(5))), (ERAS_MAX, None));
        assert!(eras.contains(point(5, 5), Seq(2_000)));
        assert!(!eras.contains(point(5, 6), Seq(2_000)));
    }
}
