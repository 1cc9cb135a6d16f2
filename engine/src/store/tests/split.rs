//! Tests of shard splits.

use bytes::Bytes;
use platbook_protocol::group::{Claim, Lease};
use platbook_protocol::rpc::QuarantineRecord;
use platbook_protocol::token::Position as Place;
use platbook_protocol::{Seq, codec};

use super::recovery::crash;
use super::snapshot::{install, stream};
use super::*;
use crate::store::{PhasePosition, PhaseStart};

const CHILD: ShardId = ShardId(4);
const CHILD_REPLICA: ReplicaId = ReplicaId(12);
const UPPER: SlotRange = SlotRange { first: Slot(32_768), last: Slot(u16::MAX) };

fn split() -> EntryBody {
    EntryBody::Command(
        Command::Split(Split {
            child: CHILD,
            slots: UPPER,
            replicas: vec![(ReplicaId(8), ReplicaId(11)), (REPLICA, CHILD_REPLICA)],
            membership: b"members".to_vec(),
        })
        .encode(),
    )
}

fn child_of(f: &Fixture) -> ShardStore {
    f.store.shard(CHILD, Some(UPPER), CHILD_REPLICA).unwrap()
}

/// Creates a shard with quarantined messages and listings in both halves. Some listings are
/// deleted, and half of those are unsettled.
fn whole() -> Fixture {
    let mut f = Fixture::new();
    f.push(EntryBody::Membership(Bytes::from_static(b"voters")));
    for i in 0..40u64 {
        let (id, frame) = (format!("id-{i}"), vec![i as u8; 50]);
        let zip = if i % 2 == 0 { ZIP_A } else { ZIP_B };
        let op = [admit(&id, upsert(zip, NOW + i, &frame)), write(&id, zip, at(NOW + i), &frame)];
        f.ops(NOW + i, &op);
        if i % 4 == 0 {
            let delete = admit(&id, Message::Delete { sent: TimeMs(NOW + HOUR) });
            f.ops(NOW + HOUR, &[delete, erase(&id, zip, at(NOW + HOUR))]);
            if i % 8 == 0 {
                f.op(NOW + HOUR, Operation::Settle { id: &id, revision: Revision(at(NOW + HOUR)) });
            }
        }
        let record = codec::encode(&QuarantineRecord {
            code: "bad".to_string(),
            detail: String::new(),
            body: b"body".to_vec(),
            attributes: Vec::new(),
            sent: TimeMs(NOW),
            quarantined: TimeMs(NOW),
        });
        f.op(NOW, Operation::Quarantine { message_id: &id, record: &record });
    }
    f
}

#[test]
fn every_listing_is_in_one_of_the_two_halves_and_nothing_else_has_changed() {
    let mut f = whole();
    let before = f.shard.applied();
    assert_eq!(f.push(split()), Reply::Split(true));
    let child = child_of(&f);
    assert_eq!(child.slots(), Some(UPPER));
    assert_eq!(f.shard.slots(), Some(SlotRange { last: Slot(32_767), ..ALL }));
    let (kept, given) = (f.shard.applied(), child.applied());
    assert_eq!((kept.seq, given.seq), (before.seq, before.seq));
    assert_eq!(f.shard.last_split(), Some(before.seq));
    assert_eq!(given.position, Some(Position { term: 0, index: 0 }));
    assert_eq!(given.membership, Some((given.position, Bytes::from_static(b"members"))));
    assert_eq!(kept.quarantine_count + given.quarantine_count, 40);
    assert_eq!(kept.quarantine_bytes + given.quarantine_bytes, before.quarantine_bytes);
    let listed = |shard: &ShardStore| shard.quarantined(None, 100).unwrap().len() as u64;
    assert_eq!((listed(&f.shard), listed(&child)), (kept.quarantine_count, given.quarantine_count));
    assert!(kept.quarantine_count > 0 && given.quarantine_count > 0);
    for i in 0..40 {
        let id = format!("id-{i}");
        let is_given = UPPER.contains(Slot::of_id(&id));
        let op = admit(&id, upsert(ZIP_A, NOW + 2 * HOUR, b"new"));
        let refused = f.op(NOW + 2 * HOUR, op) == Outcome::WrongShard;
        assert_eq!(refused, is_given, "{id}");
    }
    assert_eq!(f.push(split()), Reply::Split(false), "it is done");
}

