//! The cases that the model in `tests/it/model/refusals.rs` does not have.

use super::*;
use crate::command::Condition;
use crate::conditional::WriteKey;
use crate::register::{Admission, Label, Recreate, Version};
use crate::{Digest, Revision, Zip};

const SKEW_S: u64 = 300;

fn at(seconds: u64) -> TimeMs {
    TimeMs(1_000 * (1_800_000_000 + seconds))
}

fn plain(message: Message) -> Submission<'static> {
    let (queued_at, floor) = (message.sent(), Revision(0));
    let admission = Admission { message, queued_at, floor, if_match: None, keep_body: false };
    Submission::new("a", admission, None)
}

fn upsert(modified: u64, sent: u64) -> Submission<'static> {
    let digest = Digest((u128::from(modified) << 64 | u128::from(sent)).to_le_bytes());
    let version = Version { modified: at(modified), sent: at(sent), digest, zoneless: false };
    plain(Message::Upsert(Upsert { version, zip: Zip::Unknown }))
}

fn delete(sent: u64) -> Submission<'static> {
    plain(Message::Delete { sent: at(sent) })
}

/// A shard with one register.
#[derive(Default)]
struct Shard {
    times: ShardTimes,
    register: Register,
    touched: TimeMs,
    misdated: Option<Misdated>,
}

impl Shard {
    fn at(seconds: u64) -> Shard {
        Shard { times: ShardTimes::starting_at(at(seconds)), ..Shard::default() }
    }

    /// Returns a shard that has admitted a message at 10 s, while its clock said 130 s.
    fn misdating(message: Submission<'_>) -> Shard {
        let mut shard = Shard::at(0);
        assert_eq!(shard.admit(130, message), Some(Label::Applied));
        shard
    }

    /// Lets the time pass as it does between sweeps.
    fn wait(&mut self, until: u64) {
        while self.times.now() < at(until) {
            self.times.on_stamp(later(self.times.now(), 20_000).min(at(until)));
        }
    }

    /// Returns the label, or `None` if the message is refused.
    fn admit(&mut self, now: u64, one: Submission<'_>) -> Option<Label> {
        let context = Context {
            clock: at(now),
            skew_ms: 1_000 * SKEW_S,
            recreate: Recreate::BothClocks,
            shard_floor: Revision(0),
            register_horizon: TimeMs(0),
        };
        self.times.on_stamp(at(now));
        let Shard { register, touched, misdated, times } = self;
        let stored = StoredRegister { register, touched: *touched, misdated: *misdated };
        match times.screen(stored, &one, &context) {
            Screening::Sound => {}
            Screening::Lowered(lowered) => (*register, *misdated) = (lowered, None),
            Screening::Noted(note) => *misdated = Some(note),
            Screening::Refused(note) => {
                *misdated = Some(note);
                return None;
            }
        }
        *touched = at(now).max(*touched);
        Some(register.admit(one.admission(), one.tag, &context).label)
    }
}

#[test]
fn permitted_times_and_sequence_numbers_are_no_fault() {
    let lenient = |one| Submission { leeway_ms: Some(3_600_000), ..one };
    let numbered = |one| Submission { queued_at: at(0), ..one };
    let unlimited = |one| Submission { leeway_ms: Some(u64::MAX), ..one };
    for (winner, loser) in [
        (upsert(30, 30), delete(1)),
        // A modification time that is clamped, and one that is within the skew.
        (upsert(9_000_000, 0), upsert(1, 1)),
        (upsert(SKEW_S, 0), upsert(1, 1)),
        (lenient(upsert(600, 600)), lenient(delete(1))),
        (numbered(upsert(600, 600)), numbered(delete(1))),
        // This sequence number happens to equal the send time.
        (numbered(upsert(600, 600)), unlimited(delete(1))),
    ] {
        let mut shard = Shard::at(0);
        shard.admit(0, winner);
        assert_eq!(shard.admit(1, loser), Some(Label::Stale), "{winner:?}");
        assert_eq!((shard.misdated, shard.times.ahead_ms(at(1))), (None, None), "{winner:?}");
    }
}

#[test]
fn a_message_that_loses_by_a_right_modification_time_is_stale() {
    let mut shard = Shard::misdating(upsert(9, 130));
    assert_eq!(shard.admit(20, upsert(5, 20)), Some(Label::Stale));
    assert_eq!(shard.admit(21, upsert(21, 21)), Some(Label::Applied));
}

#[test]
fn a_modification_time_from_the_wrong_clock_is_lowered_too() {
    let condition = Some(Condition::Present);
    let tag = Some(Tag::Key(WriteKey::from_bits(1)));
    let mut inherited = Shard::misdating(upsert(130, 130));
    inherited.admit(15, Submission { condition, tag, ..upsert(14, 15) });
    for mut shard in [inherited, Shard::misdating(upsert(129, 130))] {
        assert_eq!(shard.admit(20, upsert(19, 20)), None);
        shard.wait(131);
        assert_eq!(shard.admit(131, upsert(19, 20)), Some(Label::Applied));
    }
}

#[test]
fn messages_from_during_the_error_are_ordered_by_its_size() {
    let mut shard = Shard::misdating(upsert(130, 130));
    shard.wait(160);
    // The stamps fall by 115 s, so the upsert was sent at 15 s at the latest.
    assert_eq!([8, 20].map(|sent| shard.admit(45, delete(sent))), [None, None]);
    shard.wait(131);
    let retried = [8, 20].map(|sent| shard.admit(131, delete(sent)));
    assert_eq!(retried, [Some(Label::Stale), Some(Label::Applied)]);
}

#[test]
fn a_time_from_a_router_that_lags_behind_the_correction_is_reported() {
    let mut shard = Shard::at(0);
    shard.admit(10, upsert(130, 130));
    assert_eq!(shard.times.ahead_ms(at(10)), Some(120_000));
    assert_eq!(shard.admit(11, delete(11)), None);
    shard.wait(131);
    assert_eq!(shard.times.ahead_ms(at(131)), None);
    assert_eq!(shard.admit(131, delete(11)), Some(Label::Applied));
}

#[test]
fn right_times_stay_if_the_clock_was_only_behind() {
    let mut shard = Shard::at(200);
    shard.admit(200, upsert(200, 200));
    assert_eq!(shard.admit(85, delete(100)), None);
    assert!(!shard.times.was_ahead());
    assert_eq!(shard.admit(210, delete(100)), Some(Label::Stale));
}

#[test]
fn an_outage_while_the_times_pass_is_not_taken_for_a_clock_that_was_behind() {
    let mut shard = Shard::misdating(upsert(130, 130));
    assert_eq!(shard.admit(15, delete(15)), None);
    assert_eq!(shard.admit(140, delete(15)), Some(Label::Applied));
}

#[test]
fn a_scan_ends_the_report_only_if_no_clock_was_wrong_meanwhile() {
    for (stamps, expected) in [([20, 21], None), ([140, 21], Some(109_000))] {
        let mut shard = Shard::misdating(upsert(130, 130));
        shard.times.on_stamp(at(15));
        shard.times.begin_check();
        stamps.into_iter().for_each(|stamp| shard.times.on_stamp(at(stamp)));
        shard.times.end_check(None);
        assert_eq!(shard.times.ahead_ms(at(21)), expected);
    }
}
