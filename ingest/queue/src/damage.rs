//! Classifies bytes of a segment that are not a valid record.
//!
//! An interrupted write leaves a prefix of one record at the end of the last segment. Nothing else
//! is taken for a torn tail, because anything else may have been acknowledged. A power loss can
//! also leave zeros or holes in unsynced data. These are reported as damage, which errs on the side
//! of a false alarm.

use bytes::Bytes;

use super::record::{self, BadRecord};

/// The meaning of an invalid record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Invalid {
    /// An interrupted write, which was never acknowledged.
    TornTail,
    /// Damaged bytes, which end at the next intact record or at the end of the segment.
    Damaged { bytes: usize },
    /// A record with a correct checksum that this release cannot interpret.
    Unsupported,
}

/// Classifies the start of `rest`, the remainder of a segment, which was rejected for `reason`.
pub(super) fn classify(rest: &Bytes, reason: &BadRecord, is_last_segment: bool) -> Invalid {
    let may_be_torn = match reason {
        BadRecord::Malformed { .. } => return Invalid::Unsupported,
        BadRecord::Length | BadRecord::Checksum => false,
        // If the checksum covers the remainder, the record is complete and its length is damaged.
        BadRecord::CutOff => is_last_segment && !record::has_checksum_of_rest(rest),
    };
    // The length of a damaged record cannot be trusted, so every offset is tried. A body cannot
    // imitate a record: it is a JSON string, which cannot contain the byte that gives the kind.
    let is_record = |offset: &usize| {
        record::has_known_kind(&rest[*offset..]) && record::decode(&rest.slice(*offset..)).is_ok()
    };
    match (1..rest.len()).find(is_record) {
        Some(bytes) => Invalid::Damaged { bytes },
        None if may_be_torn => Invalid::TornTail,
        None => Invalid::Damaged { bytes: rest.len() },
    }
}
