//! A compact copy of the values that decide whether a listing matches a search.
//!
//! A change carries only a summary of the previous version, which lacks its visibility, city and
//! features and may have been computed by an earlier release. The service therefore stores a
//! profile of every listing. A profile expands to a small body, so filters treat it as a listing.

use std::sync::LazyLock;

use platbook_criteria::Measure;
use platbook_listing::history::History;
use platbook_listing::{Date, Feature, Field, Listing, Mapping, Visibility};
use platbook_protocol::Zip;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::model::transition::ListingState;

/// Longer values are omitted, which bounds the size of a profile.
const VALUE_BYTES_MAX: usize = 256;

/// The order is part of the stored format. After adding a field, increment [`VERSION`].
const FIELDS: [Field; 36] = [
    Field::PostalCode,
    Field::InternetEntireListingDisplayYN,
    Field::InternetAddressDisplayYN,
    Field::StandardStatus,
    Field::StatusChangeTimestamp,
    Field::OnMarketDate,
    Field::PropertyType,
    Field::PropertySubType,
    Field::ListPrice,
    Field::OriginalListPrice,
    Field::ClosePrice,
    Field::LeaseAmountFrequency,
    Field::AssociationFeeMonthly,
    Field::BedroomsTotal,
    Field::BathroomsTotalDecimal,
    Field::LivingArea,
    Field::LotSizeSquareFeet,
    Field::YearBuilt,
    Field::Stories,
    Field::GarageSpaces,
    Field::Latitude,
    Field::Longitude,
    Field::City,
    Field::StateOrProvince,
    Field::CountyOrParish,
    Field::WaterfrontYN,
    Field::ViewYN,
    Field::PoolPrivateYN,
    Field::SpaYN,
    Field::GarageYN,
    Field::FireplaceYN,
    Field::BasementYN,
    Field::CoolingYN,
    Field::HorseYN,
    Field::NewConstructionYN,
    Field::SeniorCommunityYN,
];
const VERSION: u64 = 1;

/// Identifies the layout and the field mapping. Stored profiles are rebuilt when it changes.
pub(crate) fn fingerprint() -> u64 {
    platbook_listing::mapping().fingerprint().wrapping_add(VERSION)
}

/// One line per entry of [`FIELDS`], containing a JSON value or nothing.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Profile(pub(crate) String);

/// An expanded [`Profile`].
pub(crate) struct Expanded {
    pub(crate) zip: Zip,
    body: String,
}

impl Expanded {
    pub(crate) fn listing(&self) -> Listing<'_> {
        // The configured mapping was applied when the profile was created.
        static STANDARD: LazyLock<Mapping> = LazyLock::new(Mapping::default);
        Listing::new(&STANDARD, self.body.as_bytes())
    }
}

impl Profile {
    pub(crate) fn new(zip: Zip, listing: &Listing<'_>) -> Profile {
        let address = listing.address();
        let lines = FIELDS.map(|field| {
            let value = match field {
                Field::PostalCode => Some(zip.as_str().into()),
                Field::City => address.city.as_deref().map(Value::from),
                Field::StateOrProvince => address.state.as_deref().map(Value::from),
                _ => value(listing, field),
            };
            let json = value.map(|value| value.to_string());
            json.filter(|json| json.len() <= VALUE_BYTES_MAX).unwrap_or_default()
        });
        Profile(lines.join("\n"))
    }

    pub(crate) fn zip(&self) -> Zip {
        Zip::try_parse(self.get(Field::PostalCode).trim_matches('"')).unwrap_or(Zip::Unknown)
    }

    pub(crate) fn expand(&self) -> Expanded {
        let fields = self.values().filter(|(_, json)| !json.is_empty());
        let fields: Vec<_> =
            fields.map(|(field, json)| format!("\"{}\":{json}", field.name())).collect();
        Expanded { zip: self.zip(), body: format!("{{{}}}", fields.join(",")) }
    }

