//! The store's key space. Key encodings are part of the on-disk format and must never change.
//!
//! ```text
//! [00][shard u32 BE][kind] ...     shard scope
//! [01][slot u16 BE][kind] ...      slot scope: data of the shard that owns the slot
//! ```
//!
//! A shard is exactly two key ranges, see [`range`]. Numbers in keys are big-endian, so that they
//! sort.

mod range;

use platbook_protocol::{ShardId, Slot, TimeMs, Zip};

pub(super) use self::range::{
    END, KeyRange, SlotList, all_shards, bucket_of, checkpoints_range, counted_range, due_range,
    effects_range, everything, groups_range, ledger_range, offsets_range, ranges_of,
    registers_range, replicated_ranges, shard_of, shard_range, slot_of, slots_range, split_slot,
    unconfirmed_range, within_slot, witnesses_range, zip_metadata_range, zip_range,
};
use super::layout::{LayoutError, Reader, read_zip};
use crate::error::StoreError;

/// Initial buffer capacity, which is enough for most keys.
const USUAL_BYTES: usize = 56;

const SHARD_SCOPE: u8 = 0;
const SLOT_SCOPE: u8 = 1;
/// An upper bound for all keys.
const SCOPES_END: u8 = 2;

const JOURNAL: u8 = 0;
const STATE: u8 = 1;
const MEMBERSHIP: u8 = 2;
const EFFECTS: u8 = 3;
const REPLICA: u8 = 4;
const DUE: u8 = 5;
const SWEPT: u8 = 6;
const OFFSET: u8 = 7;
const JOURNAL_START: u8 = 8;
const MIGRATION: u8 = 9;
const UNCONFIRMED: u8 = 10;
const ERAS: u8 = 11;
const WITNESS: u8 = 12;
const COUNTED: u8 = 13;
const TALLIES: u8 = 14;
const FENCES: u8 = 15;
const MAP: u8 = 16;
const DICTIONARY: u8 = 17;
const SETTING: u8 = 18;
const GROUP: u8 = 19;
const CHECKPOINT: u8 = 20;
const TENURE: u8 = 24;
const EARLIER_TENURES: u8 = 25;
const COMPARISON: u8 = 26;

const REGISTER: u8 = 1;
const ROW: u8 = 2;
const ZIP: u8 = 3;
const QUARANTINE: u8 = 4;
const SUSPECT: u8 = 5;
const HELD: u8 = 6;
const ROW_METADATA: u8 = 7;

const DUE_MARKER: u8 = 1;
const DUE_DEAD: u8 = 2;
const DUE_UNSETTLED: u8 = 3;

