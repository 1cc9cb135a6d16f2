//! Tests of coordinator properties that the model does not cover: data sent, retry bounds and
//! invalid peer responses.

use platbook_protocol::coordination::{
    Answer, Coordination, READMITS_MAX, Step, UnexpectedAnswer, Verdict,
};
use platbook_protocol::register::{
    Admission, Admitted, Context, Decision, Label, Message, Recreate, Register, Settled,
};
use platbook_protocol::row::{Row, WriteOutcome};
use platbook_protocol::{Digest, Revision};

use crate::rule::universe::{admission, admit, context, delete, numbered, upsert};

fn rule() -> Context {
    context(5, Recreate::BothClocks)
}

/// Executes the pending admission.
fn admit_step(coordination: &mut Coordination, register: &mut Register) -> Admission {
    let Step::Admit(admission) = coordination.next() else { panic!("an admission is due") };
    let admitted = register.admit(admission, None, &rule());
    coordination.on(Answer::Admitted(admitted)).expect("an admission was due");
    admission
}

fn started(register: &mut Register, message: Message) -> Coordination {
    let mut coordination = Coordination::new(admission(message));
    admit_step(&mut coordination, register);
    coordination
}

#[test]
fn a_new_body_is_written_directly_and_a_known_one_after_a_row_check() {
    let mut register = Register::default();
    let first = started(&mut register, upsert(10, 10, 0, 1));
    assert!(matches!(first.next(), Step::Write { .. }));
    for known in [upsert(10, 10, 0, 1), upsert(10, 20, 0, 1), upsert(10, 5, 0, 1)] {
        let mut again = started(&mut register, known);
        assert_eq!(again.next(), Step::CheckRow { zip: numbered(0) });
        let Message::Upsert(upsert) = known else { panic!("all are upserts") };
        let (revision, digest) = (register.revision, upsert.version.digest);
        again.on(Answer::Row(Some(Row::Live { revision, digest }))).expect("a look was due");
        assert!(matches!(again.next(), Step::Finished(Verdict::Acknowledge { .. })));
    }
}

#[test]
fn an_identical_body_is_rewritten_after_a_delete() {
    let mut register = Register::default();
    admit(&mut register, upsert(10, 10, 0, 1), &rule());
    let earlier = register.revision;
    admit(&mut register, delete(12), &rule());
    admit(&mut register, upsert(10, 14, 0, 1), &rule());
    let mut again = started(&mut register, upsert(10, 14, 0, 1));
    let digest = register.upsert.expect("it was joined").version.digest;
    again.on(Answer::Row(Some(Row::Live { revision: earlier, digest }))).expect("a look was due");
    let revision = register.revision;
    assert_eq!(again.next(), Step::Write { zip: numbered(0), revision, digest });
}

#[test]
fn only_a_matching_result_advances_the_step() {
    let mut register = Register::default();
    let mut coordination = started(&mut register, upsert(10, 10, 0, 1));
    let before = coordination.clone();
    for wrong in [Answer::Erased, Answer::Row(None), Answer::Settled(Settled::Done)] {
        assert_eq!(coordination.on(wrong), Err(UnexpectedAnswer));
        assert_eq!(coordination, before);
    }
    coordination.on(Answer::Written(WriteOutcome::Done)).expect("a write was due");
    let finished = coordination.clone();
    assert_eq!(coordination.on(Answer::Erased), Err(UnexpectedAnswer));
    assert_eq!(coordination, finished);
}

#[test]
fn a_peer_cannot_make_a_delete_write_a_row() {
    let mut coordination = Coordination::new(admission(delete(10)));
    let (revision, target) = (Revision(1), Some(numbered(0)));
    let decision = Decision::Do { revision, target, erase: Vec::new(), settle: false };
    let admitted = Admitted { decision, label: Label::Applied, suspect: None };
    assert_eq!(coordination.on(Answer::Admitted(admitted)), Err(UnexpectedAnswer));
    assert!(matches!(coordination.next(), Step::Admit(_)));
}