    /// Approximates an earlier version from its summary. Anything else is assumed to be unchanged,
    /// so that a value which an earlier release could not read does not make a listing new.
    pub(crate) fn rewind(&self, earlier: &ListingState) -> Profile {
        let price = earlier.facts.price.filter(|price| *price > 0);
        let known = [
            (Field::PostalCode, Some(Value::from(earlier.zip.as_str()))),
            (Field::ListPrice, price.map(Value::from)),
            (Field::StandardStatus, earlier.facts.status.as_deref().map(Value::from)),
        ];
        let known = known.into_iter().filter_map(|(field, value)| Some((field, value?)));
        known.fold(self.clone(), |profile, (field, value)| profile.with(field, &value.to_string()))
    }

    /// Keeps the previous asking price if this version has none, so that a temporary placeholder
    /// neither hides a price cut nor makes the listing new afterwards.
    pub(crate) fn or_price_of(&self, previous: &Profile) -> Profile {
        let terms = [Field::PropertyType, Field::LeaseAmountFrequency];
        let has_same_terms = terms.into_iter().all(|field| self.get(field) == previous.get(field));
        if has_same_terms && self.get(Field::ListPrice).is_empty() {
            return self.with_price_of(previous);
        }
        self.clone()
    }

    pub(crate) fn with_price_of(&self, other: &Profile) -> Profile {
        self.with(Field::ListPrice, other.get(Field::ListPrice))
    }

    /// Replaces the closing price. Without one, the listing still counts as sold.
    pub(crate) fn with_close_price(&self, price: Option<u64>) -> Profile {
        let json = price.map_or("\"unreadable\"".into(), |price| price.to_string());
        self.with(Field::ClosePrice, &json)
    }

    pub(crate) fn close_price(&self) -> Option<u64> {
        self.get(Field::ClosePrice).parse().ok()
    }

    pub(crate) fn list_price(&self) -> Option<u64> {
        self.get(Field::ListPrice).parse().ok()
    }

    fn values(&self) -> impl Iterator<Item = (Field, &str)> {
        FIELDS.into_iter().zip(self.0.split('\n'))
    }

    fn get(&self, wanted: Field) -> &str {
        self.values().find(|(field, _)| *field == wanted).map_or("", |(_, json)| json)
    }

    fn with(&self, replaced: Field, json: &str) -> Profile {
        let lines = self.values().map(|(field, old)| if field == replaced { json } else { old });
        Profile(lines.collect::<Vec<_>>().join("\n"))
    }
}

/// Returns the value under which the model reads the same result from the standard field.
fn value(listing: &Listing<'_>, field: Field) -> Option<Value> {
    let flag = |is_set: bool| Value::from(u8::from(is_set));
    let has = |feature| listing.has(feature).map(flag);
    Some(match field {
        Field::InternetEntireListingDisplayYN => flag(listing.is_public()),
        Field::InternetAddressDisplayYN => flag(listing.visibility() == Visibility::Public),
        Field::StandardStatus => listing.status_name()?.into(),
        Field::StatusChangeTimestamp => {
            listing.status_on().or_else(|| listing.modified_at().map(Date::of))?.to_string().into()
        }
        Field::OnMarketDate => {
            let millis = listing.listed_at()?.0.try_into().ok()?;
            jiff::Timestamp::from_millisecond(millis).ok()?.to_string().into()
        }
        // The provider's name comes last, and the standard name is derived from it.
        Field::PropertyType => listing.type_names().last()?.into(),
        Field::PropertySubType => listing.text(field).or_else(|| listing.sub_type())?.into(),
        Field::ListPrice => listing.list_price()?.into(),
        Field::OriginalListPrice => History::of(listing).first_price?.into(),
        // Without the sign of a sale, the asking price would make the profile an offer.
        Field::ClosePrice if listing.status_name().is_none() && listing.list_price().is_some() => {
            "unreadable".into()
        }
        Field::ClosePrice => listing.close_price()?.into(),
        Field::LeaseAmountFrequency => match listing.lease_frequency() {
            Some(frequency) => frequency.name().into(),
            None => listing.text(field)?.into(),
        },
        Field::AssociationFeeMonthly => {
            Measure::Hoa.of(listing).map_or_else(|| "unreadable".into(), Value::from)
        }
        Field::BedroomsTotal => listing.beds()?.into(),
        Field::BathroomsTotalDecimal => listing.baths()?.into(),
        Field::LivingArea => listing.living_area()?.into(),
        Field::LotSizeSquareFeet => Measure::Lot.of(listing)?.into(),
        Field::Stories => {
            (Measure::Stories.of(listing)? as f64 / Measure::Stories.scale() as f64).into()
        }
        Field::Latitude => listing.coordinates()?.0.into(),
        Field::Longitude => listing.coordinates()?.1.into(),
        Field::WaterfrontYN => has(Feature::Waterfront)?,
        Field::ViewYN => has(Feature::View)?,
        Field::PoolPrivateYN => has(Feature::Pool)?,
        Field::SpaYN => has(Feature::Spa)?,
        Field::GarageYN => has(Feature::Garage)?,
        Field::FireplaceYN => has(Feature::Fireplace)?,
        Field::BasementYN => has(Feature::Basement)?,
        Field::CoolingYN => has(Feature::AirConditioning)?,
        Field::HorseYN => has(Feature::Horses)?,
        Field::NewConstructionYN => has(Feature::NewConstruction)?,
        Field::SeniorCommunityYN => has(Feature::SeniorCommunity)?,
        _ => listing.json(field)?,
    })
}

