//! What is known about a home before the user adds anything. Amounts are in dollars.

use serde::{Deserialize, Serialize};

/// A market value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Worth {
    /// The median resale price.
    pub price: u64,
    /// The bottom of its 80% interval.
    pub p10: u64,
}

/// A recurring cost, which is unknown if it has neither field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Cost {
    /// The amount in the listing.
    pub stated: Option<u64>,
    /// The amount that is typical of similar homes nearby.
    pub local: Option<u64>,
}

/// The figures of a home from which every plan starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Inputs {
    /// The asking price, or else the value.
    pub price: Option<u64>,
    /// The likely closing price.
    pub likely_price: Option<u64>,
    /// The value as it is. A share of a home has no value, rent or area.
    pub value: Option<Worth>,
    /// The value after repair.
    pub after_repair: Option<Worth>,
    /// The value after a renovation, for a flagged home that states no need of work.
    pub renovated: Option<Worth>,
    /// The estimated rent per month.
    pub rent: Option<u64>,
    /// The rent per month that the listing says its tenants pay.
    pub stated_rent: Option<u64>,
    /// The ZIP, which selects the row of a rent table.
    pub zip: Option<u32>,
    /// The number of bedrooms of a single dwelling, which selects the column.
    pub beds: Option<u8>,
    /// The living area in square feet.
    pub area: Option<u16>,
    /// The property tax per year.
    pub tax: Cost,
    /// The association fees per month.
    pub fee: Cost,
    /// Whether the home needs work, either as listed or as corrected.
    pub needs_repair: bool,
    /// Whether rent is due for the land.
    pub land_lease: bool,
}
