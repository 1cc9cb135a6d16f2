//! The numeric fields of a listing.

use bincode::{Decode, Encode};
use platbook_client::changes::ListingSummary;

/// A numeric field that supports range filters and sorting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum NumericField {
    /// List price, in whole currency units.
    Price,
    /// Bedrooms.
    Beds,
    /// Bathrooms, in hundredths.
    Baths,
    /// Living area.
    Area,
    /// Year built.
    Year,
    /// Time the listing came on the market, in Unix milliseconds.
    Listed,
}

impl NumericField {
    /// All fields, in declaration order.
    pub const ALL: [NumericField; 6] = [
        NumericField::Price,
        NumericField::Beds,
        NumericField::Baths,
        NumericField::Area,
        NumericField::Year,
        NumericField::Listed,
    ];

    /// Returns the name that follows `min_` or `max_` in a parameter.
    pub fn name(self) -> &'static str {
        match self {
            NumericField::Price => "price",
            NumericField::Beds => "beds",
            NumericField::Baths => "baths",
            NumericField::Area => "area",
            NumericField::Year => "year",
            NumericField::Listed => "listed",
        }
    }

    /// Reads the field from a change-stream summary, which has neither `Year` nor `Listed`.
    pub fn of(self, facts: &ListingSummary) -> Option<u64> {
        match self {
            NumericField::Price => facts.price,
            NumericField::Beds => facts.beds.map(u64::from),
            NumericField::Baths => facts.baths.map(|baths| (baths * 100.0).round() as u64),
            NumericField::Area => facts.area.map(u64::from),
            NumericField::Year | NumericField::Listed => None,
        }
    }
}
