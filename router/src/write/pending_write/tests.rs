//! Tests of the state machine for one message.

use platbook_protocol::command::{Condition, Submission};
use platbook_protocol::register::{Admitted, Decision};
use platbook_protocol::row::{Row, WriteOutcome};
use platbook_protocol::{Digest, TimeMs, Zip};

use super::*;

const SHARD: ShardId = ShardId(1);

fn write() -> PendingWrite {
    write_of(true)
}

fn write_of(keep_body: bool) -> PendingWrite {
    let id = ListingId::try_new("a").unwrap();
    let message = Message::Delete { sent: TimeMs(5) };
    let prepared = Prepared { id, message, queued_at: TimeMs(5), body: None };
    PendingWrite::new(Delivery {
        if_match: Some(Revision(4)),
        ..Delivery::new(prepared, keep_body)
    })
}

fn admitted(decision: Decision) -> Result<Outcome, Failure> {
    Ok(Outcome::Admitted(Admitted { decision, label: Label::Applied, suspect: None }))
}

fn erase_two() -> Decision {
    let zips = [Zip::Unknown, Zip::normalise(Some("94110"))];
    Decision::Do { revision: Revision(9), target: None, erase: zips.to_vec(), settle: true }
}

#[test]
fn before_any_effect_a_failure_is_reported_as_it_is() {
    for failure in [
        Failure::DiskFull { shard: SHARD },
        Failure::Unavailable { shard: SHARD, reason: "x".into() },
        Failure::Overloaded { shard: SHARD, retry_after_ms: 1 },
    ] {
        let mut write = write();
        assert_eq!(write.on_op(SHARD, Err(failure.clone())), Progress::Done);
        assert_eq!(write.into_result(), WriteResult::Failed(failure));
    }
}

#[test]
fn after_the_admission_every_failure_is_unknown() {
    for failure in [
        Failure::DiskFull { shard: SHARD },
        Failure::Unavailable { shard: SHARD, reason: "x".into() },
        Failure::Unknown { shard: SHARD, reason: "x".into() },
    ] {
        let mut write = write();
        assert_eq!(write.on_op(SHARD, admitted(erase_two())), Progress::Continue);
        assert_eq!(write.on_op(SHARD, Err(failure)), Progress::Done);
        let result = write.into_result();
        assert!(matches!(result, WriteResult::Failed(f) if f.is_unknown()));
    }
}

#[test]
fn overload_after_admission_is_retried_and_ends_as_unknown() {
    let mut write = write();
    write.on_op(SHARD, admitted(erase_two()));
    let failure = Failure::Overloaded { shard: SHARD, retry_after_ms: 1 };
    assert_eq!(write.on_op(SHARD, Err(failure)), Progress::Pause);
    assert!(matches!(write.next_call(), NextCall::Op(_)), "the same step again");
    write.give_up();
    assert!(matches!(write.into_result(), WriteResult::Failed(f) if f.is_unknown()));
}

#[test]
fn busy_is_tried_again_and_then_reported_as_busy() {
    let mut write = write_of(false);
    for _ in 0..BUSY_TRIES_MAX {
        assert_eq!(write.on_op(SHARD, admitted(Decision::Busy)), Progress::Pause);
    }
    assert_eq!(write.on_op(SHARD, admitted(Decision::Busy)), Progress::Done);
    assert_eq!(write.into_result(), WriteResult::Verdict(Verdict::Busy));
}

/// Regression test: a write that was applied and then blocked by a newer one was reported as
/// stale, or rejected under `If-Match`, although readers had seen it.
#[test]
fn a_write_that_was_applied_before_it_was_busy_is_reported_as_applied() {
    let mut write = write();
    write.on_op(SHARD, admitted(Decision::Busy));
    let Some(Operation::Admit(submission)) = write.op(|_| false) else {
        panic!("it is admitted again")
    };
    assert_eq!(submission.condition, None);
    let decision = Decision::Settled { revision: Revision(12) };
    let again = Admitted { decision, label: Label::Stale, suspect: None };
    assert_eq!(write.on_op(SHARD, Ok(Outcome::Admitted(again))), Progress::Done);
    let (label, revision) = (Label::Applied, Revision(12));
    let verdict = Verdict::Acknowledge { label, revision, is_own: false };
    assert_eq!(write.into_result(), WriteResult::Verdict(verdict));
}

