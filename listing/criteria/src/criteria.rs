//! Parses search criteria from request parameters and matches listings against them.

use std::str::FromStr;

use bincode::{Decode, Encode};
use platbook_api::{ApiError, params};
use platbook_client::changes::ListingSummary;
use platbook_listing::{Listing, PropertyType, Visibility, states};
use platbook_protocol::Zip;
use platbook_protocol::problem::Code;

use crate::keys::implied_subtype_key;
use crate::number::NumericField;
use crate::place::{Area, Bounds, Place};
use crate::{Measure, Range, city_key, key, status_key};

const CORNERS_MAX: usize = 1_000;
/// Half of the earth's circumference.
const KM_MAX: f64 = 20_038.0;

/// Parameters that may repeat. A listing has to match every feature, and one value of the others.
pub const MAY_REPEAT: [&str; 8] =
    ["zip", "city", "status", "type", "market", "subtype", "feature", "without_feature"];

/// Conditions that a listing must all satisfy. An empty list imposes no condition.
#[derive(Clone, Debug, Default, PartialEq, Decode, Encode)]
pub struct Criteria {
    /// Accepted ZIPs.
    pub zips: Vec<Zip>,
    /// Accepted cities, normalized with [`key`].
    pub cities: Vec<String>,
    /// Accepted statuses, normalized with [`status_key`].
    pub statuses: Vec<String>,
    /// Accepted property types, normalized with [`key`].
    pub types: Vec<String>,
    /// Numeric ranges, all of which must match.
    pub limits: Vec<Limits>,
    /// Areas, all of which must contain the listing.
    pub areas: Vec<Area>,
}

/// An inclusive range of a numeric field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Limits {
    /// The field.
    pub of: NumericField,
    /// The lower bound.
    pub min: Option<u64>,
    /// The upper bound.
    pub max: Option<u64>,
}

impl Limits {
    /// Returns whether the value is present and within the range.
    pub fn has(&self, number: Option<u64>) -> bool {
        Range::from(*self).contains(number)
    }
}

impl Criteria {
    /// Parses and removes the criteria from `pairs`, leaving all other parameters.
    ///
    /// # Errors
    ///
    /// Fails if a value is invalid or a minimum exceeds its maximum.
    pub fn take(pairs: &mut Vec<(String, String)>) -> Result<Criteria, ApiError> {
        let mut criteria = Criteria::default();
        let mut circle = (None, None);
        let mut others = Vec::new();
        for (name, value) in pairs.drain(..) {
            if !criteria.set(&name, &value, &mut circle)? {
                others.push((name, value));
            }
        }
        *pairs = others;
        match circle {
            (Some(centre), Some(km)) if (0.0..=KM_MAX).contains(&km) => {
                criteria.areas.push(Area::Circle { centre, km });
            }
            (Some(_), Some(km)) => {
                return Err(bad(format!("km: {km} is not between 0 and {KM_MAX}")));
            }
            (Some(_), None) => return Err(bad("`near` requires a radius in `km`")),
            (None, Some(_)) => return Err(bad("`km` requires a centre in `near`")),
            (None, None) => {}
        }
        criteria.limits.iter().try_for_each(|limits| check_order((*limits).into()))?;
        Ok(criteria)
    }

    /// Matches a change-stream summary. City and year are ignored because a summary lacks them.
    pub fn fits(&self, zip: Zip, facts: &ListingSummary) -> bool {
        self.accepts_status(facts.status.as_deref()) && self.fits_but_for_status(zip, facts)
    }

    /// Like [`Criteria::fits`], but also ignores the status.
    pub fn fits_but_for_status(&self, zip: Zip, facts: &ListingSummary) -> bool {
        let place = facts.lat.zip(facts.lon).and_then(|(lat, lon)| Place::try_new(lat, lon));
        let ranges = self.limits.iter().filter(|limits| limits.of != NumericField::Year);
        let local = facts.property_type.as_deref();
        let standard = local.into_iter().filter_map(|name| Some(PropertyType::parse(name)?.name()));
        (self.zips.is_empty() || self.zips.contains(&zip))
            && self.accepts_type(local.into_iter().chain(standard))
            && ranges.into_iter().all(|limits| limits.has(limits.of.of(facts)))
            && self.areas.iter().all(|area| place.is_some_and(|place| area.contains(place)))
    }

    /// Returns whether a listing that is stored under `zip` is public and meets every criterion. A
    /// listing whose address is withheld is in no area, since a small area would reveal it.
    pub fn matches(&self, zip: Zip, listing: &Listing<'_>) -> bool {
        self.accepts_status(listing.status_name()) && self.matches_ignoring_status(zip, listing)
    }

