//! The tag of a conditional admission, and its encoding from format level 6 on.

use bincode::{BorrowDecode, Decode, Encode};

use crate::codec::{self, CodecError};
use crate::conditional::WriteKey;
use crate::op::{Op, OpIter, OpList};
use crate::register::Admission;
use crate::released::write_key::unpack_op;

/// The first byte of an encoded [`ConditionalOp`], which begins no [`Op`].
const MARKER: u8 = 200;

/// What a conditional admission asks of the register beyond its condition. Requires
/// [`Level::WRITE_KEYS`](crate::level::Level::WRITE_KEYS).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Tag {
    /// The admission succeeds again only with the same key.
    Key(WriteKey),
    /// The message counts as sent after all others. Its modification time keeps its effect.
    Reorder,
}

/// An admission and its tag.
#[derive(Encode, BorrowDecode)]
struct ConditionalOp<'a> {
    marker: u8,
    purpose: Purpose,
    /// The admission, whose queue time is its send time.
    op: Op<'a>,
}

/// The stored form of a [`Tag`].
#[derive(Clone, Copy, Encode, Decode)]
enum Purpose {
    Write { key: u64 },
    Reorder,
}

pub(crate) fn admission_of<'o>(op: &'o mut Op<'_>) -> Option<&'o mut Admission> {
    if let Op::Admit { admission, .. } | Op::Deliver { admission, .. } = op {
        Some(admission)
    } else {
        None
    }
}

/// Like [`OpList::push`], in the encoding of format level 6.
pub(crate) fn push_conditional(list: &mut OpList, op: Op<'_>, tag: Option<Tag>) {
    let purpose = match tag {
        Some(Tag::Key(key)) => Purpose::Write { key: key.bits() },
        Some(Tag::Reorder) => Purpose::Reorder,
        None => return list.push(&op),
    };
    list.push_encoded(&ConditionalOp { marker: MARKER, purpose, op });
}

/// Returns whether an encoded [`OpList`] needs format level 6.
pub fn has_conditional_ops(ops: &[u8]) -> bool {
    let mut ops = OpIter::new(ops);
    std::iter::from_fn(|| ops.next_encoded()?.ok()).any(|op| op.first() == Some(&MARKER))
}

/// Decodes an operation that is neither dated nor sketched.
pub(crate) fn decode(bytes: &[u8]) -> Result<(Op<'_>, Option<Tag>), CodecError> {
    if bytes.first() != Some(&MARKER) {
        return codec::decode_borrowed(bytes).map(unpack_op);
    }
    let ConditionalOp { purpose, mut op, .. } = codec::decode_borrowed(bytes)?;
    if admission_of(&mut op).is_none_or(|admission| admission.if_match.is_none()) {
        let reason = "only a conditional admission can have a write key".into();
        return Err(CodecError::Malformed { reason });
    }
    let tag = match purpose {
        Purpose::Write { key } => Tag::Key(WriteKey::from_bits(key)),
        Purpose::Reorder => Tag::Reorder,
    };
    Ok((op, Some(tag)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::register::Message;
    use crate::{Revision, TimeMs};

    const PLAIN: Admission = Admission {
        message: Message::Delete { sent: TimeMs(5) },
        queued_at: TimeMs(5),
        floor: Revision(0),
        if_match: Some(Revision(9)),
        keep_body: false,
    };

    #[test]
    fn conditional_operations_match_their_golden_bytes() {
        let admit = b"\x00\x01a\x01\x05\x05\x00\x01\x09\x00\x00";
        for (tag, head) in [
            (Some(Tag::Key(WriteKey::from_bits(7))), &[14, 0, 0, 0, 200, 0, 7][..]),
            (Some(Tag::Reorder), &[13, 0, 0, 0, 200, 1]),
            (None, &[11, 0, 0, 0]),
        ] {
            let op = Op::Admit { id: "a", admission: PLAIN, body: None };
            let mut list = OpList::default();
            push_conditional(&mut list, op, tag);
            assert_eq!(list.bytes(), [head, admit].concat());
            assert_eq!(decode(&list.bytes()[4..]), Ok((op, tag)));
            assert_eq!(has_conditional_ops(list.bytes()), tag.is_some());
        }
    }

    #[test]
    fn a_key_on_another_operation_is_malformed() {
        assert!(matches!(decode(&[200, 0, 7, 4, 9]), Err(CodecError::Malformed { .. })));
    }
}
