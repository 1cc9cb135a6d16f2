//! Tests of the encodings and of the trail's limits. The model checks what is reported.

use super::trail::{Finding, Losers, Trail, WITHHELD_MAX, ZIPS_MAX};
use super::*;
use crate::register::Version;
use crate::{Digest, codec};

const RULE: Rule = Rule { skew_ms: 5, recreate: Recreate::BothClocks };
const ZIP: Zip = Zip::Code(*b"98103");
const DAY: u64 = 86_400_000;

fn upsert(modified: u64, sent: u64, body: u8) -> Received {
    let (modified, sent, digest) = (TimeMs(modified), TimeMs(sent), Digest([body; 16]));
    let version = Version { modified, sent, digest, zoneless: false };
    Received { sent, message: Message::Upsert(Upsert { version, zip: ZIP }) }
}

fn delete(sent: u64) -> Received {
    Received { sent: TimeMs(sent), message: Message::Delete { sent: TimeMs(sent) } }
}

#[derive(Default)]
struct Listing {
    replay: Replay,
    trail: Trail,
}

impl Listing {
    fn receive(&mut self, received: Received) -> Option<Finding> {
        self.receive_with(received, Losers::Reported)
    }

    fn receive_with(&mut self, received: Received, losers: Losers) -> Option<Finding> {
        let before = self.replay.0.clone();
        self.replay.apply(Origin { received, rule: RULE });
        let dating = Dating { received, purpose: Purpose::Ordinary };
        self.trail.observe(dating, &before, &self.replay.0, RULE, losers)
    }
}

#[test]
fn an_ordered_feed_and_its_reloads_are_not_reported() {
    let mut listing = Listing::default();
    for message in [upsert(10, 10, 1), upsert(20, 20, 2), upsert(20, 20, 2)] {
        assert_eq!(listing.receive(message), None);
    }
    assert!(listing.trail.is_empty());
    for message in [delete(40), delete(40), delete(50), upsert(20, 60, 2), upsert(70, 70, 3)] {
        assert_eq!(listing.receive(message), None);
    }
}

#[test]
fn a_version_that_was_published_late_is_reported_from_level_8() {
    for winner in [upsert(20, 20, 2), delete(20)] {
        for (losers, expected) in [(Losers::Dropped, None), (Losers::Reported, Some(true))] {
            let mut listing = Listing::default();
            listing.receive(upsert(5, 5, 3));
            listing.receive(winner);
            let found = listing.receive_with(upsert(10, 30, 1), losers);
            assert_eq!(found.map(|found| found.needs_body), expected);
        }
    }
}

#[test]
fn the_delete_of_an_unknown_listing_is_reported_from_level_8_and_again_with_its_zip() {
    let mut listing = Listing::default();
    let report = listing.receive(delete(10)).unwrap().report;
    assert!(report.is_orphan() && report.withheld == [delete(10)]);
    assert_eq!(listing.receive(delete(10)), None);
    let report = listing.receive(upsert(20, 20, 1)).unwrap().report;
    assert_eq!((report.late, report.withheld, report.zips), (None, vec![delete(10)], vec![ZIP]));

    let mut listing = Listing::default();
    for message in [delete(10), upsert(20, 20, 1)] {
        assert_eq!(listing.receive_with(message, Losers::Dropped), None);
    }
}

#[test]
fn a_repeated_delete_is_reported_at_once_only_if_a_restore_has_written_the_tombstone() {
    let mut listing = Listing::default();
    for message in [upsert(5, 5, 1), delete(10), delete(20)] {
        assert_eq!(listing.receive(message), None);
    }
    (listing.replay.0.revision, listing.trail) = (Revision(0), Trail::default());
    let report = listing.receive(delete(30)).unwrap().report;
    assert_eq!((report.withheld, report.zips), (vec![delete(30)], vec![ZIP]));
}

#[test]
fn a_dropped_repeat_with_a_higher_sequence_number_makes_a_report_uncertain() {
    let numbered =
        |number, day, body| Received { sent: TimeMs(day * DAY), ..upsert(number, number, body) };
    let mut listing = Listing::default();
    assert!((1..40).all(|day| listing.receive(numbered(2 * day, day, 1)).is_none()));
    assert!(listing.receive(numbered(3, 50, 2)).unwrap().report.is_uncertain);
    assert!(!listing.receive(numbered(77, 50, 3)).unwrap().report.is_uncertain);
}

#[test]
fn daily_reloads_are_never_reported_and_take_bounded_space() {
    let mut listing = Listing::default();
    assert!((1..400).all(|day| listing.receive(upsert(DAY, day * DAY, 1)).is_none()));
    assert!(codec::encode(&listing.trail).len() < 230);
    // No dropped repeat could have replaced a version that was modified later.
    let found = listing.receive(upsert(2 * DAY, 2 * DAY, 2)).unwrap();
    assert_eq!((found.report.withheld.len(), found.report.is_uncertain), (WITHHELD_MAX, false));
    assert!(listing.receive(upsert(DAY, DAY + 1, 3)).unwrap().report.is_uncertain);
}

#[test]
fn recent_repeats_are_reported_rather_than_dropped() {
    let mut listing = Listing::default();
    let copies: Vec<Received> = (0..=WITHHELD_MAX as u64).map(|at| upsert(at, at, 1)).collect();
    let found: Vec<Finding> = copies.iter().filter_map(|copy| listing.receive(*copy)).collect();
    assert_eq!((found.len(), found[0].report.late, &found[0].report.withheld), (1, None, &copies));
}

#[test]
fn a_report_is_uncertain_after_too_many_deletes_or_zips() {
    let mut deleted = Listing::default();
    let mut deletes = (0..=WITHHELD_MAX as u64).map(|at| delete(10 + at));
    assert!(deletes.all(|one| deleted.receive(one).unwrap().report.is_orphan()));
    let mut moved = Listing::default();
    for at in 0..=ZIPS_MAX as u8 {
        let version = upsert(10, 10 + u64::from(at), at).upsert().unwrap().version;
        let zip = Zip::try_parse(&format!("100{at:02}")).unwrap();
        let message = Message::Upsert(Upsert { version, zip });
        assert_eq!(moved.receive(Received { sent: version.sent, message }), None);
    }
    for mut listing in [deleted, moved] {
        let report = listing.receive(upsert(1, 1, 200)).unwrap().report;
        assert!(report.is_uncertain && report.zips.contains(&ZIP) && report.zips.len() <= ZIPS_MAX);
    }
}

#[test]
fn a_trail_and_a_report_match_their_golden_bytes() {
    let mut listing = Listing::default();
    for message in [upsert(3, 4, 9), upsert(3, 6, 9), delete(7)] {
        listing.receive(message);
    }
    let copy = |sent| [&[sent, 0, 3, sent][..], &[9; 16], b"\x0098103"].concat();
    let trail = [&[1, 3, 0][..], &copy(4), &[1, 2, 0, 7, 1, 7], &[0; 5]].concat();
    assert_eq!(codec::encode(&listing.trail), trail);
    let report = listing.receive(delete(5)).unwrap().report;
    let withheld = [&[3][..], &copy(4), &copy(6), &[7, 1, 7]].concat();
    let golden = [&[1, 1, 5, 1, 5][..], &withheld, b"\x01\x0098103\x02\x00"].concat();
    assert_eq!(codec::encode(&report), golden);
}
