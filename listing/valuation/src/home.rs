//! The inputs of the estimator. The comps service stores them in their binary encoding.

use bincode::{Decode, Encode};
use platbook_listing::sales::Closing;
use platbook_listing::{Date, HomeIdentity, Market};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{Details, unlocated};

/// Kilometres per 10^-7 degrees of latitude.
pub(crate) const KM_PER_UNIT: f32 = 111.2e-7;
/// Parcel numbers and street addresses repeat, so they identify a home only within this distance.
const SAME_HOME_KM: f32 = 1.0;
/// The same for the names and addresses of buildings.
const SAME_BUILDING_KM: f32 = 0.3;

/// The types of home that can be valued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum HomeType {
    /// A detached house, or a home without a stated subtype.
    House,
    /// An attached house.
    Townhouse,
    /// A condominium, cooperative or apartment.
    Condominium,
    /// A building with two to four units.
    MultiUnit,
    /// A manufactured home.
    Manufactured,
}

/// Hashes that recognize other records of the same home.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Identity {
    /// The hash of the listing ID.
    pub listing: u64,
    /// Zero if unknown.
    pub(crate) parcel: u32,
    /// Zero if unknown.
    pub(crate) address: u32,
}

impl Identity {
    /// Returns the value of [`Identity::listing`] for a listing ID.
    pub fn hash(id: &str) -> u64 {
        xxh3_64(id.as_bytes())
    }
}

/// The physical description of a home. Implausible values count as unknown.
#[derive(Clone, Copy, Debug, PartialEq, Decode, Encode)]
pub struct Home {
    pub(crate) details: Details,
    /// The listing, parcel and address.
    pub identity: Identity,
    /// Latitude and longitude in 10^-7 degrees.
    pub(crate) position: [i32; 2],
    pub(crate) kind: HomeType,
    /// The living area in square feet.
    pub area: u16,
    /// The number of bedrooms.
    pub beds: Option<u8>,
    /// The year of construction.
    pub built: Option<u16>,
    pub(crate) lot: Option<u32>,
    pub(crate) quarter_baths: Option<u8>,
    pub(crate) full_baths: Option<u8>,
    pub(crate) half_stories: Option<u8>,
    pub(crate) garage: Option<u8>,
    /// From -2 (needs repair) to 2 (excellent).
    pub(crate) condition: Option<i8>,
    pub(crate) basement_percent: u8,
    /// The effective year of construction minus the actual one.
    pub(crate) renovated_years: u8,
    pub(crate) has_waterfront: bool,
    pub(crate) has_view: bool,
    pub(crate) has_pool: bool,
    pub(crate) has_fireplace: bool,
    pub(crate) has_cooling: bool,
}

impl Home {
    /// Returns whether the home has coordinates. Otherwise, only its ZIP is known.
    pub fn is_located(&self) -> bool {
        !unlocated::contains(self.position)
    }

    /// Returns what the listing model compares to recognize the home.
    pub fn home_identity(&self) -> HomeIdentity {
        let Identity { parcel, address, .. } = self.identity;
        HomeIdentity { parcel, address, area: self.area.into() }
    }

    /// Returns the latitude and longitude in degrees, if the home [is located](Home::is_located).
    pub fn coordinates(&self) -> [f64; 2] {
        self.position.map(|units| f64::from(units) / 1e7)
    }

    /// Returns the number of bathrooms.
    pub fn baths(&self) -> Option<f32> {
        self.quarter_baths.map(|quarters| f32::from(quarters) / 4.0)
    }

    /// Returns the home as if only its ZIP were known, or `None` if that is unknown too.
    pub fn without_coordinates(&self) -> Option<Home> {
        Some(Home { position: unlocated::position(self.details.zip, self.area.into())?, ..*self })
    }

    /// Returns whether two records probably describe the same home.
    pub(crate) fn is_same(&self, other: &Home) -> bool {
        // Many flats have the same position and area.
        self.matches(other, self.kind != HomeType::Condominium)
    }

    /// Like [`Home::is_same`], but also true for flats that nothing tells apart.
    pub(crate) fn may_be_same(&self, other: &Home) -> bool {
        self.matches(other, true)
    }

