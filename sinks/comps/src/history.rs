//! Counts an offer's price cuts and notes its return to the market, from the listing itself and
//! from the changes that the service has seen. Both are lower bounds.

use bincode::{Decode, Encode};
use platbook_criteria::internal::Activity;
use platbook_listing::{Listing, Status};

/// The encoding is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub(crate) struct History {
    cuts: u8,
    has_returned: bool,
}

impl History {
    pub(crate) fn read(listing: &Listing<'_>) -> History {
        let known = platbook_listing::internal::History::of(listing);
        History { cuts: known.cuts, has_returned: known.has_returned }
    }

    /// Adds the history of the offer that this one replaces.
    pub(crate) fn after(self, old: History, is_cut: bool) -> History {
        History {
            cuts: self.cuts.max(old.cuts.saturating_add(is_cut.into())),
            has_returned: self.has_returned || old.has_returned,
        }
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
        let was_absent = status == Some(platbook_listing::internal::OFF_THE_MARKET);
        History { has_returned: self.has_returned || had_left || was_absent, ..self }
    }

    pub(crate) fn activity(self, days_on_market: Option<u32>) -> Activity {
        Activity { days_on_market, cuts: self.cuts, back_on_market: self.has_returned }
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
        let back = |status| read("").after(read("").after_status(status), false).has_returned;
        assert_eq!([None, Some("Coming Soon"), Some("Incomplete")].map(back), [false; 3]);
        assert_eq!([Some("Pending"), Some("Withdrawn")].map(back), [true; 2]);
        assert!(read(r#","BackOnMarketDate":"2026-03-01","ListDate":"2026-01-01""#).has_returned);
    }
}
