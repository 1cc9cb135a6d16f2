//! Tests of log retention for consumer groups and of seeking by timestamp.

use platbook_protocol::group::{Claim, Lease, Offset};
use platbook_protocol::{codec, token};

use super::*;

impl Fixture {
    /// Creates a consumer group whose offset is `seq`.
    fn group(&mut self, name: &str, seq: u64, lease: Lease) {
        let start = token::Position::Follow { seq: Seq(seq) };
        let claim = codec::encode(&Claim { origin: 1, generation: 1, start, lease });
        let mut list = OpList::default();
        list.push(&Operation::Claim { group: name, claim: &claim });
        self.ops(&list);
    }

    fn offset(&self, name: &str) -> Offset {
        let found = self.store.offsets().unwrap().into_iter().find(|(found, _)| found == name);
        found.expect("it was claimed").1
    }

    fn held_from(&self, now: u64, log_bytes: u64) -> Option<u64> {
        super::held_from(&self.store, &self.log, TimeMs(now), log_bytes).unwrap()
    }
}

#[test]
fn the_slowest_group_holds_the_log_back_up_to_its_lease() {
    let mut f = Fixture::new();
    for number in 0..5 {
        f.entry(&[put("a", &number.to_string())]);
        f.clock += 999;
    }
    let lease = Lease { ms: 10_000, bytes: 1_000 };
    f.group("fast", 5, lease);
    assert_eq!(f.held_from(f.clock, 0), None, "it has everything");
    f.group("slow", 2, lease);
    let Backlog::From { index, since } = backlog(&f.store, &f.log, &f.offset("slow")).unwrap()
    else {
        panic!("three changes wait")
    };
    assert_eq!(index, 2, "the entry of the third change");
    assert_eq!(f.held_from(f.clock, 1_000), Some(2));
    assert_eq!(f.held_from(f.clock, 1_001), None, "the log is too large for it");
    assert_eq!(f.held_from(since.0 + 10_000, 0), Some(2));
    assert_eq!(f.held_from(since.0 + 10_001, 0), None, "it had its time");
    f.log.purged = 3;
    f.store.trim_effects(3).unwrap();
    assert_eq!(backlog(&f.store, &f.log, &f.offset("slow")).unwrap(), Backlog::Gone);
    assert_eq!(f.held_from(f.clock, 0), None, "what is gone need not be kept");
}

#[test]
fn a_timestamp_maps_to_the_last_change_before_it() {
    let mut f = Fixture::new();
    assert_eq!(f.store.change_before(TimeMs(5)).unwrap(), Some(Seq(0)));
    let mut clocks = Vec::new();
    for number in 0..9 {
        f.blank();
        f.entry(&[put("a", &number.to_string()), put("b", &number.to_string())]);
        clocks.push(f.clock);
    }
    for (entry, clock) in clocks.iter().enumerate() {
        let before = |at: u64| f.store.change_before(TimeMs(at)).unwrap();
        assert_eq!(before(*clock), Some(Seq(2 * entry as u64)));
        assert_eq!(before(clock + 1), Some(Seq(2 * (entry as u64 + 1))));
    }
    f.store.trim_effects(4).unwrap();
    assert_eq!(f.store.change_before(TimeMs(clocks[1])).unwrap(), None, "who knows what was");
    assert_eq!(f.store.change_before(TimeMs(clocks[1] + 1)).unwrap(), Some(Seq(4)));
}
