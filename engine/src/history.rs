//! The log entries that record the identity of a history. They require format level 6: a replica of
//! an earlier release stops at them.

use bytes::Bytes;
use platbook_protocol::codec;
use platbook_protocol::internal::{DeclareRewind, Era};
use platbook_protocol::level::Level;
use platbook_protocol::op::Stamp;

use crate::command::{
    self, CommandError, KIND_OPS_COUNTED, KIND_OPS_IN_ERA, KIND_OPS_ORDERED, OPS_HEAD_BYTES,
    REWIND_HEAD,
};

/// Like [`command::ops_fenced`], but the changes of the entry belong to `era`.
pub fn ops_in_era(stamp: Stamp, marker_retention_ms: u64, era: Era, sections: &[&[u8]]) -> Bytes {
    command::encode_ops(KIND_OPS_IN_ERA, stamp, &extension(marker_retention_ms, era), sections)
}

/// The format level from which shards keep a ledger of their contents.
pub const CONTENTS_LEVEL: Level = Level(7);

/// Like [`ops_in_era`], but starts the shard's ledger. Requires [`CONTENTS_LEVEL`].
pub fn ops_counted(stamp: Stamp, marker_retention_ms: u64, era: Era, sections: &[&[u8]]) -> Bytes {
    command::encode_ops(KIND_OPS_COUNTED, stamp, &extension(marker_retention_ms, era), sections)
}

/// Like [`ops_counted`], but also reports the versions that were published out of order. Requires
/// format level 8.
pub fn ops_ordered(stamp: Stamp, marker_retention_ms: u64, era: Era, sections: &[&[u8]]) -> Bytes {
    command::encode_ops(KIND_OPS_ORDERED, stamp, &extension(marker_retention_ms, era), sections)
}

fn extension(marker_retention_ms: u64, era: Era) -> Vec<u8> {
    [&marker_retention_ms.to_le_bytes()[..], &era.0.to_le_bytes()].concat()
}

/// Returns the era of a valid payload, if its kind has one.
pub(crate) fn era_of(payload: &[u8]) -> Option<Era> {
    let [_, KIND_OPS_IN_ERA | KIND_OPS_COUNTED | KIND_OPS_ORDERED, ..] = payload else {
        return None;
    };
    Some(Era(u32::from_le_bytes(*payload.get(OPS_HEAD_BYTES + 8..)?.first_chunk()?)))
}

/// Encodes a system shard command that ends an incarnation and deletes all consumer groups. Its
/// result is [`SystemAnswer::Map`](crate::system::SystemAnswer::Map).
pub fn rewind(declared: DeclareRewind) -> Bytes {
    let mut out = REWIND_HEAD.to_vec();
    codec::encode_into(&declared, &mut out);
    Bytes::from(out)
}

/// Decodes a payload that starts with [`REWIND_HEAD`].
pub(crate) fn decode_rewind(payload: &[u8]) -> Result<DeclareRewind, CommandError> {
    let rest = payload.get(REWIND_HEAD.len()..).unwrap_or_default();
    codec::decode_borrowed(rest).map_err(|source| CommandError::Codec { ordinal: 0, source })
}

#[cfg(test)]
mod tests {
    use platbook_protocol::TimeMs;
    use platbook_protocol::register::Recreate;

    use super::*;
    use crate::command::Command;

    #[test]
    fn the_entries_of_levels_6_to_8_match_their_golden_bytes() {
        let recreate = Recreate::BothClocks;
        let stamp = Stamp { clock: TimeMs(1), skew_ms: 2, recreate, tombstone_retention_ms: 3 };
        let sweep = [2, 0, 0, 0, 4, 9];
        let payload = ops_in_era(stamp, 4, Era(0x0605), &[&sweep]);
        let head = &command::ops_fenced(stamp, 4, &[])[2..];
        assert_eq!(payload, [&[1, 9], head, &[5, 6, 0, 0], &sweep].concat());
        assert_eq!(era_of(&payload), Some(Era(0x0605)));
        let Ok(Command::Ops { ops, .. }) = command::decode(&payload) else { panic!("undecodable") };
        assert!(ops.map(|op| op.is_ok()).eq([true]));
        assert!((0..OPS_HEAD_BYTES + 12).all(|cut| command::decode(&payload[..cut]).is_err()));
        let counted = ops_counted(stamp, 4, Era(0x0605), &[&sweep]);
        assert_eq!(counted, [&[1, 12], &payload[2..]].concat());
        assert_eq!(era_of(&counted), Some(Era(0x0605)));
        let ordered = ops_ordered(stamp, 4, Era(0x0605), &[&sweep]);
        assert_eq!(ordered, [&[1, 13], &payload[2..]].concat());
        assert_eq!(era_of(&ordered), Some(Era(0x0605)));

        let declared = DeclareRewind { incarnation: 3, epoch: 7 };
        assert_eq!(rewind(declared), [1, 10, 3, 7][..]);
        assert_eq!(decode_rewind(&rewind(declared)), Ok(declared));
    }
}
