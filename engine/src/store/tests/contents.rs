//! The ledger always equals a recount, and a replica that has lost keys contradicts it.

use platbook_protocol::NodeId;
use platbook_protocol::backup::OrderingCursor;
use platbook_protocol::level::Level;
use platbook_protocol::map::{ClusterId, Node, ShardMap};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::model::random_entries;
use super::recovery::crash;
use super::snapshot::{install, stream};
use super::*;
use crate::error::StoreError;
use crate::store::contents::check::Check;
use crate::store::contents::condemned::Condemned;
use crate::store::db::{Access, Batch};
use crate::store::key::{self, Key, KeyRange};
use crate::store::stream::{Frame, push_entry};
use crate::store::value::tally::Tally;
use crate::store::{Inspection, PhasePosition, PhaseStart, ShardSource};

const SWEEP: Operation<'static> = Operation::Sweep { collect_max: 9 };

/// Rewrites an entry for format level 7.
pub(super) fn counted(body: EntryBody) -> EntryBody {
    let EntryBody::Command(payload) = &body else { return body };
    let Some((header, ops)) = Command::decode_batch(payload).unwrap() else { return body };
    let mut list = OpList::default();
    ops.for_each(|op| list.push(&op.unwrap()));
    batch_at(7, 1, header.stamp, &list)
}

fn zip(number: usize) -> Zip {
    Zip::Code(format!("{number:05}").as_bytes().try_into().unwrap())
}

fn listing(number: usize, zip: Zip) -> EntryBody {
    let id = format!("id-{number}");
    ops_body(NOW, &[admit(&id, upsert(zip, NOW, b"body")), write(&id, zip, at(NOW), b"body")])
}

/// Creates a counted shard with three listings in each of four ZIPs.
fn filled() -> Fixture {
    let mut f = Fixture::new();
    for number in 0..12 {
        f.push(counted(listing(number, zip(number % 4))));
    }
    f
}

pub(super) fn stored(shard: &ShardStore, range: &KeyRange) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut cursor = shard.inner.db().cursor(&range.lower, &range.upper, Access::Serve).unwrap();
    let mut all = Vec::new();
    while let Some((key, value)) = cursor.entry() {
        all.push((key.to_vec(), value.to_vec()));
        cursor.advance().unwrap();
    }
    all
}

/// Writes outside the log. `None` deletes the key.
fn set(f: &Fixture, key: &[u8], value: Option<&[u8]>) {
    let mut batch = Batch::default();
    match value {
        Some(value) => batch.put(key, value),
        None => batch.delete(key),
    }
    f.shard.inner.db().write(batch).unwrap();
}

fn lose(f: &Fixture, range: &KeyRange) {
    stored(&f.shard, range).iter().for_each(|(key, _)| set(f, key, None));
}

fn slot_of(zip: Zip) -> KeyRange {
    let slot = Slot::of_zip(&zip);
    key::slots_range(SlotRange { first: slot, last: slot })
}

/// Asserts that the shard's sum equals a naive recount, and that no check objects.
pub(super) fn assert_sound(shard: &ShardStore) {
    let end = shard.inner.ledger().end.clone();
    let mut keys = stored(shard, &key::counted_range(shard.id(), shard.slots()));
    keys.retain(|(key, _)| {
        *key < end && !matches!(Key::decode(key), Ok(Key::Row(..) | Key::Zip(_) | Key::Held(_)))
    });
    let sum = keys.iter().fold(Tally::default(), |sum, (key, value)| sum + Tally::of(key, value));
    assert_eq!(shard.inner.shown_state().contents.unwrap_or_default(), sum);
    assert_eq!((shard.is_intact().unwrap(), shard.doubt().reason()), (true, None));
}

fn drain<T>(mut next: impl FnMut() -> Result<Option<T>, StoreError>) -> Result<(), StoreError> {
    while next()?.is_some() {}
    Ok(())
}

fn read_zip(f: &Fixture, zip: Zip) -> Result<(), StoreError> {
    let mut scan = f.shard.scan(zip, None, Box::new(|_| false), None)?;
    drain(|| scan.next_chunk(1))
}

