//! Compares two versions of a listing: what changes, and which of them is the earlier one.
//!
//! The store orders versions by their times. A row without one counts as modified when it is
//! loaded, so only its content can reveal that it comes from an older export. No I/O is performed.

use std::cmp::Ordering;

use platbook_listing::{Date, Field, Listing, Market, Status, is_absent};

/// The facts by which two versions are compared.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    status: Option<Status>,
    is_absent: bool,
    market: Market,
    list_price: Option<u64>,
    close_price: Option<u64>,
    /// The asking prices that the listing says it has had before.
    former_prices: [Option<u64>; 2],
    listed_on: Option<Date>,
    closed_on: Option<Date>,
    /// The latest date of listing, or of a change of the status or the price.
    changed_on: Option<Date>,
    days_on_market: Option<i32>,
}

/// What a record does to a home.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Cheaper,
    PriceRise,
    Sold,
    /// It had been sold, under contract or off the market, and is no longer.
    Reopened,
    Other,
}

/// What the content of a record says about its age, relative to the stored listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Age {
    Later,
    Unknown,
    /// It takes a step back that also happens in life, as when a contract falls through.
    PerhapsEarlier,
    Earlier,
    /// It is earlier, and would erase a sale.
    BeforeSale,
}

/// A change that an older export would make. Each also happens in life, for a reason of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StepBack {
    /// A sale, a contract or a withdrawal is undone.
    Status,
    /// An absent offer returns.
    Return,
    /// The asking price rises.
    Price,
}

impl Facts {
    pub(super) fn of(listing: &Listing<'_>) -> Facts {
        let listed_on = listing.listed_on();
        let repriced_on = listing.price_changed_at().map(Date::of);
        Facts {
            status: listing.status(),
            is_absent: is_absent(listing),
            market: listing.market(),
            list_price: listing.list_price(),
            close_price: listing.close_price(),
            former_prices: [Field::OriginalListPrice, Field::PreviousListPrice]
                .map(|field| listing.money(field)),
            listed_on,
            closed_on: listing.closed_on(),
            changed_on: listed_on.max(repriced_on).max(listing.status_on()),
            days_on_market: listing.number(Field::DaysOnMarket).map(|days| days as i32),
        }
    }

    fn is_closed(&self) -> bool {
        self.status == Some(Status::Closed)
    }

    fn is_offer(&self) -> bool {
        self.status.is_some_and(Status::is_on_market)
    }

    /// Returns an absent listing as the offer that it was in the last export that had it.
    fn last_seen(&self) -> Facts {
        Facts { status: Some(Status::Active), is_absent: false, ..*self }
    }

    /// Returns how far the listing has come on its way to a closing, unless it has left that way.
    fn stage(&self) -> Option<u8> {
        match self.status? {
            Status::ComingSoon => Some(0),
            Status::Active => Some(1),
            Status::ActiveUnderContract | Status::Pending => Some(2),
            Status::Closed => Some(3),
            Status::Canceled
            | Status::Delete
            | Status::Expired
            | Status::Hold
            | Status::Incomplete
            | Status::Withdrawn => None,
        }
    }
}

/// Compares two values if both are known.
fn order<T: Ord>(record: Option<T>, stored: Option<T>) -> Option<Ordering> {
    Some(record?.cmp(&stored?))
}

/// Returns what replacing `stored` with `record` does to the home.
pub(super) fn change(record: &Facts, stored: &Facts) -> Change {
    let has_ended = stored.status.is_some_and(|status| !status.is_on_market())
        && stored.status != Some(Status::Incomplete)
        || stored.is_absent;
    let is_another_sale = order(record.closed_on, stored.closed_on) == Some(Ordering::Greater)
        && record.close_price != stored.close_price;
    if record.is_closed() {
        let is_sold = record.market != Market::Lease && (!stored.is_closed() || is_another_sale);
        if is_sold { Change::Sold } else { Change::Other }
    } else if has_ended && record.is_offer() || stored.is_closed() && record.stage().is_some() {
        Change::Reopened
    } else if record.is_offer() && record.market == stored.market {
        match order(record.list_price, stored.list_price) {
            Some(Ordering::Less) => Change::Cheaper,
            Some(Ordering::Greater) => Change::PriceRise,
            Some(Ordering::Equal) | None => Change::Other,
        }
    } else {
        Change::Other
    }
}

