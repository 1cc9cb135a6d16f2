//! Effects records, which describe a log entry's changes so that consumers need not read the rows.

use platbook_protocol::follow::ChangeKind;
use platbook_protocol::late::trail::Finding;
use platbook_protocol::{Revision, Seq, TimeMs, Zip, codec};

use crate::store::layout::{LayoutError, Reader, Writer};

const VERSION: u8 = 1;
const CREATED: u8 = 1;
const UPDATED: u8 = 2;
const DELETED: u8 = 3;
const MOVED: u8 = 4;
const LATE: u8 = 5;
const LATE_WITH_BODY: u8 = 6;

/// One change of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The index within the entry of the operation that holds the row's body.
    pub ordinal: u32,
    /// The sequence number, which is consecutive within the shard.
    pub seq: Seq,
    /// The sequence number of the previous change in the same ZIP, or 0 if there is none.
    pub prev: Seq,
    /// The kind of change.
    pub kind: ChangeKind,
    /// The ZIP.
    pub zip: Zip,
    /// The listing ID.
    pub id: String,
    /// The row's revision after the change.
    pub revision: Revision,
    /// The encoded summary before the change, or `None` if the listing was not in the ZIP.
    pub before: Option<Vec<u8>>,
}

/// The changes of one log entry. No record is stored for an entry without changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effects {
    /// The proposer's clock.
    pub clock: TimeMs,
    /// The changes. Their sequence numbers are consecutive, except where late messages took some.
    pub changes: Vec<Change>,
}

/// What an operation has added to the change stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Change(Change),
    /// A late report. The operation at `ordinal` has the listing ID and any body.
    Late {
        ordinal: u32,
        seq: Seq,
        finding: Finding,
    },
}

impl Effect {
    pub(crate) fn seq(&self) -> Seq {
        let (Effect::Change(Change { seq, .. }) | Effect::Late { seq, .. }) = self;
        *seq
    }

    pub(crate) fn ordinal(&self) -> u32 {
        let (Effect::Change(Change { ordinal, .. }) | Effect::Late { ordinal, .. }) = self;
        *ordinal
    }
}

/// The stored effects of one log entry, which have consecutive sequence numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EffectsRecord {
    pub(crate) clock: TimeMs,
    pub(crate) effects: Vec<Effect>,
}

impl EffectsRecord {
    pub(crate) fn without_reports(self) -> Effects {
        let changes = self.effects.into_iter().filter_map(|effect| match effect {
            Effect::Change(change) => Some(change),
            Effect::Late { .. } => None,
        });
        Effects { clock: self.clock, changes: changes.collect() }
    }

    /// `[version][clock][first seq][count u32]`, then each change: `[ordinal u32][kind][ZIP moved
    /// to, or none][revision][prev][ZIP][id length u16][id]` and `[0]`, or `[1][summary length
    /// u16][summary before]`. A report is `[ordinal u32][kind][0][length u32][report]`.
    pub(in crate::store) fn encode(&self) -> Vec<u8> {
        let first = self.effects.first().map_or(0, |effect| effect.seq().0);
        let mut writer =
            Writer::versioned(VERSION).u64(self.clock.0).u64(first).u32(self.effects.len() as u32);
        for effect in &self.effects {
            let change = match effect {
                Effect::Change(change) => change,
                Effect::Late { ordinal, finding, .. } => {
                    let kind = if finding.needs_body { LATE_WITH_BODY } else { LATE };
                    let report = codec::encode(&finding.report);
                    writer = writer.u32(*ordinal).u8(kind).maybe_zip(None).bytes32(&report);
                    continue;
                }
            };
            let (kind, to) = match &change.kind {
                ChangeKind::Created => (CREATED, None),
                ChangeKind::Updated => (UPDATED, None),
                ChangeKind::Deleted => (DELETED, None),
                ChangeKind::Moved { to } => (MOVED, Some(to)),
            };
            writer = writer
                .u32(change.ordinal)
                .u8(kind)
                .maybe_zip(to)
                .u64(change.revision.0)
                .u64(change.prev.0)
                .maybe_zip(Some(&change.zip))
                .bytes16(change.id.as_bytes());
            writer = match &change.before {
                None => writer.u8(0),
                Some(summary) => writer.u8(1).bytes16(summary),
            };
        }
        writer.done()
    }

