//! Split history, and how consumers follow the change stream across splits.
//!
//! In a split, the *parent* keeps its lower slots and a new *child* takes the rest. The child's
//! sequence numbers continue from the parent's last change before the split, and the earlier
//! history of its listings stays in the parent's log.
//!
//! The invariant is that a consumer receives nothing from a child until it has read the parent up
//! to the split. It then gets every change once, in order within each ZIP. [`waits_for`] enforces
//! this order, and [`resume`] derives positions in children that a resume token predates.

use std::collections::{BTreeMap, BTreeSet};

use crate::map::{Shard, ShardMap};
use crate::token::Position;
use crate::{Seq, ShardId, SlotRange};

/// A consumer's position in each shard.
pub type Positions = BTreeMap<ShardId, Position>;

/// A completed split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompletedSplit {
    /// The new shard.
    pub child: ShardId,
    /// The shard that was split.
    pub parent: ShardId,
    /// The last change of the parent before the split.
    pub seq: Seq,
    /// The epoch of the map that published the split.
    pub epoch: u64,
}

impl ShardMap {
    /// Returns the completed splits, oldest first.
    pub fn births(&self) -> Vec<CompletedSplit> {
        let birth = |(child, origin): (&ShardId, &crate::map::Origin)| {
            let (child, parent, epoch) = (*child, origin.parent, origin.epoch);
            Some(CompletedSplit { child, parent, seq: origin.seq?, epoch })
        };
        let mut births: Vec<CompletedSplit> =
            self.transitions.origins.iter().filter_map(birth).collect();
        births.sort_by_key(|birth| (birth.epoch, birth.child));
        births
    }

    /// Returns the child of the unfinished split in which `id` is the parent or child, if any.
    pub fn split_under_way(&self, id: ShardId) -> Option<&Shard> {
        let mut origins = self.transitions.origins.iter();
        let (child, _) = origins.find(|(child, origin)| {
            origin.seq.is_none() && (**child == id || origin.parent == id)
        })?;
        self.shard(*child)
    }

    /// Returns whether a shard took part in a split, so that its log alone cannot rebuild its
    /// state.
    pub fn is_split(&self, id: ShardId) -> bool {
        let mut origins = self.transitions.origins.iter();
        origins.any(|(child, origin)| *child == id || origin.parent == id)
    }

    /// Returns a shard's original slots, including those since moved to its descendants.
    pub fn first_slots(&self, id: ShardId) -> Option<SlotRange> {
        let own = self.shard(id)?.slots?;
        let origins = self.transitions.origins.iter();
        let children = origins.filter(|(_, origin)| origin.parent == id);
        let given = children.filter_map(|(child, _)| self.first_slots(*child));
        let last = given.map(|slots| slots.last).max().map_or(own.last, |last| last.max(own.last));
        Some(SlotRange { first: own.first, last })
    }
}

/// Derives a consumer's start position in a child from its position in the parent. The split
/// happened after change `born`, and unread changes up to it still come from the parent.
pub fn at_birth(parent: &Position, born: Seq) -> Position {
    match parent {
        // The state phase is incomplete. Rows are scanned in slot order, so the cursor is also
        // valid in the child.
        Position::State { cursor, .. } => Position::State { seq: born, cursor: cursor.clone() },
        Position::CatchUp { after, .. } if *after < born => {
            Position::CatchUp { after: *after, seq: born, cursor: Vec::new() }
        }
        Position::CatchUp { .. } | Position::Follow { .. } => Position::Follow { seq: born },
    }
}

/// Adds positions for the children whose splits were published after `epoch`.
pub fn add_born(map: &ShardMap, epoch: u64, positions: &mut Positions) {
    for birth in map.births().iter().filter(|birth| birth.epoch > epoch) {
        if let Some(parent) = positions.get(&birth.parent)
            && !positions.contains_key(&birth.child)
        {
            let position = at_birth(parent, birth.seq);
            positions.insert(birth.child, position);
        }
    }
}

/// Repositions a consumer when the log no longer retains the changes after `from`. Shards split off
/// since then have the same gap, so they also catch up from current rows.
pub fn replace(
    map: &ShardMap,
    positions: &mut Positions,
    (shard, from): (ShardId, Seq),
    position: Position,
) {
    positions.insert(shard, position);
    let mut replaced = BTreeSet::from([shard]);
    for CompletedSplit { child, parent, seq, .. } in map.births() {
        if seq <= from || !replaced.contains(&parent) {
            continue;
        }
        let (Some(old), Some(parent)) = (positions.get(&child), positions.get(&parent)) else {
            continue;
        };
        let new = match (old, at_birth(parent, seq)) {
            (Position::State { .. }, _) | (_, Position::State { .. }) => {
                Position::State { seq, cursor: Vec::new() }
            }
            (Position::CatchUp { after, seq, .. }, _) => {
                Position::CatchUp { after: from.min(*after), seq: *seq, cursor: Vec::new() }
            }
            (Position::Follow { .. }, new) => new,
        };
        positions.insert(child, new);
        replaced.insert(child);
    }
}

/// Returns the parent and the sequence number that a consumer must reach there before reading
/// `child`, or `None` if it can proceed.
pub fn waits_for(map: &ShardMap, child: ShardId, positions: &Positions) -> Option<(ShardId, Seq)> {
    let origin = map.transitions.origins.get(&child)?;
    let (parent, born) = (origin.parent, origin.seq?);
    let is_past = match positions.get(&parent)? {
        // The parent may have split before its first change and still be waiting for its own
        // parent.
        Position::Follow { seq } => *seq >= born && waits_for(map, parent, positions).is_none(),
        Position::State { .. } | Position::CatchUp { .. } => false,
    };
    (!is_past).then_some((parent, born))
}

/// Returns the positions for the `wanted` shards and any ancestors that must be read first, given
/// the positions `known` at map `epoch`.
///
/// # Errors
///
/// Returns the first shard for which no position can be derived.
pub fn resume(
    map: &ShardMap,
    epoch: u64,
    known: &Positions,
    wanted: &[ShardId],
) -> Result<Positions, ShardId> {
    let mut known = known.clone();
    add_born(map, epoch, &mut known);
    let (mut left, mut found) = (wanted.to_vec(), Positions::new());
    while let Some(shard) = left.pop() {
        let position = known.get(&shard).ok_or(shard)?;
        if let Some((parent, _)) = waits_for(map, shard, &known)
            && !found.contains_key(&parent)
        {
            left.push(parent);
        }
        found.insert(shard, position.clone());
    }
    Ok(found)
}

#[cfg(test)]
mod tests;
