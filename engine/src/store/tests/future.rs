//! Tests of send times in the future, from format level 8 on.

use platbook_protocol::command::{Operation, Outcome, Submission};
use platbook_protocol::coordination::Verdict;
use platbook_protocol::register::{Label, SuspectReason};
use platbook_protocol::repair::Repair;

use super::recovery::crash;
use super::snapshot::{install, stream};
use super::*;

const WRONG: u64 = NOW + 2 * MINUTE;
const CORRECTED: u64 = NOW + 10_000;
const CUT: u64 = NOW + 20_000;

/// Applies the next entry, and returns its reply.
fn execute(shard: &ShardStore, body: EntryBody) -> Reply {
    let index = shard.applied().position.map_or(0, |position| position.index + 1);
    shard.apply(&[Entry { position: Position { term: 1, index }, body }]).unwrap().remove(0)
}

fn propose(shard: &ShardStore, level: u32, clock: u64, operation: Operation<'_>) -> Outcome {
    let mut list = OpList::default();
    list.push(&operation);
    match execute(shard, batch_at(level, 1, stamp(clock), &list)) {
        Reply::Outcomes(mut outcomes) => outcomes.remove(0),
        other => panic!("operations answered by {other:?}"),
    }
}

/// Delivers a version of the listing. Returns its label, or `None` if it is refused.
fn deliver(shard: &ShardStore, level: u32, clock: u64, sent: u64) -> Option<Label> {
    let frame = &sent.to_le_bytes();
    let admission = admission(upsert(ZIP_A, sent, frame));
    let one = Submission::new("A", admission, Some(Body { summary: b"", frame }));
    match propose(shard, level, clock, Operation::Deliver(one)) {
        Outcome::Delivered { label, verdict: Verdict::Acknowledge { .. } } => Some(label),
        Outcome::Admitted(admitted) => Some(admitted.label),
        Outcome::LostToFuture { .. } => None,
        other => panic!("{other:?}"),
    }
}

fn repair(shard: &ShardStore, clock: u64, repairs: &[Repair]) {
    execute(shard, EntryBody::Command(Command::Repairs(stamp(clock), repairs.to_vec()).encode()));
}

fn ahead_ms(shard: &ShardStore, now: u64) -> Option<u64> {
    shard.times()?.ahead_ms(TimeMs(now))
}

fn suspicion(shard: &ShardStore) -> Option<SuspectReason> {
    shard.winners("A").unwrap().suspect.map(|(why, _)| why)
}

/// Returns a shard whose listing has a wrong time, which the retention clock has reached.
fn misdated(level: u32) -> Fixture {
    let f = Fixture::new();
    deliver(&f.shard, level, NOW, NOW);
    for clock in [WRONG, WRONG, WRONG] {
        propose(&f.shard, level, clock, Operation::Sweep { collect_max: 9 });
    }
    deliver(&f.shard, level, WRONG, WRONG);
    propose(&f.shard, level, CORRECTED, Operation::Sweep { collect_max: 9 });
    f
}

#[test]
fn a_message_is_refused_until_the_future_time_is_lowered() {
    let f = misdated(8);
    let shard = &f.shard;
    assert_eq!((ahead_ms(shard, CUT), suspicion(shard)), (Some(WRONG - CUT), None));
    assert_eq!([deliver(shard, 8, CUT, CUT), deliver(shard, 8, CUT, NOW)], [None, None]);
    assert_eq!(suspicion(shard), Some(SuspectReason::ModifiedAhead));
    let lower = Repair::LowerTimes { id: "A".into() };
    repair(shard, CUT, std::slice::from_ref(&lower));
    assert_eq!(deliver(shard, 8, CUT, CUT), None, "the retention clock has not been reset");
    // The time is then only 20 seconds ahead, as a right one can be.
    let now = WRONG - 20_000;
    let end = Repair::EndTimeCheck { remaining: None };
    repair(shard, now, &[Repair::ResetHorizons, Repair::BeginTimeCheck, lower, end]);
    assert_eq!(ahead_ms(shard, now), None);
    assert_eq!(deliver(shard, 8, now, NOW), Some(Label::Stale));
    assert_eq!(deliver(shard, 8, now, CUT), Some(Label::Applied));
    contents::assert_sound(shard);
}

#[test]
fn entries_below_level_8_keep_their_meaning() {
    for level in [7, 8] {
        assert_eq!(deliver(&misdated(level).shard, 7, CUT, CUT), Some(Label::Stale));
    }
    let f = misdated(7);
    let shard = &f.shard;
    assert_eq!(ahead_ms(shard, CUT), None);
    assert_eq!(deliver(shard, 8, CUT, CUT), None, "the time is from before the upgrade");
    assert_eq!(ahead_ms(shard, CUT), Some(WRONG - CUT));
}

#[test]
fn the_scan_protects_a_message_that_arrives_after_the_time_has_passed() {
    let f = misdated(8);
    let shard = &f.shard;
    repair(shard, CUT, &[Repair::LowerTimes { id: "A".into() }]);
    assert_eq!(suspicion(shard), Some(SuspectReason::ModifiedAhead));
    assert_eq!(deliver(shard, 8, WRONG + MINUTE, CUT), Some(Label::Applied));
}

#[test]
fn a_retry_takes_effect_after_a_restart_a_snapshot_or_a_split() {
    let f = misdated(8);
    assert_eq!(deliver(&f.shard, 8, CUT, CUT), None);
    let copy = Fixture::new();
    install(&copy, &stream(&f, 1 << 20)).unwrap();
    f.store.flush().unwrap();
    let (restarted, _) = crash(&f);
    let (child, replica) = (ShardId(4), ReplicaId(12));
    let slots = SlotRange { first: Slot::of_id("A"), last: Slot(u16::MAX) };
    let split = Split { child, slots, replicas: vec![(REPLICA, replica)], membership: vec![] };
    let position = Position { term: 1, index: f.shard.applied().position.unwrap().index + 1 };
    let body = EntryBody::Command(Command::Split(split).encode());
    f.shard.apply(&[Entry { position, body }]).unwrap();
    let child = f.store.shard(child, Some(slots), replica).unwrap();
    for shard in [&restarted.shard, &copy.shard, &child] {
        assert_eq!(ahead_ms(shard, CUT), Some(WRONG - CUT));
        assert_eq!(deliver(shard, 8, WRONG + 1, CUT), Some(Label::Applied));
        assert_eq!(ahead_ms(shard, WRONG + 1), None);
    }
}
