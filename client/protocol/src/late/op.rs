//! The encoding of operations that name their message, from format level 7 on.
//!
//! ```text
//! [201][Admit or Deliver]                  the admission is the message
//! [202][age][lag][Write]                   an upsert, whose ZIP and digest the write has
//! [203][age][Erase]                        a delete
//! [204][Dating][operation]                 any other case
//! age = the revision's time - sent;  lag = 2 * (sent - modified), plus 1 without a time zone
//! ```
//! Every write of the feed has such a prefix, so the usual forms omit what the operation says.

use bincode::{Decode, Encode};

use super::Received;
use crate::annotations::Annotations;
use crate::codec::{self, CodecError};
use crate::op::{Op, OpList};
use crate::register::{Message, Upsert, Version};
use crate::{Revision, TimeMs, conditional_op};

const ADMISSION: u8 = 201;
const WRITE: u8 = 202;
const ERASE: u8 = 203;
const GENERAL: u8 = 204;

/// The message on whose behalf an operation is proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Dating {
    /// The message.
    pub received: Received,
    /// What an admission asks for. Other operations have [`Purpose::Ordinary`].
    pub purpose: Purpose,
}

/// What a dated admission asks of the register's shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Purpose {
    /// Admit the message, and report it if it is late.
    Ordinary,
    /// Admit the message, but do not report that it has lost.
    Unreported,
    /// Leave the register as it is. Report the message if it has been overtaken since its
    /// admission, and everything that is withheld.
    Report,
}

/// Like [`OpList::push`], for an operation that names its message.
pub fn push_dated(list: &mut OpList, op: Op<'_>, dating: Dating) {
    let Dating { received, purpose } = dating;
    let age = |revision: Revision| revision.time().0.wrapping_sub(received.sent.0).cast_signed();
    let (marker, age, lag) = match (op, received.upsert()) {
        (Op::Write { revision, .. }, Some(Upsert { version, .. })) => {
            let lag = version.sent.0.wrapping_sub(version.modified.0).cast_signed();
            (WRITE, age(revision), lag << 1 | i64::from(version.zoneless))
        }
        (Op::Erase { revision, .. }, None) => (ERASE, age(revision), 0),
        _ => (ADMISSION, 0, 0),
    };
    let is_exact = purpose == Purpose::Ordinary && expand(marker, age, lag, &op) == Some(received);
    match marker {
        _ if !is_exact => list.push_encoded(&(GENERAL, dating, op)),
        WRITE => list.push_encoded(&(WRITE, age, lag, op)),
        ERASE => list.push_encoded(&(ERASE, age, op)),
        _ => list.push_encoded(&(ADMISSION, op)),
    }
}

/// Returns the message that a short form stands for.
fn expand(marker: u8, age: i64, lag: i64, op: &Op<'_>) -> Option<Received> {
    let earlier = |time: TimeMs, ms: i64| TimeMs(time.0.wrapping_sub(ms.cast_unsigned()));
    let message = match (marker, *op) {
        (ADMISSION, Op::Admit { admission, .. } | Op::Deliver { admission, .. }) => {
            return Some(Received::of(&admission));
        }
        (WRITE, Op::Write { zip, revision, digest, .. }) => {
            let sent = earlier(revision.time(), age);
            let (modified, zoneless) = (earlier(sent, lag >> 1), lag & 1 == 1);
            Message::Upsert(Upsert { version: Version { modified, sent, digest, zoneless }, zip })
        }
        (ERASE, Op::Erase { revision, .. }) => {
            Message::Delete { sent: earlier(revision.time(), age) }
        }
        _ => return None,
    };
    Some(Received { sent: message.sent(), message })
}

/// Decodes an operation that has no sketch.
pub(crate) fn decode(bytes: &[u8]) -> Result<(Op<'_>, Annotations), CodecError> {
    let dated = |op, dating| (op, Annotations { dating: Some(dating), ..Annotations::default() });
    let (marker, age, lag, op) = match bytes.first() {
        Some(&ADMISSION) => codec::decode_borrowed(bytes).map(|(marker, op)| (marker, 0, 0, op))?,
        Some(&WRITE) => codec::decode_borrowed(bytes)?,
        Some(&ERASE) => {
            codec::decode_borrowed(bytes).map(|(marker, age, op)| (marker, age, 0, op))?
        }
        Some(&GENERAL) => {
            let (_, dating, op): (u8, Dating, Op<'_>) = codec::decode_borrowed(bytes)?;
            return Ok(dated(op, dating));
        }
        Some(_) | None => {
            let (op, tag) = conditional_op::decode(bytes)?;
            return Ok((op, Annotations { tag, ..Annotations::default() }));
        }
    };
    let received = expand(marker, age, lag, &op).ok_or_else(|| CodecError::Malformed {
        reason: format!("the prefix {marker} does not fit its operation"),
    })?;
    Ok(dated(op, Dating { received, purpose: Purpose::Ordinary }))
}
