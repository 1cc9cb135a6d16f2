//! Late messages, which cannot change a listing's present but belong to its history.
//!
//! # Design
//!
//! A listing's history is the register's rule, [replayed](Replay) over its messages in the order of
//! their send times. A version that loses that replay was published out of order, and belongs
//! before the first message that outranks it. The store keeps no history. Its change stream instead
//! reports enough messages for a consumer to do both:
//!
//! - A change names the message that caused it, its [`Origin`].
//! - A message that arrives or was published out of order becomes a [`LateReport`] in the shard of
//!   its ID, in the log entry that admits it.
//! - A message that arrives in order and changes nothing, as in a reload, is *withheld* in the
//!   register's [`Trail`](trail::Trail) until a late message can make it matter.
//!
//! `trail` decides what to report, `write` adds the necessary steps to the write protocol, and
//! `stream` is the encoding in the change stream.
//!
//! # Invariant
//!
//! Once all messages are acknowledged, replaying the reported ones gives the same history as
//! replaying all of them, unless a report [says otherwise](LateReport::is_uncertain).

pub mod stream;
#[cfg(test)]
mod tests;
pub mod trail;
pub mod write;

use std::cmp::Ordering;

use bincode::{Decode, Encode};

use crate::op::Stamp;
use crate::register::{Admission, Context, Message, Recreate, Register, Upsert, clamp};
use crate::{Revision, TimeMs, Zip};

/// The value of the `Prefer` header that asks for late reports. Unlike the parameter `late`, it is
/// ignored by routers of earlier releases.
pub const LATE_PREFERENCE: &str = "late";

/// A message and its send time. Values sort in the order of the replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Received {
    /// The time at which the queue accepted the message, even in `sequenced` ordering.
    pub sent: TimeMs,
    /// The message.
    pub message: Message,
}

impl Received {
    /// Returns the message of an admission.
    pub fn of(admission: &Admission) -> Received {
        Received { sent: admission.queued_at, message: admission.message }
    }

    /// Returns the message if it is an upsert.
    pub fn upsert(&self) -> Option<Upsert> {
        match self.message {
            Message::Upsert(upsert) => Some(upsert),
            Message::Delete { .. } => None,
        }
    }

    /// Returns the provider's sequence number, if that orders the message.
    pub fn sequence(&self) -> Option<u64> {
        (self.message.sent() != self.sent).then_some(self.message.sent().0)
    }
}

impl Ord for Received {
    fn cmp(&self, other: &Received) -> Ordering {
        // Of messages that were sent together, the register's winner comes last.
        let key = |one: &Received| {
            let upsert = one.upsert().map(|upsert| (upsert.version, upsert.zip));
            (one.sent, one.message.sent(), upsert.is_none(), upsert)
        };
        key(self).cmp(&key(other))
    }
}

impl PartialOrd for Received {
    fn partial_cmp(&self, other: &Received) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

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

/// The settings of the register's rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Rule {
    /// The maximum expected skew between the provider's clock and the queue's.
    pub skew_ms: u64,
    /// The rule for re-creating a deleted listing.
    pub recreate: Recreate,
}

impl Rule {
    /// Returns the settings of a log entry.
    pub fn of(stamp: &Stamp) -> Rule {
        Rule { skew_ms: stamp.skew_ms, recreate: stamp.recreate }
    }

    /// Returns a context in which nothing has expired.
    pub fn context(self) -> Context {
        Context {
            clock: TimeMs(0),
            skew_ms: self.skew_ms,
            recreate: self.recreate,
            shard_floor: Revision(0),
            register_horizon: TimeMs(0),
        }
    }
}

/// A message, and the settings under which the store judged it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Origin {
    /// The message.
    pub received: Received,
    /// The settings.
    pub rule: Rule,
}

impl Origin {
    /// Limits the modification time as the register does, so that all reports of a message agree.
    pub fn new(received: Received, rule: Rule) -> Origin {
        let (message, _) = clamp(received.message, rule.skew_ms);
        Origin { received: Received { message, ..received }, rule }
    }
}

/// Messages of one listing that its changes may not show. A message can be reported repeatedly.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct LateReport {
    /// The message that arrived out of order, unless the report only releases withheld ones.
    pub late: Option<Received>,
    /// Deletes and repeated upserts that arrived earlier.
    pub withheld: Vec<Received>,
    /// The ZIPs in which the listing is known to have had a version, or else the unknown one.
    pub zips: Vec<Zip>,
    /// The revision of the register's last decision.
    pub revision: Revision,
    /// Whether the store has dropped a message or a ZIP that could affect the replay.
    pub is_uncertain: bool,
}

impl LateReport {
    /// Returns whether it only has a delete of a listing that the store has never had. The consumer
    /// may know that listing from an import.
    pub fn is_orphan(&self) -> bool {
        (self.late, self.revision, &self.zips[..]) == (None, Revision(0), &[Zip::Unknown])
            && self.withheld.iter().all(|one| one.upsert().is_none())
    }
}

/// The state of a listing while its messages are applied in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replay(Register);

impl Replay {
    /// Applies the next message, and returns whether the listing has changed.
    pub fn apply(&mut self, origin: Origin) -> bool {
        let before = self.0.revision;
        let Received { sent: queued_at, message } = origin.received;
        let admission =
            Admission { message, queued_at, floor: Revision(0), if_match: None, keep_body: false };
        self.0.admit(admission, None, &origin.rule.context());
        self.0.settle(self.0.revision);
        self.0.revision != before
    }

    /// Returns whether the message, which has been applied, determines the listing's state.
    pub fn is_led_by(&self, origin: Origin) -> bool {
        match Origin::new(origin.received, origin.rule).received.message {
            Message::Upsert(upsert) => self.current() == Some(upsert),
            Message::Delete { sent } => !self.0.alive && self.0.delete == Some(sent),
        }
    }

    /// Returns the latest copy of the listing's version, or `None` if the listing does not exist.
    pub fn current(&self) -> Option<Upsert> {
        self.0.upsert.filter(|_| self.0.alive)
    }
}
