//! A stored register, and the body that may be held with it.

use std::collections::BTreeSet;

use platbook_protocol::conditional::WriteKey;
use platbook_protocol::future::Misdated;
use platbook_protocol::late::trail::Trail;
use platbook_protocol::op::Body;
use platbook_protocol::register::{Matched, Register, Upsert, Version};
use platbook_protocol::vetting::sketch::Sketch;
use platbook_protocol::{Digest, Revision, TimeMs, codec};

use crate::store::key::Due;
use crate::store::layout::{LayoutError, Reader, Writer};

const VERSION: u8 = 1;
/// The version of a register that has a note of wrong times. No flag is left for it.
const VERSION_MISDATED: u8 = 2;

const HAS_UPSERT: u8 = 1;
const HAS_DELETE: u8 = 2;
const ALIVE: u8 = 4;
const HELD: u8 = 8;
const ZONELESS: u8 = 16;
const HALF_WRITTEN: u8 = 32;
const HAS_TRAIL: u8 = 64;
const HAS_SKETCH: u8 = 128;

/// A register and the time of its last update.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::store) struct RegisterRecord {
    /// The register.
    pub(in crate::store) register: Register,
    /// The proposer's clock at the last update. It never decreases.
    pub(in crate::store) touched: TimeMs,
    /// Whether the row of the current decision was found to be missing.
    pub(in crate::store) is_half_written: bool,
    /// What late messages may need.
    pub(in crate::store) trail: Trail,
    /// The outline of the greatest upsert, if it is known.
    pub(in crate::store) sketch: Option<Sketch>,
    /// The note that its times came from a wrong clock, until they are lowered.
    pub(in crate::store) misdated: Option<Misdated>,
}

impl RegisterRecord {
    /// `[version][flags][touched][revision][died][matched][home ZIP or none]
    /// [modified][sent][digest 16][ZIP] if it has an upsert, [delete] if it has one,
    /// [count u32][ZIPs to erase], [length u32][trail] and [sketch 8] if it has them`. Version 2
    /// appends `[length u32][note]`.
    pub(in crate::store) fn encode(&self) -> Vec<u8> {
        let register = &self.register;
        let flag = |set: bool, bit: u8| if set { bit } else { 0 };
        let zoneless = register.upsert.is_some_and(|upsert| upsert.version.zoneless);
        let version = if self.misdated.is_some() { VERSION_MISDATED } else { VERSION };
        let mut writer = Writer::versioned(version)
            .u8(flag(register.upsert.is_some(), HAS_UPSERT)
                | flag(register.delete.is_some(), HAS_DELETE)
                | flag(register.alive, ALIVE)
                | flag(register.held, HELD)
                | flag(zoneless, ZONELESS)
                | flag(!self.trail.is_empty(), HAS_TRAIL)
                | flag(self.sketch.is_some(), HAS_SKETCH)
                | flag(self.is_half_written, HALF_WRITTEN))
            .u64(self.touched.0)
            .u64(register.revision.0)
            .u64(register.died.0)
            .u64(encode_matched(register.matched))
            .maybe_zip(register.zip.as_ref());
        if let Some(Upsert { version, zip }) = &register.upsert {
            writer = writer
                .u64(version.modified.0)
                .u64(version.sent.0)
                .bytes(&version.digest.0)
                .maybe_zip(Some(zip));
        }
        if let Some(delete) = register.delete {
            writer = writer.u64(delete.0);
        }
        writer = writer.u32(register.old.len() as u32);
        for zip in &register.old {
            writer = writer.maybe_zip(Some(zip));
        }
        if !self.trail.is_empty() {
            writer = writer.bytes32(&codec::encode(&self.trail));
        }
        if let Some(sketch) = self.sketch {
            writer = writer.bytes(&sketch.to_bytes());
        }
        if let Some(note) = &self.misdated {
            writer = writer.bytes32(&codec::encode(note));
        }
        writer.done()
    }

    pub(in crate::store) fn decode(bytes: &[u8]) -> Result<RegisterRecord, LayoutError> {
        let is_misdated = bytes.first() == Some(&VERSION_MISDATED);
        let version = if is_misdated { VERSION_MISDATED } else { VERSION };
        let mut reader = Reader::versioned(bytes, version)?;
        let flags = reader.u8()?;
        let touched = TimeMs(reader.u64()?);
        let mut register = Register {
            alive: flags & ALIVE != 0,
            held: flags & HELD != 0,
            revision: Revision(reader.u64()?),
            died: Revision(reader.u64()?),
            matched: decode_matched(reader.u64()?),
            zip: reader.maybe_zip()?,
            ..Register::default()
        };
        if flags & HAS_UPSERT != 0 {
            let version = Version {
                modified: TimeMs(reader.u64()?),
                sent: TimeMs(reader.u64()?),
                digest: Digest(reader.array()?),
                zoneless: flags & ZONELESS != 0,
            };
            register.upsert = Some(Upsert { version, zip: reader.zip()? });
        }
        if flags & HAS_DELETE != 0 {
            register.delete = Some(TimeMs(reader.u64()?));
        }
        let count = reader.u32()?;
        register.old = (0..count).map(|_| reader.zip()).collect::<Result<BTreeSet<_>, _>>()?;
        let trail = if flags & HAS_TRAIL != 0 { reader.encoded()? } else { Trail::default() };
        let sketch = (flags & HAS_SKETCH != 0).then(|| reader.array()).transpose()?;
        let misdated = is_misdated.then(|| reader.encoded()).transpose()?;
        reader.end()?;
        let (is_half_written, sketch) = (flags & HALF_WRITTEN != 0, sketch.map(Sketch::from_bytes));
        Ok(RegisterRecord { register, touched, is_half_written, trail, sketch, misdated })
    }