    /// Like [`Criteria::matches`], but accepts any status.
    pub fn matches_ignoring_status(&self, zip: Zip, listing: &Listing<'_>) -> bool {
        let is_in_area = |area: &Area| {
            listing.visibility() == Visibility::Public
                && listing.coordinates().is_some_and(|(lat, lon)| area.contains(Place { lat, lon }))
        };
        let is_in_city = || {
            let city = listing.clone().into_public().and_then(|listing| listing.address().city);
            let city = city.as_deref().map(city_key);
            city.is_some_and(|city| self.cities.iter().any(|wanted| city_key(wanted) == city))
        };
        listing.is_public()
            && (self.zips.is_empty() || self.zips.contains(&zip))
            && (self.accepts_type(listing.type_names()) || self.names_subtype_of(listing))
            && self.limits.iter().all(|limits| limits.has(Measure::from(limits.of).of(listing)))
            && self.areas.iter().all(is_in_area)
            && (self.cities.is_empty() || is_in_city())
    }

    /// Rejects a city that includes its state, such as `Seattle, WA`, which would match nothing.
    /// Parsing does not check this, because stored searches must remain readable.
    pub fn check_cities(&self) -> Result<(), ApiError> {
        let states = self.cities.iter().filter_map(|city| states::find(city.rsplit_once(',')?.1));
        match states.map(|(code, _)| code).next() {
            None => Ok(()),
            Some(code) => Err(bad(format!(
                "city: omit the state ({code}); to tell cities of the same name apart, add `zip` \
                 or `bounds`"
            ))),
        }
    }

    /// Returns whether a standard or local status meets the status criterion.
    pub fn accepts_status(&self, status: Option<&str>) -> bool {
        let is_listed = |name: &str| {
            self.statuses.contains(&key(name)) || self.statuses.contains(&status_key(name))
        };
        self.statuses.is_empty() || status.is_some_and(is_listed)
    }

    /// Returns the standard keys of the accepted types that are subtypes, such as `house`.
    pub fn implied_subtypes(&self) -> Vec<String> {
        self.types.iter().filter_map(|name| implied_subtype_key(name)).collect()
    }

    fn names_subtype_of(&self, listing: &Listing<'_>) -> bool {
        listing.sub_type().is_some_and(|name| self.implied_subtypes().contains(&key(&name)))
    }

    fn accepts_type<'a>(&self, mut names: impl Iterator<Item = &'a str>) -> bool {
        self.types.is_empty() || names.any(|name| self.types.contains(&key(name)))
    }

    /// Applies one parameter. Returns `false` if it is not a criterion.
    fn set(
        &mut self,
        name: &str,
        text: &str,
        (near, km): &mut (Option<Place>, Option<f64>),
    ) -> Result<bool, ApiError> {
        match name {
            "zip" => self.zips.push(params::zip(text)?),
            "city" => self.cities.push(key(text)),
            "status" => self.statuses.push(status_key(text)),
            "type" => self.types.push(key(text)),
            "near" => {
                let [centre] = places(name, text)?[..] else {
                    return Err(bad("near: expected one point as lat,lon"));
                };
                *near = Some(centre);
            }
            "km" => *km = Some(value(name, text)?),
            "bounds" => self.areas.push(bounds(&places(name, text)?)?),
            "polygon" => {
                let corners = places(name, text)?;
                if !(3..=CORNERS_MAX).contains(&corners.len()) {
                    let count = corners.len();
                    let detail =
                        format!("polygon: expected 3 to {CORNERS_MAX} points, got {count}");
                    return Err(bad(detail));
                }
                self.areas.push(Area::Polygon(corners));
            }
            _ => return self.set_limit(name, text),
        }
        Ok(true)
    }

    fn set_limit(&mut self, name: &str, text: &str) -> Result<bool, ApiError> {
        let Some((side @ ("min" | "max"), of)) = name.split_once('_') else { return Ok(false) };
        let limited =
            NumericField::ALL.into_iter().filter(|number| *number != NumericField::Listed);
        let Some(of) = limited.into_iter().find(|one| one.name() == of) else { return Ok(false) };
        let value = Measure::from(of).parse(name, text)?;
        let place = self.limits.iter().position(|limits| limits.of == of);
        let place = place.unwrap_or_else(|| {
            self.limits.push(Limits { of, min: None, max: None });
            self.limits.len() - 1
        });
        match side {
            "min" => self.limits[place].min = Some(value),
            _ => self.limits[place].max = Some(value),
        }
        Ok(true)
    }
}

/// Rejects a range whose minimum exceeds its maximum.
pub(crate) fn check_order(Range { of, min, max }: Range) -> Result<(), ApiError> {
    if min.zip(max).is_some_and(|(min, max)| min > max) {
        let detail = format!("min_{0} must not exceed max_{0}", of.name());
        return Err(ApiError::new(Code::ImpossibleFilter, detail));
    }
    Ok(())
}

