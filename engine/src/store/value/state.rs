//! Encodings of shard metadata: applied position, sequence number, horizons, totals and membership.

use bytes::Bytes;
use platbook_protocol::future::shard_times::ShardTimes;
use platbook_protocol::time::Horizons;
use platbook_protocol::{ReplicaId, Revision, Seq, Slot, SlotRange, TimeMs, codec};

use super::tally::Tally;
use crate::store::Position;
use crate::store::command_sum::CommandSum;
use crate::store::layout::{LayoutError, Reader, Writer};

/// Encoding version of the membership and replica ID.
const VERSION: u8 = 1;
/// State encoding version for a shard that took part in a split.
const STATE_VERSION_SPLIT: u8 = 3;
/// State encoding version for other shards. Version 1 lacks `markers_behind`.
const STATE_VERSION: u8 = 2;
const STATE_VERSION_1: u8 = 1;
/// State encoding versions that add the retention clock to versions 2 and 3.
const STATE_VERSION_CLOCKED: u8 = 4;
const STATE_VERSION_CLOCKED_SPLIT: u8 = 5;
/// Versions 6 to 9 add the sum of the ledger to versions 2 to 5.
const COUNTED_VERSIONS_OFFSET: u8 = 4;
const STATE_VERSION_COUNTED_MAX: u8 = STATE_VERSION_CLOCKED_SPLIT + COUNTED_VERSIONS_OFFSET;
/// Versions 10 to 13 add the horizon before a reset to versions 6 to 9.
const RESET_VERSIONS_OFFSET: u8 = 4;
const STATE_VERSION_RESET_MAX: u8 = STATE_VERSION_COUNTED_MAX + RESET_VERSIONS_OFFSET;
/// Versions 14 to 21 add the sum of the commands to versions 6 to 13.
const SUMMED_VERSIONS_OFFSET: u8 = 8;
const STATE_VERSION_SUMMED_MAX: u8 = STATE_VERSION_RESET_MAX + SUMMED_VERSIONS_OFFSET;
/// Versions 23 to 42 add the shard's times to versions 2 to 21. There is no version 22.
const TIMED_VERSIONS_OFFSET: u8 = STATE_VERSION_SUMMED_MAX;
const STATE_VERSION_TIMED_MIN: u8 = STATE_VERSION + TIMED_VERSIONS_OFFSET;
const STATE_VERSION_MAX: u8 = STATE_VERSION_SUMMED_MAX + TIMED_VERSIONS_OFFSET;

/// A shard's replicated metadata, written with every batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::store) struct State {
    /// Last applied entry.
    pub(in crate::store) position: Option<Position>,
    /// The sequence number of the last change.
    pub(in crate::store) seq: Seq,
    /// Writes with a lower revision expire.
    pub(in crate::store) horizon: Revision,
    /// Greatest revision of a collected register.
    pub(in crate::store) floor: Revision,
    /// Messages for unknown IDs are rejected if they were queued before this time.
    pub(in crate::store) register_horizon: TimeMs,
    /// Messages in the quarantine.
    pub(in crate::store) quarantine_count: u64,
    /// Bytes of their keys and records.
    pub(in crate::store) quarantine_bytes: u64,
    /// Newest dictionary; 0 before the first.
    pub(in crate::store) dictionary: u32,
    /// The highest sequence number of any collected tombstone. No later tombstone has been
    /// collected.
    pub(in crate::store) markers_behind: Seq,
    /// The shard's split history, or `None` if it never took part in a split.
    pub(in crate::store) split: Option<SplitState>,
    /// The time that decides what expires. The first entry of format level 5 sets it.
    pub(in crate::store) retention_clock: Option<TimeMs>,
    /// The sum of the ledger, from format level 7 on.
    pub(in crate::store) contents: Option<Tally>,
    /// The highest horizon that a reset has lowered. It is set only if `contents` is.
    pub(in crate::store) horizon_before_reset: Option<Revision>,
    /// The sum of the commands that were applied since the ledger began. It is set only if
    /// `contents` is.
    pub(in crate::store) command_sum: Option<CommandSum>,
    /// What the stamps and the send times reveal about wrong clocks, from format level 8 on.
    pub(in crate::store) times: Option<ShardTimes>,
}

