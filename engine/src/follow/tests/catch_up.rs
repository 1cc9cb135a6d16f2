//! Tests of catching up from current rows after the log has been purged.

use platbook_protocol::row::MARKER_RETENTION_MS;

use super::*;

impl Fixture {
    /// Starts a catch-up from `left`, or returns `None` if the required tombstones are gone.
    fn catch_up(&self, left: PhasePosition<'_>) -> Option<StatePhase> {
        match self.store.state_phase(None, Some(left)).unwrap() {
            PhaseStart::Ready(phase) => Some(phase),
            PhaseStart::Forgotten => None,
            PhaseStart::Behind { .. } | PhaseStart::Foreign => panic!("no phase from {left:?}"),
        }
    }

    /// Collects expired tombstones.
    fn sweep(&mut self, collect_max: u32) {
        let mut list = OpList::default();
        list.push(&Operation::Sweep { collect_max });
        self.ops(&list);
    }
}

fn position(after: u64, seq: u64, cursor: &[u8]) -> PhasePosition<'_> {
    PhasePosition { after: Some(Seq(after)), seq: Seq(seq), cursor }
}

#[test]
fn a_catch_up_has_changed_rows_and_markers_of_deleted_ones() {
    let mut f = Fixture::new();
    let gone = |id: &str, zip| (id.to_string(), zip, None);
    f.entry(&[put("kept", "1"), put("left", "2"), put("changed", "3")]);
    // Two tombstones precede the consumer's position, one of them for a row that never existed.
    f.entry(&[put("old", "4"), gone("old", ZIPS[0]), gone("never", ZIPS[0])]);
    let after = f.store.applied().seq.0;
    f.entry(&[put("changed", "5"), gone("left", ZIPS[0]), put("new", "6")]);
    f.entry(&[put("brief", "7"), gone("brief", ZIPS[0]), put("changed", "8")]);
    let seq = f.store.applied().seq.0;
    let rows = all(&mut f.catch_up(position(after, seq, &[])).expect("markers are there"));
    let mut found: Vec<(&str, Option<&[u8]>)> = rows
        .iter()
        .map(|row| match &row.content {
            PhaseContent::Listing { frame, .. } => (row.id.as_str(), Some(frame.as_slice())),
            PhaseContent::Gone { moved_to: None } => (row.id.as_str(), None),
            other => panic!("{other:?}"),
        })
        .collect();
    found.sort_unstable();
    let expected =
        [("brief", None), ("changed", Some(&b"8"[..])), ("left", None), ("new", Some(&b"6"[..]))];
    assert_eq!(found, expected);
}

#[test]
fn rows_changed_during_a_catch_up_are_reported() {
    let mut f = Fixture::new();
    f.entry(&[put("twice", "1"), put("once", "1")]);
    let after = f.store.applied().seq.0;
    f.entry(&[put("twice", "2")]);
    let seq = f.store.applied().seq.0;
    f.entry(&[put("twice", "3"), put("once", "2")]);
    let rows = all(&mut f.catch_up(position(after, seq, &[])).expect("markers are there"));
    let mut found: Vec<&str> = rows.iter().map(|row| row.id.as_str()).collect();
    found.sort_unstable();
    assert_eq!(found, ["once", "twice"]);
    let newest = all(&mut f.phase(None));
    for row in &rows {
        assert_eq!((&row.content, row.seq), (&PhaseContent::Later, Seq(seq)));
        let now = newest.iter().find(|now| now.id == row.id).expect("it lives");
        assert!(row.revision < now.revision, "the change that follows has to win");
    }
}

#[test]
fn markers_reach_back_exactly_to_the_last_one_that_was_collected() {
    let mut f = Fixture::new();
    let gone = |id: &str| (id.to_string(), ZIPS[0], None);
    f.entry(&[put("a", "1"), put("b", "1"), put("c", "1")]);
    f.entry(&[gone("a")]);
    f.clock += MARKER_RETENTION_MS / 2;
    f.entry(&[gone("b")]);
    let seq = f.store.applied().seq.0;
    assert_eq!(seq, 5);
    let is_served = |f: &Fixture| -> Vec<bool> {
        (0..=seq).map(|after| f.catch_up(position(after, seq, &[])).is_some()).collect()
    };
    f.sweep(100);
    assert_eq!(is_served(&f), [true; 6], "nothing is old enough");
    f.clock += MARKER_RETENTION_MS / 2 + 10;
    f.sweep(100);
    assert_eq!(
        is_served(&f),
        [false, false, false, false, true, true],
        "the delete of `a` is gone"
    );
    f.clock += MARKER_RETENTION_MS;
    f.sweep(100);
    assert_eq!(is_served(&f), [false, false, false, false, false, true]);
}

#[test]
fn an_interrupted_catch_up_converges_to_the_store_state() {
    for seed in 0..24 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut f = Fixture::new();
        (0..rng.random_range(0..40)).for_each(|_| f.random_entry(rng));
        let mut reader = Reader::default();
        let after = reader.read_state(&mut f, rng);
        reader.follow(&f, after, rng);
        let after = f.store.applied().seq;
        // The log is purged while the consumer is disconnected.
        (0..rng.random_range(0..40)).for_each(|_| f.random_entry(rng));
        f.log.purged = f.log.records.len() as u64;
        let seq = f.store.applied().seq;
        let mut cursor = Vec::new();
        'rows: loop {
            let mut phase = f.catch_up(position(after.0, seq.0, &cursor)).expect("all markers");
            for _ in 0..rng.random_range(1..4) {
                f.random_entry(rng);
                let Some(found) = phase.next_rows(rng.random_range(1..200)).unwrap() else {
                    break 'rows;
                };
                for row in found.rows {
                    let is_new = row.seq > after || row.content == PhaseContent::Later;
                    assert!(is_new && row.seq <= seq, "seed {seed}: {row:?}");
                    put_row(&mut reader.rows, &row);
                }
                cursor = found.passed;
            }
        }
        reader.last_of_zip.clear();
        reader.follow(&f, seq, rng);
        assert_eq!(reader.rows, f.rows(), "seed {seed}");
    }
}
