//! Checks the invariants for every short delivery, and the encodings.

use super::*;
use crate::late::Rule;
use crate::register::{Admission, Recreate, SuspectReason, Upsert, Version};
use crate::rpc::ListPage;
use crate::rpc::lookup::Winners;
use crate::{Digest, TimeMs, codec};

const WHOLE: Sketch = Sketch {
    members: 20,
    filled: 20,
    essentials: 7,
    has_ended: false,
    denied: 0,
    flagged: 0,
    origin: 1,
    address: 1,
};
const UNPRICED: Sketch =
    Sketch { members: 17, filled: 17, essentials: Sketch::ZIP | Sketch::STATUS, ..WHOLE };
const WITHDRAWN: Sketch = Sketch { has_ended: true, ..UNPRICED };
const OPTED_OUT: Sketch = Sketch { denied: 1, flagged: 1, ..WHOLE };
const NO_ADDRESS: Sketch = Sketch { denied: 2, flagged: 2, ..WHOLE };
const OTHER_HOME: Sketch = Sketch { origin: 2, address: 2, ..WHOLE };
const SMALL: Sketch = Sketch { members: 4, filled: 4, origin: 0, address: 0, ..WHOLE };
const SILENT: Sketch = Sketch { essentials: Sketch::PRICE, ..SMALL };

/// An upsert or, without a sketch, a delete.
fn admission(step: usize, sketch: Option<Sketch>) -> Admission {
    let (sent, digest) = (TimeMs(1_700_000_000_000 + step as u64), Digest([step as u8; 16]));
    let version = Version { modified: sent, sent, digest, zoneless: false };
    let upsert = Message::Upsert(Upsert { version, zip: Zip::Code(*b"98103") });
    let message = sketch.map_or(Message::Delete { sent }, |_| upsert);
    Admission { message, queued_at: sent, floor: Revision(0), if_match: None, keep_body: false }
}

#[derive(Default)]
struct Shard {
    register: Register,
    sketch: Option<Sketch>,
    suspect: Option<SuspectReason>,
}

impl Shard {
    fn admit(&mut self, step: usize, sketch: Option<Sketch>, policy: Policy) -> bool {
        self.apply(admission(step, sketch), sketch, policy)
    }

    /// Delivers an upsert as the router does. `meanwhile` runs between its read and its repeat.
    /// Returns `false` if the upsert must be delivered again.
    fn deliver(&mut self, step: usize, sketch: Sketch, meanwhile: impl FnOnce(&mut Shard)) -> bool {
        self.admit(step, Some(sketch), Policy::Check);
        let (read, revision) = (self.listing(), self.register.revision);
        meanwhile(self);
        if !read.is_some_and(|stored| sketch.overrules(&stored)) {
            return true;
        }
        let is_current = self.register.revision == revision;
        let repeat = Admission { if_match: Some(revision), ..admission(step, Some(sketch)) };
        self.apply(repeat, Some(sketch), Policy::Replace);
        is_current
    }

    fn apply(&mut self, admission: Admission, sketch: Option<Sketch>, policy: Policy) -> bool {
        let mut after = self.register.clone();
        after.admit(
            admission,
            None,
            &Rule { skew_ms: 0, recreate: Recreate::BothClocks }.context(),
        );
        let vetting = sketch.map(|sketch| Vetting { sketch, policy });
        let vetted = vet(&admission.message, vetting, self.sketch, (&self.register, &after));
        let Some(Vetted { sketch, suspect }) = vetted else { return false };
        *self = Shard { register: after, sketch, suspect: suspect.or(self.suspect) };
        true
    }

    fn listing(&self) -> Option<Sketch> {
        self.sketch.filter(|_| self.register.alive)
    }
}

#[test]
fn no_delivery_lifts_a_restriction_and_whole_listings_converge() {
    let kinds = [WHOLE, OPTED_OUT, NO_ADDRESS, OTHER_HOME, SMALL, SILENT];
    for (feed, order) in (0..7_usize.pow(3)).flat_map(|feed| (0..81).map(move |n| (feed, n))) {
        let feed = [1, 7, 49].map(|digit| kinds.get(feed / digit % 7).copied());
        let order = [1, 3, 9, 27].map(|digit| order / digit % 3);
        let (mut shard, mut newest) = (Shard::default(), 0);
        for step in order {
            let denied = shard.listing().map_or(0, |listing| listing.denied);
            if shard.admit(step, feed[step], Policy::Check) {
                newest = newest.max(step);
            } else {
                assert!(feed[step] == Some(SILENT) && denied != 0, "{feed:?} {order:?}");
            }
            assert!(denied == 0 || shard.listing() != Some(SILENT), "{feed:?} {order:?}");
            assert_eq!(shard.listing(), feed[newest], "{feed:?} {order:?}");
        }
    }
}

