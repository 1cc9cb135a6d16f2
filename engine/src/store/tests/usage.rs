//! The space of deleted listings is found without reading rows, and can be freed.

use super::*;

#[test]
fn deleted_rows_count_as_garbage_until_their_slots_are_compacted() {
    let mut f = Fixture::new();
    let ids: Vec<String> = (0..400).map(|number| format!("id-{number}")).collect();
    for id in &ids {
        f.ops(NOW, &[ZIP_A, ZIP_B].map(|zip| write(id, zip, at(NOW), &[7; 4_000])));
    }
    f.store.flush().unwrap();
    let garbage = |f: &Fixture, zip| {
        let usage = f.shard.slot_usage(ALL).unwrap();
        let usage = usage.iter().find(|usage| usage.slot == Slot::of_zip(&zip)).unwrap();
        usage.stored_bytes.saturating_sub(usage.live_bytes)
    };
    assert!(garbage(&f, ZIP_A) < 100_000);
    for id in &ids[4..] {
        f.op(NOW + 1, erase(id, ZIP_A, at(NOW + 1)));
    }
    assert!(garbage(&f, ZIP_A) > 1_400_000, "the deletes need not be flushed");
    assert!(garbage(&f, ZIP_B) < 100_000);
    let (before, slot) = (f.hash(), Slot::of_zip(&ZIP_A));
    f.store.compact_slots(SlotRange { first: slot, last: slot });
    assert!(garbage(&f, ZIP_A) < 100_000);
    assert!(f.shard.file_bytes() < 2_000_000);
    assert_eq!(f.hash(), before);
}