#[cfg(test)]
mod tests {
    use platbook_listing::spellings::Sample;
    use platbook_listing::{Kind, read};

    use super::*;

    fn filtered_values(listing: &Listing<'_>) -> String {
        let measures: Vec<_> = Measure::ALL.iter().map(|measure| measure.of(listing)).collect();
        let features: Vec<_> = listing.features().collect();
        let types = (listing.type_names().collect::<Vec<_>>(), listing.sub_type());
        let place = (listing.coordinates(), listing.address().city);
        let display = (listing.is_public(), listing.visibility() == Visibility::Public);
        let offer = (listing.status_name(), listing.market(), listing.price());
        format!("{:?}", (measures, features, types, place, display, offer))
    }

    #[test]
    fn a_profile_preserves_every_value_that_filters_read() {
        let mut bodies = Vec::from(
            [
                "not JSON",
                r#"{"ListPrice":5,"OffMarketDate":"2024-05-06","AssociationYN":true}"#,
                r#"{"PropertyType":"Condo","Price":"$600/wk","Levels":["One and One Half"]}"#,
                r#"{"PropertyType":"A","PropertySubType":"SFR","MlsStatus":"Q","Baths":2.1}"#,
                r#"{"AssociationFee":1200,"AssociationFeeFrequency":"Annually","Baths":2.25}"#,
                r#"{"AssociationFee":"ask","GarageSpaces":2,"GarageYN":"N","View":["Lake"]}"#,
                r#"{"Address":"1 Elm St, Kent, WA 98030","ListPrice":9,"OriginalPrice":"$1K"}"#,
                r#"{"ListPrice":8,"@platbook.history":{"first_price":9,"cuts":1}}"#,
                r#"{"Rent":900,"RentFrequency":"varies","ListDate":"2024-05-06T23:00:00-07:00"}"#,
                r#"{"SoldPrice":5,"SoldDate":"5/6/2024","Beds":"Studio","City":"A\nB"}"#,
            ]
            .map(String::from),
        );
        let flags = Field::ALL.iter().filter(|field| field.kind() == Kind::Flag);
        bodies.extend(flags.map(|field| format!(r#"{{"{}":"Y"}}"#, field.name())));
        for seed in 0..500 {
            let mut sample = Sample::new(seed);
            sample.is_public = seed % 7 > 0;
            sample.shows_address = seed % 5 > 0;
            bodies.push(sample.spell("a", "98103", seed));
        }
        for body in bodies {
            let listing = read(body.as_bytes());
            let expanded = Profile::new(listing.zip(), &listing).expand();
            assert_eq!(expanded.zip, listing.zip());
            assert_eq!(filtered_values(&expanded.listing()), filtered_values(&listing), "{body}");
        }
    }
}