/// Continues a consumer's snapshot after `cursor`, one key at a time.
fn consume(
    f: &Fixture,
    zip: Option<Zip>,
    (cursor, rows): &mut (Vec<u8>, usize),
) -> Result<(), StoreError> {
    let left = PhasePosition { after: None, seq: f.shard.applied().seq, cursor };
    let PhaseStart::Ready(mut phase) = f.shard.state_phase(zip, Some(left))? else { panic!() };
    while let Some(found) = phase.next_rows(1)? {
        *cursor = found.passed;
        *rows += found.rows.len();
    }
    Ok(())
}

fn scan_registers(f: &Fixture) -> Result<(), StoreError> {
    let mut cursor = OrderingCursor::start(0, u16::MAX);
    drain(|| {
        cursor = f.shard.ordering_page(&cursor, 200)?.unwrap().next;
        Ok(cursor.scan.clone())
    })
}

pub(super) fn split_at(f: &mut Fixture, first: Slot) -> ShardStore {
    let (child, slots) = (ShardId(4), SlotRange { first, ..ALL });
    let replicas = vec![(REPLICA, ReplicaId(12))];
    let split = Split { child, slots, replicas, membership: Vec::new() };
    assert_eq!(f.push(EntryBody::Command(Command::Split(split).encode())), Reply::Split(true));
    f.store.shard(child, Some(slots), ReplicaId(12)).unwrap()
}

fn finish_counting(shard: &ShardStore) {
    while !shard.is_counted() {
        let index = shard.applied().position.unwrap().index + 1;
        let body = counted(ops_body(NOW, &[Operation::MigrateRows, SWEEP]));
        shard.apply(&[Entry { position: Position { term: 1, index }, body }]).unwrap();
        assert_sound(shard);
    }
}

#[test]
fn the_ledger_equals_a_recount_through_upgrades_splits_crashes_and_any_batches() {
    let mut partly_counted = 0;
    for seed in 0..8 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut f = Fixture::new();
        for number in 0..seed as usize % 2 * 250 {
            f.push(listing(number, zip(number % 40)));
        }
        let split = rng.random_range(5..70);
        let mut check = Check::new(f.shard.clone());
        for (step, body) in random_entries(seed, 70).into_iter().enumerate() {
            // A new leader may use an earlier level.
            f.push(if step > 3 && rng.random_bool(0.8) { counted(body) } else { body });
            f.push(listing(1_000 + step, zip(rng.random_range(0..80))));
            if step == split {
                let child = split_at(&mut f, Slot::of_id(&format!("id-{}", 1_000 + step)));
                assert_sound(&child);
                finish_counting(&child);
                f.store.flush().unwrap();
            }
            assert_sound(&f.shard);
            check.step(500).unwrap();
            partly_counted += usize::from(step > 10 && !f.shard.is_counted());
        }
        let (crashed, _) = crash(&f);
        let flushed = crashed.shard.applied().position.unwrap().index as usize;
        crashed.shard.apply(&f.log[flushed + 1..]).unwrap();
        let (batched, copy) = (Fixture::new(), Fixture::new());
        for batch in f.log.chunks(rng.random_range(2..40)) {
            if batched.shard.apply_at_once(batch).is_err() {
                batched.shard.apply(batch).unwrap();
            }
        }
        install(&copy, &stream(&f, 4_000)).unwrap();
        assert_eq!([crashed.hash(), batched.hash(), copy.hash()], [f.hash(); 3], "seed {seed}");
        finish_counting(&copy.shard);
    }
    assert!(partly_counted > 20, "{partly_counted} entries met a partial ledger");
}

