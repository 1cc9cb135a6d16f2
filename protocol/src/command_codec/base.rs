//! The part of an operation's bytes that follows its prefixes.

use bincode::{BorrowDecode, Encode};

use crate::command::Tag;
use crate::conditional::WriteKey;
use crate::op::Body;
use crate::register::Admission;
use crate::{Digest, Revision, TimeMs, Zip};

/// The two highest bits of a queue time, which no real time has. Format level 5 marks a tag there.
const TAG_MASK: u64 = 0b11 << 62;
const TAG_KEY: u64 = 0b10 << 62;
const TAG_REORDER: u64 = 0b11 << 62;

/// An operation without the facts of its prefixes. The order of variants and fields is stored.
#[derive(Clone, Copy, Encode, BorrowDecode)]
pub(super) enum Base<'a> {
    Admit { id: &'a str, admission: Admission, body: Option<Body<'a>> },
    Write { id: &'a str, zip: Zip, revision: Revision, digest: Digest, body: Body<'a> },
    Erase { id: &'a str, zip: Zip, revision: Revision, moved_to: Option<Zip> },
    Settle { id: &'a str, revision: Revision },
    Sweep { collect_max: u32 },
    Quarantine { message_id: &'a str, record: &'a [u8] },
    Unquarantine { message_id: &'a str },
    ClearSuspect { id: &'a str },
    Claim { group: &'a str, claim: &'a [u8] },
    Acknowledge { group: &'a str, generation: u64, position: &'a [u8] },
    ForgetOffset { group: &'a str, generation: u64 },
    Deliver { id: &'a str, admission: Admission, body: Option<Body<'a>> },
}

impl Base<'_> {
    pub(super) fn admission_mut(&mut self) -> Option<&mut Admission> {
        if let Base::Admit { admission, .. } | Base::Deliver { admission, .. } = self {
            Some(admission)
        } else {
            None
        }
    }

    /// Puts the tag of a conditional admission in place of its queue time.
    #[cfg(test)]
    pub(super) fn embed_tag(&mut self, tag: Tag) {
        if let Some(admission) = self.admission_mut().filter(|one| one.if_match.is_some()) {
            admission.queued_at = match tag {
                Tag::Key(key) => TimeMs(TAG_KEY | key.bits()),
                Tag::Reorder => TimeMs(TAG_REORDER),
            };
        }
    }

    /// Removes a tag that is in place of the queue time, which then becomes the send time.
    pub(super) fn take_embedded_tag(&mut self) -> Option<Tag> {
        let admission = self.admission_mut().filter(|one| one.if_match.is_some())?;
        let TimeMs(bits) = admission.queued_at;
        let tag = match bits & TAG_MASK {
            TAG_KEY => Tag::Key(WriteKey::from_bits(bits)),
            TAG_REORDER => Tag::Reorder,
            _ => return None,
        };
        admission.queued_at = admission.message.sent();
        Some(tag)
    }
}