/// The state of a shard that was the parent or child of a split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) struct SplitState {
    /// The shard's current slots.
    pub(in crate::store) slots: SlotRange,
    /// The parent's last change when this shard was created, or 0 for an original shard.
    pub(in crate::store) born: Seq,
    /// The last change before the latest split that involved this shard.
    pub(in crate::store) parted: Seq,
}

impl State {
    /// Returns whether the shard applies the rules of format level 5. They then apply to every
    /// entry, because a new leader may briefly use an earlier level.
    pub(in crate::store) fn is_level_5(&self) -> bool {
        self.retention_clock.is_some()
    }

    pub(in crate::store) fn horizons(&self) -> Horizons {
        let (writes, registers) = (self.horizon, self.register_horizon);
        Horizons { writes, registers, retention: self.retention_clock }
    }

    pub(in crate::store) fn set_horizons(&mut self, horizons: Horizons) {
        // Below format level 7, replicas of an earlier release must reach the same state.
        if self.contents.is_some() && horizons.writes < self.horizon {
            self.horizon_before_reset = self.horizon_before_reset.max(Some(self.horizon));
        }
        self.horizon = horizons.writes;
        self.register_horizon = horizons.registers;
        self.retention_clock = horizons.retention;
    }

    /// `[version][position][seq][horizon][floor][register horizon][quarantine count, bytes]
    /// [dictionary u32][markers behind]`, all other numbers u64 LE. After a split also `[first slot
    /// u16][last slot u16][born][parted]`. From format level 5, `[retention clock]` follows,
    /// and from level 7 `[count][hash]`, after a reset `[earlier horizon]`, and `[command sum]`.
    /// Level 8 appends `[length u32][times]`.
    pub(in crate::store) fn encode(&self) -> Vec<u8> {
        let version = match (self.retention_clock, self.split) {
            (None, None) => STATE_VERSION,
            (None, Some(_)) => STATE_VERSION_SPLIT,
            (Some(_), None) => STATE_VERSION_CLOCKED,
            (Some(_), Some(_)) => STATE_VERSION_CLOCKED_SPLIT,
        };
        let version = version + self.contents.map_or(0, |_| COUNTED_VERSIONS_OFFSET);
        let version = version + self.horizon_before_reset.map_or(0, |_| RESET_VERSIONS_OFFSET);
        let version = version + self.command_sum.map_or(0, |_| SUMMED_VERSIONS_OFFSET);
        let version = version + self.times.map_or(0, |_| TIMED_VERSIONS_OFFSET);
        let mut writer = write_position(Writer::versioned(version), self.position)
            .u64(self.seq.0)
            .u64(self.horizon.0)
            .u64(self.floor.0)
            .u64(self.register_horizon.0)
            .u64(self.quarantine_count)
            .u64(self.quarantine_bytes)
            .u32(self.dictionary)
            .u64(self.markers_behind.0);
        if let Some(SplitState { slots, born, parted }) = self.split {
            writer = writer.u16(slots.first.0).u16(slots.last.0).u64(born.0).u64(parted.0);
        }
        if let Some(clock) = self.retention_clock {
            writer = writer.u64(clock.0);
        }
        writer = self.contents.iter().fold(writer, Tally::write);
        if let Some(horizon) = self.horizon_before_reset {
            writer = writer.u64(horizon.0);
        }
        writer = self.command_sum.iter().fold(writer, CommandSum::write);
        self.times.iter().fold(writer, |writer, times| writer.bytes32(&codec::encode(times))).done()
    }