#[test]
fn a_scan_of_an_intact_replica_can_start_at_any_bytes() {
    let mut f = filled();
    // Two ZIPs share a slot.
    let twin = (4..100_000).map(zip).find(|it| (0..4).any(|n| slot_of(zip(n)) == slot_of(*it)));
    f.push(counted(listing(99, twin.unwrap())));
    f.push(counted(ops_body(NOW, &[erase("id-0", zip(0), at(NOW) + 1), erase("x", ZIP_A, 1)])));
    for (key, _) in stored(&f.shard, &key::slots_range(ALL)) {
        for from in
            (0..=key.len()).flat_map(|cut| [key[..cut].to_vec(), [&key[..cut], &[255]].concat()])
        {
            let mut scan = f.shard.scan_from(&from).unwrap();
            drain(|| scan.next_chunk(1 << 20)).unwrap();
        }
        if let Ok(Key::Row(zip, _)) = Key::decode(&key) {
            consume(&f, Some(zip), &mut (key.clone(), 0)).unwrap();
            read_zip(&f, zip).unwrap();
        }
        consume(&f, None, &mut (key, 0)).unwrap();
    }
    scan_registers(&f).unwrap();
    assert_sound(&f.shard);
}

#[test]
fn any_lost_range_is_found_before_a_consumer_has_passed_a_missing_row() {
    let (intact, f) = (filled(), filled());
    let lower = key::witnesses_range(SHARD, Slot(0)).lower;
    let all = stored(&f.shard, &KeyRange { lower, ..key::everything() });
    for lost in [1, 2, 5, 9, all.len()].into_iter().flat_map(|length| all.windows(length)) {
        lost.iter().for_each(|(key, _)| set(&f, key, None));
        assert!(!f.shard.is_intact().unwrap(), "{lost:?}");
        let mut progress = (Vec::new(), 0);
        assert!(consume(&f, None, &mut progress).unwrap_err().is_contradiction());
        consume(&intact, None, &mut progress).unwrap();
        assert_eq!(progress.1, 12, "{lost:?}");
        lost.iter().for_each(|(key, value)| set(&f, key, Some(value)));
    }
    assert!(f.shard.is_intact().unwrap());
}

#[test]
fn a_key_that_returns_to_an_older_value_is_found() {
    for key in [Key::Register("id-0"), Key::Row(zip(0), "id-0")] {
        let mut f = filled();
        let old = f.shard.inner.db().get(&key.encode(), <[u8]>::to_vec).unwrap();
        let update = admit("id-0", upsert(zip(0), NOW + 1, b"next"));
        f.push(counted(ops_body(NOW, &[update, write("id-0", zip(0), at(NOW + 1), b"next")])));
        set(&f, &key.encode(), old.as_deref());
        assert!(!f.shard.is_intact().unwrap(), "{key:?}");
        assert_eq!(scan_registers(&f).is_err(), matches!(key, Key::Register(_)));
    }
}

#[test]
fn a_short_zip_cannot_be_read_even_after_it_is_written_again() {
    // The last range is that of a faulty journal trim, which takes the witnesses too.
    let trimmed = KeyRange { lower: Key::JournalStart(SHARD).encode(), ..slot_of(zip(0)) };
    for range in [key::zip_range(zip(0)), slot_of(zip(0)), trimmed] {
        let mut f = filled();
        read_zip(&f, ZIP_A).expect("a ZIP that never had listings is empty");
        lose(&f, &range);
        f.store.flush().unwrap();
        let error = read_zip(&f, zip(0)).unwrap_err();
        assert!(error.is_contradiction() && !error.is_damage() && f.shard.doubt().withholds());
        assert!(consume(&f, Some(zip(0)), &mut (Vec::new(), 0)).is_err());
        f = crash(&f).0;
        f.push(counted(listing(99, zip(0))));
        assert!(read_zip(&f, zip(0)).is_err() && !f.shard.is_intact().unwrap());
    }
}

#[test]
fn a_damaged_replica_cannot_send_a_snapshot() {
    let (f, target) = (filled(), filled());
    set(&f, &Key::Register("id-3").encode(), None);
    let mut snapshot = f.shard.snapshot().unwrap();
    assert!(drain(|| snapshot.next_chunk(100)).is_err_and(|error| error.is_contradiction()));

    // The receiver does not rely on the sender's check.
    let mut all = stored(&f.shard, &key::everything());
    all.retain(|(key, _)| !Key::decode(key).unwrap().is_local());
    let mut payload = Vec::new();
    all.iter().for_each(|(key, value)| push_entry(&mut payload, key, value));
    let end =
        Frame::End { entries: all.len() as u64, bytes: (payload.len() - 8 * all.len()) as u64 };
    let frames = [Frame::Head { shard: SHARD, slots: Some(ALL) }, Frame::Entries(&payload), end];
    let refused = install(&target, &frames.map(|frame| frame.encode())).unwrap_err();
    assert!(format!("{refused:?}").contains("count and hash"), "{refused:?}");
    assert_sound(&target.shard);
}

