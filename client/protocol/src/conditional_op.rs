//! The encoding of conditional admissions from format level 6 on, in which the write key has a
//! field of its own.
//!
//! The released [`Admission`] cannot gain a field, so in memory it still holds the key in place of
//! its queue time. This module converts between the two forms.

use bincode::{BorrowDecode, Decode, Encode};

use crate::codec::{self, CodecError};
use crate::conditional::{Tag, WriteKey};
use crate::op::{Op, OpIter, OpList};
use crate::register::Admission;

/// The first byte of an encoded [`ConditionalOp`], which begins no [`Op`].
pub(crate) const MARKER: u8 = 200;

/// An admission and what it asks of the register beyond its condition.
#[derive(Encode, BorrowDecode)]
struct ConditionalOp<'a> {
    marker: u8,
    purpose: Purpose,
    /// The admission, whose queue time is its send time.
    op: Op<'a>,
}

#[derive(Clone, Copy, Encode, Decode)]
enum Purpose {
    /// A conditional write, which succeeds again only with the same key.
    Write { key: u64 },
    /// A message that counts as sent after all others.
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
pub fn push_conditional(list: &mut OpList, mut op: Op<'_>) {
    let purpose = admission_of(&mut op).and_then(|admission| {
        let purpose = match admission.tag()? {
            Tag::Key(key) => Purpose::Write { key: key.bits() },
            Tag::Reorder => Purpose::Reorder,
        };
        admission.queued_at = admission.message.sent();
        Some(purpose)
    });
    match purpose {
        Some(purpose) => list.push_encoded(&ConditionalOp { marker: MARKER, purpose, op }),
        None => list.push(&op),
    }
}

/// Returns whether an encoded [`OpList`] needs format level 6.
pub fn has_conditional_ops(ops: &[u8]) -> bool {
    let mut ops = OpIter::new(ops);
    std::iter::from_fn(|| ops.next_encoded()?.ok()).any(|op| op.first() == Some(&MARKER))
}

/// Decodes an operation that starts with [`MARKER`].
pub(crate) fn decode(bytes: &[u8]) -> Result<Op<'_>, CodecError> {
    let ConditionalOp { purpose, mut op, .. } = codec::decode_borrowed(bytes)?;
    let conditional = admission_of(&mut op).and_then(|one| Some((one.if_match?, one)));
    let Some((revision, admission)) = conditional else {
        let reason = "only a conditional admission can have a write key".into();
        return Err(CodecError::Malformed { reason });
    };
    *admission = match purpose {
        Purpose::Write { key } => admission.with_key(WriteKey::from_bits(key)),
        Purpose::Reorder => admission.reordered_after(revision),
    };
    Ok(op)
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
        for (admission, head) in [
            (PLAIN.with_key(WriteKey::from_bits(7)), &[14, 0, 0, 0, 200, 0, 7][..]),
            (PLAIN.reordered_after(Revision(9)), &[13, 0, 0, 0, 200, 1]),
            (PLAIN, &[11, 0, 0, 0]),
        ] {
            let op = Op::Admit { id: "a", admission, body: None };
            let mut list = OpList::default();
            push_conditional(&mut list, op);
            assert_eq!(list.bytes(), [head, admit].concat());
            assert_eq!(OpIter::new(list.bytes()).collect::<Vec<_>>(), [Ok(op)]);
            assert_eq!(has_conditional_ops(list.bytes()), admission != PLAIN);
        }
    }

    #[test]
    fn a_key_on_another_operation_is_malformed() {
        assert!(matches!(decode(&[200, 0, 7, 4, 9]), Err(CodecError::Malformed { .. })));
    }
}
