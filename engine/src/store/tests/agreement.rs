//! Tenures, the repair of registers, and the progress of a comparison.

use platbook_protocol::agreement::calls::{ComparisonCursor, Realignment};
use platbook_protocol::register::SuspectReason;
use platbook_protocol::repair::Repair;
use platbook_protocol::row::Row;

use super::*;
use crate::store::MayWait;
use crate::store::agreement::{DueComparison, decode, encode};

impl Fixture {
    fn in_era(&mut self, (level, era): (u32, u32), clock: u64, op: Operation<'_>) {
        let mut list = OpList::default();
        list.push(&op);
        self.push(batch_at(level, era, stamp(clock), &list));
    }

    fn order(&mut self, clock: u64, repair: Repair) {
        self.push(EntryBody::Command(Command::Repairs(stamp(clock), vec![repair]).encode()));
    }

    /// Returns a shard in which the listing "a" was written and deleted at `NOW`.
    fn deleted() -> Fixture {
        let mut f = Fixture::new();
        f.in_era((8, 1), NOW, admit("a", upsert(ZIP_A, NOW, b"old")));
        f.in_era((8, 1), NOW, admit("a", Message::Delete { sent: TimeMs(NOW + 1) }));
        f.in_era((8, 1), NOW, Operation::Settle { id: "a", revision: Revision(at(NOW) + 1) });
        f
    }

    /// Repairs "a" as if its old version had been written again at `clock`.
    fn realign(&mut self, seen: u64, clock: u64) {
        let row = Row::Live { revision: Revision(at(clock)), digest: digest(b"old") };
        let realignment = Realignment {
            id: "a".into(),
            seen: (Revision(seen), false),
            rows: vec![(ZIP_A, row)],
            body: None,
            is_intact: true,
            deleted_at: None,
        };
        self.order(NOW + MINUTE, Repair::Realign(Box::new(realignment)));
    }
}

#[test]
fn only_a_message_without_a_decision_extends_a_tenure_and_only_from_level_8_on() {
    let mut f = Fixture::deleted();
    f.in_era((7, 1), NOW + 1, admit("a", upsert(ZIP_A, NOW, b"old")));
    assert_eq!(f.shard.tenures().unwrap(), []);
    for (era, ms) in [(1, 2), (1, 4), (2, 9)] {
        f.in_era((8, era), NOW + ms, admit("a", upsert(ZIP_A, NOW, b"old")));
    }
    let found = f.shard.tenures().unwrap().into_iter();
    assert!(found.map(|it| (it.first.0 - NOW, it.last.0 - NOW)).eq([(2, 4), (9, 9)]));
    // The period of a clock that was ahead is forgotten once the clock has been corrected.
    for ms in [MINUTE, 20] {
        f.in_era((8, 2), NOW + ms, admit("a", upsert(ZIP_A, NOW, b"old")));
    }
    assert!(f.shard.tenures().unwrap().iter().map(|it| it.last.0 - NOW).eq([4, 20]));
}

#[test]
fn a_deleted_listing_loses_its_row_only_if_the_log_has_the_entry_that_wrote_it() {
    for (written, is_erased) in [(NOW + 5, true), (NOW + 7, false)] {
        let mut f = Fixture::deleted();
        f.in_era((8, 1), NOW + 5, admit("a", upsert(ZIP_A, NOW, b"old")));
        // A rewind may have lost the entries between two tenures.
        f.in_era((8, 2), NOW + 9, admit("a", upsert(ZIP_A, NOW, b"old")));
        let before = f.shard.expectation("a").unwrap();
        f.realign(at(NOW), written);
        assert_eq!(f.shard.expectation("a").unwrap(), before, "the register had changed");
        f.realign(at(NOW) + 1, written);
        let register = f.shard.expectation("a").unwrap().register;
        assert_eq!((register.alive, register.old.contains(&ZIP_A)), (!is_erased, is_erased));
        assert_eq!(register.revision.0, at(written) + u64::from(is_erased));
        let reasons = f.shard.suspects(None, 9).unwrap().into_iter().map(|it| it.1);
        assert!(reasons.eq((!is_erased).then_some(SuspectReason::Diverged)));
        f.hash();
    }
}

#[test]
fn a_comparison_survives_a_split_and_ignores_the_progress_of_an_earlier_one() {
    let mut f = Fixture::deleted();
    f.in_era((8, 1), NOW + 1, admit("a", upsert(ZIP_A, NOW, b"old")));
    f.order(NOW + 2, Repair::BeginComparison);
    f.order(NOW + 3, Repair::BeginComparison);
    assert_eq!(f.shard.applied().horizon.0, at(NOW + 3));
    f.order(NOW + 4, Repair::Compared { begun: TimeMs(NOW + 2), next: None });
    let due = f.shard.due_comparison(MayWait::Yes).unwrap();
    assert_eq!(due.as_ref().map(|due| due.begun.0), Some(NOW + 3));

    let (child, replica) = (ShardId(4), ReplicaId(10));
    let slots = SlotRange { first: Slot(0x8000), last: ALL.last };
    let replicas = vec![(REPLICA, replica)];
    let split = Split { child, slots, replicas, membership: Vec::new() };
    f.push(EntryBody::Command(Command::Split(split).encode()));
    let child = f.store.shard(child, Some(slots), replica).unwrap();
    f.order(NOW + 5, Repair::Compared { begun: TimeMs(NOW + 3), next: None });
    assert_eq!(f.shard.due_comparison(MayWait::Yes).unwrap(), None);
    assert_eq!(child.due_comparison(MayWait::Yes).unwrap(), due);
    assert_eq!(child.tenures().unwrap(), f.shard.tenures().unwrap());
}

#[test]
fn pages_of_any_size_visit_every_row_and_live_register_once() {
    let mut f = Fixture::deleted();
    for number in 0..20 {
        let (id, zip) = (format!("id-{number}"), [ZIP_A, ZIP_B][number % 2]);
        f.in_era((8, 1), NOW, admit(&id, upsert(zip, NOW, b"body")));
        f.in_era((8, 1), NOW, write(&id, zip, at(NOW), b"body"));
    }
    // Until the migration has run, the rows are read instead of their metadata.
    for keys_max in [1, 3, 1_000, 1, 1_000] {
        let (mut rows, mut expected) = (Vec::new(), Vec::new());
        let mut next = Some(ComparisonCursor::default());
        while let Some(cursor) = next {
            let page = f.shard.comparison_page(&cursor, keys_max).unwrap().unwrap();
            rows.extend(page.rows);
            expected.extend(page.expected);
            next = page.next;
        }
        rows.sort_by(|one, other| one.0.cmp(&other.0));
        expected.sort_by(|one, other| one.0.cmp(&other.0));
        assert_eq!((rows.len(), &rows), (20, &expected));
        if keys_max == 1_000 {
            f.in_era((8, 1), NOW, Operation::MigrateRows);
            assert!(f.shard.is_migrated().unwrap());
        }
    }
}

#[test]
fn a_due_comparison_keeps_its_stored_form() {
    let next = ComparisonCursor { slot: 7, key: b"ab".to_vec() };
    let due = DueComparison { begun: TimeMs(9), next };
    let stored = b"\x01\x06\0\0\0\x01\x09\x07\x02ab";
    assert_eq!(encode(&due), stored);
    assert_eq!(decode::<DueComparison>(stored), Ok(due));
}