#[test]
fn an_opt_out_outlasts_newer_fragments_in_every_order_but_not_a_newer_whole_listing() {
    let allowed = Sketch { flagged: 3, ..WHOLE };
    for opt_out in [OPTED_OUT, NO_ADDRESS] {
        for (last, expected) in [(SILENT, opt_out), (WITHDRAWN, opt_out), (allowed, allowed)] {
            let feed = [WHOLE, opt_out, SILENT, last];
            // Five deliveries of four messages include every order, with a duplicate anywhere.
            let orders = (0..4_usize.pow(5)).map(|n| [1, 4, 16, 64, 256].map(|at| n / at % 4));
            let orders = orders.filter(|order| (0..4).all(|step| order.contains(&step)));
            for (order, raced) in orders.flat_map(|order| (0..5).map(move |at| (order, at))) {
                let mut shard = Shard::default();
                for (at, step) in order.into_iter().enumerate() {
                    let next = order.get(at + 1).copied().filter(|_| at == raced);
                    let race = |shard: &mut Shard| {
                        assert!(next.is_none_or(|next| shard.deliver(next, feed[next], |_| {})));
                    };
                    if !shard.deliver(step, feed[step], race) {
                        assert!(shard.deliver(step, feed[step], |_| {}));
                    }
                }
                assert_eq!(shard.listing(), Some(expected), "{feed:?} {order:?} {raced}");
            }
        }
    }
    let no_photos = Sketch { denied: 8, flagged: 8, ..SILENT };
    assert!(OPTED_OUT.overrules(&no_photos) && !NO_ADDRESS.overrules(&no_photos));
}

#[test]
fn a_suspect_is_found_in_either_order() {
    for (feed, expected) in [
        ([WHOLE, SILENT], Some(SuspectReason::PartialRecord)),
        ([OPTED_OUT, SMALL], Some(SuspectReason::PartialRecord)),
        ([WHOLE, OTHER_HOME], Some(SuspectReason::KeyConflict)),
        ([SMALL, WHOLE], None),
        ([WHOLE, UNPRICED], Some(SuspectReason::PartialRecord)),
        ([WHOLE, WITHDRAWN], None),
        ([OPTED_OUT, WHOLE], Some(SuspectReason::PartialRecord)),
        ([OPTED_OUT, Sketch { flagged: 1, ..WHOLE }], None),
        ([Sketch { denied: 1, ..WHOLE }, WHOLE], None),
        ([WHOLE, Sketch { denied: 1, flagged: 1, ..SILENT }], Some(SuspectReason::PartialRecord)),
        ([WHOLE, Sketch { denied: 1, ..SILENT }], None),
        ([WHOLE, Sketch { origin: 2, ..WHOLE }], None),
        ([WHOLE, Sketch { address: 2, members: 15, filled: 8, ..WHOLE }], None),
    ] {
        for order in [[0, 1], [1, 0]] {
            let mut shard = Shard::default();
            assert!(order.iter().all(|&step| shard.admit(step, Some(feed[step]), Policy::Check)));
            assert_eq!(shard.suspect, expected, "{feed:?} {order:?}");
        }
    }
}

#[test]
fn a_register_without_a_sketch_needs_one_only_for_sparse_listings() {
    let admits = |sketch, policy| {
        let mut shard = Shard::default();
        shard.admit(0, Some(WHOLE), Policy::Check);
        (shard.sketch, shard.register.revision) = (None, Revision(5));
        shard.admit(1, Some(sketch), policy)
    };
    assert!(admits(WHOLE, Policy::Check) && admits(SILENT, Policy::Replace));
    assert!(!admits(SILENT, Policy::Check));
    assert!(admits(SILENT, Policy::CheckAgainst(Revision(5), WHOLE)));
    assert!(!admits(SILENT, Policy::CheckAgainst(Revision(4), WHOLE)));
    assert!(!admits(SILENT, Policy::CheckAgainst(Revision(5), OPTED_OUT)));
    let only_status = Sketch { essentials: Sketch::STATUS, ..SMALL };
    assert!(!admits(only_status, Policy::CheckAgainst(Revision(5), OPTED_OUT)));
}

#[test]
fn sketches_match_their_golden_bytes() {
    assert_eq!(NO_ADDRESS.to_bytes(), [20, 20, 7, 0x22, 1, 0, 1, 0]);
    assert_eq!(WITHDRAWN.to_bytes(), [17, 17, 13, 0, 1, 0, 1, 0]);
    assert_eq!(Sketch::from_bytes(WITHDRAWN.to_bytes()), WITHDRAWN);
}

#[test]
fn the_reasons_of_suspects_keep_their_numbers_in_responses() {
    use SuspectReason::*;
    let reasons = [
        ModifiedBeforeDelete,
        ModifiedAhead,
        HalfWritten,
        Outranked,
        PartialRecord,
        KeyConflict,
        Diverged,
    ];
    for (number, why) in (0..).zip(reasons) {
        let page = ListPage::Suspects(vec![("a".into(), why, TimeMs(7))]);
        assert_eq!(codec::encode(&page), [1, 1, 1, 1, b'a', number, 7]);
        let winners = Winners { suspect: Some((why, TimeMs(7))), ..Winners::default() };
        assert_eq!(codec::encode(&winners), [1, 0, 0, 0, 0, 1, number, 7]);
    }
}
