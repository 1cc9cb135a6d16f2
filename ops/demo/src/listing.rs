//! Generates a 3 to 4 KB RESO Data Dictionary listing from a sale and a seed.

use serde_json::{Map, Value, json};

use super::calendar;
use super::chance::Chance;
use super::plan::PostalCode;
use super::sales::Sale;

/// The inputs for generating a listing.
pub(crate) struct ListingInput<'a> {
    pub(crate) sale: &'a Sale,
    pub(crate) city: &'a str,
    pub(crate) place: &'a PostalCode,
    pub(crate) price: u64,
    pub(crate) edition: u32,
    /// The provider's modification time, in milliseconds since the Unix epoch.
    pub(crate) modified: u64,
    pub(crate) seed: u64,
}

/// Generates a listing as an MLS provider would send it.
pub(crate) fn listing(facts: &ListingInput<'_>) -> Value {
    // Attributes such as the agent and roof are stable across updates, while the remarks change.
    let mut house = Chance::new(facts.seed, &facts.sale.id);
    let mut words = Chance::new(facts.seed, &format!("{}/{}", facts.sale.id, facts.edition));
    let mut fields = Map::new();
    let parts = [
        identity(facts),
        address(facts, &mut house),
        structure(facts.sale, &mut house),
        features(facts.sale, &mut house),
        agent(&mut house),
        money(facts, &mut house),
        remarks(facts, &mut words),
    ];
    for part in parts {
        let Value::Object(part) = part else { unreachable!("every part is an object") };
        fields.extend(part);
    }
    Value::Object(fields)
}

fn identity(facts: &ListingInput<'_>) -> Value {
    let modified = calendar::timestamp(facts.modified);
    let day = calendar::date(facts.modified);
    json!({
        "ListingKey": facts.sale.id,
        "ListingId": format!("KC{}", &facts.sale.id[facts.sale.id.len() - 8..]),
        "ModificationTimestamp": modified,
        "MajorChangeTimestamp": modified,
        "MajorChangeType": if facts.edition == 0 { "New Listing" } else { "Price Change" },
        "PhotosChangeTimestamp": modified,
        "OriginatingSystemName": "kingcounty",
        "ListingContractDate": day,
        "StandardStatus": if facts.edition % 5 == 4 { "Pending" } else { "Active" },
        "MlsStatus": "Active",
        "MlgCanView": true,
        "InternetEntireListingDisplayYN": true,
        "InternetAddressDisplayYN": true,
        "InternetAutomatedValuationDisplayYN": false,
        "SourceSystemKey": format!("sale-{}", facts.sale.date),
    })
}

fn address(facts: &ListingInput<'_>, rng: &mut Chance) -> Value {
    let sale = facts.sale;
    let number = 100 + rng.below(29_900);
    let street = rng.pick(&STREETS);
    let suffix = rng.pick(&["Ave", "St", "Pl", "Way", "Ct", "Dr"]);
    let direction = rng.pick(&["N", "NE", "NW", "S", "SE", "SW", "E", "W"]);
    let postal_code = match facts.place {
        PostalCode::True => json!(sale.zip),
        PostalCode::PlusFour => json!(format!("{}-{:04}", sale.zip, 1000 + rng.below(9000))),
        PostalCode::Mistyped(zip) => json!(zip),
        PostalCode::Missing => Value::Null,
    };
    json!({
        "PostalCode": postal_code,
        "City": facts.city,
        "StateOrProvince": "WA",
        "CountyOrParish": "King",
        "Country": "US",
        "StreetNumber": number.to_string(),
        "StreetNumberNumeric": number,
        "StreetName": street,
        "StreetSuffix": suffix,
        "StreetDirSuffix": direction,
        "UnparsedAddress": format!("{number} {street} {suffix} {direction}"),
        "Latitude": sale.latitude,
        "Longitude": sale.longitude,
        "SubdivisionName": format!("{} {}", rng.pick(&STREETS), rng.pick(&GROUNDS)),
        "ParcelNumber": sale.id,
        "MLSAreaMajor": (100 + rng.below(600)).to_string(),
        "ElementarySchool": format!("{} Elementary", rng.pick(&STREETS)),
        "HighSchool": format!("{} High", rng.pick(&STREETS)),
    })
}