#[test]
fn a_write_is_done_once_its_row_exists_and_its_body_is_released_later() {
    use platbook_protocol::Digest;
    use platbook_protocol::register::{Upsert, Version};
    let id = ListingId::try_new("a").unwrap();
    let (time, digest, zip) = (TimeMs(5), Digest::default(), Zip::Unknown);
    let version = Version { modified: time, sent: time, digest, zoneless: false };
    let message = Message::Upsert(Upsert { version, zip });
    let prepared = Prepared { id, message, queued_at: time, body: None };
    let mut write = PendingWrite::new(Delivery::new(prepared, true));
    let (revision, target) = (Revision(9), Some(zip));
    let decision = Decision::Do { revision, target, erase: Vec::new(), settle: true };
    assert_eq!(write.on_op(SHARD, admitted(decision)), Progress::Continue);
    assert_eq!(write.take_release(), None);
    let written = Ok(Outcome::Written(WriteOutcome::Done));
    assert_eq!(write.on_op(SHARD, written), Progress::Done);
    assert_eq!(write.next_call(), NextCall::Nothing);
    let release = (Slot::of_id("a"), Operation::Settle { id: "a", revision });
    assert_eq!(write.take_release(), Some(release));
    assert_eq!(write.take_release(), None, "once");
    let verdict = Verdict::Acknowledge { label: Label::Applied, revision, is_own: true };
    assert_eq!(write.into_result(), WriteResult::Verdict(verdict));
}

