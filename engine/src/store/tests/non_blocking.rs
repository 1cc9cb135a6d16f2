//! Tests of non-blocking calls.

use super::*;
use crate::error::StoreError;
use crate::store::MayWait;

fn entry(index: u64, ops: &[Operation<'_>]) -> Entry {
    let position = Position { term: 1, index };
    Entry { position, body: ops_body(NOW + index, ops) }
}

#[test]
fn blocking_and_non_blocking_apply_give_the_same_result() {
    let (patient, hasty) = (Fixture::new(), Fixture::new());
    let mut at_once = 0;
    for index in 0..200 {
        let id = format!("id-{}", index % 40);
        let zip = if index % 3 == 0 { ZIP_A } else { ZIP_B };
        let body = index.to_string();
        let message = upsert(zip, NOW + index, body.as_bytes());
        let ops = [admit(&id, message), write(&id, zip, at(NOW + index), body.as_bytes())];
        let entries = vec![entry(index, &ops)];
        let responses = match hasty.shard.apply_at_once(&entries) {
            Err(StoreError::WouldBlock) => hasty.shard.apply(&entries).unwrap(),
            responses => {
                at_once += 1;
                responses.unwrap()
            }
        };
        assert_eq!(patient.shard.apply(&entries).unwrap(), responses);
    }
    assert_eq!(patient.hash(), hasty.hash());
    assert!(at_once > 150, "only {at_once} of 200 were applied at once");
}

#[test]
fn a_call_that_would_block_has_no_effect() {
    let f = Fixture::new();
    let sweep = || vec![entry(0, &[Operation::Sweep { collect_max: 10 }])];
    let refused = f.shard.apply_at_once(&sweep());
    assert!(matches!(refused, Err(StoreError::WouldBlock)), "{refused:?}");
    assert_eq!(f.shard.applied().position, None);
    f.shard.apply(&sweep()).expect("nothing of it was applied");
}

#[test]
fn a_blocking_read_caches_the_key_for_non_blocking_reads() {
    let f = Fixture::new();
    // Larger than a block, so that opening the store does not read them all.
    let body = [b'x'; 40_000];
    for (index, id) in ["A", "B", "C"].into_iter().enumerate() {
        let entries = vec![entry(index as u64, &[write(id, ZIP_A, at(NOW), &body)])];
        f.shard.apply(&entries).unwrap();
    }
    let Fixture { dir, store, shard, .. } = f;
    drop(shard);
    store.close().unwrap();
    let store = Store::open(config(&dir)).unwrap();
    let shard = store.shard(SHARD, Some(ALL), REPLICA).unwrap();
    let at_once = || shard.with(MayWait::No).row(ZIP_A, "B", true);
    let first = at_once();
    assert!(matches!(first, Err(StoreError::WouldBlock)), "{first:?}");
    let row = shard.row(ZIP_A, "B", true).unwrap();
    assert!(row.is_some());
    assert_eq!(at_once().unwrap(), row);
}