fn bounds(corners: &[Place]) -> Result<Area, ApiError> {
    let [south_west, north_east] = corners else {
        return Err(bad("bounds: expected two corners as south,west,north,east"));
    };
    let (Place { lat: south, lon: west }, Place { lat: north, lon: east }) =
        (*south_west, *north_east);
    if south > north {
        return Err(bad("bounds: the first corner must be the south-west one"));
    }
    Ok(Area::Bounds(Bounds { south, west, north, east }))
}

/// Parses a list of `lat,lon` pairs separated by commas, semicolons, vertical bars or spaces.
pub fn places(name: &str, text: &str) -> Result<Vec<Place>, ApiError> {
    let parts = text.split([',', ';', '|', ' ']).filter(|part| !part.is_empty());
    let numbers = parts.map(|part| value::<f64>(name, part)).collect::<Result<Vec<_>, _>>()?;
    let (pairs, rest) = numbers.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(bad(format!("{name}: expected pairs of numbers as lat,lon")));
    }
    let place = |[lat, lon]: &[f64; 2]| {
        let invalid = || bad(format!("{name}: {lat},{lon} is out of range; latitude comes first"));
        Place::try_new(*lat, *lon).ok_or_else(invalid)
    };
    pairs.iter().map(place).collect()
}

/// Parses a numeric parameter.
pub fn value<T: FromStr>(name: &str, text: &str) -> Result<T, ApiError> {
    text.parse().map_err(|_| bad(format!("{name}: `{text}` is not a number in range")))
}

/// Creates a `bad_query` error.
pub fn bad(detail: impl Into<String>) -> ApiError {
    ApiError::new(Code::BadQuery, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(query: &str) -> Result<Criteria, Code> {
        let uri = format!("/?{query}").parse().expect("a URI");
        let mut pairs = params::query(&uri, &MAY_REPEAT).map_err(|error| error.code())?;
        let criteria = Criteria::take(&mut pairs).map_err(|error| error.code())?;
        if pairs.is_empty() { Ok(criteria) } else { Err(Code::NotFound) }
    }

    #[test]
    fn valid_parameters_are_parsed() {
        let criteria = take(
            "zip=98103&zip=98103-1234&status=ActiveUnderContract&min_price=5&max_price=9\
             &min_baths=1.5&bounds=47,-123,48,-122&near=47.6,-122.3&km=2",
        );
        let criteria = criteria.expect("valid");
        assert_eq!((criteria.zips.len(), &criteria.statuses[0][..]), (2, "activeundercontract"));
        let price = Limits { of: NumericField::Price, min: Some(5), max: Some(9) };
        assert!(criteria.limits.contains(&price), "{criteria:?}");
        assert_eq!(criteria.areas.len(), 2);
    }

    #[test]
    fn invalid_parameters_are_rejected() {
        for (query, code) in [
            ("zip=9810", Code::BadZip),
            ("min_price=9&max_price=5", Code::ImpossibleFilter),
            ("min_price=-1", Code::BadQuery),
            ("min_baths=NaN", Code::BadQuery),
            ("bounds=48,-122,47,-123", Code::BadQuery),
            ("bounds=-123,47,-122,48", Code::BadQuery),
            ("near=47.6,-122.3", Code::BadQuery),
            ("near=47.6,-122.3&km=NaN", Code::BadQuery),
            ("polygon=1,1,2,2", Code::BadQuery),
            ("polygon=1,1,2,2,3", Code::BadQuery),
            ("min_speed=1", Code::NotFound),
            ("min_listed=1", Code::NotFound),
        ] {
            assert_eq!(take(query).expect_err(query), code, "{query}");
        }
    }

    #[test]
    fn a_city_with_its_state_is_readable_but_fails_the_check() {
        for (city, is_valid) in [
            ("Seattle, WA", false),
            ("Santa Fe, new mexico", false),
            ("Washington", true),
            ("Islamorada, Village of Islands", true),
        ] {
            let criteria = take(&format!("city={}", city.replace(' ', "+"))).expect("readable");
            assert_eq!(criteria.check_cities().is_ok(), is_valid, "{city}");
        }
    }

    #[test]
    fn a_listing_must_match_every_criterion() {
        let zip: Zip = "98103".parse().expect("a ZIP");
        let mut facts = ListingSummary::default();
        (facts.price, facts.status) = (Some(500_000), Some("Active Under Contract".to_string()));
        (facts.lat, facts.lon, facts.baths) = (Some(47.6), Some(-122.3), Some(2.5));
        for (query, fits) in [
            ("", true),
            ("zip=98103&status=activeUnderContract&min_price=500000", true),
            ("zip=98004&zip=98103&min_baths=2.5&near=47.61,-122.3&km=2", true),
            ("min_year=1990&city=Seattle", true),
            ("zip=98004", false),
            ("status=Active", false),
            ("max_price=499999", false),
            ("min_beds=0", false),
            ("bounds=40,-100,41,-99", false),
        ] {
            assert_eq!(take(query).expect("valid").fits(zip, &facts), fits, "{query}");
        }
    }
}
