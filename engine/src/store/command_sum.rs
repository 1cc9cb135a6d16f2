//! Identifies the commands that a replica has applied, without its log.
//!
//! After a rewind, two replicas can apply different commands under the same terms and indexes.
//! Their sums then differ from that index on, whatever is applied or purged later. Unlike the
//! ledger, the sum depends on no stored row, so damaged contents cannot change it.
//!
//! Replicas are rarely at the same index, so each also keeps a *mark*, its sum at the first command
//! of a term. A history that continues from restored disks begins with an election, and therefore
//! with a mark that the lost history lacks.

use bincode::{Decode, Encode};
use platbook_protocol::slot;

use super::layout::{LayoutError, Reader, Writer};
use super::{Entry, EntryBody, ShardStore};

/// The number of marks that are kept. They are part of the state, which every batch writes.
const MARKS_MAX: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
struct Mark {
    index: u64,
    sum: u64,
}

/// The wrapping sum of one hash for each applied command, and its latest marks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct CommandSum {
    sum: u64,
    /// The term of the last command.
    term: u64,
    /// The newest comes first.
    marks: [Option<Mark>; MARKS_MAX],
}

impl CommandSum {
    /// Adds the next applied entry.
    pub(super) fn add(&mut self, entry: &Entry) {
        let EntryBody::Command(payload) = &entry.body else { return };
        // The index is included so that the order of the commands matters.
        let parts = [entry.position.index, slot::hash(payload)].map(u64::to_le_bytes);
        self.sum = self.sum.wrapping_add(slot::hash(parts.as_flattened()));
        if self.term != entry.position.term {
            self.term = entry.position.term;
            self.marks.rotate_right(1);
            self.marks[0] = Some(Mark { index: entry.position.index, sum: self.sum });
        }
    }

    /// Returns the sum of a split's child, whose terms and indexes begin again.
    pub(super) fn for_child(self) -> CommandSum {
        CommandSum { sum: self.sum, ..CommandSum::default() }
    }

    /// `[sum u64][term u64][count u8]`, then for each mark `[index u64][sum u64]`.
    pub(super) fn write(writer: Writer, own: &CommandSum) -> Writer {
        let marks = own.marks.iter().flatten();
        let head = writer.u64(own.sum).u64(own.term).u8(marks.clone().count() as u8);
        marks.fold(head, |writer, mark| writer.u64(mark.index).u64(mark.sum))
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<CommandSum, LayoutError> {
        let mut own = CommandSum { sum: reader.u64()?, term: reader.u64()?, ..Default::default() };
        let found = reader.u8()?;
        for mark in own.marks.get_mut(..found.into()).ok_or(LayoutError::Tag { found })? {
            *mark = Some(Mark { index: reader.u64()?, sum: reader.u64()? });
        }
        Ok(own)
    }
}

/// What a replica has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct AppliedCommands {
    /// The index of its last applied entry.
    pub index: u64,
    /// Its sum at that index.
    pub sum: CommandSum,
}

impl AppliedCommands {
    /// Returns whether two replicas have provably applied different commands.
    pub fn contradict(&self, other: &AppliedCommands) -> bool {
        if self.index == other.index {
            return self.sum != other.sum;
        }
        // A replica with a full list may have dropped earlier marks.
        let oldest = |one: &Self| one.sum.marks[MARKS_MAX - 1].map_or(0, |mark| mark.index);
        let shared = oldest(self).max(oldest(other))..=self.index.min(other.index);
        let [own, others] = [self, other]
            .map(|one| one.sum.marks.iter().flatten().filter(|mark| shared.contains(&mark.index)));
        !own.eq(others)
    }
}

impl ShardStore {
    /// Returns what a replica has applied, or `None` below format level 7.
    pub fn applied_commands(&self) -> Option<AppliedCommands> {
        let state = self.inner.shown_state();
        Some(AppliedCommands { index: state.position?.index, sum: state.command_sum? })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::store::Position;

    /// Applies one entry for each term and payload, from index 1 on. An empty payload is a blank.
    fn applied(entries: &[(u64, &'static str)]) -> AppliedCommands {
        let mut sum = CommandSum::default();
        for (index, &(term, payload)) in (1..).zip(entries) {
            let body = match payload {
                "" => EntryBody::Blank,
                _ => EntryBody::Command(Bytes::from_static(payload.as_bytes())),
            };
            sum.add(&Entry { position: Position { term, index }, body });
        }
        AppliedCommands { index: entries.len() as u64, sum }
    }

    #[test]
    fn the_sum_matches_the_stored_format() {
        let own = applied(&[(3, ""), (3, "a")]).sum;
        let sum = 0xf078_1ad8_c7ad_797e_u64.to_le_bytes();
        let mut golden =
            [&[1][..], &sum, &3u64.to_le_bytes(), &[1], &2u64.to_le_bytes(), &sum].concat();
        assert_eq!(CommandSum::write(Writer::versioned(1), &own).done(), golden);
        let read = |bytes: &[u8]| CommandSum::read(&mut Reader::versioned(bytes, 1)?);
        assert_eq!(read(&golden), Ok(own));
        golden[17] = 17;
        assert_eq!(read(&golden), Err(LayoutError::Tag { found: 17 }));
    }

    #[test]
    fn no_two_points_of_one_history_contradict_each_other() {
        let terms = (1..=2 * MARKS_MAX as u64).map(|term| [(term, ""), (term, "a"), (term, "b")]);
        let log: Vec<_> = terms.flatten().collect();
        let points: Vec<_> = (0..=log.len()).map(|end| applied(&log[..end])).collect();
        for one in &points {
            assert!(points.iter().all(|other| !one.contradict(other)), "{}", one.index);
        }
    }

    #[test]
    fn a_lost_history_is_told_from_a_shorter_or_longer_one() {
        let snapshot = [(1, ""), (1, "a")];
        let after = |rest: &[(u64, &'static str)]| applied(&[&snapshot, rest].concat());
        let new = [(2, ""), (2, "x"), (2, "y"), (2, "z"), (2, "z"), (2, "z"), (2, "z")];
        for lost in [
            [(1, "b"), (1, "c"), (1, "d"), (1, "e")],
            [(2, ""), (2, "b"), (2, "y"), (2, "z")],
            [(1, "b"), (2, ""), (3, ""), (3, "c")],
        ] {
            for end in 2..=new.len() {
                let (lost, new) = (after(&lost), after(&new[..end]));
                assert!(lost.contradict(&new) && new.contradict(&lost), "{lost:?} at {end}");
            }
        }
    }

    #[test]
    fn at_one_index_every_command_and_their_order_matter() {
        let one = applied(&[(1, "a"), (1, "b"), (1, "c")]);
        assert!(one.contradict(&applied(&[(1, "a"), (1, "c"), (1, "b")])));
    }
}