    pub(in crate::store) fn decode(bytes: &[u8]) -> Result<EffectsRecord, LayoutError> {
        let mut reader = Reader::versioned(bytes, VERSION)?;
        let clock = TimeMs(reader.u64()?);
        let first = reader.u64()?;
        let count = u64::from(reader.u32()?);
        let mut effects = Vec::new();
        for i in 0..count {
            effects.push(decode_effect(&mut reader, Seq(first.wrapping_add(i)))?);
        }
        reader.end()?;
        Ok(EffectsRecord { clock, effects })
    }

    /// Clock and first seq of encoded effects, without reading the rest.
    pub(in crate::store) fn decode_head(bytes: &[u8]) -> Result<(TimeMs, Seq), LayoutError> {
        let mut reader = Reader::versioned(bytes, VERSION)?;
        Ok((TimeMs(reader.u64()?), Seq(reader.u64()?)))
    }
}

fn decode_effect(reader: &mut Reader<'_>, seq: Seq) -> Result<Effect, LayoutError> {
    let ordinal = reader.u32()?;
    let kind = match (reader.u8()?, reader.maybe_zip()?) {
        (CREATED, None) => ChangeKind::Created,
        (UPDATED, None) => ChangeKind::Updated,
        (DELETED, None) => ChangeKind::Deleted,
        (MOVED, Some(to)) => ChangeKind::Moved { to },
        (kind @ (LATE | LATE_WITH_BODY), None) => {
            let finding = Finding { report: reader.encoded()?, needs_body: kind == LATE_WITH_BODY };
            return Ok(Effect::Late { ordinal, seq, finding });
        }
        (found, _) => return Err(LayoutError::Tag { found }),
    };
    let revision = Revision(reader.u64()?);
    let prev = Seq(reader.u64()?);
    let zip = reader.zip()?;
    let id = reader.text16()?.to_string();
    let before = match reader.u8()? {
        0 => None,
        1 => {
            let len = reader.u16()?;
            Some(reader.bytes(usize::from(len))?.to_vec())
        }
        found => return Err(LayoutError::Tag { found }),
    };
    Ok(Effect::Change(Change { ordinal, seq, prev, kind, zip, id, revision, before }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn effects_match_the_stored_format() {
        let zip = Zip::Code(*b"94110");
        let change = |ordinal, seq, kind, before| {
            Effect::Change(Change {
                ordinal,
                seq: Seq(seq),
                prev: Seq(6),
                kind,
                zip,
                id: "A1".to_string(),
                revision: Revision(5),
                before,
            })
        };
        let mut effects = EffectsRecord {
            clock: TimeMs(9),
            effects: vec![
                change(0, 7, ChangeKind::Created, None),
                change(2, 8, ChangeKind::Moved { to: Zip::Unknown }, Some(b"sum".to_vec())),
            ],
        };
        let golden = [
            &b"\x01\x09\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x02\0\0\0"[..],
            b"\0\0\0\0\x01\0\x05\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0\x0594110\x02\0A1\0",
            b"\x02\0\0\0\x04\x07unknown\x05\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0\x0594110\x02\0A1",
            b"\x01\x03\0sum",
        ]
        .concat();
        assert_eq!(effects.encode(), golden);
        assert_eq!(EffectsRecord::decode(&golden).as_ref(), Ok(&effects));
        assert_eq!(EffectsRecord::decode_head(&golden), Ok((effects.clock, Seq(7))));
        for cut in 0..golden.len() {
            assert!(EffectsRecord::decode(&golden[..cut]).is_err(), "cut at {cut}");
        }

        let report = b"\x01\x01\x05\x01\x05\0\x01\x0094110\x02\0";
        let finding = Finding { report: codec::decode(report).unwrap(), needs_body: true };
        effects.effects.push(Effect::Late { ordinal: 3, seq: Seq(9), finding });
        let mut golden = [&golden[..], b"\x03\0\0\0\x06\0\x0f\0\0\0", report].concat();
        golden[17] = 3;
        assert_eq!(effects.encode(), golden);
        assert_eq!(EffectsRecord::decode(&golden), Ok(effects));
    }
}
