//! The dates on which market events happened, according to the provider.
//!
//! The model has no clock. Callers decide what to do if a date is missing or in the future.

use platbook_protocol::TimeMs;

use crate::{Date, Field, Listing, Status};

const LISTED: [Field; 3] =
    [Field::OnMarketDate, Field::ListingContractDate, Field::OriginalEntryTimestamp];

/// The time from listing to contract.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeOnMarket {
    /// A count that has stopped, or whose date is unknown.
    Days(u32),
    /// A count that is still running, and was 0 on this date.
    Since(Date),
}

impl TimeOnMarket {
    /// Returns the number of days on a date, or `None` if the listing date is later.
    pub fn days(self, today: Date) -> Option<u32> {
        match self {
            TimeOnMarket::Days(days) => Some(days),
            TimeOnMarket::Since(listed) => u32::try_from(today.0 - listed.0).ok(),
        }
    }
}

/// Returns whether a listing's days on the market depend on when it was stored.
pub fn needs_storage_time(listing: &Listing<'_>) -> bool {
    listing.modified_at().is_none() && listing.counted_back_from(Date(0)).is_some()
}

impl Listing<'_> {
    /// Returns the time on the market, which keeps growing while a listing is active.
    ///
    /// The provider's count is preferred, because it excludes periods off the market. It is taken
    /// to be as of the last modification or, if that is unknown, as of `stored_at`.
    pub fn time_on_market(&self, stored_at: Option<TimeMs>) -> Option<TimeOnMarket> {
        let stated = self.number(Field::DaysOnMarket).map(|days| TimeOnMarket::Days(days as u32));
        let listed = self.listed_on();
        if self.status() != Some(Status::Active) {
            let ended = || self.contract_on().or_else(|| self.status_on());
            return stated
                .or_else(|| TimeOnMarket::Since(listed?).days(ended()?).map(TimeOnMarket::Days));
        }
        let counted_at = self.modified_at().or(stored_at);
        let counted = counted_at.and_then(|at| self.counted_back_from(Date::of(at)));
        // Some APIs count up to the request instead, so the start cannot precede the listing date.
        counted.max(listed).map(TimeOnMarket::Since).or(stated)
    }

    /// Returns the date on which the listing came on the market.
    pub fn listed_on(&self) -> Option<Date> {
        self.first_date(&LISTED)
    }

    /// Returns [`Listing::listed_on`] as an instant, with the time of day if there is one.
    pub fn listed_at(&self) -> Option<TimeMs> {
        LISTED.into_iter().find_map(|field| self.time(field))
    }

    /// Derives the listing date from `DaysOnMarket`, which is all that portal exports provide. The
    /// count stops when a listing leaves the market, so only an active one can be dated.
    pub fn counted_back_from(&self, counted_on: Date) -> Option<Date> {
        let days = self.number(Field::DaysOnMarket)?;
        (self.status()? == Status::Active).then(|| Date(counted_on.0.saturating_sub(days as i32)))
    }

    /// Like [`Listing::listed_on`], but falls back to `DaysOnMarket`. The count is taken to be as
    /// of the last modification or, if that is unknown, as of `seen_at`.
    pub fn listed_on_or_counted(&self, seen_at: TimeMs) -> Option<Date> {
        let counted = || self.counted_back_from(Date::of(self.modified_at().unwrap_or(seen_at)));
        self.listed_on().or_else(counted)
    }

    /// Returns the date on which an offer was accepted.
    pub fn contract_on(&self) -> Option<Date> {
        self.first_date(&[Field::PurchaseContractDate, Field::ContingentDate])
    }

    /// Returns the closing date of a closed listing. On others, `CloseDate` is only an estimate.
    pub fn closed_on(&self) -> Option<Date> {
        if self.is_closed() { self.status_on() } else { None }
    }

    /// Returns the date on which the listing entered its current status.
    pub fn status_on(&self) -> Option<Date> {
        let changed =
            || self.first_date(&[Field::ContractStatusChangeDate, Field::StatusChangeTimestamp]);
        let ended =
            |field| self.date(field).or_else(changed).or_else(|| self.date(Field::OffMarketDate));
        match self.status()? {
            Status::Closed => ended(Field::CloseDate),
            Status::Expired => ended(Field::ExpirationDate),
            Status::Withdrawn => ended(Field::WithdrawnDate),
            Status::Canceled => ended(Field::CancellationDate),
            Status::Hold => ended(Field::OffMarketDate),
            Status::Pending | Status::ActiveUnderContract => self.contract_on().or_else(changed),
            Status::Active => {
                changed().or_else(|| self.date(Field::BackOnMarketDate).max(self.listed_on()))
            }
            Status::ComingSoon | Status::Incomplete | Status::Delete => changed(),
        }
    }

    /// Returns the time of the latest change to the asking price.
    pub fn price_changed_at(&self) -> Option<TimeMs> {
        self.time(Field::PriceChangeTimestamp)
    }

    /// Returns the time of the provider's latest change to the record.
    pub fn modified_at(&self) -> Option<TimeMs> {
        self.time(Field::ModificationTimestamp)
    }

    fn first_date(&self, fields: &[Field]) -> Option<Date> {
        fields.iter().find_map(|field| self.date(*field))
    }
}
