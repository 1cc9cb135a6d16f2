//! The bytes of operations.
//!
//! An operation ends with its [`Base`], whose first byte is 0 to 11. Other facts are in prefixes:
//!
//! ```text
//! [200][tag][admission]                              level 6; level 5 has it in the queue time
//! [201][admission]                                   level 7; dated by the admission's message
//! [202][age][lag][Write]                             dated by an upsert with that ZIP and digest
//! [203][age][Erase]                                  dated by a delete
//! [204][Dating][operation]                           any other dating, and reports
//! [205][sketch][admission]                           checked and dated; the queue time is omitted
//! [206][sketch][operation]                           checked
//! [207][sketch][operation]                           replacing
//! [208][sketch][revision u64 LE][sketch][operation]  checked against the second sketch
//! [209][leeway u64 LE][admission]                    level 8; precedes any other prefix
//!
//! age = the revision's time - sent;  lag = 2 * (sent - modified), plus 1 without a time zone
//! ```
//! The feed uses 202, 203 and 205, which omit what the operation says anyway. One of 200 to 204 may
//! follow 206 to 208. A new operation takes an unused first byte, followed by its own fields.

use bincode::{Decode, Encode};
use bytes::Bytes;

use super::base::Base;
use super::take;
use crate::codec::{self, CodecError};
use crate::command::{Carrier, Operation, Submission, Tag};
use crate::conditional::WriteKey;
use crate::late::{Dating, Purpose, Received};
use crate::level::Level;
use crate::op::{OpList, next_encoded};
use crate::register::{Message, Upsert, Version};
use crate::vetting::sketch::Sketch;
use crate::vetting::{Policy, Vetting};
use crate::{Revision, TimeMs};

const TAGGED: u8 = 200;
const DATED_ADMISSION: u8 = 201;
const DATED_WRITE: u8 = 202;
const DATED_ERASE: u8 = 203;
const DATED: u8 = 204;
const CHECKED_AND_DATED: u8 = 205;
const CHECKED: u8 = 206;
const REPLACING: u8 = 207;
const CHECKED_AGAINST: u8 = 208;
const LEEWAY: u8 = 209;

/// An iterator that decodes a list of operations without copying their bodies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operations<'a> {
    list: &'a [u8],
    level: Level,
}

impl<'a> Operations<'a> {
    /// Starts at the first operation of an [`OpList`]'s bytes, in an entry of `level`.
    pub fn new(list: &'a [u8], level: Level) -> Operations<'a> {
        Operations { list, level }
    }

    /// Like [`Operations::new`], for a list that is not in an entry yet.
    pub fn proposed(list: &'a [u8]) -> Operations<'a> {
        Operations::new(list, Level::NEWEST)
    }

    /// Returns the bytes of the remaining operations.
    pub fn bytes(&self) -> &'a [u8] {
        self.list
    }
}

impl<'a> Iterator for Operations<'a> {
    type Item = Result<Operation<'a>, CodecError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(next_encoded(&mut self.list)?.and_then(|bytes| Operation::decode(bytes, self.level)))
    }
}

impl OpList {
    /// Appends one operation.
    pub fn push(&mut self, operation: &Operation<'_>) {
        Parts::of(*operation).push(self);
    }
}

impl<'a> Operation<'a> {
    /// Appends the operation to `list`, as a cluster at `level` has encoded it.
    #[cfg(test)]
    pub(super) fn encode_into(self, list: &mut OpList, level: Level) {
        let mut parts = Parts::of(self);
        if level < Level(6)
            && parts.vetting.is_none()
            && let Some(tag) = parts.tag.take()
        {
            parts.op.embed_tag(tag);
        }
        parts.push(list);
    }

    /// Returns a list of this operation alone.
    pub fn encode(self) -> Bytes {
        let mut list = OpList::default();
        list.push(&self);
        list.into_bytes().into()
    }

    /// Decodes one operation, without its length, in an entry of `level`.
    pub(super) fn decode(bytes: &'a [u8], level: Level) -> Result<Operation<'a>, CodecError> {
        Parts::decode(bytes).map(|parts| parts.into_operation(level))
    }
}

/// An operation as it is stored: a base, and the facts of its prefixes.
#[derive(Clone, Copy)]
struct Parts<'a> {
    op: Base<'a>,
    tag: Option<Tag>,
    dating: Option<Dating>,
    vetting: Option<Vetting>,
    leeway_ms: Option<u64>,
}

