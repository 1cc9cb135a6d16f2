//! Decides whether delivery has stalled, which distinguishes a broken relay from an idle service.
//!
//! The timer starts with an attempt, and runs until the relay accepts an email. A problem with one
//! recipient also shows that the relay works, but not if every recipient has one: relays report
//! their own limits with the same codes.
//!
//! An empty outbox means that the failed emails were cancelled, or that another replica has sent
//! them. It says nothing about those that were given up, such as sign-in links.

use std::collections::HashMap;

use crate::deliver::Failure;
use crate::deliver::rejection::Cause;

/// Failures for this many recipients, without any success, are a failure of the relay.
const RECIPIENTS_MANY: usize = 5;

/// What has happened since the last accepted email.
#[derive(Default)]
pub(super) struct Stall {
    /// The start of the timer in Unix milliseconds.
    since: Option<u64>,
    /// The first recipients that failed, and whether their emails were given up.
    failed: HashMap<blake3::Hash, bool>,
    /// Whether an email was given up because the relay refuses all of them.
    is_locked_out: bool,
}

impl Stall {
    pub(super) fn started(&mut self, now: u64) {
        self.since.get_or_insert(now);
    }

    pub(super) fn failed(&mut self, failure: &Failure, is_given_up: bool, now: u64) {
        if let Some(recipient) = failure.recipient
            && (self.failed.len() < RECIPIENTS_MANY || self.failed.contains_key(&recipient))
        {
            self.failed.insert(recipient, is_given_up);
        }
        self.is_locked_out |= is_given_up && failure.affects_all;
        self.started(now);
        if failure.cause != Cause::Other {
            self.responded();
        }
    }

    /// Records a sign of life that is weaker than an accepted email.
    pub(super) fn responded(&mut self) {
        if self.failed.len() < RECIPIENTS_MANY && !self.is_locked_out {
            self.since = None;
        }
    }

    pub(super) fn outbox_emptied(&mut self) {
        self.failed.retain(|_, is_given_up| *is_given_up);
        self.responded();
    }

    /// Returns `None` while the timer is stopped.
    pub(super) fn seconds(&self, now: u64) -> Option<u64> {
        self.since.map(|since| now.saturating_sub(since) / 1_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(recipients: &str, cause: Cause, is_given_up: bool) -> Stall {
        let mut stall = Stall::default();
        for recipient in recipients.split(' ') {
            let failure = Failure { cause, ..Failure::new(String::new()) }.of(recipient);
            stall.failed(&failure, is_given_up, 1_000);
        }
        stall
    }

    #[test]
    fn failures_for_many_recipients_are_a_stall_whatever_their_cause() {
        for cause in [Cause::Mailbox, Cause::UnknownRecipient] {
            assert_eq!(after("a b a b a b", cause, false).seconds(9_000), None);
            assert_eq!(after("a b c d e f", cause, false).seconds(9_000), Some(8));
        }
    }

    #[test]
    fn an_empty_outbox_ends_a_stall_unless_the_emails_were_given_up() {
        for is_given_up in [false, true] {
            let mut login = Stall::default();
            let refusal = Failure { affects_all: true, ..Failure::new(String::new()) };
            login.failed(&refusal, is_given_up, 1_000);
            for mut stall in [login, after("a b c d e", Cause::Mailbox, is_given_up)] {
                stall.outbox_emptied();
                assert_eq!(stall.seconds(9_000).is_some(), is_given_up);
            }
        }
    }
}
