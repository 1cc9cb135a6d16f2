//! Recognizes a row that has replaced a version whose send time came from a wrong clock.
//!
//! The store lowers such a time, but the warehouse's row keeps it. Replaying the two messages by
//! their send times would therefore exchange them.

use platbook_protocol::late::{Received, Replay};

use super::fact::{Action, Fact};
use super::record::Record;

/// Returns whether the store has let `fact` replace `previous`, whose message would defeat it.
pub(super) fn overturns(fact: &Fact<'_>, previous: &Fact<'_>, record: &Record) -> bool {
    let Some((own, other)) = fact.origin.zip(previous.origin) else { return false };
    let digest = |message: &Received| message.upsert().map(|upsert| upsert.version.digest);
    // Any message can erase the old ZIP of a move, or finish a delete.
    let is_own_row = match fact.action {
        Action::Upsert => true,
        Action::Delete => own.received.upsert().is_none(),
        Action::MovedTo(_) => false,
    };
    if !is_own_row
        || own.received.sent >= other.received.sent
        || own.received.sequence().is_some()
        || digest(&own.received) == digest(&other.received)
    {
        return false;
    }
    let mut register = Replay::default();
    register.apply(own);
    // An early copy of a version can write the row that a later copy has decided.
    let is_later_copy =
        |one: &Received| *one > other.received && digest(one) == digest(&own.received);
    register.apply(other) && !record.messages.keys().any(is_later_copy)
}