#[derive(Encode, Decode)]
enum StoredTag {
    Key(u64),
    Reorder,
}

impl<'a> Parts<'a> {
    fn plain(op: Base<'a>) -> Parts<'a> {
        Parts { op, tag: None, dating: None, vetting: None, leeway_ms: None }
    }

    fn dated(op: Base<'a>, received: Option<Received>, purpose: Purpose) -> Parts<'a> {
        Parts { dating: received.map(|received| Dating { received, purpose }), ..Parts::plain(op) }
    }

    fn of(operation: Operation<'a>) -> Parts<'a> {
        let admit = |id, admission, body, is_delivery| {
            if is_delivery {
                Base::Deliver { id, admission, body }
            } else {
                Base::Admit { id, admission, body }
            }
        };
        Parts::plain(match operation {
            Operation::Admit(one) | Operation::Deliver(one) => {
                let is_delivery = matches!(operation, Operation::Deliver(_));
                let op = admit(one.id, one.admission(), one.body, is_delivery);
                let Submission { tag, dating, vetting, leeway_ms, .. } = one;
                return Parts { op, tag, dating, vetting, leeway_ms };
            }
            Operation::Report { id, received, body, carrier } => {
                let op = admit(id, carrier.admission, body, carrier.is_delivery);
                let dated = Parts::dated(op, Some(received), Purpose::Report);
                return Parts { vetting: carrier.vetting, ..dated };
            }
            Operation::Write { id, zip, revision, digest, body, cause } => {
                let op = Base::Write { id, zip, revision, digest, body };
                return Parts::dated(op, cause, Purpose::Ordinary);
            }
            Operation::Erase { id, zip, revision, moved_to, cause } => {
                let op = Base::Erase { id, zip, revision, moved_to };
                return Parts::dated(op, cause, Purpose::Ordinary);
            }
            Operation::Settle { id, revision } => Base::Settle { id, revision },
            Operation::Sweep { collect_max } => Base::Sweep { collect_max },
            Operation::MigrateRows => Base::Sweep { collect_max: 0 },
            Operation::Quarantine { message_id, record } => Base::Quarantine { message_id, record },
            Operation::Unquarantine { message_id } => Base::Unquarantine { message_id },
            Operation::ClearSuspect { id } => Base::ClearSuspect { id },
            Operation::Claim { group, claim } => Base::Claim { group, claim },
            Operation::Acknowledge { group, generation, position } => {
                Base::Acknowledge { group, generation, position }
            }
            Operation::ForgetOffset { group, generation } => {
                Base::ForgetOffset { group, generation }
            }
        })
    }

    fn into_operation(self, level: Level) -> Operation<'a> {
        let Parts { op, tag, dating, vetting, leeway_ms } = self;
        let cause = dating.map(|dating| dating.received);
        match op {
            Base::Admit { id, admission, body } | Base::Deliver { id, admission, body } => {
                let is_delivery = matches!(op, Base::Deliver { .. });
                if let Some(Dating { received, purpose: Purpose::Report }) = dating {
                    let carrier = Carrier { admission, vetting, is_delivery };
                    return Operation::Report { id, received, body, carrier };
                }
                let plain = Submission::new(id, admission, body);
                let one = Submission { tag, dating, vetting, leeway_ms, ..plain };
                if is_delivery { Operation::Deliver(one) } else { Operation::Admit(one) }
            }
            Base::Write { id, zip, revision, digest, body } => {
                Operation::Write { id, zip, revision, digest, body, cause }
            }
            Base::Erase { id, zip, revision, moved_to } => {
                Operation::Erase { id, zip, revision, moved_to, cause }
            }
            Base::Settle { id, revision } => Operation::Settle { id, revision },
            Base::Sweep { collect_max: 0 } if level >= Level::ROW_METADATA => {
                Operation::MigrateRows
            }
            Base::Sweep { collect_max } => Operation::Sweep { collect_max },
            Base::Quarantine { message_id, record } => Operation::Quarantine { message_id, record },
            Base::Unquarantine { message_id } => Operation::Unquarantine { message_id },
            Base::ClearSuspect { id } => Operation::ClearSuspect { id },
            Base::Claim { group, claim } => Operation::Claim { group, claim },
            Base::Acknowledge { group, generation, position } => {
                Operation::Acknowledge { group, generation, position }
            }
            Base::ForgetOffset { group, generation } => {
                Operation::ForgetOffset { group, generation }
            }
        }
    }

    fn push(self, list: &mut OpList) {
        let Parts { mut op, tag, dating, vetting, leeway_ms } = self;
        if let Some(ms) = leeway_ms {
            let prefix = [&[LEEWAY][..], &ms.to_le_bytes()].concat();
            return list
                .push_prefixed(&prefix, |list| Parts { leeway_ms: None, ..self }.push(list));
        }
        assert!(tag.is_none() || dating.is_none(), "no encoding has both a tag and a dating");
        let Some(vetting) = vetting else { return self.push_unsketched(list) };
        let sketch = vetting.sketch.to_bytes();
        if let Some(admission) = op.admission_mut()
            && vetting.policy == Policy::Check
            && admission.queued_at == admission.message.sent()
            && dating == Some(ordinary(Received::of(admission)))
        {
            admission.queued_at = TimeMs(0);
            return list.push_encoded(&(CHECKED_AND_DATED, sketch, op));
        }
        let prefix = match vetting.policy {
            Policy::Check => [&[CHECKED][..], &sketch].concat(),
            Policy::Replace => [&[REPLACING][..], &sketch].concat(),
            Policy::CheckAgainst(Revision(revision), stored) => {
                let (revision, stored) = (revision.to_le_bytes(), stored.to_bytes());
                [&[CHECKED_AGAINST][..], &sketch, &revision, &stored].concat()
            }
        };
        list.push_prefixed(&prefix, |list| self.push_unsketched(list));
    }

    fn push_unsketched(self, list: &mut OpList) {
        let op = self.op;
        match (self.dating, self.tag) {
            (Some(dating), _) => push_dated(list, op, dating),
            (None, Some(Tag::Key(key))) => {
                list.push_encoded(&(TAGGED, StoredTag::Key(key.bits()), op));
            }
            (None, Some(Tag::Reorder)) => list.push_encoded(&(TAGGED, StoredTag::Reorder, op)),
            (None, None) => list.push_encoded(&op),
        }
    }

    fn decode(bytes: &'a [u8]) -> Result<Parts<'a>, CodecError> {
        let Some((&LEEWAY, mut rest)) = bytes.split_first() else {
            return Parts::decode_sketched(bytes);
        };
        let ms = take(&mut rest).ok_or(CodecError::Truncated { bytes: bytes.len() })?;
        let mut parts = Parts::decode_sketched(rest)?;
        if parts.op.admission_mut().is_none() {
            return Err(CodecError::Malformed { reason: "only an admission has a leeway".into() });
        }
        Ok(Parts { leeway_ms: Some(u64::from_le_bytes(ms)), ..parts })
    }

    fn decode_sketched(bytes: &'a [u8]) -> Result<Parts<'a>, CodecError> {
        let Some((&marker @ CHECKED_AND_DATED..=CHECKED_AGAINST, mut rest)) = bytes.split_first()
        else {
            return Parts::decode_unsketched(bytes);
        };
        let mut word = || take(&mut rest).ok_or(CodecError::Truncated { bytes: bytes.len() });
        let sketch = Sketch::from_bytes(word()?);
        let policy = match marker {
            REPLACING => Policy::Replace,
            CHECKED_AGAINST => {
                let revision = Revision(u64::from_le_bytes(word()?));
                Policy::CheckAgainst(revision, Sketch::from_bytes(word()?))
            }
            _ => Policy::Check,
        };
        let mut parts = match marker {
            CHECKED_AND_DATED => Parts::plain(codec::decode_borrowed(rest)?),
            _ => Parts::decode_unsketched(rest)?,
        };
        let Some(admission) = parts.op.admission_mut() else {
            return Err(CodecError::Malformed { reason: "only an admission has a sketch".into() });
        };
        if marker == CHECKED_AND_DATED {
            admission.queued_at = admission.message.sent();
            parts.dating = Some(ordinary(Received::of(admission)));
        }
        parts.vetting = Some(Vetting { sketch, policy });
        Ok(parts)
    }

    fn decode_unsketched(bytes: &'a [u8]) -> Result<Parts<'a>, CodecError> {
        let (marker, age, lag, op) = match bytes.split_first() {
            Some((&TAGGED, _)) => return Parts::decode_tagged(bytes),
            Some((&DATED_ADMISSION, _)) => {
                codec::decode_borrowed(bytes).map(|(marker, op)| (marker, 0, 0, op))?
            }
            Some((&DATED_WRITE, _)) => codec::decode_borrowed(bytes)?,
            Some((&DATED_ERASE, _)) => {
                codec::decode_borrowed(bytes).map(|(marker, age, op)| (marker, age, 0, op))?
            }
            Some((&DATED, _)) => {
                let (_, dating, op): (u8, Dating, Base<'_>) = codec::decode_borrowed(bytes)?;
                return Ok(Parts { dating: Some(dating), ..Parts::plain(op) });
            }
            Some(_) | None => {
                let mut op: Base<'_> = codec::decode_borrowed(bytes)?;
                let tag = op.take_embedded_tag();
                return Ok(Parts { tag, ..Parts::plain(op) });
            }
        };
        let received = expand(marker, age, lag, &op).ok_or_else(|| CodecError::Malformed {
            reason: format!("the prefix {marker} does not fit its operation"),
        })?;
        Ok(Parts::dated(op, Some(received), Purpose::Ordinary))
    }

    fn decode_tagged(bytes: &'a [u8]) -> Result<Parts<'a>, CodecError> {
        let (_, tag, mut op): (u8, StoredTag, Base<'_>) = codec::decode_borrowed(bytes)?;
        if op.admission_mut().is_none_or(|admission| admission.if_match.is_none()) {
            let reason = "only a conditional admission can have a write key".into();
            return Err(CodecError::Malformed { reason });
        }
        let tag = match tag {
            StoredTag::Key(bits) => Tag::Key(WriteKey::from_bits(bits)),
            StoredTag::Reorder => Tag::Reorder,
        };
        Ok(Parts { tag: Some(tag), ..Parts::plain(op) })
    }
}

fn ordinary(received: Received) -> Dating {
    Dating { received, purpose: Purpose::Ordinary }
}

/// Appends a dated operation, in a short form if that reproduces the dating exactly.
fn push_dated(list: &mut OpList, op: Base<'_>, dating: Dating) {
    let received = dating.received;
    let age = |revision: Revision| revision.time().0.wrapping_sub(received.sent.0).cast_signed();
    let (marker, age, lag) = match (op, received.upsert()) {
        (Base::Write { revision, .. }, Some(Upsert { version, .. })) => {
            let lag = version.sent.0.wrapping_sub(version.modified.0).cast_signed();
            (DATED_WRITE, age(revision), lag << 1 | i64::from(version.zoneless))
        }
        (Base::Erase { revision, .. }, None) => (DATED_ERASE, age(revision), 0),
        _ => (DATED_ADMISSION, 0, 0),
    };
    let is_exact = expand(marker, age, lag, &op).map(ordinary) == Some(dating);
    match marker {
        _ if !is_exact => list.push_encoded(&(DATED, dating, op)),
        DATED_WRITE => list.push_encoded(&(marker, age, lag, op)),
        DATED_ERASE => list.push_encoded(&(marker, age, op)),
        _ => list.push_encoded(&(marker, op)),
    }
}

/// Returns the message that a short form stands for.
fn expand(marker: u8, age: i64, lag: i64, op: &Base<'_>) -> Option<Received> {
    let earlier = |time: TimeMs, ms: i64| TimeMs(time.0.wrapping_sub(ms.cast_unsigned()));
    let message = match (marker, *op) {
        (DATED_ADMISSION, Base::Admit { admission, .. } | Base::Deliver { admission, .. }) => {
            return Some(Received::of(&admission));
        }
        (DATED_WRITE, Base::Write { zip, revision, digest, .. }) => {
            let sent = earlier(revision.time(), age);
            let (modified, zoneless) = (earlier(sent, lag >> 1), lag & 1 == 1);
            Message::Upsert(Upsert { version: Version { modified, sent, digest, zoneless }, zip })
        }
        (DATED_ERASE, Base::Erase { revision, .. }) => {
            Message::Delete { sent: earlier(revision.time(), age) }
        }
        _ => return None,
    };
    Some(Received { sent: message.sent(), message })
}
