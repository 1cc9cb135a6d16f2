//! A consumer group's offset in one shard.
//!
//! A member *claims* a shard with its current generation before reading it. The claim fences
//! acknowledgements from earlier generations, so a member that resumes after being presumed dead
//! cannot move its successor's offset.

use bincode::{Decode, Encode};

use super::roster::Lease;
use crate::token::Position;
use crate::{Seq, TimeMs};

/// A group's stored offset in one shard.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Offset {
    /// The origin to which this offset belongs. See [`super::ConsumerGroup::origin`].
    pub origin: u64,
    /// The generation of the last claim.
    pub generation: u64,
    /// Everything up to here is acknowledged.
    pub position: Position,
    /// The proposer's clock when the offset was last advanced or claimed.
    pub moved: TimeMs,
    /// The limits on log retention for the group.
    pub lease: Lease,
}

/// A member's request to start reading a shard.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Claim {
    /// The group's origin.
    pub origin: u64,
    /// The group's generation.
    pub generation: u64,
    /// Where to begin if the group has no offset of this origin.
    pub start: Position,
    /// The limits on log retention for the group.
    pub lease: Lease,
}

/// The result of a claim or an acknowledgement.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum OffsetOutcome {
    /// The request was accepted. Contains the group's current position.
    Stands(Position),
    /// The request had no effect, because the shard is unclaimed or claimed by another generation.
    Stale {
        /// The generation that holds the claim, or 0 if none does.
        generation: u64,
    },
}

impl Claim {
    /// Applies the claim. If a later generation holds the shard, returns that generation as the
    /// error.
    pub fn on(self, known: Option<Offset>, now: TimeMs) -> Result<Offset, u64> {
        let Claim { origin, generation, start, lease } = self;
        let position = match known {
            Some(known) if known.generation > generation => return Err(known.generation),
            Some(known) if known.origin == origin => known.position,
            Some(_) | None => start,
        };
        Ok(Offset { origin, generation, position, moved: now, lease })
    }
}

impl Offset {
    /// Acknowledges all changes up to `position`. The offset never moves backwards, so this is
    /// idempotent. If another generation holds the shard, returns that generation as the error.
    pub fn acknowledge(
        &mut self,
        generation: u64,
        position: Position,
        now: TimeMs,
    ) -> Result<(), u64> {
        if self.generation != generation {
            return Err(self.generation);
        }
        if progress(&self.position) < progress(&position) {
            (self.position, self.moved) = (position, now);
        }
        Ok(())
    }
}

/// Returns a sort key for positions. A row phase at `seq` sorts before following from `seq`.
pub fn progress(position: &Position) -> (Seq, bool, &[u8]) {
    match position {
        Position::State { seq, cursor } | Position::CatchUp { seq, cursor, .. } => {
            (*seq, false, cursor)
        }
        Position::Follow { seq } => (*seq, true, &[]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Lease = Lease { ms: 1, bytes: 1 };

    fn follow(seq: u64) -> Position {
        Position::Follow { seq: Seq(seq) }
    }

    fn state(seq: u64, cursor: &[u8]) -> Position {
        Position::State { seq: Seq(seq), cursor: cursor.to_vec() }
    }

    fn claim(origin: u64, generation: u64) -> Claim {
        Claim { origin, generation, start: follow(0), lease: LEASE }
    }

    #[test]
    fn positions_are_ordered_by_progress() {
        let cursor = b"a".to_vec();
        let catch_up = Position::CatchUp { after: Seq(9), seq: Seq(20), cursor };
        let passed = [
            state(7, b""),
            state(7, b"a"),
            state(7, b"b"),
            follow(7),
            follow(9),
            catch_up,
            follow(20),
            state(30, b""),
        ];
        assert!(passed.is_sorted_by(|a, b| progress(a) < progress(b)));
    }

    #[test]
    fn only_the_member_with_the_last_claim_acknowledges() {
        let mut offset = claim(1, 5).on(None, TimeMs(1)).expect("nobody has it");
        assert_eq!(offset.acknowledge(5, follow(3), TimeMs(2)), Ok(()));
        assert_eq!(offset.acknowledge(5, follow(2), TimeMs(3)), Ok(()), "changes nothing");
        assert_eq!((offset.position.clone(), offset.moved), (follow(3), TimeMs(2)));
        let mut offset = claim(1, 6).on(Some(offset), TimeMs(4)).expect("it is later");
        assert_eq!(offset.position, follow(3), "it goes on where the other one was");
        assert_eq!(offset.acknowledge(5, follow(9), TimeMs(5)), Err(6));
        assert_eq!(claim(1, 5).on(Some(offset), TimeMs(6)), Err(6));
    }

    #[test]
    fn an_offset_of_an_earlier_origin_is_void() {
        let mut offset = claim(1, 5).on(None, TimeMs(1)).expect("nobody has it");
        offset.acknowledge(5, follow(3), TimeMs(2)).expect("it is its own");
        let offset = claim(6, 6).on(Some(offset), TimeMs(3)).expect("it is later");
        assert_eq!((offset.position, offset.origin), (follow(0), 6));
    }
}
