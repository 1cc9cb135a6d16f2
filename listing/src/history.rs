//! An offer's price cuts and its return to the market, as stated and as observed.
//!
//! Many exports state only the current price. A load that compares a record with the stored listing
//! can keep what it sees in the annotation [`HISTORY`]. That is part of the body, so every service,
//! a backup and a rebuilt index have the same history. All figures are lower bounds.

use platbook_protocol::TimeMs;

use crate::price::{has_ended, is_slip};
use crate::{Field, Listing, Status, is_absent, json};

/// The annotation that holds the observed history.
pub(crate) const HISTORY: &str = "@platbook.history";

/// What has happened to an offer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The earliest known asking price, unless only the current one is known.
    pub first_price: Option<u64>,
    /// The number of known price cuts.
    pub cuts: u8,
    /// Whether the listing has left the market and come back.
    pub has_returned: bool,
    /// When a load first saw the current price in place of another.
    pub repriced_at: Option<TimeMs>,
}

/// The content of the annotation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Observed {
    history: History,
    /// The last credible price, while the current one is missing or looks mistyped.
    last_price: Option<u64>,
}

impl History {
    /// Combines what the provider states with what loads have observed.
    pub fn of(listing: &Listing<'_>) -> History {
        let stated = History::stated(listing);
        let seen = Observed::of(listing).history;
        // A mistyped price must not appear as a cut of 90%.
        let is_credible = |first: &u64| listing.list_price().is_none_or(|it| !is_slip(*first, it));
        let original = listing.money(Field::OriginalListPrice);
        History {
            first_price: original.or(seen.first_price.or(stated.first_price).filter(is_credible)),
            cuts: stated.cuts.max(seen.cuts),
            has_returned: stated.has_returned || seen.has_returned,
            repriced_at: seen.repriced_at,
        }
    }

    fn stated(listing: &Listing<'_>) -> History {
        let [original, previous] =
            [Field::OriginalListPrice, Field::PreviousListPrice].map(|it| listing.money(it));
        let prices = [original, previous, listing.list_price()].into_iter().flatten();
        let steps = prices.clone().zip(prices.skip(1));
        let returned_on = listing.date(Field::BackOnMarketDate);
        History {
            first_price: original.or(previous),
            cuts: steps.filter(|(before, after)| after < before).count() as u8,
            has_returned: returned_on.is_some() && returned_on > listing.listed_on(),
            repriced_at: None,
        }
    }
}

impl Observed {
    /// Reads the annotation. A member that is unknown or unreadable is ignored.
    fn of(listing: &Listing<'_>) -> Observed {
        let mut found = Observed::default();
        let Some(annotation) = listing.history else { return found };
        json::fields(annotation, |name, raw| match name {
            "first_price" => found.history.first_price = raw.parse().ok(),
            "last_price" => found.last_price = raw.parse().ok(),
            "cuts" => found.history.cuts = raw.parse().unwrap_or(0),
            "returns" => found.history.has_returned = raw == "1",
            "repriced_at" => found.history.repriced_at = raw.parse().ok().map(TimeMs),
            _ => {}
        });
        found
    }

    /// Returns the history after `record` has replaced `stored` at the time `at`.
    fn after(stored: &Listing<'_>, record: &Listing<'_>, at: TimeMs) -> Observed {
        let unit = |listing: &Listing<'_>| listing.asking_price().map(|price| price.unit());
        let is_other_offer = stored.is_closed() && !record.is_closed()
            || stored.market() != record.market()
            || unit(stored).zip(unit(record)).is_some_and(|(old, new)| old != new);
        if is_other_offer {
            return Observed::default();
        }
        let mut next = Observed::of(stored);
        // The public never saw the price or the status of a hidden version.
        let was_public = stored.is_public();
        let is_available = record.is_offer() && !record.status().is_some_and(is_taken);
        let had_left = is_absent(stored) || stored.status().is_some_and(is_taken);
        next.history.has_returned |= was_public && had_left && is_available;
        if stored.list_price() == record.list_price() || has_ended(record) {
            return next;
        }
        let shown = stored.list_price().filter(|_| was_public);
        let mut earlier = next.last_price.into_iter().chain(shown);
        let step = record.list_price().and_then(|now| {
            earlier.find(|before| !is_slip(*before, now)).map(|before| (before, now))
        });
        next.last_price = next.last_price.or(shown).filter(|_| step.is_none());
        let Some((before, now)) = step.filter(|(before, now)| before != now) else { return next };
        let stated = History::stated(stored);
        let first = next.history.first_price.or(stated.first_price);
        next.history = History {
            first_price: first.filter(|first| !is_slip(*first, now)).or(Some(before)),
            cuts: next.history.cuts.max(stated.cuts).saturating_add((now < before).into()),
            repriced_at: Some(at),
            ..next.history
        };
        next
    }

    /// Returns whether the annotation would say more than the record does.
    fn adds_to(self, record: &Listing<'_>) -> bool {
        let (seen, stated) = (self.history, History::stated(record));
        let lacks_original = record.money(Field::OriginalListPrice).is_none();
        self.last_price.is_some()
            || seen.cuts > stated.cuts
            || seen.has_returned && !stated.has_returned
            || lacks_original && seen.first_price.is_some_and(|it| Some(it) != stated.first_price)
    }

    /// Returns the annotation as a member of a body. Stores and backups hold these bytes.
    fn member(self) -> String {
        let History { first_price, cuts, has_returned, repriced_at } = self.history;
        let members = [
            ("first_price", first_price),
            ("last_price", self.last_price),
            ("cuts", Some(cuts.into()).filter(|cuts| *cuts > 0)),
            ("returns", has_returned.then_some(1)),
            ("repriced_at", repriced_at.map(|at| at.0)),
        ];
        let members =
            members.iter().filter_map(|(name, it)| Some(format!("\"{name}\":{}", (*it)?)));
        format!("\"{HISTORY}\":{{{}}}", members.collect::<Vec<_>>().join(","))
    }
}

