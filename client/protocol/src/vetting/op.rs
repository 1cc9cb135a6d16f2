//! The encoding of admissions that carry a sketch, from format level 7 on.
//!
//! ```text
//! [205][sketch][Admit or Deliver]                    checked and dated; the queue time is omitted
//! [206][sketch][operation]                           checked
//! [207][sketch][operation]                           replacing
//! [208][sketch][revision u64 LE][sketch][operation]  checked against the second sketch
//! ```
//! The feed uses the first form, in which the omitted time makes up for the sketch. The operation
//! of the others may have a prefix of its own.

use super::sketch::Sketch;
use super::{Policy, Vetting};
use crate::annotations::Annotations;
use crate::codec::{self, CodecError};
use crate::conditional_op::{admission_of, push_conditional};
use crate::late::Received;
use crate::late::op::{self as dated, Dating, Purpose};
use crate::op::{Op, OpIter, OpList};
use crate::{Revision, TimeMs};

const ORDINARY: u8 = 205;
const CHECK: u8 = 206;
const REPLACE: u8 = 207;
const CHECK_AGAINST: u8 = 208;

type AnnotatedOp<'a> = (Op<'a>, Annotations);

/// Like [`OpList::push`], for an operation with annotations.
pub fn push_annotated(list: &mut OpList, mut op: Op<'_>, annotations: Annotations) {
    let Annotations { tag, dating, vetting } = annotations;
    assert!(tag.is_none() || dating.is_none(), "no encoding has both a tag and a dating");
    let push_unsketched = move |list: &mut OpList| match dating {
        Some(dating) => dated::push_dated(list, op, dating),
        None => push_conditional(list, op, tag),
    };
    let Some(vetting) = vetting else { return push_unsketched(list) };
    let sketch = vetting.sketch.to_bytes();
    if let Some(admission) = admission_of(&mut op)
        && vetting.policy == Policy::Check
        && admission.queued_at == admission.message.sent()
        && dating == Some(Dating { received: Received::of(admission), purpose: Purpose::Ordinary })
    {
        admission.queued_at = TimeMs(0);
        return list.push_encoded(&(ORDINARY, sketch, op));
    }
    let prefix = match vetting.policy {
        Policy::Check => [&[CHECK][..], &sketch].concat(),
        Policy::Replace => [&[REPLACE][..], &sketch].concat(),
        Policy::CheckAgainst(revision, stored) => {
            [&[CHECK_AGAINST][..], &sketch, &revision.0.to_le_bytes(), &stored.to_bytes()].concat()
        }
    };
    list.push_prefixed(&prefix, push_unsketched);
}

/// Decodes an operation in any encoding.
pub(crate) fn decode(bytes: &[u8]) -> Result<AnnotatedOp<'_>, CodecError> {
    let Some(marker @ ORDINARY..=CHECK_AGAINST) = bytes.first().copied() else {
        return dated::decode(bytes);
    };
    let mut rest = &bytes[1..];
    let mut word = || -> Result<[u8; 8], CodecError> {
        let truncated = CodecError::Truncated { bytes: bytes.len() };
        let (word, tail) = rest.split_first_chunk().ok_or(truncated)?;
        rest = tail;
        Ok(*word)
    };
    let sketch = Sketch::from_bytes(word()?);
    let policy = match marker {
        REPLACE => Policy::Replace,
        CHECK_AGAINST => {
            Policy::CheckAgainst(Revision(u64::from_le_bytes(word()?)), Sketch::from_bytes(word()?))
        }
        _ => Policy::Check,
    };
    let (mut op, mut annotations) = match marker {
        ORDINARY => (codec::decode_borrowed(rest)?, Annotations::default()),
        _ => dated::decode(rest)?,
    };
    let Some(admission) = admission_of(&mut op) else {
        return Err(CodecError::Malformed { reason: "only an admission has a sketch".into() });
    };
    if marker == ORDINARY {
        admission.queued_at = admission.message.sent();
        annotations.dating =
            Some(Dating { received: Received::of(admission), purpose: Purpose::Ordinary });
    }
    Ok((op, Annotations { vetting: Some(Vetting { sketch, policy }), ..annotations }))
}

/// Iterates over operations, each with what its prefixes say.
pub fn annotated_ops(
    mut ops: OpIter<'_>,
) -> impl Iterator<Item = Result<AnnotatedOp<'_>, CodecError>> {
    std::iter::from_fn(move || Some(ops.next_encoded()?.and_then(decode)))
}

/// Iterates over operations, each with its message if it names one.
pub fn dated_ops(
    ops: OpIter<'_>,
) -> impl Iterator<Item = Result<(Op<'_>, Option<Dating>), CodecError>> {
    annotated_ops(ops).map(|op| op.map(|(op, annotations)| (op, annotations.dating)))
}

/// Returns whether an encoded [`OpList`] needs format level 7.
pub fn has_dated_ops(ops: &[u8]) -> bool {
    annotated_ops(OpIter::new(ops))
        .flatten()
        .any(|(_, found)| found.dating.is_some() || found.vetting.is_some())
}