fn structure(sale: &Sale, rng: &mut Chance) -> Value {
    let halves = (sale.bathrooms.fract() * 4.0) as u64;
    json!({
        "PropertyType": "Residential",
        "PropertySubType": if sale.grade >= 10 { "Single Family Residence" } else { "House" },
        "BedroomsTotal": sale.bedrooms,
        "MainLevelBedrooms": sale.bedrooms.min(1 + rng.below(3)),
        "BathroomsTotalInteger": sale.bathrooms.ceil() as u64,
        "BathroomsFull": sale.bathrooms as u64,
        "BathroomsHalf": u64::from(halves == 2),
        "LivingArea": sale.living_area,
        "LivingAreaSource": "Public Records",
        "BelowGradeFinishedArea": sale.basement,
        "LotSizeSquareFeet": sale.lot,
        "LotSizeAcres": (sale.lot as f64 / 43_560.0 * 1000.0).round() / 1000.0,
        "Levels": [format!("{} Story", sale.floors)],
        "YearBuilt": sale.built,
        "YearBuiltEffective": sale.renovated.max(sale.built),
        "YearBuiltSource": "Public Records",
        "GarageSpaces": rng.below(4),
        "NewConstructionYN": sale.built >= 2014,
        "PropertyCondition": [CONDITIONS[(sale.condition.clamp(1, 5) - 1) as usize]],
        "FoundationDetails": [rng.pick(&["Poured Concrete", "Block", "Slab"])],
        "ConstructionMaterials": [rng.pick(&["Wood Siding", "Brick", "Cement Planked"])],
        "Roof": [rng.pick(&["Composition", "Metal", "Cedar Shake", "Tile"])],
    })
}