    fn matches(&self, other: &Home, trusts_position: bool) -> bool {
        let is_match = match self.home_identity().is_same(&other.home_identity()) {
            Some(true) => self.is_within(other, SAME_HOME_KM),
            Some(false) => false,
            None => trusts_position && self.has_position_of(other) && self.area == other.area,
        };
        let floors = self.details.floor.zip(other.details.floor);
        self.identity.listing == other.identity.listing
            || is_match && floors.is_none_or(|(one, another)| one == another)
    }

    fn is_within(&self, other: &Home, km: f32) -> bool {
        match self.is_located() == other.is_located() {
            true => Plane::at(self.position).km(other.position) < km,
            false => self.details.zip == other.details.zip,
        }
    }

    fn has_position_of(&self, other: &Home) -> bool {
        self.is_located() && self.position == other.position
    }

    pub(crate) fn shares_building(&self, other: &Home) -> bool {
        self.details.building != 0
            && self.details.building == other.details.building
            && self.is_within(other, SAME_BUILDING_KM)
    }

    pub(crate) fn shares_site(&self, other: &Home) -> bool {
        self.has_position_of(other) || self.shares_building(other) || self.is_same(other)
    }
}

/// A home with its closing price, or with its asking price in a market without closing prices.
#[derive(Clone, Copy, Debug, PartialEq, Decode, Encode)]
pub struct Sale {
    /// The home.
    pub home: Home,
    /// The price in whole currency units.
    pub price: u32,
    /// The closing date in days since 1970, or 0 for an asking price.
    pub day: i32,
    /// Whether the sale comes from a secondary source, which loses against a duplicate.
    pub is_imported: bool,
}

impl Sale {
    pub(crate) fn closing(&self) -> Closing {
        Closing {
            home: self.home.home_identity(),
            position: Some(self.home.coordinates().into()),
            locality: 0,
            market: if self.home.details.is_rental { Market::Lease } else { Market::Sale },
            day: Date(self.day),
            price: Some(self.price.into()),
            defect: None,
        }
    }

    /// Returns whether this is a price of the home itself. An asking price must never value its
    /// own home, so there a doubtful match counts too.
    pub(crate) fn is_of(&self, home: &Home) -> bool {
        if self.day == 0 { home.may_be_same(&self.home) } else { home.is_same(&self.home) }
    }

    pub(crate) fn log_price(&self) -> f64 {
        f64::from(self.price).ln()
    }

    /// A total order by date that does not depend on the order of arrival.
    pub(crate) fn order(&self) -> (i32, bool, u64) {
        (self.day, self.is_imported, self.home.identity.listing)
    }

    /// Public records often attach a house to the earlier sale of its vacant lot.
    pub(crate) fn predates_house(&self) -> bool {
        self.day > 0 && self.home.built.is_some_and(|built| f32::from(built) > year(self.day))
    }

    /// Returns the position, displaced by under 2 m so that the spatial index can separate sales
    /// that were geocoded to one point.
    pub(crate) fn point(&self) -> [i32; 2] {
        let bytes = self.home.identity.listing.to_le_bytes();
        [0, 1].map(|axis| self.home.position[axis] + i32::from(bytes[axis + 1] / 2))
    }
}

/// Converts days since 1970 to a fractional year.
pub(crate) fn year(day: i32) -> f32 {
    1970.0 + (day + 1) as f32 / 365.25
}

/// A flat projection around one point.
#[derive(Clone, Copy)]
pub(crate) struct Plane {
    pub(crate) origin: [i32; 2],
    scale: [f32; 2],
}

impl Plane {
    pub(crate) fn at(origin: [i32; 2]) -> Plane {
        let cosine = (origin[0] as f32 / 1e7).to_radians().cos();
        Plane { origin, scale: [KM_PER_UNIT, KM_PER_UNIT * cosine] }
    }

    /// Returns the kilometres north and east of the origin.
    pub(crate) fn offset(&self, point: [i32; 2]) -> [f32; 2] {
        [0, 1].map(|axis| point[axis].saturating_sub(self.origin[axis]) as f32 * self.scale[axis])
    }

    pub(crate) fn km(&self, point: [i32; 2]) -> f32 {
        let [north, east] = self.offset(point);
        (north * north + east * east).sqrt()
    }
}