/// Returns whether a listing in this status has been on the market, and cannot be bought now.
fn is_taken(status: Status) -> bool {
    status.is_under_contract()
        || matches!(status, Status::Hold | Status::Withdrawn | Status::Canceled | Status::Expired)
}

/// Returns whether a listing has an observed history.
pub fn is_tracked(listing: &Listing<'_>) -> bool {
    listing.history.is_some()
}

/// Returns the minified body of `record` with the history that it has once it replaces `stored` at
/// the time `at`. Returns `None` if the record says as much itself, or brings its own history.
pub fn with_history(stored: &Listing<'_>, record: &Listing<'_>, at: TimeMs) -> Option<Vec<u8>> {
    let observed = Observed::after(stored, record, at);
    let fields = record.body.strip_suffix(b"}").filter(|fields| fields.len() > 1)?;
    (!is_tracked(record) && observed.adds_to(record))
        .then(|| [fields, b",", observed.member().as_bytes(), b"}"].concat())
}

/// Returns a minified body as its provider sent it, or `None` if it has no observed history.
pub fn without_history(body: &[u8]) -> Option<Vec<u8>> {
    let body = std::str::from_utf8(body).ok()?;
    // Most bodies have none, and this search is faster than reading their fields.
    let name = format!(",\"{HISTORY}\":");
    let (before, rest) = body.rsplit_once(&name)?;
    let mut length = None;
    json::fields(body, |name, raw| {
        if name == HISTORY && raw.as_ptr() == rest.as_ptr() {
            length = Some(raw.len());
        }
    })?;
    Some([before, &rest[length?..]].concat().into_bytes())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::read;

    /// Loads versions such as `500 Status=Pending`, with prices in thousands, one per millisecond.
    fn load(versions: &str) -> Vec<u8> {
        let mut stored = Vec::new();
        for (at, version) in (0..).zip(versions.split(", ")) {
            let mut words = version.split(' ');
            let price = words.next().and_then(|price| price.parse::<u64>().ok());
            let mut record = json!({"Status": "Active", "ListPrice": price.map(|it| it * 1_000)});
            for (name, value) in words.filter_map(|word| word.split_once('=')) {
                record[name] = Value::from(value);
            }
            let record = record.to_string().into_bytes();
            stored = with_history(&read(&stored), &read(&record), TimeMs(at)).unwrap_or(record);
        }
        stored
    }

    #[test]
    fn cuts_and_returns_are_counted_once_whether_stated_or_seen() {
        for (versions, first, cuts, has_returned) in [
            ("500, 500", None, 0, false),
            ("500, 470, 470", Some(500), 1, false),
            ("500, 470, 450, 450 Status=Closed", Some(500), 2, false),
            ("500, 520, 510", Some(500), 1, false),
            ("500, 470 OriginalListPrice=500000", Some(500), 1, false),
            ("470 OriginalListPrice=500000, 450 OriginalListPrice=500000", Some(500), 2, false),
            ("470 PreviousListPrice=500000, 450", Some(500), 2, false),
            // A mistyped or missing price is no cut, and hides none.
            ("500, 50", None, 0, false),
            ("500, 470, 47", None, 1, false),
            ("500, 50, 50, 500", None, 0, false),
            ("500, 50, 480", Some(500), 1, false),
            ("5000, 500, 480", Some(500), 1, false),
            ("500, -, 480", Some(500), 1, false),
            // These prices are not those of the same public offer.
            ("500 InternetEntireListingDisplayYN=N, 470", None, 0, false),
            ("500, 470, 470 Status=Closed, 450", None, 0, false),
            ("30, 20 PropertyType=ResidentialLease", None, 0, false),
            ("500, 480 Status=Closed", None, 0, false),
            ("500 Status=Pending, 500, 500", None, 0, true),
            ("500 @platbook.absent_since=2026-11-24, 480", Some(500), 1, true),
            ("500 Status=ComingSoon, 500", None, 0, false),
            ("500 Status=Withdrawn, 500 Status=Pending", None, 0, false),
            ("500 ListDate=2026-01-01 BackOnMarketDate=2026-03-01", None, 0, true),
        ] {
            let found = History::of(&read(&load(versions)));
            let found = (found.first_price.map(|it| it / 1_000), found.cuts, found.has_returned);
            assert_eq!(found, (first, cuts, has_returned), "{versions}");
        }
    }

    #[test]
    fn a_repeated_record_and_one_that_states_its_cut_leave_the_body_as_it_is() {
        assert_eq!(load("500, 470, 470"), load("500, 470"));
        assert_eq!(load("500, 50, 50"), load("500, 50"));
        let stated = "470 OriginalListPrice=500000";
        assert_eq!(load(&format!("500, {stated}")), load(stated));
    }

    #[test]
    fn the_annotation_matches_the_stored_format_and_is_not_public() {
        let body = load("500 Status=Pending, 470, 47");
        let end = concat!(
            r#","@platbook.history":{"first_price":500000,"last_price":470000,"cuts":1,"#,
            r#""returns":1,"repriced_at":1}}"#,
        );
        assert!(body.ends_with(end.as_bytes()), "{}", String::from_utf8_lossy(&body));
        assert_eq!(without_history(&body), Some(load("47")));
        assert_eq!(read(&body).public_json(), read(&load("47")).public_json());
        assert_eq!(without_history(br#"{"a":{"b":1,"@platbook.history":{}}}"#), None);
    }
}