fn features(sale: &Sale, rng: &mut Chance) -> Value {
    let mut some = |from: &[&'static str], most: u64| -> Vec<&'static str> {
        let mut picked: Vec<&str> = (0..=rng.below(most)).map(|_| rng.pick(from)).collect();
        picked.sort_unstable();
        picked.dedup();
        picked
    };
    json!({
        "WaterfrontYN": sale.waterfront,
        "WaterfrontFeatures": if sale.waterfront { vec!["Bank-Low"] } else { Vec::new() },
        "View": if sale.view > 0 { some(&VIEWS, 3) } else { Vec::new() },
        "Appliances": some(&["Dishwasher", "Disposal", "Microwave", "Range", "Refrigerator"], 5),
        "InteriorFeatures": some(&INTERIOR, 8),
        "ExteriorFeatures": some(&["Deck", "Patio", "Fenced-Fully", "Outbuildings"], 3),
        "Flooring": some(&["Hardwood", "Carpet", "Ceramic Tile", "Vinyl", "Laminate"], 3),
        "Heating": some(&["Forced Air", "Heat Pump", "Baseboard", "Radiant"], 2),
        "Cooling": some(&["None", "Central A/C", "Heat Pump"], 1),
        "ParkingFeatures": some(&["Attached Garage", "Detached Garage", "Driveway", "Street"], 2),
        "Sewer": some(&["Sewer Connected", "Septic"], 1),
        "WaterSource": ["Public"],
        "Utilities": some(&["Electricity", "Natural Gas", "Cable", "Fiber"], 4),
        "CommunityFeatures": some(&["Park", "Trails", "Playground", "Club House"], 2),
    })
}

fn agent(rng: &mut Chance) -> Value {
    let (first, last) = (rng.pick(&FIRST_NAMES), rng.pick(&LAST_NAMES));
    let office = rng.pick(&STREETS);
    // 555-0100 to 555-0199 is reserved for fiction.
    let phone = |rng: &mut Chance| format!("206-555-01{:02}", rng.below(100));
    json!({
        "ListAgentFullName": format!("{first} {last}"),
        "ListAgentKey": format!("A{:07}", rng.below(10_000_000)),
        "ListAgentDirectPhone": phone(rng),
        "ListAgentEmail": format!("{first}.{last}@example.com").to_lowercase(),
        "ListOfficeName": format!("{office} Realty"),
        "ListOfficeKey": format!("O{:06}", rng.below(1_000_000)),
        "ListOfficePhone": phone(rng),
        "ListAOR": "King County Example Association",
    })
}

fn money(facts: &ListingInput<'_>, rng: &mut Chance) -> Value {
    let original = facts.sale.price;
    let date = &facts.sale.date;
    json!({
        // The last sale, as recorded by the county.
        "ClosePrice": original,
        "CloseDate": format!("{}-{}-{}", &date[..4], &date[4..6], &date[6..8]),
        "ListPrice": facts.price,
        "OriginalListPrice": original,
        "PreviousListPrice": if facts.price == original { Value::Null } else { json!(original) },
        "TaxYear": 2014,
        "TaxAssessedValue": original / 100 * (70 + rng.below(25)),
        "AssociationYN": rng.happens(300),
        "BuyerAgencyCompensation": "2.5",
        "BuyerAgencyCompensationType": "%",
        "SpecialListingConditions": ["None"],
    })
}

/// Returns the start of the remarks, which agrees with the recorded facts.
pub(crate) fn introduction(facts: &ListingInput<'_>) -> String {
    let sale = facts.sale;
    format!(
        "Welcome to this {} bedroom, {} bath home of {} square feet in {}, built in {}.{}",
        sale.bedrooms,
        sale.bathrooms,
        sale.living_area,
        facts.city,
        sale.built,
        CONDITION_REMARKS[(sale.condition.clamp(1, 5) - 1) as usize]
    )
}

fn remarks(facts: &ListingInput<'_>, rng: &mut Chance) -> Value {
    let sale = facts.sale;
    let mut text = introduction(facts);
    let length = 500 + rng.below(500) as usize;
    while text.len() < length {
        text.push(' ');
        text.push_str(rng.pick(&SENTENCES));
    }
    let photos: Vec<Value> = (1..=3 + rng.below(4))
        .map(|order| {
            json!({
                "Order": order,
                "MediaCategory": "Photo",
                "MediaURL": format!(
                    "https://media.example.com/kingcounty/{}/{:016x}-{order}.jpg",
                    sale.id,
                    rng.below(u64::MAX)
                ),
            })
        })
        .collect();
    json!({
        "PublicRemarks": text,
        "Directions": format!("From {} follow the signs.", rng.pick(&STREETS)),
        "PhotosCount": photos.len(),
        "Media": photos,
    })
}

const VIEWS: [&str; 4] = ["Lake", "Mountain", "Sound", "City"];
const CONDITIONS: [&str; 5] = ["Fixer", "Fair", "Average", "Good", "Very Good"];
/// What the remarks say about each of [`CONDITIONS`]. No other sentence describes the condition.
const CONDITION_REMARKS: [&str; 5] = [
    " It needs major repairs and is sold as-is.",
    " It needs some updating.",
    "",
    " It is well maintained.",
    " It is in excellent condition.",
];
const GROUNDS: [&str; 5] = ["Heights", "Park", "Ridge", "Meadows", "Landing"];
const STREETS: [&str; 12] = [
    "Alder",
    "Bellflower",
    "Cascade",
    "Denny",
    "Evergreen",
    "Fremont",
    "Greenlake",
    "Hemlock",
    "Juniper",
    "Madrona",
    "Rainier",
    "Sunset",
];
const FIRST_NAMES: [&str; 8] =
    ["Ada", "Ben", "Chiyo", "Dolores", "Eero", "Fatima", "Grace", "Hugo"];
const LAST_NAMES: [&str; 8] =
    ["Ashby", "Boone", "Castillo", "Duvall", "Eklund", "Fujita", "Garcia", "Hansen"];
const INTERIOR: [&str; 8] = [
    "Bath Off Primary",
    "Ceiling Fan(s)",
    "Double Pane Windows",
    "Dining Room",
    "Fireplace",
    "Loft",
    "Vaulted Ceiling(s)",
    "Walk-In Closet(s)",
];
pub(crate) const SENTENCES: [&str; 12] = [
    "Light pours in through tall windows all day.",
    "The kitchen opens to a deck that is made for long summer evenings.",
    "Mature trees keep the garden private.",
    "A short walk leads to shops, schools and the bus.",
    "Wood floors run through the main level.",
    "The lower level has its own entrance and room for guests.",
    "Caf\u{e9}s and a \u{201c}farmers\u{2019} market\u{201d} are around the corner.",
    "The porch, the hall, the stairs: all face the sun.",
    "The lot is level, fenced, and sunny.",
    "Quiet street, friendly neighbours \u{2014} come and see.",
    "Bring your books; the study is quiet.",
    "Storage everywhere, including a workshop behind the garage.",
];
