//! Tests of the rules of format level 5: change events, wrong clocks, fences and repairs.

use platbook_protocol::register::{Decision, SuspectReason};
use platbook_protocol::repair::Repair;
use platbook_protocol::row::WriteOutcome;

use super::*;

const SWEEP: Operation<'_> = Operation::Sweep { collect_max: 100 };

impl Fixture {
    /// Applies one operation in an entry of format level 5.
    fn fenced(&mut self, clock: u64, op: Operation<'_>) -> Outcome {
        let mut list = OpList::default();
        list.push(&op);
        self.only(batch(5, stamp(clock), 7 * DAY, &list))
    }

    fn repair(&mut self, clock: u64, repair: Repair) {
        assert_eq!(
            self.only(Command::Repairs(stamp(clock), vec![repair]).encode()),
            Outcome::Noted
        );
    }

    fn only(&mut self, payload: bytes::Bytes) -> Outcome {
        match self.push(EntryBody::Command(payload)) {
            Reply::Outcomes(mut outcomes) => outcomes.remove(0),
            other => panic!("operations answered by {other:?}"),
        }
    }

    fn accepts_new_listing(&mut self, id: &str) -> bool {
        let outcome = self.fenced(NOW, admit(id, upsert(ZIP_A, NOW - DAY, b"new")));
        !matches!(outcome, Outcome::Admitted(admitted) if admitted.decision == Decision::TooOld)
    }

    /// Returns the numbers of half-written suspects and of unsettled registers.
    fn reported(&self) -> (usize, u64) {
        let suspects = self.shard.suspects(None, 10).unwrap();
        let count =
            suspects.iter().filter(|(_, why, _)| *why == SuspectReason::HalfWritten).count();
        (count, self.shard.count_unsettled(TimeMs(u64::MAX), None).unwrap())
    }
}

#[test]
fn a_new_revision_of_the_same_body_is_a_change_from_level_5_on() {
    let mut f = Fixture::new();
    f.op(NOW, write("A", ZIP_A, at(NOW), b"same"));
    f.op(NOW, write("A", ZIP_A, at(NOW) + 1, b"same"));
    assert_eq!(f.shard.applied().seq.0, 1, "entries of earlier levels keep their meaning");
    f.fenced(NOW, write("A", ZIP_A, at(NOW) + 2, b"same"));
    f.fenced(NOW, write("A", ZIP_A, at(NOW) + 2, b"same"));
    assert_eq!(f.shard.applied().seq.0, 2);
    f.op(NOW, write("A", ZIP_A, at(NOW) + 3, b"same"));
    assert_eq!(f.shard.applied().seq.0, 3, "a leader with an old map cannot undo the upgrade");
}

#[test]
fn a_wrong_clock_neither_refuses_listings_nor_expires_tombstones() {
    for wrong in [NOW + 90 * DAY, NOW + 10_000 * DAY, NOW - 900 * DAY] {
        let mut f = Fixture::new();
        f.fenced(NOW, admit("before", Message::Delete { sent: TimeMs(NOW) }));
        f.fenced(wrong, admit("during", Message::Delete { sent: TimeMs(NOW) }));
        for clock in [wrong, wrong, wrong, NOW] {
            assert_eq!(f.fenced(clock, SWEEP), Outcome::Swept { collected: 0, more: false });
        }
        assert!(f.accepts_new_listing("new"));
        assert_eq!(f.shard.horizons().error_ms(TimeMs(NOW)), None);
    }
}

#[test]
fn horizons_that_an_earlier_release_let_jump_are_reported_and_reset() {
    let mut f = Fixture::new();
    f.op(NOW + 90 * DAY, SWEEP);
    assert!(!f.accepts_new_listing("A"));
    assert_eq!(f.shard.horizons().error_ms(TimeMs(NOW)), Some(90 * DAY as i64));
    f.repair(NOW, Repair::ResetHorizons);
    f.fenced(NOW, SWEEP);
    assert!(f.accepts_new_listing("A"));
    let written = f.fenced(NOW, write("A", ZIP_A, at(NOW), b"new"));
    assert_eq!(written, Outcome::Written(WriteOutcome::Done));
    assert_eq!(f.shard.horizons().error_ms(TimeMs(NOW)), None);
}

#[test]
fn a_fence_stops_a_stalled_write_to_a_live_row() {
    let mut f = Fixture::new();
    f.fenced(NOW, write("A", ZIP_A, at(NOW), b"visible"));
    f.repair(NOW, Repair::Fence { zip: ZIP_A, revision: Revision(at(NOW) + 1) });
    let horizon = Revision(at(NOW) + 2);
    let stalled = f.fenced(NOW, write("A", ZIP_A, at(NOW) + 1, b"stalled"));
    assert_eq!(stalled, Outcome::Written(WriteOutcome::Expired { horizon }));
    assert_eq!(f.shard.row(ZIP_A, "A", true).unwrap().unwrap().frame, b"visible");
}

