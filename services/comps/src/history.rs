//! Counts an offer's price cuts and notes its return to the market, from the listing itself and
//! from the changes that the service has seen. Both are lower bounds.

use bincode::{Decode, Encode};
use platbook_criteria::strategy::activity::Activity;
use platbook_listing::{Listing, Status};

/// The encoding is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
struct Counts {
    cuts: u8,
    has_returned: bool,
}

impl Counts {
    fn activity(self, days_on_market: Option<u32>) -> Activity {
        Activity { days_on_market, cuts: self.cuts, back_on_market: self.has_returned }
    }
}

/// All that is known, and the part of it that the listing itself records. The encoding is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub(crate) struct History {
    cuts: u8,
    rest: Rest,
}

/// The first two variants have the encoding of the flag that format 7 has in this place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
enum Rest {
    #[default]
    NotReturned,
    Returned,
    /// Since format 8: the service has seen more than the listing records.
    Seen {
        has_returned: bool,
        recorded: Counts,
    },
}

impl History {
    fn new(known: Counts, recorded: Counts) -> History {
        let rest = match known.has_returned {
            has_returned if known != recorded => Rest::Seen { has_returned, recorded },
            true => Rest::Returned,
            false => Rest::NotReturned,
        };
        History { cuts: known.cuts, rest }
    }

    fn known(self) -> Counts {
        let has_returned =
            matches!(self.rest, Rest::Returned | Rest::Seen { has_returned: true, .. });
        Counts { cuts: self.cuts, has_returned }
    }

    fn recorded(self) -> Counts {
        if let Rest::Seen { recorded, .. } = self.rest { recorded } else { self.known() }
    }

    pub(crate) fn read(listing: &Listing<'_>) -> History {
        let own = platbook_listing::history::History::of(listing);
        let recorded = Counts { cuts: own.cuts, has_returned: own.has_returned };
        History::new(recorded, recorded)
    }

    /// Adds the history of the offer that this one replaces.
    pub(crate) fn after(self, old: History, is_cut: bool) -> History {
        let cuts = self.cuts.max(old.cuts.saturating_add(is_cut.into()));
        let has_returned = self.known().has_returned || old.known().has_returned;
        History::new(Counts { cuts, has_returned }, self.recorded())
    }

    /// Adds the status of the previous version, which has no row unless it could be bought.
    pub(crate) fn after_status(self, status: Option<&str>) -> History {
        let had_left = status.and_then(Status::parse).is_some_and(|status| {
            status.is_under_contract()
                || matches!(
                    status,
                    Status::Hold | Status::Withdrawn | Status::Canceled | Status::Expired
                )
        });
        let was_absent = status == Some(platbook_listing::OFF_THE_MARKET);
        let has_returned = self.known().has_returned || had_left || was_absent;
        History::new(Counts { cuts: self.cuts, has_returned }, self.recorded())
    }

    pub(crate) fn activity(self, days_on_market: Option<u32>) -> Activity {
        self.known().activity(days_on_market)
    }

    /// Returns the activity without what only this service has seen, as search knows it.
    pub(crate) fn recorded_activity(self, days_on_market: Option<u32>) -> Activity {
        self.recorded().activity(days_on_market)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(fields: &str) -> History {
        History::read(&platbook_listing::read(
            format!(r#"{{"ListPrice":400000{fields}}}"#).as_bytes(),
        ))
    }

    #[test]
    fn a_cut_that_is_both_stated_and_seen_counts_once() {
        let once = read(r#","OriginalListPrice":450000,"PreviousListPrice":450000"#);
        let twice = read(r#","OriginalListPrice":450000,"PreviousListPrice":420000"#);
        let third = twice.after(twice, true);
        let all = [read(""), once, twice.after(once, true), third, twice.after(third, false)];
        assert_eq!(all.map(|history| history.cuts), [0, 1, 2, 3, 3]);
    }

    #[test]
    fn a_first_appearance_is_no_return() {
        let back =
            |status| read("").after(read("").after_status(status), false).known().has_returned;
        assert_eq!([None, Some("Coming Soon"), Some("Incomplete")].map(back), [false; 3]);
        assert_eq!([Some("Pending"), Some("Withdrawn")].map(back), [true; 2]);
        let stated = read(r#","BackOnMarketDate":"2026-03-01","ListDate":"2026-01-01""#);
        assert!(stated.known().has_returned);
    }

    #[test]
    fn what_the_service_has_seen_is_stored_apart_from_what_the_listing_records() {
        let stated = read(r#","OriginalListPrice":450000"#);
        let seen = stated.after_status(Some("Pending")).after(stated, true);
        assert_eq!(seen.recorded_activity(None), stated.activity(None));
        let returned = read(r#","@platbook.history":{"cuts":3,"returns":1}"#);
        // The second has two cuts and a return, of which the listing records only one cut.
        for (history, stored) in
            [(stated, &[1, 0][..]), (seen, &[2, 2, 1, 1, 0]), (returned, &[3, 1])]
        {
            let mut bytes = Vec::new();
            platbook_protocol::codec::encode_into(&history, &mut bytes);
            assert_eq!(bytes, stored, "raise database::FORMAT");
        }
    }
}
