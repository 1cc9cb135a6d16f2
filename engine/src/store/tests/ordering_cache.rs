//! The ordering cache and the lookups that a batch omits change no answer.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::contents::{counted, split_at, stored};
use super::model::random_entries;
use super::recovery::crash;
use super::snapshot::{install, stream};
use super::*;
use crate::store::db::Batch;
use crate::store::key::{self, Key};
use crate::store::ordering_cache::{Cause, OrderingWrites};

/// Asserts that the cache has nothing but the values that RocksDB has.
fn assert_coherent(f: &Fixture) {
    let cache = f.shard.inner.db().ordering_cache();
    let mut cached = 0;
    for (key, value) in stored(&f.shard, &key::everything()) {
        let found = cache.get(&key, |found| assert_eq!(found, value));
        cached += u64::from(found.is_some());
    }
    assert_eq!(f.store.ordering_cache_usage().keys, cached, "a deleted key is still cached");
}

#[test]
fn every_cache_size_gives_the_same_answers_through_snapshots_splits_losses_and_restarts() {
    let mut hits = [0; 3];
    for seed in 0..4 {
        let mut rng = StdRng::seed_from_u64(seed);
        // The source has another history, so a snapshot replaces every cached value.
        let mut source = Fixture::new();
        for body in random_entries(seed + 100, 60) {
            source.push(counted(body));
        }
        let snapshot = stream(&source, 4_000);
        let mut all = CACHES.map(|bytes| Fixture::new().with_cache(bytes));
        let [restart, installation, split] =
            [10..30, 30..60, 60..80].map(|it| rng.random_range(it));
        for (step, body) in random_entries(seed, 100).into_iter().enumerate() {
            let body = if rng.random_bool(0.8) { counted(body) } else { body };
            for ((f, bytes), hits) in all.iter_mut().zip(CACHES).zip(&mut hits) {
                if step == restart {
                    f.store.flush().unwrap();
                    *f = crash(f).0.with_cache(bytes);
                } else if step == installation {
                    install(f, &snapshot).unwrap();
                    f.log.clone_from(&source.log);
                } else if step == split {
                    split_at(f, Slot(0xc000)).destroy().unwrap();
                } else if step == 99 {
                    *hits += f.store.ordering_cache_usage().hits;
                }
                assert_coherent(f);
            }
            let [none, tiny, large] = all.each_mut().map(|f| f.push(body.clone()));
            assert_eq!([&tiny, &large], [&none; 2], "seed {seed}, step {step}");
        }
        let [none, tiny, large] = all.each_ref().map(Fixture::hash);
        assert_eq!([tiny, large], [none; 2], "seed {seed}");
        all[2].store.lose_slots_for_test(ALL).unwrap();
        assert_coherent(&all[2]);
    }
    assert!(hits[0] == 0 && hits[1] > 100 && hits[2] > hits[1], "{hits:?}");
}

#[test]
fn a_check_for_damage_is_not_satisfied_by_the_cache() {
    let mut f = Fixture::new();
    f.push(counted(ops_body(NOW, &[admit("a", upsert(ZIP_A, NOW, b"body"))])));
    let (db, key) = (f.shard.inner.db(), Key::Register("a").encode());
    let value = db.get(&key, <[u8]>::to_vec).unwrap().unwrap();
    // A real loss passes the cache by, so the cached value is put back.
    f.store.lose_slots_for_test(ALL).unwrap();
    let mut writes = OrderingWrites::default();
    writes.note(&key, Some((&value, Cause::Other)));
    db.ordering_cache().write_through(&writes, || Ok(())).unwrap();
    assert!(f.shard.register("a").unwrap().is_some());
    assert!(!f.shard.is_intact().unwrap());
    let mut snapshot = f.shard.snapshot().unwrap();
    let failed = std::iter::from_fn(|| snapshot.next_chunk(100).transpose()).find_map(Result::err);
    assert!(failed.is_some_and(|error| error.is_contradiction()));
}

#[test]
fn trimming_a_shards_own_records_keeps_the_cache() {
    let mut f = Fixture::new();
    f.push(counted(ops_body(NOW, &[write("a", ZIP_A, at(NOW), b"body")])));
    let mut batch = Batch::default();
    let range = key::effects_range(SHARD, 0, 1);
    batch.delete_range(&range.lower, &range.upper);
    f.shard.inner.db().write(batch).unwrap();
    assert_eq!(f.store.ordering_cache_usage().keys, 1);
}

#[test]
fn only_a_shard_that_has_not_been_counted_looks_for_rows_without_metadata() {
    for is_counted in [false, true] {
        let mut f = Fixture::new();
        if is_counted {
            f.push(counted(ops_body(NOW, &[])));
        }
        // Nothing but a lookup of the row itself can stumble over this value.
        let mut batch = Batch::default();
        batch.put(&Key::Row(ZIP_A, "a").encode(), b"undecodable");
        f.shard.inner.db().write(batch).unwrap();
        let position = Position { term: 1, index: f.log.len() as u64 };
        let body = ops_body(NOW, &[write("a", ZIP_A, at(NOW), b"body")]);
        assert_eq!(f.shard.apply(&[Entry { position, body }]).is_ok(), is_counted);
    }
}