    /// Returns the register's single time index entry, if it has one.
    pub(in crate::store) fn due<'a>(&self, id: &'a str) -> Option<Due<'a>> {
        let touched = self.touched;
        match (self.register.is_unsettled() || self.is_half_written, self.register.alive) {
            (true, _) => Some(Due::Unsettled { touched, id }),
            (false, false) if !self.register.is_unknown() => Some(Due::Dead { touched, id }),
            (false, _) => None,
        }
    }
}

/// `[version][summary length u16][summary][frame]`.
pub(in crate::store) fn encode_held(body: &Body<'_>) -> Vec<u8> {
    Writer::versioned(VERSION).bytes16(body.summary).bytes(body.frame).done()
}

pub(in crate::store) fn decode_held(bytes: &[u8]) -> Result<Body<'_>, LayoutError> {
    let mut reader = Reader::versioned(bytes, VERSION)?;
    let len = reader.u16()?;
    Ok(Body { summary: reader.bytes(usize::from(len))?, frame: reader.rest() })
}

/// The two highest bits of the stored [`Matched`]. No revision or condition has the value that
/// marks a write key.
const MATCHED_MASK: u64 = 0b11 << 62;
const MATCHED_KEY: u64 = 0b10 << 62;

fn encode_matched(matched: Option<Matched>) -> u64 {
    match matched {
        Some(Matched::Key(key)) => MATCHED_KEY | key.bits(),
        Some(Matched::Consumed(revision)) => revision.0,
        None => 0,
    }
}

fn decode_matched(bits: u64) -> Option<Matched> {
    match bits {
        0 => None,
        _ if bits & MATCHED_MASK == MATCHED_KEY => Some(Matched::Key(WriteKey::from_bits(bits))),
        _ => Some(Matched::Consumed(Revision(bits))),
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::Zip;
    use platbook_protocol::register::{IF_ABSENT, IF_PRESENT};

    use super::*;

    #[test]
    fn registers_match_the_stored_format() {
        let home = Zip::Code(*b"94110");
        let version = Version {
            modified: TimeMs(5),
            sent: TimeMs(6),
            digest: Digest([0xdd; 16]),
            zoneless: false,
        };
        let mut record = RegisterRecord {
            trail: Trail::default(),
            sketch: None,
            misdated: None,
            register: Register {
                upsert: Some(Upsert { version, zip: Zip::Unknown }),
                delete: Some(TimeMs(7)),
                alive: true,
                zip: Some(home),
                revision: Revision(2),
                died: Revision(3),
                old: BTreeSet::from([home, Zip::Unknown]),
                matched: Some(Matched::Consumed(Revision(4))),
                held: true,
            },
            touched: TimeMs(1),
            is_half_written: false,
        };
        let number = |n: u64| n.to_le_bytes().to_vec();
        let golden = [
            vec![1, 15],
            (1..=4).flat_map(number).collect(),
            b"\x0594110".to_vec(),
            [number(5), number(6), vec![0xdd; 16], b"\x07unknown".to_vec(), number(7)].concat(),
            b"\x02\0\0\0\x0594110\x07unknown".to_vec(),
        ]
        .concat();
        assert_eq!(record.encode(), golden);
        assert_eq!(RegisterRecord::decode(&golden).as_ref(), Ok(&record));
        let upsert = record.register.upsert.as_mut().expect("it has one");
        upsert.version.zoneless = true;
        record.is_half_written = true;
        record.sketch = Some(Sketch::from_bytes(*b"12345678"));
        let flagged = [&[1, 15 | 16 | 32 | 128], &golden[2..], b"12345678"].concat();
        assert_eq!(record.encode(), flagged);
        assert_eq!(RegisterRecord::decode(&flagged).as_ref(), Ok(&record));
        // The note has the limit 9, the replacement 8 and 1 false alarm.
        let noted = [&[2], &flagged[1..], b"\x04\0\0\0\x01\x09\x08\x01"].concat();
        record.misdated = Some(codec::decode(&[1, 9, 8, 1]).unwrap());
        assert_eq!((record.encode(), RegisterRecord::decode(&noted)), (noted.clone(), Ok(record)));
        let empty = RegisterRecord::default();
        assert_eq!(RegisterRecord::decode(&empty.encode()), Ok(empty));
        for cut in 0..golden.len() {
            assert!(RegisterRecord::decode(&golden[..cut]).is_err(), "cut at {cut}");
        }
    }

    #[test]
    fn held_bodies_match_the_stored_format() {
        let body = Body { summary: b"sum", frame: b"frame" };
        assert_eq!(encode_held(&body), b"\x01\x03\0sumframe");
        assert_eq!(decode_held(b"\x01\x03\0sumframe"), Ok(body));
    }

    #[test]
    fn no_condition_is_mistaken_for_a_key() {
        let key = |bits| Some(Matched::Key(WriteKey::from_bits(bits)));
        let consumed = |revision| Some(Matched::Consumed(revision));
        for (matched, stored) in [
            (None, 0),
            (key(0), 0x8000_0000_0000_0000),
            (key(7), 0x8000_0000_0000_0007),
            (consumed(Revision(1)), 1),
            (consumed(IF_ABSENT), u64::MAX - 1),
            (consumed(IF_PRESENT), u64::MAX),
        ] {
            assert_eq!((encode_matched(matched), decode_matched(stored)), (stored, matched));
        }
    }
}
