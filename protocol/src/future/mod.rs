//! Keeps a message from losing silently to a send time that a wrong clock has put in the future.
//!
//! # Design
//!
//! A listing is written at 12:00 while the clocks say 12:02. They are corrected, and the feed cuts
//! its price at 12:01. By the register's rule the cut is stale. The shard's clock may have been
//! ahead, or may now be behind, so it neither applies nor acknowledges the cut, but refuses it.
//!
//! The register also notes that it is [`Misdated`], with the latest moment at which its messages
//! can really have been sent. Its times are lowered to that moment by a repair, or by the first
//! message after they have passed. The retry keeps its send time, and then takes its true place.
//! The leader's scan after a correction gives the note to the registers that no message has met.
//!
//! `shard_times` is what a shard learns from the stamps of its entries. This file has the rule for
//! one register.
//!
//! # Invariants
//!
//! - A refused message changes neither the listing nor the register's times.
//! - Nothing is lowered before the times have passed, except by a repair.
//! - A message that is accepted in the meantime counts as sent at its own time, although the
//!   register gives it a future one.

pub mod shard_times;
#[cfg(test)]
mod tests;

use bincode::{Decode, Encode};

use self::shard_times::ShardTimes;
use crate::TimeMs;
use crate::command::{Submission, Tag};
use crate::correction::Lowering;
use crate::planted::OrderingBug;
use crate::register::{Context, Decision, Message, Register, Upsert};
use crate::time::CLOCK_ERROR_MS_MAX;

/// How far a router lets a send time be ahead of the cluster time, unless it is configured.
pub const LEEWAY_MS: u64 = 30_000;
/// The same as a shard sees it, whose clock may differ from the router's.
const AHEAD_MS_MAX: u64 = LEEWAY_MS + CLOCK_ERROR_MS_MAX;

/// A register's note that its times came from a wrong clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Misdated {
    /// Later send times are wrong.
    limit: TimeMs,
    /// The time to which they will be lowered.
    sent_by: TimeMs,
    /// The note is void once [`ShardTimes`] has counted another false alarm.
    false_alarms: u32,
}

/// A register as its shard stores it.
#[derive(Clone, Copy, Debug)]
pub struct StoredRegister<'a> {
    /// The register.
    pub register: &'a Register,
    /// The greatest stamp of the entries that have changed it.
    pub touched: TimeMs,
    /// Its note.
    pub misdated: Option<Misdated>,
}

/// What a shard does before it admits a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Screening {
    /// Nothing, because the register has no wrong time.
    Sound,
    /// The wrong times have passed. Store this register without a note, and admit the message.
    Lowered(Register),
    /// The wrong times do not decide the message's fate. Store the note, and admit the message.
    Noted(Misdated),
    /// The message would lose to a wrong time. Store the note, make a suspect, and refuse it.
    Refused(Misdated),
}

/// Returns the latest send time of a register, if a wrong clock has put it in the future.
/// `stamped` is the cluster time at which the register was last changed.
pub fn future_time(
    (upsert, delete): (Option<Upsert>, Option<TimeMs>),
    stamped: TimeMs,
    now: TimeMs,
) -> Option<TimeMs> {
    let latest = upsert.map(|upsert| upsert.version.sent).max(delete)?;
    (latest > strict_limit(latest, stamped, now)).then_some(latest)
}

/// Returns the latest right send time for a register whose latest is `latest`.
///
/// In its last half minute, a wrong time looks like one from a sender who is slightly ahead. It
/// differs in that the cluster's own stamp is just as far ahead.
fn strict_limit(latest: TimeMs, stamped: TimeMs, now: TimeMs) -> TimeMs {
    let present = later(now, CLOCK_ERROR_MS_MAX);
    let is_from_cluster = stamped > present && latest.0.abs_diff(stamped.0) <= AHEAD_MS_MAX;
    if is_from_cluster { present } else { later(now, AHEAD_MS_MAX) }
}

fn later(time: TimeMs, ms: u64) -> TimeMs {
    TimeMs(time.0.saturating_add(ms))
}

fn earlier(time: TimeMs, ms: u64) -> TimeMs {
    TimeMs(time.0.saturating_sub(ms))
}

impl StoredRegister<'_> {
    fn latest(&self) -> TimeMs {
        let Register { upsert, delete, .. } = self.register;
        upsert.map(|upsert| upsert.version.sent).max(*delete).unwrap_or_default()
    }
}