#[test]
fn parent_and_child_together_collect_all_expired_records() {
    let collected = |store: &ShardStore, index: u64| {
        let body = ops_body(NOW + 100 * DAY, &[Operation::Sweep { collect_max: 1_000 }]);
        let entry = Entry { position: Position { term: 1, index }, body };
        match store.apply(&[entry]).unwrap().remove(0) {
            Reply::Outcomes(outcomes) => match outcomes[0] {
                Outcome::Swept { collected, more: false } => collected,
                ref other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        }
    };
    let f = whole();
    let all = collected(&f.shard, f.log.len() as u64);
    assert_eq!(all, 15, "ten markers, and the registers of five");
    let mut f = whole();
    f.push(split());
    let (kept, given) = (collected(&f.shard, f.log.len() as u64), collected(&child_of(&f), 1));
    assert_eq!(kept + given, all);
    assert!(kept > 0 && given > 0);
}

#[test]
fn a_split_is_atomic_across_a_crash() {
    let mut f = whole();
    f.push(split());
    let hash = f.hash();
    let child_hash = child_of(&f).content_hash().unwrap();
    f.op(NOW + HOUR, Operation::ClearSuspect { id: "id-1" });
    let (f, _) = crash(&f);
    assert_eq!(f.shard.slots(), Some(SlotRange { last: Slot(32_767), ..ALL }));
    assert!(f.store.is_flushed(CHILD).unwrap(), "it may have voted");
    assert_eq!(child_of(&f).content_hash().unwrap(), child_hash);
    assert_eq!(f.hash(), hash);
}

#[test]
fn a_replica_that_was_away_takes_the_snapshot_of_the_smaller_shard() {
    let mut f = whole();
    f.store.flush().unwrap();
    let behind = whole();
    f.push(split());
    install(&behind, &stream(&f, 4 << 10)).unwrap();
    assert_eq!(behind.shard.slots(), f.shard.slots());
    assert_eq!(behind.hash(), f.hash());
    assert!(!behind.store.has(CHILD).unwrap(), "that one comes by a snapshot as well");
    let wide = stream(&whole(), 4 << 10);
    let refused = install(&behind, &wide).unwrap_err();
    assert!(matches!(refused, crate::error::StoreError::Snapshot { .. }), "{refused:?}");
}

#[test]
fn a_replica_that_takes_the_place_of_another_leaves_the_new_shard_alone() {
    let mut f = whole();
    f.push(split());
    let child = child_of(&f);
    let (before, lower) = (child.content_hash().unwrap(), f.shard.slots());
    let Fixture { store, shard, .. } = f;
    drop(shard);
    // If this replica had a log, it would start with the pre-split slots.
    let later = store.shard_anew(SHARD, (Some(ALL), lower), ReplicaId(99)).unwrap();
    assert_eq!(later.slots(), lower);
    later.destroy().unwrap();
    assert_eq!(child.content_hash().unwrap(), before);
}

#[test]
fn a_snapshot_in_flight_during_a_split_does_not_affect_the_child() {
    let (mut ahead, mut f) = (whole(), whole());
    ahead.push(split());
    let mut installer = f.shard.install().unwrap();
    f.push(split());
    let child = child_of(&f);
    let before = child.content_hash().unwrap();
    for chunk in stream(&ahead, 4 << 10) {
        installer.write(&chunk).unwrap();
    }
    installer.finish().unwrap();
    assert_eq!((child.content_hash().unwrap(), f.hash()), (before, ahead.hash()));
}

#[test]
fn a_state_phase_ends_where_the_split_off_slots_begin() {
    let mut f = whole();
    let seq = f.shard.applied().seq;
    f.push(split());
    let rows = |store: &ShardStore, zip, cursor: &[u8]| {
        let left = Some(PhasePosition { after: None, seq, cursor });
        match store.state_phase(zip, left).unwrap() {
            PhaseStart::Ready(mut phase) => {
                phase.next_rows(1 << 20).unwrap().map_or(0, |found| found.rows.len())
            }
            PhaseStart::Behind { .. } => panic!("it is behind"),
            PhaseStart::Forgotten | PhaseStart::Foreign => panic!("it is not served"),
        }
    };
    let child = child_of(&f);
    assert_eq!(rows(&f.shard, None, b"") + rows(&child, None, b""), 30);
    for zip in [ZIP_A, ZIP_B] {
        let (kept, given) = (rows(&f.shard, Some(zip), b""), rows(&child, Some(zip), b""));
        let is_given = UPPER.contains(Slot::of_zip(&zip));
        assert_eq!((kept == 0, given == 0), (is_given, !is_given), "{zip}");
    }
    let past = crate::store::key::Key::Row(ZIP_A, "id-2").encode();
    assert!(UPPER.contains(Slot::of_zip(&ZIP_A)), "its rows were given away");
    assert_eq!(rows(&f.shard, None, &past), 0);
    let given = rows(&child, None, b"");
    assert!((1..given).contains(&rows(&child, None, &past)), "it goes on in the new shard");
    let before = crate::store::key::Key::Row(ZIP_B, "id-2").encode();
    assert_eq!(rows(&child, None, &before), given, "a reader that was not as far");
}

#[test]
fn a_shard_that_has_applied_nothing_yet_still_has_all_its_slots() {
    let mut f = Fixture::new();
    let here = |f: &Fixture| f.store.slots_here(f.shard.id(), Some(UPPER)).unwrap();
    assert_eq!(f.store.stored_slots(f.shard.id(), Some(ALL)).unwrap(), None);
    assert_eq!(here(&f), Some(ALL), "as it was opened");
    f.push(EntryBody::Membership(Bytes::from_static(b"voters")));
    f.push(split());
    assert_eq!(here(&f), Some(SlotRange { last: Slot(32_767), ..ALL }));
}

#[test]
fn consumer_groups_read_the_child_from_its_first_change() {
    let mut f = whole();
    let lease = Lease { ms: 1, bytes: 1 };
    let begin = |group, start| {
        let claim = codec::encode(&Claim { origin: 1, generation: 1, start, lease });
        (group, claim)
    };
    let state = Place::State { seq: Seq(3), cursor: b"x".to_vec() };
    for (group, claim) in [begin("behind", Place::Follow { seq: Seq(2) }), begin("new", state)] {
        f.op(NOW, Operation::Claim { group, claim: &claim });
    }
    let born = f.shard.applied().seq;
    f.push(split());
    let offsets = child_of(&f).offsets().unwrap();
    let found: Vec<_> = offsets.into_iter().map(|(name, offset)| (name, offset.position)).collect();
    let state = Place::State { seq: born, cursor: b"x".to_vec() };
    assert_eq!(found, [("behind".into(), Place::Follow { seq: born }), ("new".into(), state)]);
}
