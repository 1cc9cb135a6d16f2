//! Dates an asking price, from the provider's dates and from the changes that the service has seen.

use bincode::{Decode, Encode};
use platbook_listing::history::History;
use platbook_listing::{Date, Field, Listing};
use platbook_protocol::TimeMs;

/// After this many days at one price, the market has passed a home over.
const FRESH_DAYS: u32 = 30;

/// What is known about the start of the current asking price. Dates are in days since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub(crate) struct PriceAge {
    /// The time of the first known write with this price, in Unix milliseconds.
    pub(crate) written_at: u64,
    listed_on: Option<i32>,
    changed_on: Option<i32>,
    /// Whether that write changed the price without a new date from the provider.
    is_undated_change: bool,
}

impl PriceAge {
    pub(crate) fn read(listing: &Listing<'_>, written_at: TimeMs) -> PriceAge {
        PriceAge {
            written_at: written_at.0,
            listed_on: listing.listed_on_or_counted(written_at).map(|date| date.0),
            changed_on: listing
                .price_changed_at()
                .max(History::of(listing).repriced_at)
                .map(|at| Date::of(at).0),
            is_undated_change: false,
        }
    }

    /// Adds what an earlier version of the listing shows.
    pub(crate) fn after(self, old: Option<PriceAge>, is_repriced: bool) -> PriceAge {
        match old {
            _ if is_repriced => {
                let is_undated_change = self.changed_on <= old.and_then(|old| old.changed_on);
                PriceAge { is_undated_change, ..self }
            }
            Some(PriceAge { written_at, is_undated_change, .. }) => {
                PriceAge { written_at, is_undated_change, ..self }
            }
            None => self,
        }
    }

    pub(crate) fn days_listed(self, today: i32) -> Option<u32> {
        today.checked_sub(self.listed_on?)?.try_into().ok()
    }

    /// Returns the days for which the price is known to have stood, or `None` if the listing shows
    /// a change that nothing dates.
    pub(crate) fn known_days(self, listing: &Listing<'_>, today: i32) -> Option<u32> {
        let differs =
            |field| listing.money(field).is_some_and(|it| Some(it) != listing.list_price());
        let has_changed = differs(Field::OriginalListPrice) || differs(Field::PreviousListPrice);
        let is_dated = self.changed_on.is_some() || self.is_undated_change;
        if is_dated || has_changed {
            return is_dated.then(|| self.days(today));
        }
        if listing.money(Field::OriginalListPrice).is_some() {
            return Some(self.days(today));
        }
        // The price may have changed at any time before the earliest version that is known.
        let written_at = TimeMs(self.written_at);
        let seen_at = listing.modified_at().map_or(written_at, |at| at.min(written_at));
        let since = self.listed_on.unwrap_or(i32::MIN).max(Date::of(seen_at).0);
        Some(today.saturating_sub(since).try_into().unwrap_or(0))
    }

    pub(crate) fn days(self, today: i32) -> u32 {
        let stated = self.changed_on.max(self.listed_on).filter(|_| !self.is_undated_change);
        let since = stated.unwrap_or(Date::of(TimeMs(self.written_at)).0);
        today.saturating_sub(since).try_into().unwrap_or(0)
    }
}

pub(crate) fn is_stale(days: u32) -> bool {
    days > FRESH_DAYS
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a listing from day 20,000 that is written `days` later.
    fn version(days: u64, more: &str) -> PriceAge {
        let body = format!(r#"{{"Status":"Active","ListDate":"{}"{more}}}"#, Date(20_000));
        let at = TimeMs((20_000 + days) * 86_400_000);
        PriceAge::read(&platbook_listing::read(body.as_bytes()), at)
    }

    #[test]
    fn a_cut_has_an_age_only_if_it_was_dated_or_seen() {
        let listing = platbook_listing::read(br#"{"ListPrice":390000,"OriginalListPrice":520000}"#);
        let loaded = version(50, "");
        let seen = version(70, "").after(Some(loaded), true);
        assert_eq!([loaded, seen].map(|age| age.known_days(&listing, 20_100)), [None, Some(30)]);
    }

    #[test]
    fn a_price_is_dated_back_to_the_listing_only_if_it_is_the_original_one() {
        // The home was listed 100 days ago, and first written 50 days ago.
        let days = |more: &str| {
            let body = format!(r#"{{"ListPrice":390000{more}}}"#);
            version(50, "").known_days(&platbook_listing::read(body.as_bytes()), 20_100)
        };
        let modified = |day| format!(r#","ModificationTimestamp":"{}T09:00:00Z""#, Date(day));
        assert_eq!(days(""), Some(50));
        assert_eq!(days(r#","OriginalListPrice":390000"#), Some(100));
        assert_eq!([20_030, 20_090].map(|day| days(&modified(day))), [Some(70), Some(50)]);
    }

    #[test]
    fn only_a_new_price_restarts_the_count() {
        let loaded = version(50, "");
        let edited = version(60, "").after(Some(loaded), false);
        let cut = version(70, "").after(Some(edited), true);
        let edited_again = version(80, "").after(Some(cut), false);
        let dated = format!(r#","PriceChangeTimestamp":"{}T09:00:00Z""#, Date(20_085));
        let late_cut = version(90, &dated).after(Some(edited_again), true);
        let cut_with_old_date = version(95, &dated).after(Some(late_cut), true);
        let all = [loaded, edited, cut, edited_again, late_cut, cut_with_old_date];
        assert_eq!(all.map(|age| age.days(20_100)), [100, 100, 30, 30, 15, 5]);
    }
}
