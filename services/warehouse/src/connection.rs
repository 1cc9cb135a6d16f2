//! Tracks the progress of one connection to the change stream. This module performs no I/O.
//!
//! Snapshots and catch-ups start only when a connection opens, so its opening position determines
//! the gaps, and the shards whose snapshot must be checked for deleted listings.

use std::collections::{BTreeMap, BTreeSet};

use platbook_client::changes::Event;
use platbook_delta::snapshot::Snapshot;
use platbook_protocol::token::{Position, Token};
use platbook_protocol::{ShardId, Slot, SlotRange};

use crate::changes::Row;
use crate::gaps::Extent;
use crate::origin::effective_at;
use crate::position::TablePosition;
use crate::progress::{self, Progress};
use crate::resync::{Baseline, Verdict};
use crate::source::Topology;

/// A snapshot of a shard for which the table already has live listings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Resync {
    slots: SlotRange,
    seq: u64,
    /// The shard's latest sequence number after the snapshot ended. A snapshot can omit listings
    /// that change meanwhile, so a listing counts as deleted only once the stream has reached it.
    pub(crate) horizon: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct Connection {
    /// The position after the last batch.
    position: Token,
    /// The progress in the table, as this member last read or wrote it.
    committed: BTreeMap<u32, Progress>,
    /// The progress in this member's shards, including uncommitted batches.
    received: BTreeMap<u32, Progress>,
    /// The shards whose snapshot is not older than the table.
    current: BTreeSet<u32>,
    /// The shards that send their first snapshot since the cluster has replaced another.
    pub(crate) replacing: BTreeSet<u32>,
    /// Where and when the uncommitted gaps of each shard lie.
    pub(crate) extents: BTreeMap<u32, Extent>,
    /// Nothing is committed until these are complete, because a snapshot that was resumed halfway
    /// could not tell which listings its first half contained.
    pub(crate) resyncs: BTreeMap<u32, Resync>,
    /// Whether a snapshot replaces expired changes, and the gap has not been reported yet.
    pub(crate) has_expired: bool,
}

impl Connection {
    /// Plans a connection that opens at `start`. `occupied` has the slots with live listings.
    pub(crate) fn open(
        start: &Token,
        table: &TablePosition,
        topology: &Topology,
        occupied: &BTreeSet<Slot>,
    ) -> Connection {
        let mut connection = Connection {
            position: start.clone(),
            committed: table.progress.clone(),
            received: BTreeMap::new(),
            current: BTreeSet::new(),
            replacing: BTreeSet::new(),
            extents: BTreeMap::new(),
            resyncs: BTreeMap::new(),
            has_expired: false,
        };
        for (&ShardId(shard), position) in &start.shards {
            let seq = position.seq().0;
            let mut progress = table.progress.get(&shard).cloned().unwrap_or_default();
            progress.seq = progress.seq.or(table.get(shard).map(|known| known.seq().0));
            let mut replaces_changes = matches!(position, Position::CatchUp { .. });
            if matches!(position, Position::State { cursor, .. } if cursor.is_empty()) {
                connection.has_expired |= progress.seq.is_some_and(|known| known < seq);
                replaces_changes = table.cluster_number > 1;
                if let Some(slots) = topology.shards.get(&shard).map(|shard| shard.slots)
                    && occupied.range(slots.first..=slots.last).next().is_some()
                {
                    connection.resyncs.insert(shard, Resync { slots, seq, horizon: None });
                    replaces_changes = true;
                }
            }
            // A shard that is split off later continues its parent. A first snapshot that is
            // resumed has already recorded its gap.
            let is_first = (table.is_unknown(shard)
                && (topology.split_at(shard).is_none() || table.progress.is_empty()))
                || progress.gaps.first() == Some(&(1, seq));
            if table.cluster_number > 1 && is_first && matches!(position, Position::State { .. }) {
                connection.replacing.insert(shard);
            }
            let slots = topology.shards.get(&shard).map(|shard| shard.slots);
            connection.extents.insert(shard, Extent { slots, doubted_from: None });
            if progress.seq <= Some(seq) {
                connection.current.insert(shard);
            }
            if replaces_changes {
                progress.seq.get_or_insert(topology.split_at(shard).unwrap_or(0));
            }
            progress.skip_to(seq);
            connection.received.insert(shard, progress);
        }
        connection
    }

    /// Counts an event and decides whether it is stored.
    pub(crate) fn judge(&mut self, event: &Event, baseline: &mut Baseline) -> Verdict {
        if let Event::Late(late) = event {
            let progress = self.received.entry(late.shard.0).or_default();
            if !progress.advance(late.seq.0) {
                return Verdict::Skip;
            }
            if late.report.is_uncertain {
                progress.doubt(late.seq.0);
                let sent = late.report.late.map(|message| effective_at(message.sent, late.at));
                let from = &mut self.extents.entry(late.shard.0).or_default().doubted_from;
                *from = from.iter().copied().chain(sent).min();
            }
            return Verdict::Write;
        }
        let Event::Change(change) = event else { return Verdict::Skip };
        let row = Row::of(change);
        if change.is_state {
            let is_current = self.current.contains(&change.shard.0);
            if self.replacing.contains(&change.shard.0) {
                return baseline.judge_restored(&row, is_current);
            }
            return baseline.judge(&row, is_current);
        }
        baseline.observe_change(&row);
        let progress = self.received.entry(change.shard.0).or_default();
        if progress.advance(change.seq.0) { Verdict::Write } else { Verdict::Skip }
    }