    pub(in crate::store) fn decode(bytes: &[u8]) -> Result<State, LayoutError> {
        let is_old = bytes.first() == Some(&STATE_VERSION_1);
        let known = match bytes.first() {
            Some(&found @ STATE_VERSION_1..=STATE_VERSION_SUMMED_MAX) => found,
            Some(&found @ STATE_VERSION_TIMED_MIN..=STATE_VERSION_MAX) => found,
            _ => STATE_VERSION_MAX,
        };
        let mut reader = Reader::versioned(bytes, known)?;
        let is_timed = known >= STATE_VERSION_TIMED_MIN;
        let known = if is_timed { known - TIMED_VERSIONS_OFFSET } else { known };
        let is_summed = known > STATE_VERSION_RESET_MAX;
        let known = if is_summed { known - SUMMED_VERSIONS_OFFSET } else { known };
        let is_reset = known > STATE_VERSION_COUNTED_MAX;
        let known = if is_reset { known - RESET_VERSIONS_OFFSET } else { known };
        let is_counted = known > STATE_VERSION_CLOCKED_SPLIT;
        let known = if is_counted { known - COUNTED_VERSIONS_OFFSET } else { known };
        let mut state = State {
            position: read_position(&mut reader)?,
            seq: Seq(reader.u64()?),
            horizon: Revision(reader.u64()?),
            floor: Revision(reader.u64()?),
            register_horizon: TimeMs(reader.u64()?),
            quarantine_count: reader.u64()?,
            quarantine_bytes: reader.u64()?,
            dictionary: reader.u32()?,
            markers_behind: Seq(0),
            split: None,
            retention_clock: None,
            contents: None,
            horizon_before_reset: None,
            command_sum: None,
            times: None,
        };
        // Version 1 does not record which tombstones were collected, so assume that all were.
        state.markers_behind = if is_old { state.seq } else { Seq(reader.u64()?) };
        if matches!(known, STATE_VERSION_SPLIT | STATE_VERSION_CLOCKED_SPLIT) {
            let slots = SlotRange { first: Slot(reader.u16()?), last: Slot(reader.u16()?) };
            let (born, parted) = (Seq(reader.u64()?), Seq(reader.u64()?));
            state.split = Some(SplitState { slots, born, parted });
        }
        if known >= STATE_VERSION_CLOCKED {
            state.retention_clock = Some(TimeMs(reader.u64()?));
        }
        state.contents = is_counted.then(|| Tally::read(&mut reader)).transpose()?;
        state.horizon_before_reset = is_reset.then(|| reader.u64().map(Revision)).transpose()?;
        state.command_sum = is_summed.then(|| CommandSum::read(&mut reader)).transpose()?;
        state.times = is_timed.then(|| reader.encoded()).transpose()?;
        reader.end()?;
        Ok(state)
    }
}

/// The last membership entry, opaque to the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::store) struct Membership {
    /// The entry's log position.
    pub(in crate::store) position: Option<Position>,
    /// The encoded membership.
    pub(in crate::store) bytes: Bytes,
}

impl Membership {
    /// `[version][position][bytes]`.
    pub(in crate::store) fn encode(&self) -> Vec<u8> {
        write_position(Writer::versioned(VERSION), self.position).bytes(&self.bytes).done()
    }

    pub(in crate::store) fn decode(bytes: &[u8]) -> Result<Membership, LayoutError> {
        let mut reader = Reader::versioned(bytes, VERSION)?;
        let position = read_position(&mut reader)?;
        Ok(Membership { position, bytes: Bytes::copy_from_slice(reader.rest()) })
    }
}

/// `[version][replica u64]`.
pub(in crate::store) fn encode_replica(replica: ReplicaId) -> Vec<u8> {
    Writer::versioned(VERSION).u64(replica.0).done()
}

pub(in crate::store) fn decode_replica(bytes: &[u8]) -> Result<ReplicaId, LayoutError> {
    let mut reader = Reader::versioned(bytes, VERSION)?;
    let replica = ReplicaId(reader.u64()?);
    reader.end()?;
    Ok(replica)
}

/// `[0]` for none, else `[1][term u64][index u64]`.
fn write_position(writer: Writer, position: Option<Position>) -> Writer {
    match position {
        None => writer.u8(0),
        Some(position) => writer.u8(1).u64(position.term).u64(position.index),
    }
}

