//! Encodings of suspects, quarantined messages and time index values.

use platbook_protocol::TimeMs;
use platbook_protocol::register::SuspectReason;
use platbook_protocol::rpc::QuarantineRecord;

use crate::store::layout::{LayoutError, Reader, Writer};

const VERSION: u8 = 1;
const MODIFIED_BEFORE_DELETE: u8 = 1;
const MODIFIED_AHEAD: u8 = 2;
const HALF_WRITTEN: u8 = 3;
const OUTRANKED: u8 = 4;
const PARTIAL_RECORD: u8 = 5;
const KEY_CONFLICT: u8 = 6;
const DIVERGED: u8 = 9;

/// The value of every time index entry. All information is in the key.
pub(in crate::store) const DUE: &[u8] = &[VERSION];

/// The reason a listing was flagged for review.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) struct SuspectRecord {
    /// The most recently detected reason.
    pub(in crate::store) suspicion: SuspectReason,
    /// Proposer's clock when it was noticed.
    pub(in crate::store) noticed: TimeMs,
}

impl SuspectRecord {
    /// `[version][reason][noticed]`.
    pub(in crate::store) fn encode(&self) -> Vec<u8> {
        let reason = match self.suspicion {
            SuspectReason::ModifiedBeforeDelete => MODIFIED_BEFORE_DELETE,
            SuspectReason::ModifiedAhead => MODIFIED_AHEAD,
            SuspectReason::HalfWritten => HALF_WRITTEN,
            SuspectReason::Outranked => OUTRANKED,
            SuspectReason::PartialRecord => PARTIAL_RECORD,
            SuspectReason::KeyConflict => KEY_CONFLICT,
            SuspectReason::Diverged => DIVERGED,
        };
        Writer::versioned(VERSION).u8(reason).u64(self.noticed.0).done()
    }

    pub(in crate::store) fn decode(bytes: &[u8]) -> Result<SuspectRecord, LayoutError> {
        let mut reader = Reader::versioned(bytes, VERSION)?;
        let suspicion = match reader.u8()? {
            MODIFIED_BEFORE_DELETE => SuspectReason::ModifiedBeforeDelete,
            MODIFIED_AHEAD => SuspectReason::ModifiedAhead,
            HALF_WRITTEN => SuspectReason::HalfWritten,
            OUTRANKED => SuspectReason::Outranked,
            PARTIAL_RECORD => SuspectReason::PartialRecord,
            KEY_CONFLICT => SuspectReason::KeyConflict,
            DIVERGED => SuspectReason::Diverged,
            found => return Err(LayoutError::Tag { found }),
        };
        let noticed = TimeMs(reader.u64()?);
        reader.end()?;
        Ok(SuspectRecord { suspicion, noticed })
    }
}

/// Encodes `[version][sent][quarantined][code][detail][body][count
/// u32]`, then each attribute as `[name][value]`. Strings and the body have a four-byte length
/// prefix.
pub(in crate::store) fn encode_quarantined(record: &QuarantineRecord) -> Vec<u8> {
    let mut writer = Writer::versioned(VERSION)
        .u64(record.sent.0)
        .u64(record.quarantined.0)
        .bytes32(record.code.as_bytes())
        .bytes32(record.detail.as_bytes())
        .bytes32(&record.body)
        .u32(record.attributes.len() as u32);
    for (name, value) in &record.attributes {
        writer = writer.bytes32(name.as_bytes()).bytes32(value.as_bytes());
    }
    writer.done()
}

pub(in crate::store) fn decode_quarantined(bytes: &[u8]) -> Result<QuarantineRecord, LayoutError> {
    let mut reader = Reader::versioned(bytes, VERSION)?;
    let mut record = QuarantineRecord {
        sent: TimeMs(reader.u64()?),
        quarantined: TimeMs(reader.u64()?),
        code: reader.text32()?.to_string(),
        detail: reader.text32()?.to_string(),
        body: reader.bytes32()?.to_vec(),
        attributes: Vec::new(),
    };
    for _ in 0..reader.u32()? {
        let name = reader.text32()?.to_string();
        record.attributes.push((name, reader.text32()?.to_string()));
    }
    reader.end()?;
    Ok(record)
}

/// Encodes the cursor of the search for half-written listings as `[version][touched][id]`.
pub(in crate::store) fn encode_swept(touched: TimeMs, id: &str) -> Vec<u8> {
    Writer::versioned(VERSION).u64(touched.0).bytes(id.as_bytes()).done()
}

pub(in crate::store) fn decode_swept(bytes: &[u8]) -> Result<(TimeMs, String), LayoutError> {
    let mut reader = Reader::versioned(bytes, VERSION)?;
    let touched = TimeMs(reader.u64()?);
    let id = std::str::from_utf8(reader.rest()).map_err(|_| LayoutError::Text)?;
    Ok((touched, id.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_match_the_stored_format() {
        for (suspicion, byte) in [
            (SuspectReason::ModifiedBeforeDelete, 1),
            (SuspectReason::ModifiedAhead, 2),
            (SuspectReason::HalfWritten, 3),
            (SuspectReason::Outranked, 4),
            (SuspectReason::PartialRecord, 5),
            (SuspectReason::KeyConflict, 6),
            (SuspectReason::Diverged, 9),
        ] {
            let record = SuspectRecord { suspicion, noticed: TimeMs(4) };
            assert_eq!(record.encode(), [1, byte, 4, 0, 0, 0, 0, 0, 0, 0]);
            assert_eq!(SuspectRecord::decode(&record.encode()), Ok(record));
        }
        let record = QuarantineRecord {
            code: "c".to_string(),
            detail: "d".to_string(),
            body: vec![0xff],
            attributes: vec![("n".to_string(), "v".to_string())],
            sent: TimeMs(5),
            quarantined: TimeMs(6),
        };
        let golden = [
            &b"\x01\x05\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0\x01\0\0\0c\x01\0\0\0d"[..],
            b"\x01\0\0\0\xff\x01\0\0\0\x01\0\0\0n\x01\0\0\0v",
        ]
        .concat();
        assert_eq!(encode_quarantined(&record), golden);
        assert_eq!(decode_quarantined(&golden), Ok(record));
        assert_eq!(encode_swept(TimeMs(4), "A1"), b"\x01\x04\0\0\0\0\0\0\0A1");
        assert_eq!(decode_swept(b"\x01\x04\0\0\0\0\0\0\0A1"), Ok((TimeMs(4), "A1".to_string())));
        assert_eq!(DUE, [1]);
    }
}
