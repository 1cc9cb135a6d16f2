//! The values that search filters compare, in a fixed size, so that no bodies are kept in memory.

use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use platbook_criteria::place::Place;
use platbook_criteria::{Filter, Measure, Range, city_key, key, status_key};
use platbook_listing::{Feature, Listing, Market};
use platbook_protocol::Zip;
use platbook_valuation::Identity;

const UNKNOWN: u64 = u64::MAX;

/// The public values of a home for sale. Names are hashed.
#[derive(Clone, Debug, PartialEq, Decode, Encode)]
pub(crate) struct Profile {
    measures: [u64; Measure::ALL.len()],
    pub(crate) place: Option<Place>,
    city: u64,
    status: u64,
    subtype: u64,
    types: [u64; 2],
    /// One bit for each of [`Feature::ALL`].
    features: u32,
}

fn bits(is_set: impl Fn(Feature) -> bool) -> u32 {
    Feature::ALL.iter().fold(0, |bits, feature| bits << 1 | u32::from(is_set(*feature)))
}

/// A place under which flags are indexed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Locality {
    Zip(Zip),
    City(u64),
}

/// Returns disjoint places that contain all matches of a filter, or none if it names no place.
pub(crate) fn localities(filter: &Filter) -> BTreeSet<Locality> {
    let city = |name: &String| Locality::City(Identity::hash(&city_key(name)));
    match &filter.criteria.zips[..] {
        [] => filter.criteria.cities.iter().map(city).collect(),
        zips => zips.iter().copied().map(Locality::Zip).collect(),
    }
}

impl Profile {
    pub(crate) fn localities(&self, zip: Zip) -> [Locality; 2] {
        [Locality::Zip(zip), Locality::City(self.city)]
    }

    pub(crate) fn measure(&self, of: Measure) -> Option<u64> {
        Some(self.measures[of as usize]).filter(|value| *value != UNKNOWN)
    }

    /// Returns `None` if the listing is hidden.
    pub(crate) fn of(listing: &Listing<'_>) -> Option<Profile> {
        let listing = listing.clone().into_public()?;
        let hash = |key: Option<String>| key.map_or(UNKNOWN, |key| Identity::hash(&key));
        Some(Profile {
            measures: std::array::from_fn(|at| Measure::ALL[at].of(&listing).unwrap_or(UNKNOWN)),
            place: listing.coordinates().map(|(lat, lon)| Place { lat, lon }),
            city: hash(listing.address().city.as_deref().map(city_key)),
            status: hash(listing.status_name().map(status_key)),
            subtype: hash(listing.sub_type().as_deref().map(key)),
            types: [0, 1].map(|index| hash(listing.type_names().nth(index).map(key))),
            features: bits(|feature| listing.has(feature) == Some(true)),
        })
    }
}

/// Returns the equivalent of [`Filter::matches`] for profiles.
pub(crate) fn matcher(filter: &Filter) -> impl Fn(Zip, &Profile) -> bool {
    let criteria = &filter.criteria;
    let cities = criteria.cities.iter().map(|city| city_key(city)).collect();
    let names = [&cities, &criteria.statuses, &filter.subtypes, &criteria.types];
    let [cities, statuses, subtypes, types] =
        names.map(|keys| keys.iter().map(|key| Identity::hash(key)).collect::<BTreeSet<_>>());
    let zips: BTreeSet<Zip> = criteria.zips.iter().copied().collect();
    let [required, excluded] = [&filter.features, &filter.excluded_features]
        .map(|names| bits(|feature| names.iter().any(|name| name == feature.name())));
    let limits = criteria.limits.iter().map(|limits| Range::from(*limits));
    let ranges: Vec<Range> = limits.chain(filter.ranges.iter().copied()).collect();
    let has_sales =
        filter.markets.is_empty() || filter.markets.iter().any(|name| name == Market::Sale.name());
    move |zip, profile| {
        let accepts = |wanted: &BTreeSet<u64>, hash| wanted.is_empty() || wanted.contains(&hash);
        has_sales
            && (zips.is_empty() || zips.contains(&zip))
            && accepts(&cities, profile.city)
            && accepts(&statuses, profile.status)
            && accepts(&subtypes, profile.subtype)
            && profile.types.iter().any(|hash| accepts(&types, *hash))
            && profile.features & required == required
            && profile.features & excluded == 0
            && ranges.iter().all(|range| range.contains(profile.measure(range.of)))
            && criteria.areas.iter().all(|area| profile.place.is_some_and(|at| area.contains(at)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_matches_the_same_filters_as_its_listing() {
        let home = r#"{"ListPrice":450000,"MlsStatus":"New","PropertyType":"Condo","Baths":2.5,
            "City":"St. Louis","WaterfrontYN":"Y","Latitude":38.6,"Longitude":-90.2,"SqFt":1500}"#;
        let withheld = home.replacen('{', r#"{"InternetAddressDisplayYN":false,"#, 1);
        let conditions = "zip=63101 max_price=450000 max_price=9 min_baths=2.5 min_year=1 \
            status=active status=sold type=condo type=Residential type=land subtype=condos \
            subtype=house city=st-louis city=Louis market=sale market=lease feature=waterfront \
            feature=pool without_feature=waterfront max_price_per_sqft=300 bounds=38,-91,39,-90";
        for (name, value) in conditions.split(' ').filter_map(|pair| pair.split_once('=')) {
            let filter = Filter::take(&mut vec![(name.into(), value.into())]).unwrap();
            for listing in [home, &withheld, "{}"].map(str::as_bytes).map(platbook_listing::read) {
                let profile = Profile::of(&listing).unwrap();
                let found = matcher(&filter)(Zip::Unknown, &profile);
                let own = profile.localities(Zip::Unknown).into();
                assert!(!found || localities(&filter).is_subset(&own), "{name}={value}");
                assert_eq!(found, filter.matches(Zip::Unknown, &listing), "{name}={value}");
            }
        }
    }
}