#[test]
fn a_repeatedly_expired_write_is_left_for_redelivery() {
    let mut register = Register::default();
    let mut coordination = Coordination::new(admission(upsert(10, 10, 0, 1)));
    let mut admissions = 0;
    let mut horizon = Revision::at(rule().clock);
    let verdict = loop {
        match coordination.next() {
            Step::Admit(_) => {
                admissions += 1;
                let floor = admit_step(&mut coordination, &mut register).floor;
                assert!(admissions == 1 || floor == horizon);
            }
            Step::CheckRow { .. } => coordination.on(Answer::Row(None)).expect("a look was due"),
            Step::Write { revision, .. } => {
                horizon = revision.next();
                let expired = Answer::Written(WriteOutcome::Expired { horizon });
                coordination.on(expired).expect("a write was due");
            }
            Step::Finished(verdict) => break verdict,
            Step::Erase { .. } | Step::Settle { .. } | Step::Release { .. } => {
                panic!("nothing is to be erased")
            }
        }
    };
    assert_eq!((verdict, admissions), (Verdict::Busy, u32::from(READMITS_MAX) + 1));
}

#[test]
fn a_move_erases_after_its_write_also_when_that_was_superseded() {
    for outcome in [WriteOutcome::Done, WriteOutcome::Superseded] {
        let mut register = Register::default();
        admit(&mut register, upsert(10, 10, 0, 1), &rule());
        let mut coordination = started(&mut register, upsert(20, 20, 1, 2));
        let revision = register.revision;
        coordination.on(Answer::Written(outcome)).expect("a write was due");
        let moved_to = Some(numbered(1));
        assert_eq!(coordination.next(), Step::Erase { zip: numbered(0), revision, moved_to });
        coordination.on(Answer::Erased).expect("an erase was due");
        assert_eq!(coordination.next(), Step::Settle { revision });
        coordination.on(Answer::Settled(Settled::NotCurrent)).expect("a settling was due");
        assert!(matches!(coordination.next(), Step::Admit(_)));
    }
}

#[test]
fn the_sweeper_completes_deletes_and_checks_rows_before_writing() {
    let mut register = Register::default();
    assert_eq!(Coordination::finishing(&register), None);
    admit(&mut register, upsert(10, 10, 0, 1), &rule());
    assert_eq!(Coordination::finishing(&register), None, "its message comes again");
    admit(&mut register, upsert(20, 20, 1, 2), &rule());
    let mut moving = Coordination::finishing(&register).expect("the old ZIP is to be erased");
    admit_step(&mut moving, &mut register);
    assert_eq!(moving.next(), Step::CheckRow { zip: numbered(1) });

    admit(&mut register, delete(30), &rule());
    let mut dead = Coordination::finishing(&register).expect("two ZIPs are to be erased");
    admit_step(&mut dead, &mut register);
    let mut erased = Vec::new();
    while let Step::Erase { zip, moved_to: None, .. } = dead.next() {
        erased.push(zip);
        dead.on(Answer::Erased).expect("an erase was due");
    }
    erased.sort();
    assert_eq!(erased, [numbered(0), numbered(1)]);
    let Step::Settle { revision } = dead.next() else { panic!("it is to be settled") };
    assert_eq!(register.settle(revision), Settled::Done);
    assert_eq!(Coordination::finishing(&register), None);
}

#[test]
fn the_sweeper_does_not_recreate_a_collected_register() {
    let mut register = Register::default();
    admit(&mut register, upsert(10, 10, 0, 1), &rule());
    admit(&mut register, delete(30), &rule());
    let sweeper = Coordination::finishing(&register).expect("it is to be erased");
    let Step::Admit(admission) = sweeper.next() else { panic!("an admission is due") };
    let mut collected = Register::default();
    let mut context = rule();
    context.register_horizon = context.clock;
    assert_eq!(collected.admit(admission, None, &context).decision, Decision::TooOld);
    assert_eq!(collected, Register::default());
}