    /// Moves to the position after a batch.
    pub(crate) fn advance(&mut self, position: Token) {
        for (shard, before) in &self.position.shards {
            if before.cursor().is_some() && position.shards.get(shard) != Some(before) {
                self.received.entry(shard.0).or_default().state_events += 1;
            }
        }
        self.position = position;
    }

    /// Returns the number of shards that are still sending a snapshot or a catch-up.
    pub(crate) fn snapshots(&self) -> usize {
        self.position.shards.values().filter(|position| position.cursor().is_some()).count()
    }

    /// Returns the last change received from a shard, or `None` during its snapshot.
    fn followed(&self, shard: u32) -> Option<u64> {
        let position = self.position.shards.get(&ShardId(shard))?;
        position.cursor().is_none().then_some(position.seq().0)
    }

    /// Returns the resynchronizing shards whose snapshot has ended and that need a horizon.
    pub(crate) fn without_horizon(&self) -> Vec<u32> {
        let open = self.resyncs.iter().filter(|(_, resync)| resync.horizon.is_none());
        open.map(|(shard, _)| *shard).filter(|shard| self.followed(*shard).is_some()).collect()
    }

    pub(crate) fn is_resync_complete(&self) -> bool {
        let is_complete = |(shard, resync): (&u32, &Resync)| {
            resync.horizon.is_some() && self.followed(*shard) >= resync.horizon
        };
        !self.resyncs.is_empty() && self.resyncs.iter().all(is_complete)
    }

    /// Returns whether a snapshot has ended, but none of the changes after it has arrived.
    pub(crate) fn is_stuck_after_snapshot(&self) -> bool {
        self.resyncs.iter().any(|(shard, resync)| {
            resync.horizon > Some(resync.seq) && self.followed(*shard) == Some(resync.seq)
        })
    }

    /// Returns the resynchronizing shard that owns a ZIP, and the sequence number of its snapshot.
    pub(crate) fn resync_of(&self, zip: &str) -> Option<(u32, u64)> {
        let slot = Slot::of(zip.as_bytes());
        let (shard, resync) =
            self.resyncs.iter().find(|(_, resync)| resync.slots.contains(slot))?;
        Some((*shard, resync.seq))
    }

    /// Returns the shards that have progressed since the last commit.
    pub(crate) fn uncommitted(&self) -> BTreeMap<u32, Progress> {
        let mut shards = self.received.clone();
        shards.retain(|shard, progress| self.committed.get(shard) != Some(progress));
        shards
    }

    /// Returns `false` if another member has committed to a shard that has uncommitted progress.
    pub(crate) fn may_commit(&self, table: &Snapshot) -> bool {
        let found = progress::of_shards(table);
        self.uncommitted().keys().all(|shard| found.get(shard) == self.committed.get(shard))
    }

    pub(crate) fn mark_committed(&mut self) {
        self.committed = self.received.clone();
        self.extents.values_mut().for_each(|extent| extent.doubted_from = None);
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::Seq;
    use platbook_protocol::map::ClusterId;

    use super::*;
    use crate::source::Shard;

    fn token(position: Position) -> Token {
        let shards = [(ShardId(1), position)].into();
        Token { cluster: ClusterId(1), incarnation: 1, epoch: 1, shards }
    }

    /// Opens a connection on a table that has followed shard 1 up to change 5.
    fn open(start: Position) -> Connection {
        let merged = Some(token(Position::Follow { seq: Seq(5) }));
        let table = TablePosition { merged, ..TablePosition::default() };
        let shard =
            Shard { slots: SlotRange::partition(1)[0], split_at: None, is_splitting: false };
        let topology = Topology { epoch: 1, shards: [(1, shard)].into() };
        Connection::open(&token(start), &table, &topology, &[Slot(7)].into())
    }

    #[test]
    fn a_catch_up_is_a_gap_even_if_no_change_follows() {
        let connection = open(Position::CatchUp { after: Seq(5), seq: Seq(9), cursor: Vec::new() });
        assert_eq!(connection.uncommitted()[&1].gaps, [(6, 9)]);
        assert!(connection.resyncs.is_empty());
    }

    #[test]
    fn a_resync_waits_for_the_changes_made_during_its_snapshot() {
        let mut connection = open(Position::State { seq: Seq(9), cursor: Vec::new() });
        assert!(connection.has_expired && connection.without_horizon().is_empty());
        connection.advance(token(Position::Follow { seq: Seq(9) }));
        assert_eq!(connection.without_horizon(), [1]);
        assert!(!connection.is_resync_complete());
        connection.resyncs.get_mut(&1).unwrap().horizon = Some(11);
        assert!(!connection.is_resync_complete() && connection.is_stuck_after_snapshot());
        connection.advance(token(Position::Follow { seq: Seq(11) }));
        assert!(connection.is_resync_complete() && !connection.is_stuck_after_snapshot());
    }
}
