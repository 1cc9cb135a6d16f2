//! Amenities that providers report as a flag, a count or a list of details.

use crate::names::contains_any;
use crate::{Field, Listing};

/// An amenity that buyers search for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Feature {
    /// The lot borders water.
    Waterfront,
    /// A view of any kind.
    View,
    /// A private pool.
    Pool,
    /// A private spa or hot tub.
    Spa,
    /// A garage.
    Garage,
    /// A fireplace.
    Fireplace,
    /// A basement.
    Basement,
    /// Air conditioning.
    AirConditioning,
    /// Horses are allowed.
    Horses,
    /// The home has never been occupied.
    NewConstruction,
    /// An age-restricted community.
    SeniorCommunity,
}

impl Feature {
    /// All features.
    pub const ALL: &[Feature] = &[
        Feature::Waterfront,
        Feature::View,
        Feature::Pool,
        Feature::Spa,
        Feature::Garage,
        Feature::Fireplace,
        Feature::Basement,
        Feature::AirConditioning,
        Feature::Horses,
        Feature::NewConstruction,
        Feature::SeniorCommunity,
    ];

    /// Returns the name in lowercase words.
    pub fn name(self) -> &'static str {
        self.sources().0
    }

    /// Returns the name, the flag and the list of details.
    fn sources(self) -> (&'static str, Field, Field) {
        match self {
            Self::Waterfront => ("waterfront", Field::WaterfrontYN, Field::WaterfrontFeatures),
            Self::View => ("view", Field::ViewYN, Field::View),
            Self::Pool => ("pool", Field::PoolPrivateYN, Field::PoolFeatures),
            Self::Spa => ("spa", Field::SpaYN, Field::SpaFeatures),
            Self::Garage => ("garage", Field::GarageYN, Field::ParkingFeatures),
            Self::Fireplace => ("fireplace", Field::FireplaceYN, Field::FireplaceFeatures),
            Self::Basement => ("basement", Field::BasementYN, Field::Basement),
            Self::AirConditioning => ("air conditioning", Field::CoolingYN, Field::Cooling),
            Self::Horses => ("horse property", Field::HorseYN, Field::HorseAmenities),
            Self::NewConstruction => {
                ("new construction", Field::NewConstructionYN, Field::PropertyCondition)
            }
            Self::SeniorCommunity => {
                ("senior community", Field::SeniorCommunityYN, Field::CommunityFeatures)
            }
        }
    }

    fn is_implied_by(self, detail: &str) -> bool {
        match self {
            _ if is_denial(detail) => false,
            Self::Waterfront => !contains_any(detail, "access|privilege|across|view"),
            Self::Pool | Self::Spa => !contains_any(detail, "community|association"),
            Self::Garage => contains_any(detail, "garage"),
            Self::Basement => !contains_any(detail, "crawl|slab"),
            Self::AirConditioning => !contains_any(detail, "fan"),
            Self::NewConstruction => contains_any(detail, "newconstruction"),
            Self::SeniorCommunity => contains_any(detail, "senior"),
            Self::View | Self::Fireplace | Self::Horses => true,
        }
    }
}

/// Returns whether an enumeration value names something absent, as `No Garage` does.
pub(crate) fn is_denial(detail: &str) -> bool {
    detail.get(..3).is_some_and(|start| start.eq_ignore_ascii_case("no "))
}

impl Listing<'_> {
    /// Returns whether the property has a feature, or `None` if the listing does not specify it. An
    /// explicit flag overrides counts and details.
    pub fn has(&self, feature: Feature) -> Option<bool> {
        let (_, flag, details) = feature.sources();
        self.flag(flag).or_else(|| {
            let count = match feature {
                Feature::Garage => self.number(Field::GarageSpaces),
                Feature::Fireplace => self.number(Field::FireplacesTotal),
                Feature::Basement => {
                    self.number(Field::BelowGradeFinishedArea).filter(|area| *area > 0.0)
                }
                _ => None,
            };
            let mut found = count.is_some_and(|count| count > 0.0);
            self.for_each_word(details, |detail| found = found || feature.is_implied_by(detail));
            (count.is_some() || self.raw(details).is_some()).then_some(found)
        })
    }

    /// Returns the features that the property is known to have.
    pub fn features(&self) -> impl Iterator<Item = Feature> {
        Feature::ALL.iter().copied().filter(|feature| self.has(*feature) == Some(true))
    }
}
