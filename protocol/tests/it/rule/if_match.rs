//! Conditional writes. A revision can be replaced once by a client that read it, regardless of
//! timestamps.

use platbook_protocol::command::Tag;
use platbook_protocol::conditional::WriteKey;
use platbook_protocol::coordination::{Answer, Coordination, Step, Verdict};
use platbook_protocol::correction::Lowering;
use platbook_protocol::register::{
    Admission, Admitted, Context, Decision, IF_ABSENT, IF_PRESENT, Label, Matched, Message,
    Recreate, Register, Settled,
};
use platbook_protocol::row::WriteOutcome;
use platbook_protocol::{Revision, TimeMs};

use crate::rule::universe::{admission, admit, context, delete, numbered, upsert};

const SKEW_MS: u64 = 5;

fn rule() -> Context {
    context(SKEW_MS, Recreate::BothClocks)
}

fn admit_if(register: &mut Register, message: Message, expected: Revision) -> Admitted {
    let mut admission = admission(message);
    admission.if_match = Some(expected);
    register.admit(admission, None, &rule())
}

/// A live listing in ZIP 0.
fn live() -> Register {
    let mut register = Register::default();
    admit(&mut register, upsert(100, 100, 0, 1), &rule());
    register
}

fn assert_refused(register: &mut Register, message: Message, expected: Revision) {
    let before = register.clone();
    let revision = register.revision;
    let admitted = admit_if(register, message, expected);
    assert_eq!(admitted.decision, Decision::PreconditionFailed { revision });
    assert_eq!(*register, before, "a refusal has no effect");
}

#[test]
fn only_one_writer_can_replace_a_revision() {
    let mut register = live();
    let seen = register.revision;
    let first = admit_if(&mut register, upsert(200, 200, 0, 2), seen);
    assert_eq!(first.label, Label::Applied);
    assert!(register.revision > seen);
    assert_refused(&mut register, upsert(300, 300, 0, 3), seen);
    assert_refused(&mut register, delete(300), seen);
}

#[test]
fn a_retry_is_recognised_and_not_refused() {
    let mut register = live();
    let seen = register.revision;
    let update = upsert(200, 200, 0, 2);
    admit_if(&mut register, update, seen);
    let after = register.clone();
    let again = admit_if(&mut register, update, seen);
    assert_eq!(again.label, Label::Duplicate);
    assert!(matches!(again.decision, Decision::Do { target: Some(_), .. }));
    assert_eq!(register, after);
}

#[test]
fn a_conditional_write_wins_over_newer_timestamps() {
    let mut register = live();
    let seen = register.revision;
    let update = upsert(1, 1, 1, 2);
    let admitted = admit_if(&mut register, update, seen);
    assert_eq!(admitted.label, Label::Applied);
    assert!(register.alive);
    assert_eq!(register.zip, Some(numbered(1)));
    let after = register.clone();
    assert_eq!(admit_if(&mut register, update, seen).label, Label::Duplicate);
    assert_eq!(register, after, "a retry carries the clocks of its first attempt");
}

#[test]
fn a_conditional_write_wins_despite_predating_an_earlier_delete() {
    let mut register = live();
    admit(&mut register, delete(200), &rule());
    admit(&mut register, upsert(300, 300, 0, 2), &rule());
    let seen = register.revision;
    let admitted = admit_if(&mut register, upsert(50, 310, 0, 3), seen);
    assert_eq!((admitted.label, register.alive), (Label::Applied, true));
    assert_eq!(admitted.suspect, None);
}

#[test]
fn a_settings_change_does_not_turn_a_conditional_write_into_a_delete() {
    let lenient = context(SKEW_MS, Recreate::QueueTime);
    let mut register = live();
    admit(&mut register, delete(200), &lenient);
    admit(&mut register, upsert(150, 300, 0, 2), &lenient);
    assert!(register.alive);
    let seen = register.revision;
    admit_if(&mut register, upsert(60, 310, 0, 3), seen);
    assert!(register.alive, "the test of modified against the delete is waived");
}