#[test]
fn a_deferred_body_is_sent_only_after_it_has_been_compressed() {
    use platbook_parser::{Clocks, Parser};
    let id = ListingId::try_new("a").unwrap();
    let listing = Parser::default().listing(br#"{"ListingKey":"a","x":1}"#, &id).unwrap();
    let (prepared, json) = Prepared::deferred(listing, Clocks::two(TimeMs(5)));
    let uncompressed = Some(json.into_owned().into());
    let delivery = Delivery { uncompressed, ..Delivery::new(prepared, false) };
    let mut write = PendingWrite::new(delivery);
    assert!(matches!(write.op(|_| true), Some(Operation::Deliver(Submission { body: None, .. }))));
    let (revision, target) = (Revision(9), Some(Zip::Unknown));
    let decision = Decision::Do { revision, target, erase: Vec::new(), settle: false };
    write.on_op(SHARD, admitted(decision));
    assert_eq!((write.next_call(), write.op(|_| true)), (NextCall::Compress, None));
    write.on_compressed(Some(b"frame".to_vec()));
    assert!(
        matches!(write.op(|_| true), Some(Operation::Write { body, .. }) if body.frame == b"frame")
    );
}

#[test]
fn a_protected_opt_out_is_told_from_a_failed_precondition() {
    let revision = Revision(9);
    let mut protected = write();
    protected.on_op(SHARD, Ok(Outcome::Protected { revision, is_delivery: false }));
    assert_eq!(protected.into_result(), WriteResult::LiftsOptOut { revision });
    let mut refused = write();
    refused.on_op(SHARD, admitted(Decision::PreconditionFailed { revision }));
    let verdict = Verdict::PreconditionFailed { revision };
    assert_eq!(refused.into_result(), WriteResult::Verdict(verdict));
}

#[test]
fn a_deadline_while_busy_is_busy() {
    let mut write = write_of(false);
    write.on_op(SHARD, admitted(Decision::Busy));
    assert_eq!(write.into_result(), WriteResult::Verdict(Verdict::Busy));
}

/// Regression test: the write returned 503 after eight tries although its row was visible.
#[test]
fn a_write_that_is_not_resent_waits_for_the_newer_one_and_is_never_refused_as_busy() {
    let mut write = write();
    for _ in 0..1_000 {
        assert_eq!(write.on_op(SHARD, admitted(Decision::Busy)), Progress::Pause);
    }
    write.give_up();
    assert!(matches!(write.into_result(), WriteResult::Failed(f) if f.is_unknown()));
}

#[test]
fn an_unexpected_response_after_admission_is_unknown() {
    let mut write = write();
    write.on_op(SHARD, admitted(erase_two()));
    let odd = Ok(Outcome::Written(WriteOutcome::Done));
    assert_eq!(write.on_op(SHARD, odd), Progress::Done);
    assert!(matches!(write.into_result(), WriteResult::Failed(f) if f.is_unknown()));
}

/// A delete that the router has stamped, and the response that calls it stale.
fn stale_delete() -> (PendingWrite, Outcome) {
    let (id, sent) = (ListingId::try_new("a").unwrap(), TimeMs(5));
    let prepared = Prepared { id, message: Message::Delete { sent }, queued_at: sent, body: None };
    let (label, revision) = (Label::Stale, Revision(9));
    let verdict = Verdict::Acknowledge { label, revision, is_own: false };
    let delivery = Delivery { mode: Mode::Immediate, ..Delivery::new(prepared, true) };
    (PendingWrite::new(delivery), Outcome::Delivered { label, verdict })
}

#[test]
fn a_write_that_the_router_stamped_is_reordered_once_unless_a_newer_one_intervenes() {
    let (mut write, stale) = stale_delete();
    assert_eq!(write.on_op(SHARD, Ok(stale.clone())), Progress::Continue);
    let Some(Operation::Admit(submission)) = write.op(|_| false) else { panic!("no admission") };
    assert_eq!(submission.condition, Some(Condition::Revision(Revision(9))));
    let refused = admitted(Decision::PreconditionFailed { revision: Revision(10) });
    assert_eq!(write.on_op(SHARD, refused), Progress::Done);
    let Outcome::Delivered { verdict, .. } = stale else { panic!("no verdict") };
    assert_eq!(write.into_result(), WriteResult::Verdict(verdict));
}

#[test]
fn a_write_that_may_have_been_applied_is_not_reordered() {
    let (mut write, outcome) = stale_delete();
    let retried = Ok(ProposalOutcome { outcome, is_lost: true });
    assert_eq!(write.on_proposed(SHARD, retried), Progress::Done);
    assert!(matches!(write.into_result(), WriteResult::Failed(f) if f.is_unknown()));
}

/// Regression test: the first attempt had lost to a router whose clock was ahead, and the retry was
/// acknowledged as a duplicate although the listing remained.
#[test]
fn a_delete_that_meets_its_lost_attempt_is_acknowledged_only_if_the_listing_is_gone() {
    let (label, revision) = (Label::Duplicate, Revision(9));
    let verdict = Verdict::Acknowledge { label, revision, is_own: false };
    let result = |decision| {
        let (mut write, _) = stale_delete();
        let outcome = Outcome::Delivered { label, verdict };
        let retried = Ok(ProposalOutcome { outcome, is_lost: true });
        assert_eq!(write.on_proposed(SHARD, retried), Progress::Continue);
        assert!(matches!(write.op(|_| true), Some(Operation::Admit(_))));
        if write.on_op(SHARD, admitted(decision)) == Progress::Continue {
            let row = Row::Live { revision, digest: Digest([0; 16]) };
            let view = RowView { row, summary: Vec::new(), frame: Vec::new() };
            assert_eq!(write.on_row(SHARD, Ok(Some(view))), Progress::Done);
        }
        write.into_result()
    };
    assert_eq!(result(Decision::Settled { revision }), WriteResult::Verdict(verdict));
    let remains = result(Decision::CheckRow { zip: Zip::Unknown, revision });
    assert!(matches!(remains, WriteResult::Failed(f) if f.is_unknown()));
}

#[test]
fn a_loss_to_a_future_time_is_a_refusal_unless_an_attempt_may_have_had_an_effect() {
    let outcome = Outcome::LostToFuture { revision: Revision(9) };
    let mut refused = write();
    refused.on_op(SHARD, Ok(outcome.clone()));
    assert_eq!(refused.into_result(), WriteResult::LostToFuture);
    let mut repeated = write();
    repeated.on_proposed(SHARD, Ok(ProposalOutcome { outcome, is_lost: true }));
    assert!(matches!(repeated.into_result(), WriteResult::Failed(f) if f.is_unknown()));
}