#[test]
fn without_erases_a_held_body_is_released_after_the_verdict() {
    let mut register = Register::default();
    let mut put = admission(upsert(10, 10, 0, 1));
    put.keep_body = true;
    let mut coordination = Coordination::new(put);
    admit_step(&mut coordination, &mut register);
    assert!(register.held);
    coordination.on(Answer::Written(WriteOutcome::Done)).expect("a write was due");
    let Step::Release { verdict, revision } = coordination.next() else {
        panic!("it has its verdict")
    };
    assert_eq!(verdict, Verdict::Acknowledge { label: Label::Applied, revision, is_own: true });
    let mut superseded = coordination.clone();
    superseded.on(Answer::Settled(Settled::NotCurrent)).expect("a release was due");
    assert_eq!(superseded.next(), Step::Finished(verdict), "whatever comes of it");
    assert_eq!(register.settle(revision), Settled::Done);
    assert!(!register.held);
    coordination.on(Answer::Settled(Settled::Done)).expect("a release was due");
    assert_eq!(coordination.next(), Step::Finished(verdict));
}

#[test]
fn a_held_body_that_moves_is_settled_before_the_verdict() {
    let mut register = Register::default();
    admit(&mut register, upsert(10, 10, 0, 1), &rule());
    let mut put = admission(upsert(20, 20, 1, 2));
    put.keep_body = true;
    let mut coordination = Coordination::new(put);
    admit_step(&mut coordination, &mut register);
    coordination.on(Answer::Written(WriteOutcome::Done)).expect("a write was due");
    coordination.on(Answer::Erased).expect("an erase was due");
    assert!(matches!(coordination.next(), Step::Settle { .. }));
}

#[test]
fn a_superseded_message_waits_for_the_winner() {
    let mut register = Register::default();
    admit(&mut register, upsert(20, 20, 0, 2), &rule());
    let digest = Digest::default();
    let row = |revision| Answer::Row(Some(Row::Live { revision, digest }));
    let revision = register.revision;
    let earlier = Revision(revision.0 - 1);
    for (response, acknowledged) in
        [(Answer::Row(None), false), (row(earlier), false), (row(revision), true)]
    {
        let mut stale = started(&mut register, upsert(10, 10, 0, 1));
        assert_eq!(stale.next(), Step::CheckRow { zip: numbered(0) });
        stale.on(response).expect("a look was due");
        let Step::Finished(verdict) = stale.next() else { panic!("it has its verdict") };
        let label = Label::Stale;
        let expected = match acknowledged {
            true => Verdict::Acknowledge { label, revision, is_own: false },
            false => Verdict::Busy,
        };
        assert_eq!(verdict, expected);
    }
}

/// A client that mistook this revision for its own could overwrite data that it never read.
#[test]
fn a_superseded_write_does_not_claim_the_newer_revision() {
    let mut register = Register::default();
    admit(&mut register, upsert(10, 10, 0, 1), &rule());
    let mut overtaken = started(&mut register, upsert(20, 20, 1, 2));
    admit(&mut register, upsert(30, 30, 1, 3), &rule());
    overtaken.on(Answer::Written(WriteOutcome::Superseded)).expect("a write was due");
    overtaken.on(Answer::Erased).expect("the old ZIP is erased");
    assert!(matches!(overtaken.next(), Step::Settle { .. }));
    let revision = register.revision;
    assert_eq!(register.settle(revision), Settled::Done, "by the newer write");
    overtaken.on(Answer::Settled(Settled::NotCurrent)).expect("a settling was due");
    admit_step(&mut overtaken, &mut register);
    let row = Row::Live { revision, digest: Digest::default() };
    overtaken.on(Answer::Row(Some(row))).expect("a look at the newer row was due");
    let verdict = Verdict::Acknowledge { label: Label::Applied, revision, is_own: false };
    assert_eq!(overtaken.next(), Step::Finished(verdict));
}

#[test]
fn a_coordination_is_small() {
    assert!(size_of::<Coordination>() <= 256, "{}", size_of::<Coordination>());
}
