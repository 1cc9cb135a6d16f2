//! The checks, and the groups of listings to which they apply. Their names are stored.

use serde::{Deserialize, Serialize};

/// Listings that are compared only with each other, so that the order of a feed does not matter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Group {
    /// Every listing. The other groups depend on the status, so only this one can check it.
    All,
    Homes,
    Rentals,
    Land,
    Commercial,
    RecentSales,
}

impl Group {
    pub(crate) fn noun(self) -> &'static str {
        match self {
            Group::All => "listings",
            Group::Homes => "homes for sale",
            Group::Rentals => "rentals",
            Group::Land => "lots for sale",
            Group::Commercial => "commercial properties for sale",
            Group::RecentSales => "recent sales",
        }
    }
}

/// A property that a listing has or lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Check {
    Price,
    Scale,
    Status,
    Position,
    Region,
    ListingFlag,
    AddressFlag,
    LicenceFlag,
    ReadableFlags,
    Public,
}

impl Check {
    pub(crate) fn topic(self) -> Topic {
        match self {
            Check::Price | Check::Scale => Topic::Prices,
            Check::Status => Topic::Statuses,
            Check::Position | Check::Region => Topic::Positions,
            Check::ListingFlag
            | Check::AddressFlag
            | Check::LicenceFlag
            | Check::ReadableFlags
            | Check::Public => Topic::DisplayFlags,
        }
    }

    /// Says what is true of the listings that pass.
    pub(crate) fn predicate(self) -> &'static str {
        match self {
            Check::Price => "have a usable price",
            Check::Scale => "have a price of the usual scale",
            Check::Status => "have a known status",
            Check::Position => "have usable coordinates",
            Check::Region => "have coordinates in North America",
            Check::ListingFlag => "have a display flag for the listing",
            Check::AddressFlag => "have a display flag for the address",
            Check::LicenceFlag => "have an IDX flag",
            Check::ReadableFlags => "have only readable display flags",
            Check::Public => "may be shown with their address",
        }
    }

    /// Returns the number of listings that must fail before a fall is reported.
    pub(crate) fn failures_min(self) -> u32 {
        // Only its length tells an inverted flag from an office that opts out of everything.
        if self == Check::Public { 500 } else { 30 }
    }

    /// Returns whether a whole neighbourhood can fail in a sound feed, like a new subdivision.
    pub(crate) fn varies_by_place(self) -> bool {
        matches!(self, Check::Scale | Check::Position | Check::Region)
    }
}

/// The checks that share a metric, an alarm and a remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Topic {
    Prices,
    Statuses,
    Positions,
    DisplayFlags,
}
