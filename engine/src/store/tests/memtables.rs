//! Concurrent writes to RocksDB's memtables, and their sizes.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::store::config::StoreConfig;
use crate::store::db::{Batch, Db};
use crate::store::options::{MEMTABLE_BYTES_MAX, flushed_at};

/// RocksDB uses hints only for a batch that it writes together with those of other threads.
#[test]
fn a_put_after_a_range_deletion_deletes_nothing_while_other_threads_write() {
    let dir = tempfile::tempdir().unwrap();
    let config = StoreConfig::at(dir.path());
    let db = &Db::open(&config, dir.path()).unwrap();
    let write = |fill: &dyn Fn(&mut Batch)| {
        let mut batch = Batch::default();
        fill(&mut batch);
        db.write(batch).unwrap();
    };
    write(&|batch| batch.put(b"kept", b""));
    let is_done = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        for thread in 0..4 {
            scope.spawn(move || {
                while !is_done.load(Ordering::Relaxed) {
                    write(&|batch| {
                        batch.delete_range(&[b'a', thread], &[b'a', thread, 0]);
                        batch.put(&[b'b', thread], b"y");
                    });
                    std::thread::yield_now();
                }
            });
        }
        // The other threads queue behind a large batch, and then write as a group. It has no
        // puts, because RocksDB discards a hint from a list that is lower than the target.
        let keys = || (0..10_000).map(u64::to_be_bytes);
        let after = |key: [u8; 8]| [&key[..], b"x"].concat();
        for _ in 0..4 {
            write(&|batch| keys().for_each(|key| batch.delete_range(&key, &after(key))));
        }
        is_done.store(true, Ordering::Relaxed);
    });
    assert_eq!(db.get(b"kept", |_| ()).unwrap(), Some(()));
}

#[test]
fn nodes_flush_the_same_writes_at_different_times() {
    let sizes = [1, 2, 3].map(|node| flushed_at(1 << 30, node));
    for (at, size) in sizes.iter().enumerate() {
        assert!((MEMTABLE_BYTES_MAX * 2 / 3..=MEMTABLE_BYTES_MAX).contains(size));
        let others = sizes.iter().skip(at + 1);
        assert!(others.into_iter().all(|other| size.abs_diff(*other) > 5 << 20), "{sizes:?}");
    }
    assert!(flushed_at(1 << 30, u64::MAX) > 0, "any number will do");
}
