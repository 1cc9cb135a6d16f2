//! Tests of garbage collection and its effect on later writes.

use platbook_protocol::register::{Admission, Decision, SuspectReason};
use platbook_protocol::row::WriteOutcome;

use super::*;

const SWEEP: Operation<'_> = Operation::Sweep { collect_max: 100 };

fn swept(collected: u32, more: bool) -> Outcome {
    Outcome::Swept { collected, more }
}

#[test]
fn tombstones_expire_after_an_hour_and_writes_below_the_horizon_are_rejected() {
    let mut f = Fixture::new();
    f.op(NOW, write("A", ZIP_A, at(NOW), b"one"));
    f.op(NOW, erase("A", ZIP_A, at(NOW) + 1));
    assert_eq!(f.op(NOW + HOUR, SWEEP), swept(0, false));
    assert!(f.shard.row(ZIP_A, "A", false).unwrap().is_some());
    assert_eq!(f.op(NOW + HOUR + 1, SWEEP), swept(1, false));
    assert_eq!(f.shard.row(ZIP_A, "A", false).unwrap(), None);
    let horizon = Revision(at(NOW + 1));
    assert_eq!(f.shard.applied().horizon, horizon);
    let late = f.op(NOW + HOUR + 2, write("A", ZIP_A, at(NOW), b"one"));
    assert_eq!(late, Outcome::Written(WriteOutcome::Expired { horizon }));
    // The horizon does not move when the clock steps back.
    f.op(NOW, SWEEP);
    assert_eq!(f.shard.applied().horizon, horizon);
}

#[test]
fn a_row_that_replaced_a_tombstone_is_not_collected() {
    let mut f = Fixture::new();
    f.op(NOW, erase("A", ZIP_A, at(NOW)));
    f.op(NOW + 1, write("A", ZIP_A, at(NOW + 1), b"one"));
    f.op(NOW, erase("B", ZIP_A, at(NOW)));
    f.op(NOW + HOUR, erase("B", ZIP_A, at(NOW + HOUR)));
    assert_eq!(f.op(NOW + HOUR + MINUTE, SWEEP), swept(0, false));
    assert!(f.shard.row(ZIP_A, "A", false).unwrap().is_some());
    assert_eq!(f.op(NOW + 3 * HOUR, SWEEP), swept(1, false));
    assert_eq!(f.shard.row(ZIP_A, "B", false).unwrap(), None);
}

#[test]
fn a_sweep_sees_writes_from_the_same_batch() {
    let (one, mut many) = (Fixture::new(), Fixture::new());
    // The clock jumps far ahead, so the tombstone expires within the batch.
    let entries = [
        ops_body(NOW, &[erase("A", ZIP_A, at(NOW)), erase("B", ZIP_A, at(NOW))]),
        ops_body(NOW + HOUR, &[write("B", ZIP_A, at(NOW + HOUR), b"b")]),
        ops_body(NOW + 2 * HOUR, &[SWEEP]),
    ];
    for body in &entries {
        many.push(body.clone());
    }
    one.shard.apply(&many.log).unwrap();
    assert_eq!(one.hash(), many.hash());
    assert_eq!(one.shard.row(ZIP_A, "A", false).unwrap(), None);
}

#[test]
fn a_sweep_reports_reaching_its_limit() {
    let mut f = Fixture::new();
    for id in ["A", "B", "C"] {
        f.op(NOW, erase(id, ZIP_A, at(NOW)));
    }
    let step = Operation::Sweep { collect_max: 2 };
    assert_eq!(f.op(NOW + 2 * HOUR, step), swept(2, true));
    assert_eq!(f.op(NOW + 2 * HOUR, step), swept(1, false));
}

