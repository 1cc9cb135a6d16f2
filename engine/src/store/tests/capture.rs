//! Replicas can be compared at one index while they apply entries in different batches.

use super::*;
use crate::store::capture::{Capture, RangeHash};

fn entries(count: u64, frame_of: impl Fn(u64) -> u8) -> Vec<Entry> {
    let entry = |index| {
        let (id, frame) = (format!("id-{index:03}"), [frame_of(index); 1_000]);
        let body = ops_body(NOW, &[write(&id, ZIP_A, at(NOW), &frame)]);
        Entry { position: Position { term: 1, index }, body }
    };
    (0..count).map(entry).collect()
}

/// Applies `log`, with a capture that starts after `before` entries.
fn captured(log: &[Entry], before: usize) -> (Fixture, Capture) {
    let f = Fixture::new();
    f.shard.apply(&log[..before]).unwrap();
    let (capture, index) = Capture::start(&f.shard).unwrap().unwrap();
    assert_eq!(index, before as u64 - 1);
    f.shard.apply(&log[before..]).unwrap();
    (f, capture)
}

fn pass(capture: &Capture, index: u64) -> Vec<RangeHash> {
    let step = |from: &[u8]| capture.hash(index, from, 10_000).unwrap().unwrap();
    std::iter::successors(Some(step(&[])), |last| last.next.as_deref().map(step)).collect()
}

#[test]
fn replicas_have_the_same_hashes_at_an_index_inside_their_batches() {
    let log = entries(60, |_| 1);
    let ((_a, early), (_b, late)) = (captured(&log, 5), captured(&log[..50], 41));
    assert!(pass(&early, 40).len() > 3);
    assert_eq!(pass(&early, 40), pass(&late, 40));
    assert_ne!(pass(&early, 41), pass(&late, 40));
    assert_eq!(late.hash(39, &[], 1).unwrap(), None, "it precedes the capture");
}

#[test]
fn one_different_row_changes_the_hash_of_its_range() {
    let (_a, right) = captured(&entries(60, |_| 1), 60);
    let (_b, wrong) = captured(&entries(60, |index| 1 + u8::from(index == 33)), 60);
    let (right, wrong) = (pass(&right, 59), pass(&wrong, 59));
    let differing = right.iter().zip(&wrong).filter(|(right, wrong)| right != wrong);
    assert_eq!(differing.count(), 1);
}

#[tokio::test]
async fn a_capture_keeps_a_bounded_number_of_snapshots() {
    let log = entries(400, |_| 1);
    let (f, capture) = captured(&log[..300], 1);
    assert_eq!(f.store.counters().snapshots, 256);
    let apply = async { f.shard.apply(&log[300..]).unwrap() };
    tokio::join!(biased; capture.choose(350), apply);
    assert_eq!(f.store.counters().snapshots, 1);
    assert_eq!(pass(&capture, 350), pass(&captured(&log[..351], 351).1, 350));
    drop(capture);
    assert_eq!(f.store.counters().snapshots, 0);
}