#[test]
fn a_delete_wins_over_a_newer_sent_and_its_retry_is_recognised() {
    let mut register = live();
    let seen = register.revision;
    assert_eq!(admit_if(&mut register, delete(1), seen).label, Label::Applied);
    assert!(!register.alive);
    let after = register.clone();
    let again = admit_if(&mut register, delete(1), seen);
    assert!(matches!(again.decision, Decision::Do { target: None, .. }), "{again:?}");
    assert_eq!(register, after);
}

#[test]
fn a_retried_delete_does_not_remove_a_recreated_listing() {
    let mut register = live();
    let seen = register.revision;
    admit_if(&mut register, delete(1), seen);
    admit(&mut register, upsert(500, 500, 0, 2), &rule());
    assert!(register.alive);
    assert_refused(&mut register, delete(1), seen);
}

#[test]
fn a_missing_listing_matches_no_revision() {
    let mut unknown = Register::default();
    for expected in [0, 1, 77] {
        assert_refused(&mut unknown, upsert(10, 10, 0, 1), Revision(expected));
        assert_refused(&mut unknown, delete(10), Revision(expected));
    }
    let mut dead = live();
    admit(&mut dead, delete(200), &rule());
    let current = dead.revision;
    assert_refused(&mut dead, upsert(300, 300, 0, 2), current);
    assert_refused(&mut dead, delete(300), current);
}

#[test]
fn readmission_does_not_recheck_the_precondition() {
    let mut register = live();
    let mut conditional = admission(upsert(1, 1, 1, 2));
    conditional.if_match = Some(register.revision);
    conditional.keep_body = true;
    let mut coordination = Coordination::new(conditional);
    let mut next = |coordination: &mut Coordination| {
        let Step::Admit(admission) = coordination.next() else { panic!("an admission is due") };
        let admitted = register.admit(admission, None, &rule());
        coordination.on(Answer::Admitted(admitted)).expect("it was asked for");
        admission
    };
    assert!(next(&mut coordination).if_match.is_some());
    let horizon = Revision(u64::MAX / 2);
    let expired = Answer::Written(WriteOutcome::Expired { horizon });
    coordination.on(expired).expect("a write was due");
    let again = next(&mut coordination);
    assert_eq!((again.if_match, again.keep_body, again.floor), (None, false, horizon));
    coordination.on(Answer::Row(None)).expect("a known message looks first");
    coordination.on(Answer::Written(WriteOutcome::Done)).expect("a write was due");
    coordination.on(Answer::Erased).expect("the old ZIP is erased");
    coordination.on(Answer::Settled(Settled::Done)).expect("something was erased");
    let Step::Finished(Verdict::Acknowledge { label, revision, is_own }) = coordination.next()
    else {
        panic!("it is done");
    };
    assert_eq!(label, Label::Applied, "the label is that of the first admission");
    assert!(revision >= horizon && is_own);
}

#[test]
fn a_retry_after_busy_does_not_conflict_with_itself() {
    let mut register = live();
    let mut conditional = admission(upsert(200, 200, 1, 2));
    conditional.if_match = Some(register.revision);
    let mut coordination = Coordination::new(conditional);
    let admitted = register.admit(conditional, None, &rule());
    coordination.on(Answer::Admitted(admitted)).expect("it was asked for");
    admit(&mut register, upsert(300, 300, 0, 3), &rule());
    coordination.on(Answer::Written(WriteOutcome::Superseded)).expect("a write was due");
    coordination.on(Answer::Erased).expect("the old ZIP is erased");
    coordination.on(Answer::Settled(Settled::NotCurrent)).expect("something was erased");
    for _ in 0..2 {
        let Step::Admit(admission) = coordination.next() else { panic!("an admission is due") };
        let admitted = register.admit(admission, None, &rule());
        assert_eq!(admitted.decision, Decision::Busy);
        coordination.on(Answer::Admitted(admitted)).expect("it was asked for");
        assert_eq!(coordination.next(), Step::Finished(Verdict::Busy));
        coordination.start_over();
    }
}

