//! Row metadata keys, their migration, and changes of the compaction strategy.

use super::*;
use crate::store::db::{Access, Batch};
use crate::store::key::{self, Key};
use crate::store::{Compaction, Inspection};

const ROWS: usize = 1_300;

pub(super) fn level_4(f: &mut Fixture, op: Operation<'_>) -> Outcome {
    let mut list = OpList::default();
    list.push(&op);
    let payload = batch(4, stamp(NOW), DAY, &list);
    let Reply::Outcomes(mut outcomes) = f.push(EntryBody::Command(payload)) else {
        panic!("no ops")
    };
    outcomes.remove(0)
}

/// Returns a shard with rows and a tombstone of format level 1.
fn filled() -> Fixture {
    let mut f = Fixture::new();
    let ids: Vec<String> = (0..ROWS).map(|number| format!("id-{number}")).collect();
    let writes: Vec<Operation<'_>> =
        ids.iter().map(|id| write(id, ZIP_A, at(NOW), b"frame")).collect();
    f.ops(NOW, &writes);
    f.op(NOW, erase("gone", ZIP_B, at(NOW)));
    f
}

fn metadata_keys(f: &Fixture) -> usize {
    let all = key::everything();
    let mut cursor = f.store.shared.db.cursor(&all.lower, &all.upper, Access::Bulk).unwrap();
    let mut count = 0;
    while let Some((bytes, _)) = cursor.entry() {
        count += usize::from(matches!(Key::decode(bytes), Ok(Key::RowMetadata(..))));
        cursor.advance().unwrap();
    }
    count
}

#[test]
fn the_migration_covers_every_row_in_bounded_steps_and_only_at_level_4() {
    let mut f = filled();
    f.op(NOW, Operation::MigrateRows);
    assert_eq!(metadata_keys(&f), 0);
    let mut counts = vec![0];
    while !f.shard.is_migrated().unwrap() {
        level_4(&mut f, Operation::MigrateRows);
        counts.push(metadata_keys(&f));
        assert!(counts.len() < 10, "{counts:?}");
    }
    assert!(counts.windows(2).all(|pair| pair[1] - pair[0] <= 512), "{counts:?}");
    assert_eq!(counts.last(), Some(&(ROWS + 1)));
    f.op(NOW + 2 * HOUR, Operation::Sweep { collect_max: 9 });
    assert_eq!(metadata_keys(&f), ROWS, "the tombstone's metadata is collected with it");
}

#[test]
fn an_update_does_not_read_the_previous_body() {
    let mut f = Fixture::new();
    level_4(&mut f, write("a", ZIP_A, at(NOW), b"first frame"));
    let mut batch = Batch::default();
    batch.put(&Key::Row(ZIP_A, "a").encode(), b"undecodable");
    f.store.shared.db.write(batch).unwrap();
    assert!(f.shard.row(ZIP_A, "a", true).is_err());
    assert!(f.shard.row(ZIP_A, "a", false).unwrap().is_some());
    level_4(&mut f, write("a", ZIP_A, at(NOW) + 1, b"second"));
    let totals = f.shard.zip_state(ZIP_A).unwrap();
    assert_eq!((totals.count, totals.bytes), (1, 6));
}

#[test]
fn the_compaction_strategy_can_change_at_every_restart() {
    let source = filled();
    let dir = tempfile::tempdir().unwrap();
    for compaction in [Compaction::Universal, Compaction::Leveled, Compaction::Universal] {
        let store = Store::open(StoreConfig { compaction, ..config(&dir) }).unwrap();
        let shard = store.shard(SHARD, Some(ALL), REPLICA).unwrap();
        // Each installation adds a sorted run, so this triggers compactions.
        for _ in 0..14 {
            let mut snapshot = source.shard.snapshot().unwrap();
            let mut installer = shard.install().unwrap();
            while let Some(chunk) = snapshot.next_chunk(1 << 20).unwrap() {
                installer.write(&chunk).unwrap();
            }
            installer.finish().unwrap();
        }
        store.shared.db.wait_for_background_work().unwrap();
        assert_eq!(shard.content_hash().unwrap().1, source.hash(), "{compaction:?}");
        store.close().unwrap();
    }
    let totals = Inspection::open(dir.path()).unwrap().totals().unwrap();
    assert_eq!(totals["row"].keys, ROWS as u64 + 1);
}
