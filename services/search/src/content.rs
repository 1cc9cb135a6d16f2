//! Extracts and analyzes the searchable content of a listing.
//!
//! Everything comes from the public view of the listing model, so private fields and withheld
//! addresses never reach an index.

use platbook_criteria::Measure;
use platbook_criteria::place::Place;
use platbook_listing::names::contains_any;
use platbook_listing::{Access, Address, Feature, Field, Kind, Listing};

use crate::background::{self, Arrival};
use crate::condition::{Tag, TermField};
use crate::text::{names, words};

/// The value of [`Tag::Lacks`] for a listing that is not offered.
pub(crate) const OFFER: &str = "offer";
/// The length of the code that MLS Grid puts before an MLS number. Flyers and signs omit it.
const GRID_PREFIX_BYTES: usize = 3;

/// The searchable content of a public listing. In analyzed text, each line is one value.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Content {
    pub(crate) description: String,
    pub(crate) address: String,
    pub(crate) names: String,
    pub(crate) tags: String,
    pub(crate) numbers: [Option<u64>; Measure::ALL.len()],
    pub(crate) place: Option<Place>,
    pub(crate) status: Option<String>,
    /// The standard type, followed by the provider's if it differs.
    pub(crate) types: Vec<String>,
    pub(crate) subtype: Option<String>,
    pub(crate) market: &'static str,
    pub(crate) features: Vec<&'static str>,
    pub(crate) city: Option<String>,
    pub(crate) state: Option<String>,
    pub(crate) street: Option<String>,
}

/// Returns the noun that a field's values leave out: `View: Lake` means a lake view.
fn implied_noun(field: Field) -> Option<&'static str> {
    Some(match field {
        Field::Basement => "basement",
        Field::CommunityFeatures => "community",
        Field::CountyOrParish => "county",
        Field::ElementarySchool | Field::MiddleOrJuniorSchool | Field::HighSchool => "school",
        Field::Fencing => "fence",
        Field::FireplaceFeatures => "fireplace",
        Field::Flooring => "floor",
        Field::Heating => "heat",
        Field::LaundryFeatures => "laundry",
        Field::LotFeatures => "lot",
        Field::ParkingFeatures => "parking",
        Field::PoolFeatures => "pool",
        Field::PropertyCondition => "condition",
        Field::Roof => "roof",
        Field::View => "view",
        _ => return None,
    })
}

/// Returns whether a local status reports a price cut, which the standard status does not show.
fn has_reduced_status(listing: &Listing<'_>) -> bool {
    [Field::StandardStatus, Field::MlsStatus, Field::Status]
        .into_iter()
        .filter_map(|field| listing.text(field))
        .any(|status| contains_any(&status, "reduced|reduction|pricecut|pricedrop"))
}

impl Content {
    /// Returns `None` if the listing is hidden.
    pub(crate) fn new(listing: Listing<'_>, arrival: &Arrival) -> Option<Content> {
        let is_from_grid =
            listing.permissions().iter().any(|(field, _)| *field == Field::MlgCanView);
        let listing = listing.into_public()?;
        let remarks_bytes = listing.raw(Field::PublicRemarks).map_or(0, str::len);
        let mut content = Content {
            description: String::with_capacity(remarks_bytes + 512),
            address: String::with_capacity(64),
            names: String::with_capacity(192),
            tags: String::with_capacity(256),
            numbers: std::array::from_fn(|at| Measure::ALL[at].of(&listing)),
            place: listing.coordinates().and_then(|(lat, lon)| Place::try_new(lat, lon)),
            status: listing.status_name().map(str::to_string),
            types: listing.type_names().map(str::to_string).collect(),
            market: listing.market().name(),
            ..Content::default()
        };
        listing.for_each_public_text(|field, text| content.add_text(field, text));
        if is_from_grid && let Some(number) = listing.text(Field::ListingId) {
            content.add_name(number.get(GRID_PREFIX_BYTES..).unwrap_or_default());
        }
        content.add_address(listing.address(), listing.text(Field::UnparsedAddress).as_deref());
        content.add_tags(&listing, arrival);
        // Without an amount to compare, `hoa` and `no hoa` look for this word.
        if content.numbers[Measure::Hoa as usize].is_none() && listing.has_association() {
            content.add_text(Field::PublicRemarks, "hoa");
        }
        if has_reduced_status(&listing) {
            content.add_text(Field::PublicRemarks, "price reduced");
        }
        Some(content)
    }

    pub(crate) fn texts(&self) -> [(TermField, &str); 4] {
        [
            (TermField::Description, &self.description),
            (TermField::Address, &self.address),
            (TermField::Names, &self.names),
            (TermField::Tags, &self.tags),
        ]
    }

    fn add_text(&mut self, field: Field, text: &str) {
        match field {
            _ if field.access() == Access::Address => return,
            Field::City | Field::StateOrProvince | Field::PostalCode => return,
            Field::PropertySubType => self.subtype = Some(text.to_string()),
            _ => {}
        }
        let is_name = field.kind() == Kind::Text && field != Field::PublicRemarks;
        let out = if is_name { &mut self.names } else { &mut self.description };
        let start = out.len();
        if is_name {
            names::push_terms(text, out);
        } else {
            words::push_terms(text, out);
        }
        let is_missing = |noun: &&str| !out[start..].split(' ').any(|word| word == *noun);
        let noun = implied_noun(field).filter(is_missing);
        out.extend([noun.unwrap_or_default(), "\n"]);
    }