#[test]
fn a_split_within_a_bucket_does_not_hide_damage() {
    let slot = Slot::of_id("id-3");
    for first in [slot, Slot(slot.0 + 1)] {
        let mut f = filled();
        set(&f, &Key::Register("id-3").encode(), None);
        let child = split_at(&mut f, first);
        let intact = [&f.shard, &child].map(|shard| shard.is_intact().unwrap());
        assert_eq!(intact, [false; 2], "the bucket cannot tell which half has lost the key");
    }
}

#[test]
fn damage_from_before_the_upgrade_gives_another_sum_and_condemns_nobody() {
    let sums = [KeyRange::nothing(), slot_of(zip(0))].map(|lost| {
        let mut f = Fixture::new();
        f.push(listing(0, zip(0)));
        lose(&f, &lost);
        finish_counting(&f.shard);
        f.shard.inner.shown_state().contents.unwrap().count
    });
    assert_eq!(sums, [2, 1]);
}

fn map(level: u32, epoch: u64) -> ShardMap {
    let node = Node { id: NodeId(1), address: "node:1".into(), zone: String::new() };
    ShardMap { level: Level(level), epoch, ..ShardMap::initial(ClusterId(1), vec![node], 1) }
}

#[test]
fn the_system_shard_is_counted_from_the_map_of_level_7() {
    let mut f = Fixture::of(ShardId::SYSTEM, None);
    for (command, expected) in [
        (SystemOperation::Form { map: map(6, 1) }, false),
        (SystemOperation::PutDictionary { bytes: vec![1; 2_000] }, false),
        (SystemOperation::PutMap { expected_epoch: 1, map: map(7, 2) }, true),
        (SystemOperation::PutMap { expected_epoch: 2, map: map(7, 3) }, true),
    ] {
        f.push(system_body(command));
        assert_eq!(f.shard.is_counted(), expected);
        assert_sound(&f.shard);
    }
    install(&Fixture::of(ShardId::SYSTEM, None), &stream(&f, 100)).unwrap();
    set(&f, &Key::Dictionary(ShardId::SYSTEM, 1).encode(), None);
    assert!(!f.shard.is_intact().unwrap());
}

#[test]
fn recovery_from_a_damaged_replica_starts_with_correct_totals() {
    let f = filled();
    set(&f, &Key::Row(zip(0), "id-0").encode(), None);
    set(&f, &Key::Zip(zip(1)).encode(), None);
    let source = |replica| ShardSource { replica, membership: "members".into() };
    let map = map(7, 1);
    f.store.assemble(&map, vec![source(None), source(Some(f.shard))], TimeMs(NOW)).unwrap();
    let shard = f.store.shard(ShardId(1), Some(ALL), map.shards[1].replicas[0].id).unwrap();
    assert_sound(&shard);
    finish_counting(&shard);
}

#[test]
fn a_condemned_replica_stays_in_doubt_and_its_copy_outlives_it() {
    let f = filled();
    let record = Condemned::of(&f.store, SHARD, REPLICA);
    record.mark_damaged().unwrap();
    assert!(record.is_undeclared().unwrap() && crash(&f).0.shard.doubt().withholds());
    record.mark_declared().unwrap();
    record.mark_damaged().unwrap();
    assert!(!record.is_undeclared().unwrap());
    record.keep_copy(&f.store).unwrap();
    f.shard.destroy().unwrap();
    record.keep_copy(&f.store).unwrap();
    let kept = Inspection::open(&f.dir.path().join("condemned/3-9/db")).unwrap();
    assert_eq!(kept.totals().unwrap()["row"].keys, 12);
    assert_eq!(Condemned::all(&f.store).unwrap(), std::slice::from_ref(&record));
    record.release().unwrap();
    assert_eq!(Condemned::all(&f.store).unwrap(), []);
}