/// Returns the step back that a record takes, unless its content shows it to be the later version.
pub(super) fn step_back(record: &Facts, stored: &Facts, today: Date) -> Option<StepBack> {
    if stored.is_absent {
        // Whatever else has changed, the return of homes that were marked by mistake is one step.
        let is_later = age(record, &stored.last_seen(), today) == Age::Later;
        return (record.is_offer() && !is_later).then_some(StepBack::Return);
    }
    match (change(record, stored), age(record, stored, today)) {
        (_, Age::Later) => None,
        (Change::Reopened, _) => Some(StepBack::Status),
        (Change::PriceRise, _) => Some(StepBack::Price),
        (_, Age::PerhapsEarlier) if record.status != stored.status => Some(StepBack::Status),
        _ => None,
    }
}

/// Judges the age of a record that is loaded `today`.
pub(super) fn age(record: &Facts, stored: &Facts, today: Date) -> Age {
    if stored.is_absent {
        // Its body is from before the export that lacked it. A record that follows that body may
        // still precede the export, so it can only prove to be earlier.
        return if age(record, &stored.last_seen(), today) == Age::Earlier {
            Age::Earlier
        } else {
            Age::Unknown
        };
    }
    match (record.is_closed(), stored.is_closed()) {
        (false, false) => age_while_open(record, stored),
        (false, true) => age_against_closing(record, stored, today),
        // A key that stands for the home, and not for the listing, is shared by its past sales.
        (true, false) => match order(record.closed_on, stored.listed_on) {
            Some(Ordering::Less) => Age::Earlier,
            Some(Ordering::Equal | Ordering::Greater) | None => Age::Later,
        },
        // At the same price, another date is a correction.
        (true, true) if record.close_price == stored.close_price => Age::Unknown,
        (true, true) => match order(record.closed_on, stored.closed_on) {
            Some(Ordering::Less) => Age::Earlier,
            Some(Ordering::Greater) => Age::Later,
            Some(Ordering::Equal) | None => Age::Unknown,
        },
    }
}

fn age_against_closing(record: &Facts, stored: &Facts, today: Date) -> Age {
    let follows =
        |day| order(day, stored.closed_on.or(stored.changed_on)) == Some(Ordering::Greater);
    let counted_from = record.days_on_market.map(|days| Date(today.0.saturating_sub(days)));
    if record.stage().is_none() {
        Age::Unknown
    } else if follows(record.changed_on) {
        // The home has been listed again.
        Age::Later
    } else if record.listed_on.is_some() {
        Age::BeforeSale
    } else if stored.market == Market::Lease || follows(counted_from) {
        // Rentals return all the time. A short count fits a new listing, but an old export too.
        Age::PerhapsEarlier
    } else {
        Age::BeforeSale
    }
}

