//! Scans that omit frames and the ranges that the reader has.

use platbook_protocol::rpc::scan::{self, KnownRange, RangeHasher, Rescan};
use platbook_protocol::rpc::{Consistency, Filter, Scan};

use super::metadata::level_4;
use super::*;

const IDS: [&str; 5] = ["a", "aa", "b", "c", "d"];

fn rescan(f: &Fixture, known: Vec<KnownRange>, with_frames: bool) -> Vec<u8> {
    let scan = Scan {
        shard: SHARD,
        deadline_ms: 0,
        consistency: Consistency::Linearizable,
        zip: ZIP_A,
        after: None,
        limit: None,
        filter: Filter::default(),
    };
    let mut rows =
        f.shard.rescan(&Rescan { scan, with_frames, known }, Box::new(|_| true)).unwrap();
    std::iter::from_fn(|| rows.next_chunk(1).unwrap()).take(20).flatten().collect()
}

fn known(ids: &[&str], last: Option<&str>, body: &[u8]) -> KnownRange {
    let mut hasher = RangeHasher::default();
    for id in ids {
        hasher.add(id.as_bytes(), Revision(at(NOW)), digest(body), b"summary");
    }
    KnownRange { last: last.map(String::from), digest: Some(hasher.finish()) }
}

/// Encodes a response. A number is an unchanged range, and anything else is a row.
fn response(items: &[impl AsRef<str>], frame: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    for item in items.iter().map(AsRef::as_ref) {
        if let Ok(index) = item.parse() {
            scan::push_unchanged(&mut out, index);
        } else {
            scan::push_digest(&mut out, digest(b"body"));
            scan::push_row(&mut out, item, Revision(at(NOW)), b"summary", frame);
        }
    }
    [out, vec![scan::END, 0]].concat()
}

fn store_of(ids: &[&str]) -> Fixture {
    let mut f = Fixture::new();
    for id in ids {
        level_4(&mut f, write(id, ZIP_A, at(NOW), b"body"));
    }
    f
}

#[test]
fn exactly_the_equal_ranges_are_skipped_whatever_the_reader_has() {
    let stored = ["a", "aa", "c"];
    let mut f = store_of(&stored);
    level_4(&mut f, erase("b", ZIP_A, at(NOW)));
    // Each ID is absent from the reader's copy, within a range, or the end of one.
    for case in 0..3_usize.pow(IDS.len() as u32) {
        let (mut ranges, mut expected, mut had, mut has) = (vec![], vec![], vec![], vec![]);
        for (place, id) in (0..).zip(IDS) {
            let role = case / 3_usize.pow(place) % 3;
            had.extend((role > 0).then_some(id));
            has.extend(stored.contains(&id).then(|| id.to_string()));
            if role == 2 || (id == "d" && !had.is_empty()) {
                expected.extend(if has == had { vec![ranges.len().to_string()] } else { has });
                ranges.push(known(&had, (role == 2).then_some(id), b"body"));
                (had, has) = (vec![], vec![]);
            }
        }
        expected.extend(has);
        assert_eq!(rescan(&f, ranges.clone(), true), response(&expected, b"body"), "{ranges:?}");
        assert_eq!(rescan(&f, ranges.clone(), false), response(&expected, b""), "{ranges:?}");
    }
}

#[test]
fn another_body_with_the_same_revision_is_resent() {
    let ranges = vec![known(&["a"], None, b"from another history")];
    assert_eq!(rescan(&store_of(&["a"]), ranges, true), response(&["a"], b"body"));
}

#[test]
fn a_row_without_metadata_is_never_omitted() {
    let mut f = store_of(&["a", "c"]);
    f.op(NOW, write("b", ZIP_A, at(NOW), b"body"));
    let ranges = vec![known(&["a", "c"], None, b"body")];
    assert_eq!(rescan(&f, ranges, true), response(&["a", "b", "c"], b"body"));
    assert_eq!(rescan(&f, Vec::new(), false), response(&["a", "b", "c"], b""));
}

#[test]
fn ranges_out_of_order_repeat_no_row() {
    let ranges = vec![known(&["a", "b"], Some("b"), b"body"), known(&[], Some("a"), b"body")];
    assert_eq!(rescan(&store_of(&["a", "b", "c"]), ranges, true), response(&["0", "c"], b"body"));
}
