//! Decides which listings can be valued or serve as comparables, and extracts their features.

use std::ops::RangeInclusive;

use platbook_listing::names::{contains_any, is_any};
use platbook_listing::{Feature, Field, HiddenReason, Listing, PropertyType, Status, Visibility};

use crate::{Abstention, Home, HomeType, Identity, Sale, unlocated};

const PRICES: RangeInclusive<u64> = platbook_listing::sales::PRICE_MIN..=500_000_000;
const AREAS: RangeInclusive<u32> = 200..=20_000;
/// Subtypes by parts of their names. The first match wins, and other subtypes are not valued.
const SUBTYPES: [(Option<HomeType>, &str); 6] = [
    (
        None,
        "share|fraction|coownership|interval|parking|boat|dock|vacant|commercial|hotel|condotel",
    ),
    (Some(HomeType::Manufactured), "manufactured|mobile|modular"),
    (Some(HomeType::Condominium), "condo|coop|apartment|loft|ownyourown|highrise|midrise|lowrise"),
    (Some(HomeType::Townhouse), "town|twnhs|rowho|attached|semidetached|twin|halfduplex|villa"),
    (Some(HomeType::MultiUnit), "plex|multifamily|twofamily|threefamily|2fam|3fam"),
    (Some(HomeType::House), "singlefam|onefam|1fam|detached|cabin|bungalow|patiohome|sitebuilt"),
];
const CONDITIONS: [(i8, &str); 5] = [
    (-2, "fixer|poor|teardown|needs|repairsmajor"),
    (-1, "fair|belowaverage|repairscosmetic"),
    (2, "verygood|excellent"),
    (1, "good|aboveaverage|updated|remodeled|renovated|turnkey"),
    (0, "average|resale"),
];
const DISTRESS: &str = "auction|foreclos|shortsale|realestateowned|bankowned|lenderowned|hudowned|\
                        bankruptcy|noticeofdefault|sheriff";

/// The reason why a listing is not a comparable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exclusion {
    /// The listing does not have the required status.
    Status,
    /// The home cannot be valued.
    Home(Abstention),
    /// The price is missing, implausible, or not the market price of one home.
    Price,
    /// The closing date is missing.
    Date,
    /// An auction, foreclosure or short sale.
    Distressed,
    /// The provider has revoked or nullified the record.
    Revoked,
}

impl Exclusion {
    /// Returns a stable identifier.
    pub fn name(self) -> &'static str {
        match self {
            Exclusion::Status => "not_closed",
            Exclusion::Home(reason) => reason.name(),
            Exclusion::Price => "no_plausible_price",
            Exclusion::Date => "no_closing_date",
            Exclusion::Distressed => "distressed",
            Exclusion::Revoked => "revoked",
        }
    }
}

/// Returns whether a listing is an offer that no buyer has under contract.
pub fn can_be_bought(listing: &Listing<'_>) -> bool {
    listing.is_offer() && !listing.status().is_some_and(Status::is_under_contract)
}

/// Returns whether the status in a summary permits [`can_be_bought`]. A missing one does.
pub fn is_available(status: Option<&str>) -> bool {
    status
        .is_none_or(|name| matches!(Status::parse(name), Some(Status::Active | Status::ComingSoon)))
}

/// Returns whether the listing is an auction, a foreclosure or a short sale.
pub fn is_distressed(listing: &Listing<'_>) -> bool {
    let describes = |text: &str| {
        let mut words = text.split(|letter: char| !letter.is_alphanumeric());
        !words.clone().any(|word| is_any(word, "no|not|non"))
            && (contains_any(text, DISTRESS) || words.any(|word| is_any(word, "reo|hud")))
    };
    let labels = [Field::TransactionType, Field::MlsStatus, Field::Status];
    listing.words(Field::SpecialListingConditions).iter().any(|text| describes(text))
        || labels.into_iter().filter_map(|field| listing.text(field)).any(|text| describes(&text))
}

fn home_type(listing: &Listing<'_>) -> Option<HomeType> {
    let by_name = |name: &str| {
        let known = SUBTYPES.iter().find(|(_, parts)| contains_any(name, parts));
        let generic = is_any(name, "residential|residence|sf|sfd|sfh").then_some(HomeType::House);
        known.map_or(generic, |(kind, _)| *kind)
    };
    if listing.type_names().any(|name| name.contains("5+")) {
        return None;
    }
    match (listing.property_type(), listing.sub_type()) {
        (Some(PropertyType::Residential), None) => Some(HomeType::House),
        (None, None) => listing.type_name().map_or(Some(HomeType::House), by_name),
        (Some(PropertyType::Residential) | None, Some(name)) => by_name(&name),
        (Some(PropertyType::ResidentialIncome), Some(name)) => {
            by_name(&name).filter(|kind| *kind == HomeType::MultiUnit)
        }
        _ => None,
    }
}