impl ShardTimes {
    /// Examines a message of the current entry, before it is admitted.
    pub fn screen(
        &mut self,
        stored: StoredRegister<'_>,
        submission: &Submission<'_>,
        context: &Context,
    ) -> Screening {
        let (sent, latest) = (submission.message.sent(), stored.latest());
        // A sequence number differs from the queue's time, as does a restored send time. An
        // admission without times only asks for the steps of an earlier one.
        if sent != submission.queued_at || sent == TimeMs(0) {
            return Screening::Sound;
        }
        let extra_ms = submission.leeway_ms.map_or(0, |ms| ms.saturating_sub(LEEWAY_MS));
        self.on_message(earlier(sent, extra_ms));
        let limit = match self.has_future_times() {
            true => later(strict_limit(latest, stored.touched, self.now()), extra_ms),
            false => later(later(self.now(), AHEAD_MS_MAX), extra_ms),
        };
        if latest <= limit {
            return match stored.misdated {
                None => Screening::Sound,
                Some(_) => Screening::Lowered(match self.valid_note(stored) {
                    Some(note) => note.lower(stored.register, context.skew_ms),
                    None => stored.register.clone(),
                }),
            };
        }
        // The time may be older than the shard's record of its greatest.
        self.on_send_time(earlier(latest, extra_ms));
        let note = self.note(stored, limit);
        match note.effect(stored.register, submission, context) {
            Effect::Current => {
                // A router can follow the wrong clock for some seconds longer than the shard.
                let sent = if sent > limit { self.now() } else { sent };
                Screening::Noted(Misdated { sent_by: note.sent_by.max(sent), ..note })
            }
            Effect::Blocked if !OrderingBug::FutureWins.is_planted_for_test() => {
                Screening::Refused(note)
            }
            Effect::Blocked | Effect::Unrelated => Screening::Noted(note),
        }
    }

    /// Returns the register that a repair leaves, or `None` if it has no future time.
    pub fn lowered(&self, stored: StoredRegister<'_>, skew_ms: u64) -> Option<Register> {
        let limit = strict_limit(stored.latest(), stored.touched, self.now());
        (stored.latest() > limit).then(|| self.note(stored, limit).lower(stored.register, skew_ms))
    }

    /// Returns the note for a register that a repair may not lower, if its time is certainly wrong.
    ///
    /// Once that time has passed, only the note tells it from a right one.
    pub fn noted(&self, stored: StoredRegister<'_>) -> Option<Misdated> {
        let limit = strict_limit(stored.latest(), stored.touched, self.now());
        (self.was_ahead() && stored.latest() > limit).then(|| self.note(stored, limit))
    }

    fn valid_note(&self, stored: StoredRegister<'_>) -> Option<Misdated> {
        stored.misdated.filter(|note| note.false_alarms == self.false_alarms())
    }

    /// Returns the note for a register that has a time above `limit`.
    fn note(&self, stored: StoredRegister<'_>, limit: TimeMs) -> Misdated {
        // A note that is in the future itself was made before the clock was fully corrected.
        match self.valid_note(stored).filter(|note| note.sent_by <= later(limit, LEEWAY_MS)) {
            Some(note) => Misdated { limit: note.limit.min(limit), ..note },
            None => {
                let sent_by = self.true_time_at_most(stored.touched, stored.latest());
                Misdated { limit, sent_by, false_alarms: self.false_alarms() }
            }
        }
    }
}

/// What becomes of a message in a register that has a wrong time.
enum Effect {
    /// The listing is as the message says.
    Current,
    /// It would be, but for the wrong time.
    Blocked,
    /// The message fails or loses for another reason.
    Unrelated,
}

impl Misdated {
    fn effect(&self, before: &Register, one: &Submission<'_>, context: &Context) -> Effect {
        let admit = |mut register: Register| {
            let decision = register.admit(one.admission(), one.tag, context).decision;
            (!matches!(decision, Decision::PreconditionFailed { .. })).then_some(register)
        };
        let agrees = |register: &Register| match (one.message, register.upsert) {
            (Message::Upsert(own), Some(won)) => {
                register.alive && own.version.digest == won.version.digest
            }
            (Message::Upsert(_), None) => false,
            (Message::Delete { .. }, _) => !register.alive,
        };
        let Some(after) = admit(before.clone()) else { return Effect::Unrelated };
        if agrees(&after) {
            return Effect::Current;
        }
        let is_blocked = match one.message {
            // This is the retry of a conditional write that has succeeded.
            _ if matches!(one.tag, Some(Tag::Key(_))) => false,
            Message::Delete { .. } => after.upsert.is_some_and(|won| won.version.sent > self.limit),
            // Even a message from before `sent_by` is refused, because that is only an estimate.
            Message::Upsert(own) => {
                let sent_by = self.sent_by.min(earlier(own.version.sent, 1));
                let lowered = Misdated { sent_by, ..*self }.lower(before, context.skew_ms);
                admit(lowered).is_some_and(|register| agrees(&register))
            }
        };
        if is_blocked { Effect::Blocked } else { Effect::Unrelated }
    }

    fn lower(&self, register: &Register, skew_ms: u64) -> Register {
        let mut register = register.clone();
        if let Some(Upsert { version, .. }) = &mut register.upsert
            && version.sent.min(version.modified) > self.limit
        {
            // A modification time goes down with the send time if it came from the same clock, or
            // if a conditional write took it from the upsert or the delete that it replaced.
            let is_alike = version.modified.0.abs_diff(version.sent.0) <= AHEAD_MS_MAX;
            let is_from_delete = register.delete == Some(later(version.modified, skew_ms));
            if !version.zoneless && (is_alike || is_from_delete) {
                version.modified = version.sent;
            }
        }
        let rule = Lowering { now: self.sent_by, limit: self.limit };
        rule.apply(&mut register.upsert, &mut register.delete, skew_ms);
        register
    }
}
