//! The complete set of conditions, including those that need the body of a listing.

use bincode::{Decode, Encode};
use platbook_api::ApiError;
use platbook_listing::{Feature, Listing, Market};
use platbook_protocol::Zip;

use crate::criteria::check_order;
use crate::{Criteria, Measure, NumericField, Range, bad, key, subtype_key};

/// A budget of at least this amount is for a purchase, so it excludes rentals.
pub const PURCHASE_MIN: u64 = 25_000;

/// Conditions that a listing must all satisfy. An empty list imposes no condition.
///
/// Store the parameters, not the binary encoding, which changes when a condition is added.
#[derive(Clone, Debug, Default, PartialEq, Decode, Encode)]
#[non_exhaustive]
pub struct Filter {
    /// The conditions on location, status, type and the basic numbers.
    pub criteria: Criteria,
    /// Accepted markets, by [`Market::name`].
    pub markets: Vec<String>,
    /// Accepted subtypes, normalized with [`subtype_key`].
    pub subtypes: Vec<String>,
    /// Required features, by [`Feature::name`].
    pub features: Vec<String>,
    /// Features that the listing must not be known to have.
    pub excluded_features: Vec<String>,
    /// Ranges of the measures that [`Criteria::limits`] does not cover.
    pub ranges: Vec<Range>,
}

impl From<Criteria> for Filter {
    fn from(criteria: Criteria) -> Filter {
        Filter { criteria, ..Filter::default() }
    }
}

impl Filter {
    /// Parses and removes the conditions from `pairs`, leaving all other parameters.
    ///
    /// # Errors
    ///
    /// Fails if a value is invalid or a minimum exceeds its maximum.
    pub fn take(pairs: &mut Vec<(String, String)>) -> Result<Filter, ApiError> {
        let mut filter = Filter::from(Criteria::take(pairs)?);
        for (name, text) in std::mem::take(pairs) {
            if !filter.set(&name, &text)? {
                pairs.push((name, text));
            }
        }
        filter.ranges.iter().copied().try_for_each(check_order)?;
        Ok(filter)
    }

    /// Excludes rentals if the maximum price is at least [`PURCHASE_MIN`], unless a market or a
    /// type is named. A subtype such as `house` does not identify a market.
    #[must_use]
    pub fn with_implied_market(mut self) -> Filter {
        let Criteria { limits, types, .. } = &self.criteria;
        let price = limits.iter().find(|limits| limits.of == NumericField::Price);
        let is_purchase = price.is_some_and(|price| price.max >= Some(PURCHASE_MIN));
        let names_type = self.criteria.implied_subtypes().len() < types.len();
        if is_purchase && !names_type && self.markets.is_empty() {
            self.markets = vec![Market::Sale.name().into(), Market::Land.name().into()];
        }
        self
    }

    /// Returns whether a listing that is stored under `zip` is public and meets every condition.
    pub fn matches(&self, zip: Zip, listing: &Listing<'_>) -> bool {
        self.criteria.accepts_status(listing.status_name())
            && self.matches_ignoring_status(zip, listing)
    }

    /// Like [`Filter::matches`], but accepts any status.
    pub fn matches_ignoring_status(&self, zip: Zip, listing: &Listing<'_>) -> bool {
        let has = |name: &String| listing.features().any(|feature| feature.name() == name);
        let is_market = |name: &String| name == listing.market().name();
        self.criteria.matches_ignoring_status(zip, listing)
            && (self.markets.is_empty() || self.markets.iter().any(is_market))
            && (self.subtypes.is_empty()
                || listing.sub_type().is_some_and(|name| self.subtypes.contains(&key(&name))))
            && self.features.iter().all(has)
            && !self.excluded_features.iter().any(has)
            && self.ranges.iter().all(|range| range.contains(range.of.of(listing)))
    }

    /// Applies one parameter. Returns `false` if it is not a condition.
    fn set(&mut self, name: &str, text: &str) -> Result<bool, ApiError> {
        let markets = [Market::Sale, Market::Lease, Market::Land].map(Market::name).into_iter();
        let features = Feature::ALL.iter().map(|feature| feature.name());
        match name {
            "market" => choose(name, text, markets, &mut self.markets)?,
            "subtype" => self.subtypes.push(subtype_key(text)),
            "feature" => choose(name, text, features, &mut self.features)?,
            "without_feature" => choose(name, text, features, &mut self.excluded_features)?,
            _ => return self.set_bound(name, text),
        }
        Ok(true)
    }

