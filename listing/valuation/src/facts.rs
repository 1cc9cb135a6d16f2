//! The facts that the estimator uses, in the form in which users see and correct them.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::{Caveat, Condition, Details, Home, HomeType};

/// The facts of a home, or corrections to them. `None` is unknown or uncorrected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Facts {
    /// The type of home.
    pub home_type: Option<HomeType>,
    /// The living area in square feet.
    pub area: Option<u16>,
    /// The lot size in square feet.
    pub lot: Option<u32>,
    /// The number of bedrooms.
    pub beds: Option<u8>,
    /// The number of bathrooms.
    pub baths: Option<f32>,
    /// The number of full bathrooms.
    pub full_baths: Option<u8>,
    /// The year of construction.
    pub year_built: Option<u16>,
    /// The effective year of construction, if it is later than the actual one.
    pub year_renovated: Option<u16>,
    /// The state of repair.
    pub condition: Option<Condition>,
    /// The floor of a flat.
    pub floor: Option<u8>,
    /// The number of stories.
    pub stories: Option<f32>,
    /// The number of garage spaces.
    pub garage: Option<u8>,
    /// The percentage of the living area that is below ground.
    pub basement_percent: Option<u8>,
    /// Whether the lot borders water.
    pub waterfront: Option<bool>,
    /// Whether the home has a view.
    pub view: Option<bool>,
    /// Whether the home has a private pool.
    pub pool: Option<bool>,
    /// Whether the home has a fireplace.
    pub fireplace: Option<bool>,
    /// Whether the home has air conditioning.
    pub cooling: Option<bool>,
    /// Whether the land is leased.
    pub land_lease: Option<bool>,
    /// Whether the view includes water.
    pub water_view: Option<bool>,
    /// Whether the view includes a golf course.
    pub golf_view: Option<bool>,
    /// Whether the view includes mountains.
    pub mountain_view: Option<bool>,
    /// Whether the view includes a city.
    pub city_view: Option<bool>,
    /// Whether the view includes anything else.
    pub other_view: Option<bool>,
}

/// The plausible values. Others count as unknown in a listing, and are refused in a correction.
impl Facts {
    /// Living areas.
    pub const AREAS: RangeInclusive<u16> = 200..=20_000;
    /// Lot sizes.
    pub const LOTS: RangeInclusive<u32> = 300..=5_000_000;
    /// Numbers of bedrooms or full bathrooms.
    pub const ROOMS: RangeInclusive<u8> = 0..=10;
    /// Numbers of bathrooms.
    pub const BATHS: RangeInclusive<f32> = 0.5..=10.0;
    /// Years.
    pub const YEARS: RangeInclusive<u16> = 1700..=2100;
    /// Floors.
    pub const FLOORS: RangeInclusive<u8> = 0..=100;
    /// Numbers of stories.
    pub const STORIES: RangeInclusive<f32> = 1.0..=4.0;
    /// Numbers of garage spaces.
    pub const GARAGES: RangeInclusive<u8> = 0..=6;
    /// Percentages of the living area below ground.
    pub const BASEMENTS: RangeInclusive<u8> = 0..=60;
}

impl Home {
    /// Returns the facts from which the home is valued.
    pub fn facts(&self) -> Facts {
        let renovated = self.built.filter(|_| self.renovated_years > 0);
        let [water_view, golf_view, mountain_view, city_view, other_view] =
            self.details.views.kinds();
        Facts {
            home_type: Some(self.kind),
            area: Some(self.area),
            lot: self.lot,
            beds: self.beds,
            baths: self.baths(),
            full_baths: self.full_baths,
            year_built: self.built,
            year_renovated: renovated.map(|built| built + u16::from(self.renovated_years)),
            condition: self.condition.and_then(Condition::from_grade),
            floor: self.details.floor,
            stories: self.half_stories.map(|halves| f32::from(halves) / 2.0),
            garage: self.garage,
            basement_percent: Some(self.basement_percent),
            waterfront: Some(self.has_waterfront),
            view: Some(self.has_view),
            pool: Some(self.has_pool),
            fireplace: Some(self.has_fireplace),
            cooling: Some(self.has_cooling),
            land_lease: Some(self.is_on_leased_land()),
            water_view,
            golf_view,
            mountain_view,
            city_view,
            other_view,
        }
    }

    /// Replaces the facts that `to` has, except the type and the area, on which reading depends.
    pub(crate) fn corrected(self, to: &Facts) -> Home {
        let built = to.year_built.or(self.built);
        let renovated = to.year_renovated.or(self.facts().year_renovated).zip(built);
        // Another bathroom is a full one, unless the correction says otherwise.
        let added = to.baths.zip(self.baths()).map_or(0.0, |(new, old)| new.floor() - old.floor());
        let full_baths = self.full_baths.map(|count| count.saturating_add_signed(added as i8));
        let is_repaired = to.condition >= Some(Condition::Average);
        let Details { caveats, is_condition_inferred, floor, .. } = self.details();
        let caveats = if is_repaired { caveats.after_repair() } else { caveats };
        let others = caveats.iter().filter(|caveat| *caveat != Caveat::LandLease);
        let is_leased = to.land_lease.unwrap_or(self.is_on_leased_land());
        let views = self.details.views.corrected(to);
        // Removing the last kind of view removes the view.
        let has_view = !views.is_empty() || self.has_view && self.details.views.is_empty();
        Home {
            built,
            renovated_years: renovated
                .map_or(0, |(year, built)| year.saturating_sub(built).min(255) as u8),
            lot: to.lot.or(self.lot),
            beds: to.beds.or(self.beds),
            quarter_baths: to.baths.map(|n| (n * 4.0).round() as u8).or(self.quarter_baths),
            full_baths: to.full_baths.or(full_baths),
            condition: to.condition.map(Condition::grade).or(self.condition),
            details: Details {
                is_condition_inferred: is_condition_inferred && to.condition.is_none(),
                caveats: others.chain(is_leased.then_some(Caveat::LandLease)).collect(),
                views,
                floor: to.floor.or(floor),
                ..self.details
            },
            half_stories: to.stories.map(|n| (n * 2.0).round() as u8).or(self.half_stories),
            garage: to.garage.or(self.garage),
            basement_percent: to.basement_percent.unwrap_or(self.basement_percent),
            has_waterfront: to.waterfront.unwrap_or(self.has_waterfront),
            has_view: to.view.unwrap_or(has_view),
            has_pool: to.pool.unwrap_or(self.has_pool),
            has_fireplace: to.fireplace.unwrap_or(self.has_fireplace),
            has_cooling: to.cooling.unwrap_or(self.has_cooling),
            ..self
        }
    }

    /// Returns whether the home must be repaired or replaced.
    pub fn needs_repair(&self) -> bool {
        let is_poor = self.condition == Some(Condition::Poor.grade());
        self.details.caveats.needs_repair() || is_poor && !self.details.is_condition_inferred
    }

    /// Returns the home in good condition, if it [needs repair](Home::needs_repair).
    pub fn repaired(&self) -> Option<Home> {
        let condition = self.facts().condition.max(Some(Condition::Good));
        self.needs_repair().then(|| self.corrected(&Facts { condition, ..Facts::default() }))
    }
}