fn age_while_open(record: &Facts, stored: &Facts) -> Age {
    let dates = order(record.changed_on, stored.changed_on);
    let days = order(record.days_on_market, stored.days_on_market);
    let stages = order(record.stage(), stored.stage());
    let prices = order(record.list_price, stored.list_price);
    let is_same_status = record.status == stored.status;
    let undoes_cut =
        prices == Some(Ordering::Greater) && stored.former_prices.contains(&record.list_price);
    if dates == Some(Ordering::Greater) || days == Some(Ordering::Greater) {
        Age::Later
    } else if stages == Some(Ordering::Greater) || stored.is_offer() && record.stage().is_none() {
        // The count of days may stop or be cleared at this step, so it says nothing.
        Age::Later
    } else if days == Some(Ordering::Less) && is_same_status {
        Age::Earlier
    } else if dates == Some(Ordering::Less) && is_same_status && prices != Some(Ordering::Equal) {
        // If nothing but a date differs, the date has been corrected.
        Age::Earlier
    } else if stages == Some(Ordering::Less) || undoes_cut {
        // Some providers restart the count when a home returns to the market.
        Age::PerhapsEarlier
    } else if prices == Some(Ordering::Less) {
        Age::Later
    } else {
        Age::Unknown
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// 2026-12-01.
    const TODAY: Date = Date(20_788);

    /// Reads a status and pairs such as `DOM=3`. The asking price is 500,000 unless it is given.
    fn facts(words: &str) -> Facts {
        let mut words = words.split(' ');
        let mut record = json!({"StandardStatus": words.next(), "ListPrice": 500_000});
        for (name, value) in words.filter_map(|word| word.split_once('=')) {
            record[name] = Value::from(value);
        }
        Facts::of(&platbook_listing::read(record.to_string().as_bytes()))
    }

    #[test]
    fn the_content_of_two_versions_shows_the_change_and_which_is_earlier() {
        use {Age::*, Change::*};
        let sold = "Closed ListDate=2026-09-01 CloseDate=2026-11-01 ClosePrice=490000";
        let cut = "Active ListPrice=480000 OriginalListPrice=500000";
        for (stored, record, expected) in [
            ("Active", "Active ListPrice=480000", (Cheaper, Later)),
            ("Active", "Active ListPrice=520000", (PriceRise, Unknown)),
            (cut, "Active", (PriceRise, PerhapsEarlier)),
            ("Active DOM=14", "Active DOM=7", (Other, Earlier)),
            ("Active DOM=14", "Active DOM=7 ListPrice=480000", (Cheaper, Earlier)),
            ("Active DOM=14", "Pending DOM=0", (Other, Later)),
            ("Active DOM=14", "Withdrawn DOM=0", (Other, Later)),
            (
                "Active DOM=90 ListDate=2026-09-01",
                "Active DOM=1 ListDate=2026-11-30",
                (Other, Later),
            ),
            ("Active ListDate=2026-09-02", "Active ListDate=2026-09-01", (Other, Unknown)),
            ("Pending", "Active", (Reopened, PerhapsEarlier)),
            ("Pending DOM=7", "Active DOM=8", (Reopened, Later)),
            ("Withdrawn", "Active", (Reopened, Unknown)),
            ("Active @platbook.absent_since=2026-11-24", "Active", (Reopened, Unknown)),
            ("Active @platbook.absent_since=2026-11-24", sold, (Sold, Unknown)),
            (
                "Active DOM=14 @platbook.absent_since=2026-11-24",
                "Active DOM=7",
                (Reopened, Earlier),
            ),
            ("Active ListDate=2026-09-01", sold, (Sold, Later)),
            ("Active ListDate=2026-11-20", sold, (Sold, Earlier)),
            (sold, "Active", (Reopened, BeforeSale)),
            (sold, "Pending", (Reopened, BeforeSale)),
            (sold, "Active ListDate=2026-09-01 DOM=3", (Reopened, BeforeSale)),
            (sold, "Active ListDate=2026-11-20", (Reopened, Later)),
            (sold, "Active ListDate=2026-09-01 BackOnMarketDate=2026-11-05", (Reopened, Later)),
            // Counted back from today, 3 days end after the closing, and 40 before it.
            (sold, "Active DOM=3", (Reopened, PerhapsEarlier)),
            (sold, "Active DOM=40", (Reopened, BeforeSale)),
            (sold, "Withdrawn", (Other, Unknown)),
            (sold, "Closed CloseDate=2026-10-30 ClosePrice=490000", (Other, Unknown)),
            (sold, "Closed CloseDate=2019-05-01 ClosePrice=300000", (Other, Earlier)),
            ("Closed PropertyType=ResidentialLease", "Active", (Reopened, PerhapsEarlier)),
        ] {
            let (new, old) = (facts(record), facts(stored));
            assert_eq!(
                (change(&new, &old), age(&new, &old, TODAY)),
                expected,
                "{stored}: {record}"
            );
        }
    }

    #[test]
    fn a_listing_takes_at_most_one_step_back_and_none_if_it_is_later() {
        use StepBack::*;
        let absent = "Active DOM=7 @platbook.absent_since=2026-11-24";
        for (stored, record, expected) in [
            ("Active", "Active ListPrice=520000", Some(Price)),
            ("Active DOM=7", "Active DOM=14 ListPrice=520000", None),
            ("Closed", "Active ListPrice=520000", Some(Status)),
            ("Withdrawn", "Active", Some(Status)),
            ("ActiveUnderContract", "Active", Some(Status)),
            ("Pending DOM=7", "Active DOM=8", None),
            (absent, "Active ListPrice=520000", Some(Return)),
            (absent, "Active DOM=21", None),
            (absent, "Closed", None),
        ] {
            let step = step_back(&facts(record), &facts(stored), TODAY);
            assert_eq!(step, expected, "{stored}: {record}");
        }
    }
}
