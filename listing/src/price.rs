//! Prices with their labels and units.

use std::fmt;

use crate::{Frequency, Listing, Market};

/// The meaning of an amount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PriceKind {
    /// The current asking price.
    Asking,
    /// The final asking price of a listing that has closed or left the market.
    LastAsking,
    /// The agreed price.
    Closing,
}

/// A price that displays with its unit, as in `$450,000` or `$2,400/mo`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Price {
    /// The amount in whole currency units.
    pub amount: u64,
    /// The meaning of the amount.
    pub kind: PriceKind,
    /// Whether the amount is a rent.
    pub is_rent: bool,
    /// The period of a rent, if it is known.
    pub frequency: Option<Frequency>,
}

impl Price {
    /// Returns a caption such as `Sold price`.
    pub fn label(&self) -> &'static str {
        match (self.kind, self.is_rent) {
            (PriceKind::Asking, false) => "Asking price",
            (PriceKind::Asking, true) => "Rent",
            (PriceKind::LastAsking, false) => "Last asking price",
            (PriceKind::LastAsking, true) => "Last asking rent",
            (PriceKind::Closing, false) => "Sold price",
            (PriceKind::Closing, true) => "Agreed rent",
        }
    }

    /// Returns the text that follows the amount. It is empty only for a purchase price.
    pub fn unit(&self) -> &'static str {
        self.frequency.map_or(if self.is_rent { " rent" } else { "" }, Frequency::suffix)
    }

    /// Converts a rent with a fixed period to a monthly amount.
    pub fn monthly(&self) -> Option<u64> {
        let yearly = self.amount.checked_mul(self.frequency?.per_year()?.into())?;
        Some(yearly.saturating_add(6) / 12)
    }
}

impl fmt::Display for Price {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut digits = self.amount.to_string();
        for at in (1..digits.len()).rev().skip(2).step_by(3) {
            digits.insert(at, ',');
        }
        write!(f, "${digits}{}", self.unit())
    }
}

/// How long a price must stand before a [slip](is_slip) is believed, in milliseconds.
pub const SLIP_WAIT_MS: u64 = 24 * 60 * 60 * 1_000;

/// Returns whether two prices differ about tenfold or more, as they do if one has lost or gained
/// digits, or is a placeholder such as $1.
pub fn is_slip(one: u64, other: u64) -> bool {
    let (low, high) = (one.min(other), one.max(other));
    // A factor below ten allows for a real change at the same time.
    low > 0 && high / low >= 7
}

/// Returns whether a listing has closed or left the market.
pub fn has_ended(listing: &Listing<'_>) -> bool {
    listing.is_closed()
        || listing.status().is_some_and(crate::Status::is_off_market)
        || crate::is_absent(listing)
}

impl Listing<'_> {
    /// Returns the price to display: the closing price if there is one, else the asking price.
    pub fn price(&self) -> Option<Price> {
        let closing = self.close_price().map(|amount| self.priced(amount, PriceKind::Closing));
        closing.or_else(|| self.asking_price())
    }

    /// Returns the asking price with its label and unit.
    pub fn asking_price(&self) -> Option<Price> {
        let kind = if has_ended(self) { PriceKind::LastAsking } else { PriceKind::Asking };
        Some(self.priced(self.list_price()?, kind))
    }

    fn priced(&self, amount: u64, kind: PriceKind) -> Price {
        let is_rent = self.market() == Market::Lease;
        Price { amount, kind, is_rent, frequency: self.lease_frequency() }
    }
}