#[test]
fn a_reset_keeps_the_fence_of_a_future_revision_from_level_7_on() {
    let stalled = at(NOW + 90 * DAY);
    let expired = WriteOutcome::Expired { horizon: Revision(stalled + 1) };
    for (is_level_7, expected) in [(true, expired), (false, WriteOutcome::Done)] {
        let mut f = Fixture::new();
        if is_level_7 {
            f.push(super::contents::counted(ops_body(NOW, &[SWEEP])));
        }
        f.fenced(NOW, write("A", ZIP_A, stalled - 1, b"visible"));
        f.repair(NOW, Repair::Fence { zip: ZIP_A, revision: Revision(stalled) });
        f.repair(NOW, Repair::ResetHorizons);
        f.repair(NOW, Repair::ResetHorizons);
        assert_eq!(f.shard.horizons().error_ms(TimeMs(NOW)), None);
        for (id, revision, outcome) in [
            ("A", stalled, expected),
            ("A", stalled + 1, WriteOutcome::Done),
            ("B", at(NOW), WriteOutcome::Done),
        ] {
            let written = f.fenced(NOW, write(id, ZIP_A, revision, b"new"));
            assert_eq!(written, Outcome::Written(outcome), "{id} at {revision}");
        }
    }
}

#[test]
fn a_reset_keeps_the_fence_of_a_listing_whose_revision_is_barely_ahead() {
    let stalled = at(NOW + 30_000);
    let mut f = Fixture::new();
    f.push(super::contents::counted(ops_body(NOW, &[SWEEP])));
    for (id, revision) in [("A", stalled), ("far", at(NOW + 90 * DAY))] {
        let (id, revision) = (id.to_string(), Revision(revision));
        f.repair(NOW, Repair::FenceListing { zip: ZIP_A, id, revision });
    }
    f.repair(NOW, Repair::ResetHorizons);
    assert_eq!(f.shard.horizons().writes, Revision(at(NOW)));
    for (id, revision, outcome) in [
        ("A", stalled, WriteOutcome::Expired { horizon: Revision(stalled + 1) }),
        ("B", stalled, WriteOutcome::Done),
        ("A", stalled + 1, WriteOutcome::Done),
        // `Superseded` would tell the stalled writer that it had not been fenced.
        ("A", stalled, WriteOutcome::Expired { horizon: Revision(stalled + 1) }),
    ] {
        let written = f.fenced(NOW, write(id, ZIP_A, revision, b"new"));
        assert_eq!(written, Outcome::Written(outcome), "{id} at {revision}");
    }
}

#[test]
fn a_decision_without_a_held_body_is_tracked_until_its_row_is_confirmed() {
    let revision = Revision(at(NOW));
    let newer = admit("A", Message::Delete { sent: TimeMs(NOW + 1) });
    for resolution in [Operation::Settle { id: "A", revision }, newer] {
        let mut f = Fixture::new();
        f.fenced(NOW, admit("A", upsert(ZIP_A, NOW, b"one")));
        let admission = admission(upsert(ZIP_A, NOW, b"two"));
        let body = Some(Body { summary: b"", frame: b"two" });
        f.fenced(NOW, Operation::Deliver(Submission::new("B", admission, body)));
        let (decisions, through) = f.shard.unconfirmed(u64::MAX, 10).unwrap().unwrap();
        let ids: Vec<_> = decisions.iter().map(|one| (one.id.as_str(), one.revision)).collect();
        assert_eq!(ids, [("A", revision)], "a write in one command needs no check");

        f.repair(NOW, Repair::HalfWritten { id: "A".into(), revision: Revision(1) });
        assert_eq!(f.reported(), (0, 0), "a superseded decision is not reported");
        f.repair(NOW, Repair::HalfWritten { id: "A".into(), revision });
        f.repair(NOW, Repair::Confirmed { through });
        assert_eq!((f.reported(), f.shard.unconfirmed(u64::MAX, 10).unwrap()), ((1, 1), None));
        f.fenced(NOW, resolution);
        // The delete has a row to erase, which leaves it unsettled in its own right.
        assert_eq!(f.reported(), (0, u64::from(resolution == newer)));
    }
}

#[test]
fn a_future_delete_outranks_the_feed_only_until_it_is_lowered() {
    let mut f = Fixture::new();
    let lower = || Repair::LowerTimes { id: "A".into() };
    f.fenced(NOW, admit("A", upsert(ZIP_A, NOW, b"listed")));
    f.fenced(NOW + DAY, admit("A", Message::Delete { sent: TimeMs(NOW + DAY) }));
    f.fenced(NOW + DAY, SWEEP);
    let deleted = f.shard.winners("A").unwrap();
    f.repair(NOW + DAY, lower());
    assert_eq!(f.shard.winners("A").unwrap(), deleted, "the clock is still wrong");

    f.repair(NOW + MINUTE, lower());
    let lowered = f.shard.winners("A").unwrap();
    assert_eq!((lowered.delete, lowered.revision), (Some(TimeMs(NOW + MINUTE)), deleted.revision));
    assert_eq!(lowered.suspect, Some((SuspectReason::ModifiedAhead, TimeMs(NOW + MINUTE))));
    f.fenced(NOW + MINUTE, admit("A", upsert(ZIP_A, NOW, b"listed")));
    assert!(!f.shard.winners("A").unwrap().alive, "a redelivery revives nothing");
    f.fenced(NOW + MINUTE, admit("A", upsert(ZIP_A, NOW + MINUTE + 1, b"relisted")));
    let relisted = f.shard.winners("A").unwrap();
    assert!(relisted.alive && relisted.revision > deleted.revision);
}