    fn set_bound(&mut self, name: &str, text: &str) -> Result<bool, ApiError> {
        let Some((side @ ("min" | "max"), of)) = name.split_once('_') else { return Ok(false) };
        let Some(&of) = Measure::ALL.iter().find(|one| one.name() == of) else { return Ok(false) };
        let known = self.ranges.iter().position(|range| range.of == of);
        let mut range =
            known.map_or(Range { of, min: None, max: None }, |at| self.ranges.remove(at));
        let bound = if side == "min" { &mut range.min } else { &mut range.max };
        *bound = Some(of.parse(name, text)?);
        self.ranges.push(range);
        Ok(true)
    }
}

/// Adds the choice that `text` names to `chosen`.
fn choose(
    name: &str,
    text: &str,
    choices: impl Iterator<Item = &'static str> + Clone,
    chosen: &mut Vec<String>,
) -> Result<(), ApiError> {
    let wanted = key(text);
    let Some(choice) = choices.clone().find(|choice| key(choice) == wanted) else {
        let choices = choices.collect::<Vec<_>>().join(", ");
        return Err(bad(format!("{name}: `{text}` is not one of {choices}")));
    };
    if !chosen.iter().any(|known| known == choice) {
        chosen.push(choice.to_string());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use platbook_api::params;

    use super::*;

    const HOME: &str = r#"{"list_price":"$450,000","OriginalListPrice":475000,"MlsStatus":"Sold",
        "PropertyType":"Condo","BathroomsFull":2,"BathroomsHalf":1,"City":"St. Louis","SqFt":1500,
        "WaterfrontYN":"Y","Latitude":38.6,"Longitude":-90.2,"YearBuilt":"1990","Levels":["Two"],
        "AssociationFee":1200,"AssociationFeeFrequency":"Annually"}"#;

    fn take(query: &str) -> Result<Filter, ApiError> {
        let mut pairs = params::query(&format!("/?{query}").parse().unwrap(), &crate::MAY_REPEAT)?;
        let filter = Filter::take(&mut pairs)?;
        assert!(pairs.is_empty(), "{pairs:?}");
        Ok(filter)
    }

    fn matches(query: &str, body: &str) -> bool {
        take(query).unwrap().matches(Zip::Unknown, &platbook_listing::read(body.as_bytes()))
    }

    #[test]
    fn conditions_apply_to_interpreted_values() {
        for (matching, other) in [
            ("max_price=450000", "max_price=449999"),
            ("min_baths=2.5", "min_baths=3"),
            ("status=sold", "status=Active"),
            ("type=Residential", "type=ResidentialLease"),
            ("type=condo", "type=Townhouse"),
            ("type=condominium&type=Land", "type=house"),
            ("subtype=condos", "subtype=house"),
            ("city=Saint+Louis", "city=Louis"),
            ("market=sale&market=land", "market=lease"),
            ("feature=Waterfront", "feature=waterfront&feature=air_conditioning"),
            ("without_feature=pool", "without_feature=waterfront"),
            ("min_price_cut=25000", "min_price_cut=25001"),
            ("max_price_per_sqft=300", "max_price_per_sqft=299"),
            ("min_year=1990", "min_year=1991"),
            ("min_stories=1.5&max_stories=2", "max_stories=1"),
            ("max_hoa=100", "max_hoa=99"),
        ] {
            assert!(matches(matching, HOME), "{matching}");
            assert!(!matches(other, HOME), "{other}");
        }
    }

    #[test]
    fn hidden_listings_and_withheld_coordinates_never_match() {
        let with = |flag: &str| HOME.replacen('{', &format!(r#"{{"{flag}":"f","#), 1);
        assert!(!matches("", &with("InternetEntireListingDisplayYn")));
        assert!(matches("", &with("InternetAddressDisplayYn")));
        assert!(matches("bounds=38,-91,39,-90", HOME));
        assert!(!matches("bounds=38,-91,39,-90", &with("InternetAddressDisplayYn")));
    }

    #[test]
    fn invalid_conditions_are_rejected() {
        for query in ["market=auction", "feature=moat", "min_lot=2&max_lot=1", "min_stories=NaN"] {
            assert!(take(query).is_err(), "{query}");
        }
    }

    #[test]
    fn rents_are_compared_per_month() {
        let weekly = r#"{"ListPrice":"$900 per week"}"#;
        assert!(!matches("market=lease&max_price=2000", weekly));
        assert!(matches("min_price=3900&max_price=3900", weekly));
    }

    #[test]
    fn a_purchase_budget_excludes_rentals_unless_they_are_requested() {
        let rental = platbook_listing::read(br#"{"PropertyType":"SFR","ListPrice":"$900/mo"}"#);
        for (query, expected) in [
            ("max_price=650000", false),
            ("max_price=650000&type=house", false),
            ("max_price=2000&type=house", true),
            ("max_price=650000&market=lease", true),
            ("max_price=650000&type=ResidentialLease", true),
        ] {
            let filter = take(query).unwrap().with_implied_market();
            assert_eq!(filter.matches(Zip::Unknown, &rental), expected, "{query}");
        }
    }
}
