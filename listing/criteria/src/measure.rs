//! The quantities that can be filtered and sorted by, read through the listing model.

use bincode::{Decode, Encode};
use platbook_api::ApiError;
use platbook_listing::history::History;
use platbook_listing::{Field, Listing, Market};

use crate::{Limits, NumericField, bad, value};

/// A quantity of a listing. It includes every [`NumericField`], which is closed to additions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
#[non_exhaustive]
pub enum Measure {
    /// The asking price, or else the closing price. A rent with a fixed period is per month.
    Price,
    /// Bedrooms.
    Beds,
    /// Total bathrooms, in hundredths.
    Baths,
    /// Living area in square feet.
    Area,
    /// Year built.
    Year,
    /// Time the listing came on the market, in Unix milliseconds.
    Listed,
    /// Lot size in square feet.
    Lot,
    /// The displayed price per square foot of living area. Rentals and land have none.
    PricePerSqft,
    /// The amount by which the asking price is below the first known one, if it is.
    PriceCut,
    /// Stories, in hundredths.
    Stories,
    /// Garage spaces.
    Garage,
    /// The association fees per month, or 0 if the listing states no association.
    Hoa,
}

impl Measure {
    /// All measures, in declaration order.
    pub const ALL: &[Measure] = &[
        Measure::Price,
        Measure::Beds,
        Measure::Baths,
        Measure::Area,
        Measure::Year,
        Measure::Listed,
        Measure::Lot,
        Measure::PricePerSqft,
        Measure::PriceCut,
        Measure::Stories,
        Measure::Garage,
        Measure::Hoa,
    ];

    /// Returns the name that follows `min_` or `max_` in a parameter.
    pub fn name(self) -> &'static str {
        match self {
            Measure::Price => "price",
            Measure::Beds => "beds",
            Measure::Baths => "baths",
            Measure::Area => "area",
            Measure::Year => "year",
            Measure::Listed => "listed",
            Measure::Lot => "lot",
            Measure::PricePerSqft => "price_per_sqft",
            Measure::PriceCut => "price_cut",
            Measure::Stories => "stories",
            Measure::Garage => "garage",
            Measure::Hoa => "hoa",
        }
    }

    /// Returns the factor between a parameter and the integer that is compared.
    pub fn scale(self) -> u64 {
        if matches!(self, Measure::Baths | Measure::Stories) { 100 } else { 1 }
    }

    /// Returns the scaled value of a listing.
    pub fn of(self, listing: &Listing<'_>) -> Option<u64> {
        let scaled = |number: f64| (number * self.scale() as f64).round() as u64;
        match self {
            Measure::Price => {
                let price = listing.asking_price().or_else(|| listing.price())?;
                price.monthly().or(Some(price.amount))
            }
            Measure::Beds => listing.beds().map(u64::from),
            Measure::Baths => listing.baths().map(scaled),
            Measure::Area => listing.living_area().map(u64::from),
            Measure::Year => listing.year_built().map(u64::from),
            Measure::Listed => listing.listed_at().map(|time| time.0),
            Measure::Lot => listing.lot_square_feet().map(scaled),
            Measure::PricePerSqft => {
                let price = listing.price().filter(|_| listing.market() == Market::Sale)?;
                Some(scaled(price.amount as f64 / f64::from(listing.living_area()?)))
            }
            Measure::PriceCut => {
                let first = History::of(listing).first_price?;
                first.checked_sub(listing.list_price()?).filter(|cut| *cut > 0)
            }
            Measure::Stories => stories(listing).map(scaled),
            Measure::Garage => listing.number(Field::GarageSpaces).map(|spaces| spaces as u64),
            Measure::Hoa => listing.monthly_fee().map(|fee| fee.ceil() as u64),
        }
    }

    /// Parses the value of the parameter `name` and scales it.
    pub(crate) fn parse(self, name: &str, text: &str) -> Result<u64, ApiError> {
        if self.scale() == 1 {
            return value(name, text);
        }
        let number: f64 = value(name, text)?;
        if !(0.0..=1_000.0).contains(&number) {
            return Err(bad(format!("{name}: {text} is not a number of {}", self.name())));
        }
        Ok((number * self.scale() as f64).round() as u64)
    }
}

fn stories(listing: &Listing<'_>) -> Option<f64> {
    let levels = || match listing.words(Field::Levels).first()?.to_ascii_lowercase().as_str() {
        "one" => Some(1.0),
        "one and one half" => Some(1.5),
        "two" => Some(2.0),
        "three or more" => Some(3.0),
        _ => None,
    };
    let positive = |field| listing.number(field).filter(|count| *count > 0.0);
    positive(Field::Stories).or_else(levels).or_else(|| positive(Field::StoriesTotal))
}

impl From<NumericField> for Measure {
    fn from(field: NumericField) -> Measure {
        match field {
            NumericField::Price => Measure::Price,
            NumericField::Beds => Measure::Beds,
            NumericField::Baths => Measure::Baths,
            NumericField::Area => Measure::Area,
            NumericField::Year => Measure::Year,
            NumericField::Listed => Measure::Listed,
        }
    }
}

/// An inclusive range of a scaled [`Measure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Range {
    /// The measure.
    pub of: Measure,
    /// The lower bound.
    pub min: Option<u64>,
    /// The upper bound.
    pub max: Option<u64>,
}

impl Range {
    /// Returns whether the value is present and within the range.
    pub fn contains(&self, number: Option<u64>) -> bool {
        let range = self.min.unwrap_or(0)..=self.max.unwrap_or(u64::MAX);
        number.is_some_and(|number| range.contains(&number))
    }
}

impl From<Limits> for Range {
    fn from(Limits { of, min, max }: Limits) -> Range {
        Range { of: of.into(), min, max }
    }
}