/// A decoded key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Key<'a> {
    /// Applied position, seq, horizons, totals.
    State(ShardId),
    /// Raft membership.
    Membership(ShardId),
    /// The changes made by one log entry. Like the log, this is local to the replica.
    Effects(ShardId, u64),
    /// The ordering state that one log entry updated. This is local to the replica.
    Journal(ShardId, u64),
    /// The log index from which the journal is complete. This is local to the replica.
    JournalStart(ShardId),
    /// The ID of the replica that owns the state. This is local to the replica.
    Replica(ShardId),
    /// An entry in the time index.
    Due(ShardId, Due<'a>),
    /// The cursor of the search for half-written listings.
    Swept(ShardId),
    /// The cursor of the migration that adds metadata keys to existing rows.
    Migration(ShardId),
    /// The decisions of one log entry whose rows have not been checked yet.
    Unconfirmed(ShardId, u64),
    /// The eras of the shard's history.
    Eras(ShardId),
    /// The latest fences of the shard.
    Fences(ShardId),
    /// The latest tenure. It changes often, so it is kept apart from the others.
    Tenure(ShardId),
    /// The tenures before it.
    EarlierTenures(ShardId),
    /// The cursor of a comparison of rows with registers, while one is due.
    Comparison(ShardId),
    /// Proof that a ZIP has totals.
    Witness(ShardId, Zip),
    /// The key up to which the ledger extends.
    Counted(ShardId),
    /// One page of the ledger.
    Tallies(ShardId, u8),
    /// A consumer group's offset in the shard.
    Offset(ShardId, &'a str),
    /// The cluster's map (system shard).
    Map(ShardId),
    /// A compression dictionary (system shard).
    Dictionary(ShardId, u32),
    /// A setting (system shard).
    Setting(ShardId, &'a str),
    /// A consumer group (system shard).
    Group(ShardId, &'a str),
    /// A checkpoint of a feed's program (system shard).
    Checkpoint(ShardId, &'a str),
    /// The register of a listing ID.
    Register(&'a str),
    /// A listing or tombstone in a ZIP.
    Row(Zip, &'a str),
    /// A copy of a row without its frame. Many of these fit in one block.
    RowMetadata(Zip, &'a str),
    /// Totals of a ZIP.
    Zip(Zip),
    /// A message that could not be applied.
    Quarantine(&'a str),
    /// A listing ID flagged for review.
    Suspect(&'a str),
    /// A body held for an id until it is settled.
    Held(&'a str),
}

/// The time index of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Due<'a> {
    /// A tombstone, ordered by creation time.
    Marker { laid: TimeMs, zip: Zip, id: &'a str },
    /// The settled register of a deleted listing, ordered by last update.
    Dead { touched: TimeMs, id: &'a str },
    /// An unsettled register, ordered by last update.
    Unsettled { touched: TimeMs, id: &'a str },
}

/// A section of the time index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DueKind {
    Marker,
    Dead,
    Unsettled,
}

impl DueKind {
    fn byte(self) -> u8 {
        match self {
            DueKind::Marker => DUE_MARKER,
            DueKind::Dead => DUE_DEAD,
            DueKind::Unsettled => DUE_UNSETTLED,
        }
    }
}

impl Key<'_> {
    /// Encodes the key.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut key = Vec::with_capacity(USUAL_BYTES);
        self.encode_into(&mut key);
        key
    }

    /// Appends the encoded key to `out`.
    pub(super) fn encode_into(&self, out: &mut Vec<u8>) {
        match *self {
            Key::State(shard) => in_shard(out, shard, STATE, &[]),
            Key::Membership(shard) => in_shard(out, shard, MEMBERSHIP, &[]),
            Key::Effects(shard, index) => in_shard(out, shard, EFFECTS, &[&index.to_be_bytes()]),
            Key::Journal(shard, index) => in_shard(out, shard, JOURNAL, &[&index.to_be_bytes()]),
            Key::JournalStart(shard) => in_shard(out, shard, JOURNAL_START, &[]),
            Key::Replica(shard) => in_shard(out, shard, REPLICA, &[]),
            Key::Due(shard, due) => due.encode_into(shard, out),
            Key::Swept(shard) => in_shard(out, shard, SWEPT, &[]),
            Key::Migration(shard) => in_shard(out, shard, MIGRATION, &[]),
            Key::Unconfirmed(shard, index) => {
                in_shard(out, shard, UNCONFIRMED, &[&index.to_be_bytes()]);
            }
            Key::Eras(shard) => in_shard(out, shard, ERAS, &[]),
            Key::Fences(shard) => in_shard(out, shard, FENCES, &[]),
            Key::Tenure(shard) => in_shard(out, shard, TENURE, &[]),
            Key::EarlierTenures(shard) => in_shard(out, shard, EARLIER_TENURES, &[]),
            Key::Comparison(shard) => in_shard(out, shard, COMPARISON, &[]),
            Key::Witness(shard, zip) => {
                let slot = Slot::of_zip(&zip).0.to_be_bytes();
                in_shard(out, shard, WITNESS, &[&slot, zip.as_bytes()]);
            }
            Key::Counted(shard) => in_shard(out, shard, COUNTED, &[]),
            Key::Tallies(shard, page) => in_shard(out, shard, TALLIES, &[&[page]]),
            Key::Offset(shard, name) => in_shard(out, shard, OFFSET, &[name.as_bytes()]),
            Key::Map(shard) => in_shard(out, shard, MAP, &[]),
            Key::Dictionary(shard, id) => in_shard(out, shard, DICTIONARY, &[&id.to_be_bytes()]),
            Key::Setting(shard, name) => in_shard(out, shard, SETTING, &[name.as_bytes()]),
            Key::Group(shard, name) => in_shard(out, shard, GROUP, &[name.as_bytes()]),
            Key::Checkpoint(shard, name) => in_shard(out, shard, CHECKPOINT, &[name.as_bytes()]),
            Key::Register(id) => in_slot(out, Slot::of_id(id), REGISTER, &[id.as_bytes()]),
            Key::Row(zip, id) => {
                in_slot(out, Slot::of_zip(&zip), ROW, &[zip.as_bytes(), &[0], id.as_bytes()]);
            }
            Key::RowMetadata(zip, id) => {
                let slot = Slot::of_zip(&zip);
                in_slot(out, slot, ROW_METADATA, &[zip.as_bytes(), &[0], id.as_bytes()]);
            }
            Key::Zip(zip) => in_slot(out, Slot::of_zip(&zip), ZIP, &[zip.as_bytes()]),
            Key::Quarantine(message_id) => {
                let id = message_id.as_bytes();
                in_slot(out, Slot::of(id), QUARANTINE, &[id]);
            }
            Key::Suspect(id) => in_slot(out, Slot::of_id(id), SUSPECT, &[id.as_bytes()]),
            Key::Held(id) => in_slot(out, Slot::of_id(id), HELD, &[id.as_bytes()]),
        }
    }

    /// Decodes a key and verifies that it is in the correct slot.
    pub(super) fn decode(bytes: &[u8]) -> Result<Key<'_>, LayoutError> {
        let mut reader = Reader::new(bytes);
        match reader.u8()? {
            SHARD_SCOPE => decode_shard_scope(reader),
            SLOT_SCOPE => {
                let slot = u16::from_be_bytes(reader.array()?);
                let kind = reader.u8()?;
                let key = decode_slot_scope(kind, reader.rest())?;
                // Re-encoding recomputes the slot from the hash.
                match key.encode() == bytes {
                    true => Ok(key),
                    false => Err(LayoutError::Slot { found: slot }),
                }
            }
            found => Err(LayoutError::Tag { found }),
        }
    }

    /// Returns the name of the value type, for error messages.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Key::State(_) => "state",
            Key::Membership(_) => "membership",
            Key::Effects(..) => "effects",
            Key::Journal(..) | Key::JournalStart(_) => "journal",
            Key::Replica(_) => "owner",
            Key::Due(..) => "time index",
            Key::Swept(_) => "sweep position",
            Key::Migration(_) => "migration cursor",
            Key::Unconfirmed(..) => "unconfirmed decisions",
            Key::Eras(_) => "eras",
            Key::Fences(_) => "fences",
            Key::Tenure(_) | Key::EarlierTenures(_) => "tenures",
            Key::Comparison(_) => "comparison cursor",
            Key::Witness(..) => "witness",
            Key::Counted(_) | Key::Tallies(..) => "ledger",
            Key::Offset(..) => "offset of a group",
            Key::Map(_) => "map",
            Key::Dictionary(..) => "dictionary",
            Key::Setting(..) => "setting",
            Key::Group(..) => "group",
            Key::Checkpoint(..) => "checkpoint",
            Key::Register(_) => "register",
            Key::Row(..) => "row",
            Key::RowMetadata(..) => "row metadata",
            Key::Zip(_) => "zip totals",
            Key::Quarantine(_) => "quarantined message",
            Key::Suspect(_) => "suspect",
            Key::Held(_) => "held body",
        }
    }

    /// Builds the error for an undecodable value under this key.
    pub(super) fn corrupt(&self, source: LayoutError) -> StoreError {
        StoreError::Corrupt { what: self.name(), key: hex::encode(self.encode()), source }
    }

    /// Returns whether the key is local to the replica and excluded from snapshots and content
    /// hashes.
    pub(super) fn is_local(&self) -> bool {
        match self {
            Key::Effects(..) | Key::Journal(..) | Key::JournalStart(_) | Key::Replica(_) => true,
            Key::State(_)
            | Key::Membership(_)
            | Key::Due(..)
            | Key::Swept(_)
            | Key::Migration(_)
            | Key::Unconfirmed(..)
            | Key::Eras(_)
            | Key::Fences(_)
            | Key::Tenure(_)
            | Key::EarlierTenures(_)
            | Key::Comparison(_)
            | Key::Witness(..)
            | Key::Counted(_)
            | Key::Tallies(..)
            | Key::Offset(..)
            | Key::Map(_)
            | Key::Dictionary(..)
            | Key::Setting(..)
            | Key::Group(..)
            | Key::Checkpoint(..)
            | Key::Register(_)
            | Key::Row(..)
            | Key::RowMetadata(..)
            | Key::Zip(_)
            | Key::Quarantine(_)
            | Key::Suspect(_)
            | Key::Held(_) => false,
        }
    }
}

impl Due<'_> {
    fn encode_into(&self, shard: ShardId, out: &mut Vec<u8>) {
        match self {
            Due::Marker { laid, zip, id } => {
                let time = laid.0.to_be_bytes();
                let parts = [&[DUE_MARKER][..], &time, zip.as_bytes(), &[0], id.as_bytes()];
                in_shard(out, shard, DUE, &parts);
            }
            Due::Dead { touched, id } => {
                in_shard(out, shard, DUE, &[&[DUE_DEAD], &touched.0.to_be_bytes(), id.as_bytes()]);
            }
            Due::Unsettled { touched, id } => {
                let time = touched.0.to_be_bytes();
                in_shard(out, shard, DUE, &[&[DUE_UNSETTLED], &time, id.as_bytes()]);
            }
        }
    }
}

/// Returns whether an encoded key is that of a register or of a row's metadata.
pub(super) fn is_ordering_state(key: &[u8]) -> bool {
    matches!(key, [SLOT_SCOPE, _, _, REGISTER | ROW_METADATA, ..])
}

/// Decodes a key read from the database, treating failure as corruption.
pub(super) fn decode_stored(bytes: &[u8]) -> Result<Key<'_>, StoreError> {
    Key::decode(bytes).map_err(|source| StoreError::Corrupt {
        what: "key",
        key: hex::encode(bytes),
        source,
    })
}

fn in_shard(out: &mut Vec<u8>, shard: ShardId, kind: u8, parts: &[&[u8]]) {
    let [a, b, c, d] = shard.0.to_be_bytes();
    out.extend_from_slice(&[SHARD_SCOPE, a, b, c, d, kind]);
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

fn in_slot(out: &mut Vec<u8>, slot: Slot, kind: u8, parts: &[&[u8]]) {
    let [high, low] = slot.0.to_be_bytes();
    out.extend_from_slice(&[SLOT_SCOPE, high, low, kind]);
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

fn shard_key(shard: ShardId, kind: u8) -> Vec<u8> {
    let mut key = Vec::with_capacity(USUAL_BYTES);
    in_shard(&mut key, shard, kind, &[]);
    key
}

fn slot_key(slot: Slot, kind: u8, parts: &[&[u8]]) -> Vec<u8> {
    let mut key = Vec::with_capacity(USUAL_BYTES);
    in_slot(&mut key, slot, kind, parts);
    key
}

fn join(mut key: Vec<u8>, parts: &[&[u8]]) -> Vec<u8> {
    for part in parts {
        key.extend_from_slice(part);
    }
    key
}

fn decode_shard_scope(mut reader: Reader<'_>) -> Result<Key<'_>, LayoutError> {
    let shard = ShardId(u32::from_be_bytes(reader.array()?));
    let key = match reader.u8()? {
        STATE => Key::State(shard),
        MEMBERSHIP => Key::Membership(shard),
        EFFECTS => Key::Effects(shard, u64::from_be_bytes(reader.array()?)),
        JOURNAL => Key::Journal(shard, u64::from_be_bytes(reader.array()?)),
        JOURNAL_START => Key::JournalStart(shard),
        REPLICA => Key::Replica(shard),
        DUE => Key::Due(shard, decode_due(&mut reader)?),
        SWEPT => Key::Swept(shard),
        MIGRATION => Key::Migration(shard),
        UNCONFIRMED => Key::Unconfirmed(shard, u64::from_be_bytes(reader.array()?)),
        ERAS => Key::Eras(shard),
        FENCES => Key::Fences(shard),
        TENURE => Key::Tenure(shard),
        EARLIER_TENURES => Key::EarlierTenures(shard),
        COMPARISON => Key::Comparison(shard),
        WITNESS => {
            let found = u16::from_be_bytes(reader.array()?);
            let zip = read_zip(reader.rest())?;
            if Slot::of_zip(&zip) != Slot(found) {
                return Err(LayoutError::Slot { found });
            }
            Key::Witness(shard, zip)
        }
        COUNTED => Key::Counted(shard),
        TALLIES => Key::Tallies(shard, reader.u8()?),
        OFFSET => Key::Offset(shard, text(reader.rest())?),
        MAP => Key::Map(shard),
        DICTIONARY => Key::Dictionary(shard, u32::from_be_bytes(reader.array()?)),
        SETTING => Key::Setting(shard, text(reader.rest())?),
        GROUP => Key::Group(shard, text(reader.rest())?),
        CHECKPOINT => Key::Checkpoint(shard, text(reader.rest())?),
        found => return Err(LayoutError::Tag { found }),
    };
    reader.end()?;
    Ok(key)
}

fn decode_due<'a>(reader: &mut Reader<'a>) -> Result<Due<'a>, LayoutError> {
    let kind = reader.u8()?;
    let time = TimeMs(u64::from_be_bytes(reader.array()?));
    match kind {
        DUE_MARKER => {
            let (zip, id) = split_row(reader.rest())?;
            Ok(Due::Marker { laid: time, zip, id })
        }
        DUE_DEAD => Ok(Due::Dead { touched: time, id: text(reader.rest())? }),
        DUE_UNSETTLED => Ok(Due::Unsettled { touched: time, id: text(reader.rest())? }),
        found => Err(LayoutError::Tag { found }),
    }
}

fn decode_slot_scope(kind: u8, rest: &[u8]) -> Result<Key<'_>, LayoutError> {
    match kind {
        REGISTER => Ok(Key::Register(text(rest)?)),
        ROW => split_row(rest).map(|(zip, id)| Key::Row(zip, id)),
        ROW_METADATA => split_row(rest).map(|(zip, id)| Key::RowMetadata(zip, id)),
        ZIP => Ok(Key::Zip(read_zip(rest)?)),
        QUARANTINE => Ok(Key::Quarantine(text(rest)?)),
        SUSPECT => Ok(Key::Suspect(text(rest)?)),
        HELD => Ok(Key::Held(text(rest)?)),
        found => Err(LayoutError::Tag { found }),
    }
}

fn split_row(bytes: &[u8]) -> Result<(Zip, &str), LayoutError> {
    let end = bytes.iter().position(|byte| *byte == 0).ok_or(LayoutError::Truncated)?;
    Ok((read_zip(&bytes[..end])?, text(&bytes[end + 1..])?))
}

fn text(bytes: &[u8]) -> Result<&str, LayoutError> {
    std::str::from_utf8(bytes).map_err(|_| LayoutError::Text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ZIP_A: Zip = Zip::Code(*b"94110");
    const SHARD: ShardId = ShardId(0x0102);

    #[test]
    fn keys_match_the_stored_format() {
        let due = |due| Key::Due(SHARD, due);
        let time = TimeMs(0x0304);
        let cases: &[(Key<'_>, &[u8])] = &[
            (Key::State(SHARD), b"\0\0\0\x01\x02\x01"),
            (Key::Membership(SHARD), b"\0\0\0\x01\x02\x02"),
            (Key::Effects(SHARD, 0x0506), b"\0\0\0\x01\x02\x03\0\0\0\0\0\0\x05\x06"),
            (Key::Replica(SHARD), b"\0\0\0\x01\x02\x04"),
            (
                due(Due::Marker { laid: time, zip: ZIP_A, id: "A1" }),
                b"\0\0\0\x01\x02\x05\x01\0\0\0\0\0\0\x03\x0494110\0A1",
            ),
            (
                due(Due::Dead { touched: time, id: "A1" }),
                b"\0\0\0\x01\x02\x05\x02\0\0\0\0\0\0\x03\x04A1",
            ),
            (
                due(Due::Unsettled { touched: time, id: "A1" }),
                b"\0\0\0\x01\x02\x05\x03\0\0\0\0\0\0\x03\x04A1",
            ),
            (Key::Journal(SHARD, 7), b"\0\0\0\x01\x02\0\0\0\0\0\0\0\0\x07"),
            (Key::JournalStart(SHARD), b"\0\0\0\x01\x02\x08"),
            (Key::Swept(SHARD), b"\0\0\0\x01\x02\x06"),
            (Key::Offset(SHARD, "g"), b"\0\0\0\x01\x02\x07g"),
            (Key::Map(ShardId::SYSTEM), b"\0\0\0\0\0\x10"),
            (Key::Dictionary(ShardId::SYSTEM, 7), b"\0\0\0\0\0\x11\0\0\0\x07"),
            (Key::Setting(ShardId::SYSTEM, "skew"), b"\0\0\0\0\0\x12skew"),
            (Key::Group(ShardId::SYSTEM, "g"), b"\0\0\0\0\0\x13g"),
            (Key::Checkpoint(ShardId::SYSTEM, "c"), b"\0\0\0\0\0\x14c"),
            (Key::Register("A1"), b"\x01\xaf\x62\x01A1"),
            (Key::Row(ZIP_A, "A1"), b"\x01\xa7\x07\x0294110\0A1"),
            (Key::Row(Zip::Unknown, "A1"), b"\x01\x6c\x59\x02unknown\0A1"),
            (Key::RowMetadata(ZIP_A, "A1"), b"\x01\xa7\x07\x0794110\0A1"),
            (Key::Migration(SHARD), b"\0\0\0\x01\x02\x09"),
            (Key::Witness(SHARD, ZIP_A), b"\0\0\0\x01\x02\x0c\xa7\x0794110"),
            (Key::Counted(SHARD), b"\0\0\0\x01\x02\x0d"),
            (Key::Tallies(SHARD, 3), b"\0\0\0\x01\x02\x0e\x03"),
            (Key::Fences(SHARD), b"\0\0\0\x01\x02\x0f"),
            (Key::Tenure(SHARD), b"\0\0\0\x01\x02\x18"),
            (Key::EarlierTenures(SHARD), b"\0\0\0\x01\x02\x19"),
            (Key::Comparison(SHARD), b"\0\0\0\x01\x02\x1a"),
            (Key::Zip(ZIP_A), b"\x01\xa7\x07\x0394110"),
            (Key::Quarantine("m-1"), b"\x01\x1d\xc7\x04m-1"),
            (Key::Suspect("A1"), b"\x01\xaf\x62\x05A1"),
            (Key::Held("A1"), b"\x01\xaf\x62\x06A1"),
        ];
        for (key, golden) in cases {
            assert_eq!(key.encode().escape_ascii().to_string(), golden.escape_ascii().to_string());
            assert_eq!(Key::decode(golden).as_ref(), Ok(key));
        }
    }

    #[test]
    fn a_key_in_the_wrong_slot_is_rejected() {
        let mut key = Key::Register("A1").encode();
        key[1] ^= 1;
        assert!(matches!(Key::decode(&key), Err(LayoutError::Slot { .. })));
    }
}
