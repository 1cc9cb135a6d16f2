//! Extends the model with messages that a wrong cluster time has stamped, and with their repair.
//!
//! The repair may come between any two steps of other writes. The outcome must be the one that the
//! oracle gives if those messages had been sent at the time of the repair.

use platbook_protocol::TimeMs;
use platbook_protocol::correction::Lowering;
use platbook_protocol::register::Message;

use super::config::{Config, Mutation, SKEW_MS, delete, upsert};
use super::world::{DeliveryState, Violation, World};
use super::{must_break, must_hold};

/// The time of the repair.
const REPAIRED: u64 = 2_000;
/// The time of messages that are sent after the repair.
const LATER: u64 = 3_000;
/// The earliest wrong time.
const FUTURE: u64 = 1_000_000;

pub(super) fn is_future(message: Message) -> bool {
    message.sent().0 >= FUTURE
}

/// Returns the message as the oracle sees it.
pub(super) fn corrected(message: Message) -> Message {
    let lowered = |time: TimeMs| time.0.checked_sub(FUTURE).map_or(time, |t| TimeMs(REPAIRED + t));
    let Message::Upsert(mut upsert) = message else {
        return Message::Delete { sent: lowered(message.sent()) };
    };
    upsert.version.modified = lowered(upsert.version.modified);
    upsert.version.sent = lowered(upsert.version.sent);
    Message::Upsert(upsert)
}

impl World {
    /// Returns whether a router can receive the message. It refuses a future one once the clocks
    /// are right.
    pub(super) fn is_in_time(&self, message: Message) -> bool {
        if self.is_repaired { !is_future(message) } else { message.sent().0 != LATER }
    }

    /// The repair waits until the requests with future times have ended.
    pub(super) fn may_repair(&self, config: &Config) -> bool {
        let has_ended = |index: usize| {
            let mut carried = self.routers.iter().flatten().map(|one| usize::from(one.message));
            self.deliveries[index] == DeliveryState::Acknowledged && carried.all(|i| i != index)
        };
        let mut indexes = 0..config.sendings.len();
        config.has_future_times()
            && !self.is_repaired
            && indexes.all(|index| !is_future(config.sendings[index].message) || has_ended(index))
    }

    pub(super) fn repair(&mut self, config: &Config) {
        let now = if config.has(Mutation::LoweredToThePast) { 1 } else { REPAIRED };
        if !config.has(Mutation::FutureIsKept) {
            let rule = Lowering::of_shard(TimeMs(now), None);
            rule.apply(&mut self.register.upsert, &mut self.register.delete, SKEW_MS);
        }
        self.is_repaired = true;
    }
}

fn deleted_in_the_future() -> Config {
    let messages = [upsert(10, 10, 0, 1), delete(FUTURE), upsert(LATER, LATER, 1, 2)];
    Config::new("deleted in the future", &messages).ticks(0)
}

fn moved_in_the_future() -> Config {
    let messages = [upsert(10, 10, 0, 1), upsert(FUTURE, FUTURE, 1, 2), delete(LATER)];
    Config::new("moved in the future", &messages).ticks(0)
}

fn recreated_in_the_future() -> Config {
    let messages =
        [delete(FUTURE), upsert(FUTURE + 1, FUTURE + 1, 0, 1), upsert(LATER, LATER, 1, 2)];
    Config::new("re-created in the future", &messages).ticks(0)
}

#[test]
fn lowered_times_hold() {
    for config in [deleted_in_the_future(), moved_in_the_future(), recreated_in_the_future()] {
        must_hold(config);
    }
}

#[test]
fn future_times_must_be_lowered_to_the_present() {
    let expected = [Violation::RegisterIsWrong, Violation::AcknowledgedIsLost];
    for mutation in [Mutation::FutureIsKept, Mutation::LoweredToThePast] {
        for config in [deleted_in_the_future(), moved_in_the_future()] {
            must_break(config.without(mutation), &expected);
        }
    }
}
