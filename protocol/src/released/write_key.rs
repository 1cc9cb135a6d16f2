//! The forms of a write key in format level 5: in place of an admission's queue time, and in place
//! of the revision that a register has matched.

use crate::command::Tag;
use crate::conditional::WriteKey;
use crate::op::Op;
use crate::register::Admission;
use crate::register::state::Matched;
use crate::{Revision, TimeMs};

/// The two highest bits, which no real time or revision has.
const MASK: u64 = 0b11 << 62;
const KEY: u64 = 0b10 << 62;
const REORDER: u64 = 0b11 << 62;

/// Puts the tag of a conditional admission in place of its queue time.
pub(crate) fn pack(admission: Admission, tag: Option<Tag>) -> Admission {
    let queued_at = match admission.if_match.and(tag) {
        Some(Tag::Key(key)) => TimeMs(KEY | key.bits()),
        Some(Tag::Reorder) => TimeMs(REORDER),
        None => admission.queued_at,
    };
    Admission { queued_at, ..admission }
}

/// Reverses [`pack`]. The queue time of a tagged admission becomes its send time.
pub(crate) fn unpack(admission: Admission) -> (Admission, Option<Tag>) {
    let TimeMs(bits) = admission.queued_at;
    let tag = match (admission.if_match, bits & MASK) {
        (Some(_), KEY) => Tag::Key(WriteKey::from_bits(bits)),
        (Some(_), REORDER) => Tag::Reorder,
        _ => return (admission, None),
    };
    (Admission { queued_at: admission.message.sent(), ..admission }, Some(tag))
}

pub(crate) fn admission_of<'o>(op: &'o mut Op<'_>) -> Option<&'o mut Admission> {
    if let Op::Admit { admission, .. } | Op::Deliver { admission, .. } = op {
        Some(admission)
    } else {
        None
    }
}

/// Returns a tagged operation in the form of format level 5.
pub(crate) fn pack_op(mut op: Op<'_>, tag: Option<Tag>) -> Op<'_> {
    if let Some(admission) = admission_of(&mut op) {
        *admission = pack(*admission, tag);
    }
    op
}

/// Reverses [`pack_op`].
pub(crate) fn unpack_op(mut op: Op<'_>) -> (Op<'_>, Option<Tag>) {
    let mut tag = None;
    if let Some(admission) = admission_of(&mut op) {
        (*admission, tag) = unpack(*admission);
    }
    (op, tag)
}

impl Matched {
    /// Returns the eight bytes of a stored register.
    pub fn to_stored(matched: Option<Matched>) -> u64 {
        match matched {
            Some(Matched::Key(key)) => KEY | key.bits(),
            Some(Matched::Consumed(revision)) => revision.0,
            None => 0,
        }
    }

    /// Reverses [`Matched::to_stored`].
    pub fn from_stored(bits: u64) -> Option<Matched> {
        match bits {
            0 => None,
            _ if bits & MASK == KEY => Some(Matched::Key(WriteKey::from_bits(bits))),
            _ => Some(Matched::Consumed(Revision(bits))),
        }
    }
}

impl Admission {
    /// Makes a conditional admission succeed again only if it has the same key. Requires
    /// [`Level::WRITE_KEYS`](crate::level::Level::WRITE_KEYS).
    #[deprecated(note = "this replaces `queued_at`; make conditional writes through the client")]
    #[must_use]
    pub fn with_key(self, key: WriteKey) -> Admission {
        pack(self, Some(Tag::Key(key)))
    }

    /// Makes the message count as sent after all others, provided that the register is still at
    /// `revision`. Its modification time keeps its effect. Requires
    /// [`Level::WRITE_KEYS`](crate::level::Level::WRITE_KEYS).
    #[deprecated(note = "this replaces `queued_at`; make conditional writes through the client")]
    #[must_use]
    pub fn reordered_after(self, revision: Revision) -> Admission {
        pack(Admission { if_match: Some(revision), ..self }, Some(Tag::Reorder))
    }
}

#[cfg(test)]
#[expect(deprecated, reason = "these are the tests of the deprecated functions")]
mod tests {
    use super::*;
    use crate::command::{Operation, Operations, Submission};
    use crate::coordination::{Coordination, Step};
    use crate::late::Rule;
    use crate::level::Level;
    use crate::op::{OpIter, OpList};
    use crate::register::{
        Context, Decision, IF_ABSENT, IF_PRESENT, Label, Message, Recreate, Register,
    };

    const PLAIN: Admission = Admission {
        message: Message::Delete { sent: TimeMs(5) },
        queued_at: TimeMs(5),
        floor: Revision(0),
        if_match: Some(IF_ABSENT),
        keep_body: false,
    };

    #[test]
    fn both_format_levels_carry_the_same_tag() {
        let key = WriteKey::from_bits(7);
        let admit = |admission| Op::Admit { id: "a", admission, body: None };
        for (released, tag, bits) in [
            (PLAIN.with_key(key), Some(Tag::Key(key)), 0x8000_0000_0000_0007),
            (PLAIN.reordered_after(IF_ABSENT), Some(Tag::Reorder), 0xc000_0000_0000_0000),
            (PLAIN, None, 5),
        ] {
            assert_eq!(released.queued_at, TimeMs(bits));
            assert_eq!(Coordination::new(released), Coordination::tagged(PLAIN, tag));
            assert_eq!(Coordination::new(released).next(), Step::Admit(released));
            let operation =
                Operation::Admit(Submission { tag, ..Submission::new("a", PLAIN, None) });
            for level in [Level(5), Level(6)] {
                let mut list = OpList::default();
                operation.encode_into(&mut list, level);
                assert!(Operations::new(list.bytes(), level).eq([Ok(operation)]));
                assert!(OpIter::new(list.bytes()).eq([Ok(admit(released))]));
            }
        }
    }

    #[test]
    fn a_keyed_write_is_never_too_old_and_its_retry_is_recognised() {
        let rule = Rule { skew_ms: 0, recreate: Recreate::BothClocks };
        let context = Context { register_horizon: TimeMs(100), ..rule.context() };
        let keyed = PLAIN.with_key(WriteKey::from_bits(7));
        let mut register = Register::default();
        assert_eq!(register.admit(PLAIN, &context).decision, Decision::TooOld);
        assert_eq!(register.admit(keyed, &context).label, Label::Applied);
        assert_eq!(register.matched, Revision(0x8000_0000_0000_0007));
        assert_eq!(register.admit(keyed, &context).label, Label::Duplicate);
    }

    #[test]
    fn no_condition_is_mistaken_for_a_key() {
        for revision in [Revision(1), IF_ABSENT, IF_PRESENT] {
            assert_eq!(Matched::from_stored(revision.0), Some(Matched::Consumed(revision)));
        }
        for matched in [None, Some(Matched::Key(WriteKey::from_bits(0)))] {
            assert_eq!(Matched::from_stored(Matched::to_stored(matched)), matched);
        }
    }
}