#[test]
fn a_readmitted_write_does_not_outrank_a_successor_whose_times_were_lowered() {
    const FUTURE: u64 = 1_000_000;
    for tag in [Some(Tag::Key(WriteKey::from_bits(1))), None] {
        let mut register = live();
        let message = upsert(FUTURE, FUTURE, 1, 2);
        let mut held = admission(message);
        (held.if_match, held.keep_body) = (tag.map(|_| register.revision), true);
        let mut first = Coordination::tagged(held, tag);
        let Step::Admit(admission) = first.next() else { panic!("an admission is due") };
        let admitted = register.admit(admission, first.tag(), &rule());
        first.on(Answer::Admitted(admitted)).expect("it was asked for");
        first.on(Answer::Written(WriteOutcome::Done)).expect("a write was due");
        first.on(Answer::Erased).expect("the old ZIP is erased");

        let current = register.revision;
        admit_if(&mut register, upsert(FUTURE, FUTURE, 1, 3), current);
        let lowering = Lowering::of_shard(TimeMs(200), None);
        assert!(lowering.apply(&mut register.upsert, &mut register.delete, SKEW_MS));
        let successor = register.clone();

        first.on(Answer::Settled(Settled::NotCurrent)).expect("something was erased");
        let Step::Admit(again) = first.next() else { panic!("an admission is due") };
        register.admit(again, first.tag(), &rule());
        assert_eq!(register, successor, "{tag:?}");
        let with_times = admit(&mut register, message, &rule());
        assert_eq!(with_times.label, Label::Applied, "its times would win");
    }
}

#[test]
fn a_listing_is_created_only_once_and_the_retry_of_that_is_recognised() {
    let mut register = Register::default();
    let create = upsert(100, 100, 0, 1);
    assert_eq!(admit_if(&mut register, create, IF_ABSENT).label, Label::Applied);
    let after = register.clone();
    assert_eq!(admit_if(&mut register, create, IF_ABSENT).label, Label::Duplicate);
    assert_eq!(register, after);
    // The same body with a different timestamp is a new write, and the listing exists.
    assert_refused(&mut register, upsert(100, 101, 0, 1), IF_ABSENT);
    assert_refused(&mut register, upsert(300, 300, 0, 2), IF_ABSENT);
    admit(&mut register, delete(400), &rule());
    let again = admit_if(&mut register, upsert(1, 1, 0, 3), IF_ABSENT);
    assert_eq!((again.label, register.alive), (Label::Applied, true), "it was deleted since");
}

#[test]
fn if_present_matches_any_revision() {
    let mut unknown = Register::default();
    assert_refused(&mut unknown, upsert(10, 10, 0, 1), IF_PRESENT);
    assert_refused(&mut unknown, delete(10), IF_PRESENT);
    let mut register = live();
    let update = upsert(1, 110, 0, 2);
    assert_eq!(admit_if(&mut register, update, IF_PRESENT).label, Label::Applied);
    assert_eq!(admit_if(&mut register, update, IF_PRESENT).label, Label::Duplicate);
    assert_eq!(admit_if(&mut register, delete(50), IF_PRESENT).label, Label::Applied);
    let dead = register.clone();
    let again = admit_if(&mut register, delete(50), IF_PRESENT);
    assert!(matches!(again.decision, Decision::Do { target: None, .. }), "{again:?}");
    assert_eq!(register, dead);
    assert_refused(&mut register, delete(500), IF_PRESENT);
}

#[test]
fn a_keyed_write_is_never_too_old_and_its_retry_is_recognised() {
    let context = Context { register_horizon: TimeMs(100), ..rule() };
    let write = Admission { if_match: Some(IF_ABSENT), ..admission(delete(5)) };
    let key = WriteKey::from_bits(7);
    let tag = Some(Tag::Key(key));
    let mut register = Register::default();
    assert_eq!(register.admit(write, None, &context).decision, Decision::TooOld);
    assert_eq!(register.admit(write, tag, &context).label, Label::Applied);
    assert_eq!(register.matched, Some(Matched::Key(key)));
    assert_eq!(register.admit(write, tag, &context).label, Label::Duplicate);
}