impl Home {
    /// Extracts the features. It reads no price, assessment or remarks.
    ///
    /// # Errors
    ///
    /// Fails if the type is unsupported, or the location or living area is unusable.
    pub fn read(id: &str, listing: &Listing<'_>) -> Result<Home, Abstention> {
        let kind = home_type(listing).ok_or(Abstention::UnsupportedType)?;
        let point =
            listing.coordinates().filter(|(lat, lon)| lat.abs() < 85.0 && lon.abs() <= 180.0);
        let area = listing.living_area().filter(|area| AREAS.contains(area));
        let position = point
            .map(|(lat, lon)| [lat, lon].map(|degrees| (degrees * 1e7).round() as i32))
            .or_else(|| unlocated::position(listing.zip().as_str(), area.unwrap_or(1)))
            .ok_or(Abstention::NoLocation)?;
        let area = area.ok_or(Abstention::NoArea)?;
        let home = listing.home();
        let within = |value: Option<f64>, low, high| value.filter(|v| (low..=high).contains(v));
        let number = |field, low, high| within(listing.number(field), low, high);
        let has = |feature| listing.has(feature) == Some(true);
        let built = number(Field::YearBuilt, 1700.0, 2100.0);
        let renovated = number(Field::YearBuiltEffective, 1700.0, 2100.0).zip(built);
        // The lot of a condominium is usually that of the whole building.
        let lot = listing.lot_square_feet().filter(|_| kind != HomeType::Condominium);
        let basement = number(Field::BelowGradeFinishedArea, 0.0, 1e4).unwrap_or(0.0);
        let stories = number(Field::Stories, 1.0, 4.0).or(number(Field::StoriesTotal, 1.0, 4.0));
        let no_garage = (listing.has(Feature::Garage) == Some(false)).then_some(0);
        let condition = listing.words(Field::PropertyCondition).join(",");
        let condition = CONDITIONS.iter().find(|(_, parts)| contains_any(&condition, parts));
        Ok(Home {
            identity: Identity {
                listing: Identity::hash(id),
                parcel: home.parcel,
                address: home.address,
            },
            position,
            kind,
            area: area as u16,
            beds: listing.beds().filter(|beds| *beds <= 10).map(|beds| beds as u8),
            built: built.map(|year| year as u16),
            lot: within(lot, 300.0, 5e6).map(|lot| lot as u32),
            quarter_baths: within(listing.baths(), 0.5, 10.0).map(|n| (n * 4.0).round() as u8),
            full_baths: number(Field::BathroomsFull, 0.0, 10.0).map(|count| count as u8),
            half_stories: stories.map(|count| (count * 2.0).round() as u8),
            garage: number(Field::GarageSpaces, 0.0, 6.0).map(|count| count as u8).or(no_garage),
            condition: condition.map(|(grade, _)| *grade),
            basement_percent: (100.0 * basement / f64::from(area)).min(60.0).round() as u8,
            renovated_years: renovated.map_or(0, |(effective, built)| (effective - built) as u8),
            has_waterfront: has(Feature::Waterfront),
            has_view: has(Feature::View),
            has_pool: has(Feature::Pool),
            has_fireplace: has(Feature::Fireplace),
            has_cooling: has(Feature::AirConditioning),
        })
    }
}

impl Sale {
    /// Reads a closed listing.
    ///
    /// # Errors
    ///
    /// Fails unless the listing is an ordinary sale of a home that can be valued.
    pub fn closed(id: &str, listing: &Listing<'_>) -> Result<Sale, Exclusion> {
        if !listing.is_closed() {
            return Err(Exclusion::Status);
        }
        let price = listing.close_price().filter(|_| listing.sale_defect().is_none());
        let sale = Sale::priced(id, listing, price)?;
        if is_distressed(listing) {
            return Err(Exclusion::Distressed);
        }
        Ok(Sale { day: listing.closed_on().ok_or(Exclusion::Date)?.0, ..sale })
    }

    /// Reads an available listing at its asking price. It may be [distressed](is_distressed).
    ///
    /// # Errors
    ///
    /// Fails unless the listing offers a home that can be valued at a plausible price.
    pub fn offered(id: &str, listing: &Listing<'_>) -> Result<Sale, Exclusion> {
        if !can_be_bought(listing) {
            return Err(Exclusion::Status);
        }
        Sale::priced(id, listing, listing.list_price())
    }

    fn priced(id: &str, listing: &Listing<'_>, price: Option<u64>) -> Result<Sale, Exclusion> {
        use HiddenReason::{Deleted, Draft, Revoked};
        if matches!(listing.visibility(), Visibility::Hidden(Revoked | Deleted | Draft)) {
            return Err(Exclusion::Revoked);
        }
        let home = Home::read(id, listing).map_err(Exclusion::Home)?;
        let price = price.filter(|price| PRICES.contains(price)).ok_or(Exclusion::Price)?;
        Ok(Sale { home, price: price as u32, day: 0, is_imported: false })
    }
}