#[test]
fn collecting_an_expired_register_raises_the_floor() {
    let mut f = Fixture::new();
    f.op(NOW, admit("A", upsert(ZIP_A, NOW, b"one")));
    f.op(NOW + 1, admit("A", Message::Delete { sent: TimeMs(NOW + 1) }));
    let revision = f.shard.register("A").unwrap().unwrap().revision;
    // An unsettled register is retained regardless of age.
    assert_eq!(f.op(NOW + 100 * DAY, SWEEP), swept(0, false));
    f.op(NOW + 100 * DAY, Operation::Settle { id: "A", revision });
    assert_eq!(f.op(NOW + 160 * DAY, SWEEP), swept(0, false));
    assert_eq!(f.op(NOW + 160 * DAY + 1, SWEEP), swept(1, false));
    assert_eq!(f.shard.register("A").unwrap(), None);
    let applied = f.shard.applied();
    assert_eq!(applied.floor, revision);
    assert_eq!(applied.register_horizon, TimeMs(NOW + 100 * DAY + 1));

    let admission = admission(upsert(ZIP_A, NOW, b"one"));
    let admitted = |f: &mut Fixture, queued| {
        let admission = Admission { queued_at: TimeMs(queued), ..admission };
        match f.op(NOW, Operation::Admit(Submission::new("A", admission, None))) {
            Outcome::Admitted(admitted) => admitted.decision,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(admitted(&mut f, NOW + 100 * DAY), Decision::TooOld);
    match admitted(&mut f, NOW + 100 * DAY + 1) {
        Decision::Do { revision: fresh, .. } => assert!(fresh > revision),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_repeated_delete_extends_retention() {
    let mut f = Fixture::new();
    f.op(NOW, admit("A", Message::Delete { sent: TimeMs(NOW) }));
    f.op(NOW + 59 * DAY, admit("A", Message::Delete { sent: TimeMs(NOW + 59 * DAY) }));
    assert_eq!(f.op(NOW + 61 * DAY, SWEEP), swept(0, false));
    assert_eq!(f.op(NOW + 120 * DAY, SWEEP), swept(1, false));
}

#[test]
fn a_half_written_listing_is_listed_once_and_until_it_settles() {
    let mut f = Fixture::new();
    f.op(NOW, admit("A", upsert(ZIP_A, NOW, b"one")));
    f.op(NOW + 1, admit("A", upsert(ZIP_B, NOW + 1, b"two")));
    f.op(NOW + 1 + 10 * MINUTE, SWEEP);
    assert_eq!(f.shard.suspects(None, 10).unwrap(), []);
    let noticed = NOW + 2 + 10 * MINUTE;
    f.op(noticed, SWEEP);
    let listed = vec![("A".to_string(), SuspectReason::HalfWritten, TimeMs(noticed))];
    assert_eq!(f.shard.suspects(None, 10).unwrap(), listed);
    // A cleared suspect is not listed again.
    f.op(noticed, Operation::ClearSuspect { id: "A" });
    f.op(noticed + HOUR, SWEEP);
    assert_eq!(f.shard.suspects(None, 10).unwrap(), []);

    f.op(noticed, admit("A", upsert(ZIP_A, NOW + 2, b"three")));
    f.op(noticed + HOUR, SWEEP);
    assert_eq!(f.shard.suspects(None, 10).unwrap().len(), 1);
    let revision = f.shard.register("A").unwrap().unwrap().revision;
    f.op(noticed + HOUR, Operation::Settle { id: "A", revision });
    assert_eq!(f.shard.suspects(None, 10).unwrap(), []);
}

/// Applies a sweep that retains markers for seven days.
fn sweep_retaining_a_week(f: &mut Fixture, clock: u64, collect_max: u32) -> Outcome {
    let mut list = OpList::default();
    list.push(&Operation::Sweep { collect_max });
    let payload = batch(3, stamp(clock), 7 * DAY, &list);
    match f.push(EntryBody::Command(payload)) {
        Reply::Outcomes(mut outcomes) => outcomes.remove(0),
        other => panic!("unexpected result {other:?}"),
    }
}

#[test]
fn the_stamped_retention_delays_collection_but_not_the_write_horizon() {
    let mut f = Fixture::new();
    f.op(NOW, write("A", ZIP_A, at(NOW), b"one"));
    f.op(NOW, erase("A", ZIP_A, at(NOW) + 1));
    let due = NOW + 7 * DAY;
    assert_eq!(sweep_retaining_a_week(&mut f, due, 100), swept(0, false));
    assert_eq!(f.shard.applied().horizon, Revision(at(due - HOUR)));
    let late = f.op(due, write("A", ZIP_A, at(NOW), b"one"));
    assert_eq!(late, Outcome::Written(WriteOutcome::Superseded));
    assert_eq!(sweep_retaining_a_week(&mut f, due + 1, 100), swept(1, false));
    assert_eq!(f.shard.row(ZIP_A, "A", false).unwrap(), None);
}

#[test]
fn a_sweep_does_not_visit_markers_that_are_still_retained() {
    let mut f = Fixture::new();
    for hour in 0..7 * 24 {
        let clock = NOW + hour * HOUR;
        f.op(clock, erase(&format!("L{hour}"), ZIP_A, at(clock)));
    }
    // Without an allowance, a sweep reports `more` as soon as it visits any key.
    assert_eq!(sweep_retaining_a_week(&mut f, NOW + 7 * DAY, 0), swept(0, false));
    assert_eq!(sweep_retaining_a_week(&mut f, NOW + 8 * DAY, 0), swept(0, true));
    assert_eq!(sweep_retaining_a_week(&mut f, NOW + 8 * DAY, 24), swept(24, false));
}