fn read_position(reader: &mut Reader<'_>) -> Result<Option<Position>, LayoutError> {
    match reader.u8()? {
        0 => Ok(None),
        1 => Ok(Some(Position { term: reader.u64()?, index: reader.u64()? })),
        found => Err(LayoutError::Tag { found }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_matches_the_stored_format() {
        let state = State {
            position: Some(Position { term: 1, index: 2 }),
            seq: Seq(3),
            horizon: Revision(4),
            floor: Revision(5),
            register_horizon: TimeMs(6),
            quarantine_count: 7,
            quarantine_bytes: 8,
            dictionary: 9,
            markers_behind: Seq(10),
            split: None,
            retention_clock: None,
            contents: None,
            horizon_before_reset: None,
            command_sum: None,
            times: None,
        };
        let mut golden = vec![2, 1];
        for number in 1..=8u64 {
            golden.extend_from_slice(&number.to_le_bytes());
        }
        golden.extend_from_slice(&[9, 0, 0, 0]);
        let mut old = golden.clone();
        old[0] = 1;
        assert_eq!(State::decode(&old), Ok(State { markers_behind: Seq(3), ..state }));
        golden.extend_from_slice(&[10, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(state.encode(), golden);
        assert_eq!(State::decode(&golden), Ok(state));
        assert_eq!(State::decode(&State::default().encode()), Ok(State::default()));
        let slots = SlotRange { first: Slot(11), last: Slot(12) };
        let split = Some(SplitState { slots, born: Seq(13), parted: Seq(14) });
        let after_split = State { split, ..state };
        let rest = [11, 0, 12, 0, 13, 0, 0, 0, 0, 0, 0, 0, 14, 0, 0, 0, 0, 0, 0, 0];
        let golden_split = [&[3][..], &golden[1..], &rest[..]].concat();
        assert_eq!(after_split.encode(), golden_split);
        assert_eq!(State::decode(&golden_split), Ok(after_split));
        for (version, earlier, golden) in [(4, state, &golden), (5, after_split, &golden_split)] {
            let clocked = State { retention_clock: Some(TimeMs(15)), ..earlier };
            let golden = [&[version], &golden[1..], &15u64.to_le_bytes()].concat();
            assert_eq!((clocked.encode(), State::decode(&golden)), (golden.clone(), Ok(clocked)));
            for (version, plain) in [(version + 2, earlier), (version + 4, clocked)] {
                let counted = State { contents: Some(Tally { count: 16, hash: 17 }), ..plain };
                let sum = [16u64.to_le_bytes(), 17u64.to_le_bytes()].concat();
                let golden = [&[version], &plain.encode()[1..], &sum].concat();
                assert_eq!((State::decode(&golden), counted.encode()), (Ok(counted), golden));
                let reset = State { horizon_before_reset: Some(Revision(18)), ..counted };
                let golden =
                    [&[version + 4], &counted.encode()[1..], &18u64.to_le_bytes()].concat();
                assert_eq!((State::decode(&golden), reset.encode()), (Ok(reset), golden));
                for (version, plain) in [(version + 8, counted), (version + 12, reset)] {
                    let summed = State { command_sum: Some(CommandSum::default()), ..plain };
                    let golden = [&[version], &plain.encode()[1..], &[0; 17]].concat();
                    assert_eq!((State::decode(&golden), summed.encode()), (Ok(summed), golden));
                }
            }
        }
        golden.push(0);
        assert_eq!(State::decode(&golden), Err(LayoutError::Trailing { bytes: 1 }));
        for found in [22, 43] {
            golden[0] = found;
            assert_eq!(State::decode(&golden), Err(LayoutError::Version { found, known: 42 }));
        }
    }

    #[test]
    fn the_times_of_a_shard_match_the_stored_format() {
        let mut times = ShardTimes::starting_at(TimeMs(20_007));
        times.on_stamp(TimeMs(7));
        times.begin_check();
        // The stamp 7, no send times and no rise; a fall to 7 from 20,007, by 20,000; a check.
        let bytes = [1, 7, 0, 0, 0, 1, 7, 251, 0x27, 0x4e, 251, 0x20, 0x4e, 0, 0, 1];
        let plain = State::default();
        let golden = [&[23], &plain.encode()[1..], &[16, 0, 0, 0], &bytes].concat();
        let timed = State { times: Some(times), ..plain };
        assert_eq!((State::decode(&golden), timed.encode()), (Ok(timed), golden));
    }

    #[test]
    fn membership_and_owner_match_the_stored_format() {
        let membership = Membership { position: None, bytes: Bytes::from_static(b"voters") };
        assert_eq!(membership.encode(), b"\x01\0voters");
        assert_eq!(Membership::decode(b"\x01\0voters"), Ok(membership));
        assert_eq!(encode_replica(ReplicaId(7)), b"\x01\x07\0\0\0\0\0\0\0");
        assert_eq!(decode_replica(b"\x01\x07\0\0\0\0\0\0\0"), Ok(ReplicaId(7)));
    }
}