    fn add_address(&mut self, address: Address, unparsed: Option<&str>) {
        let Address { number, street, unit, city, state, postal_code, .. } = address;
        let line = [&number, &street].map(|part| part.as_deref().unwrap_or_default()).join(" ");
        names::push_address(line.trim(), &mut self.address);
        unit.iter().for_each(|unit| names::push_unit(unit, &mut self.address));
        // The unparsed address may have parts, such as the unit, that the other fields lack.
        let segments = unparsed.unwrap_or_default().split([',', '\n']).map(str::trim);
        for (position, segment) in segments.enumerate().filter(|(_, segment)| *segment != line) {
            let is_street = segment.contains(char::is_numeric)
                && !postal_code.as_ref().is_some_and(|code| segment.contains(code));
            if position == 0
                || is_street
                || words::split(segment).any(names::is_designator) && position == 1
            {
                names::push_address(segment, &mut self.address);
            } else {
                self.add_name(segment);
            }
        }
        [&city, &state, &postal_code].into_iter().flatten().for_each(|name| self.add_name(name));
        self.street = street.filter(|_| number.is_some() || unparsed.is_none());
        self.city = city;
        self.state = state;
    }

    fn add_name(&mut self, name: &str) {
        names::push_terms(name, &mut self.names);
        self.names.push('\n');
    }

    fn add_tags(&mut self, listing: &Listing<'_>, arrival: &Arrival) {
        let mut add = |tag: Tag, value: &str| {
            tag.push(value, &mut self.tags);
            self.tags.push(' ');
        };
        add(Tag::City, &names::key(self.city.as_deref().unwrap_or_default()));
        add(Tag::State, self.state.as_deref().unwrap_or_default());
        add(Tag::Subtype, self.subtype.as_deref().unwrap_or_default());
        add(Tag::Market, self.market);
        background::tags(listing, arrival, &mut add);
        if !listing.is_offer() {
            add(Tag::Lacks, OFFER);
        }
        for feature in Feature::ALL {
            match listing.has(*feature) {
                Some(true) => {
                    add(Tag::Has, feature.name());
                    self.features.push(feature.name());
                    self.description.extend([feature.name(), "\n"]);
                }
                Some(false) => add(Tag::Lacks, feature.name()),
                None => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use platbook_listing::spellings::Sample;

    use super::*;

    fn content(listing: &str) -> Option<Content> {
        Content::new(platbook_listing::read(listing.as_bytes()), &Arrival::default())
    }

    #[test]
    fn only_public_fields_are_indexed() {
        let listing = r#"{"PublicRemarks":"Visit 1234 NE Quince","PrivateRemarks":"Lockbox",
            "OwnerName":"Ada","View":["Mountain(s)"],"City":"Seattle","StateOrProvince":"WA",
            "UnparsedAddress":"1234 NE Quince St #5, Seattle, WA","Lat":47.6,"Lon":-122.3}"#;
        let indexed = |listing: &str| {
            let all = format!("{:?}", content(listing)).to_lowercase();
            ["mountain view", "quince", "1234", "47.6", "lockbox", "ada"].map(|x| all.contains(x))
        };
        let denying = |flag: &str| listing.replacen('{', &format!(r#"{{"{flag}":"N","#), 1);
        assert_eq!(indexed(listing), [true, true, true, true, false, false]);
        let withheld = indexed(&denying("InternetAddressDisplayYn"));
        assert_eq!(withheld, [true, false, false, false, false, false]);
        for flag in ["InternetEntireListingDisplayYN", "MlgCanView"] {
            assert_eq!(content(&denying(flag)), None, "{flag}");
        }
    }

    #[test]
    fn streets_come_from_their_parts_or_from_the_address() {
        let street = |listing| content(listing).and_then(|content| content.street);
        let parts = r#"{"StreetNumber":"5","StreetName":"Main","StreetSuffix":"St"}"#;
        assert_eq!(street(parts).as_deref(), Some("Main St"));
        assert_eq!(street(r#"{"UnparsedAddress":"5 Main St #2"}"#).as_deref(), Some("Main St"));
        assert_eq!(street(r#"{"UnparsedAddress":"Lot 5"}"#), None);
    }

    #[test]
    fn every_spelling_of_a_listing_is_indexed_with_the_same_values() {
        for seed in 0..300 {
            let sample = Sample::new(seed / 10);
            let body = sample.spell("a", "97031", seed);
            let found = content(&body).unwrap();
            let expected = [
                sample.list_price,
                sample.beds.into(),
                (sample.baths * 100.0) as u64,
                sample.living_area.into(),
                sample.year_built.into(),
            ];
            assert_eq!(found.numbers[..5], expected.map(Some), "{body}");
            assert_eq!(found.status.as_deref(), Some(sample.status.name()), "{body}");
            assert_eq!(found.market, sample.market.name(), "{body}");
            assert_eq!(found.features.contains(&"waterfront"), sample.is_waterfront, "{body}");
            let address = format!("#{} southwest tamarack avenue \n@4b", sample.house_number);
            assert!(found.address.starts_with(&address), "{body}");
        }
    }

    #[test]
    fn a_sale_has_the_stored_tags_of_its_year_month_and_day() {
        let tags = content(r#"{"Status":"Sold","CloseDate":"2024-03-09"}"#).unwrap().tags;
        assert!(tags.contains("closed:2024 closed:202403 closed:20240309 "), "{tags}");
    }

    #[test]
    fn a_status_that_reports_a_price_cut_is_searchable() {
        let is_reduced = |listing| content(listing).unwrap().description.contains("price reduced");
        assert!(is_reduced(r#"{"Status":"Price Reduced"}"#));
        assert!(!is_reduced(r#"{"Status":"Price Change"}"#));
    }
}
