//! The words that the parser recognizes. Patterns are separated by `|` and also match plurals.

use platbook_criteria::Measure;
use platbook_listing::{Feature, Status};

/// Words that carry no condition.
pub(super) const FILLER: &str = "\
    a|an|the|and|or|but|in|on|at|of|to|for|from|by|with|w /|w|that|which|is|\
    are|be|it|its|has|have|having|i|im|id|am|we|me|my|us|our|you|can|could|\
    would|should|do|like|want|wanted|need|must|please|show|find|get|give|see|\
    search|searching|look|looking|seeking|interested|what|where|there|any|all|some|\
    anything|something|anywhere|somewhere|either|both|also|plus|only|just|very|really|\
    preferably|ideally|including|include|featuring|feature|comes with|home|property|\
    listing|listed|real estate|place|residence|unit|located|near|nearby|near me|around|\
    close to|next to|within|walk to|walking distance|area|neighborhood|city of|state of|\
    zip|zip code|zipcode|postal code|address|usa|united states|united states of america|\
    style|type|lots of|a lot of|plenty of|price|priced|price range|budget|cost|built|\
    living space|living area|family home|my family|our family|now|currently|thanks";
/// Words that exclude the next term.
pub(super) const NEGATION: &str = "\
    no|not|non|nor|without|w / o|except|exclude|excluding|avoid|dont|doesnt|isnt|\
    anything but|other than|outside of";
/// Opinions, which are ignored unless listings use them with the next word.
pub(super) const SUBJECTIVE: &str = "\
    nice|good|great|best|beautiful|lovely|pretty|cute|cozy|gorgeous|stunning|amazing|\
    perfect|dream|decent|big|large|huge|small|little|spacious|starter|newer|older";
/// Words that make prices rents.
pub(super) const RENTAL: &str = "rent|rental|renting|lease|to let";
/// Keywords that are recognized with one typo.
pub(super) const SPELL_CHECKED: &str = "\
    bedroom|bathroom|waterfront|fireplace|basement|garage|townhouse|townhome|condominium|\
    apartment|construction|million|between|mountain";
/// Words that form a phrase with one of the [`COMPONENTS`], as in `tile roof`.
pub(super) const QUALIFIERS: &str = "\
    new|attached|detached|heated|indoor|outdoor|saltwater|lap|finished|unfinished|\
    daylight|full|partial|gas|electric|oil|radiant|baseboard|wood|metal|tile|slate|\
    shake|shingle|composition|cedar|brick|stone|granite|marble|vinyl|laminate|bamboo|\
    concrete|stucco|corner|level|flat|wooded|covered|street|rv|boat|top|ground";
pub(super) const COMPONENTS: &str =
    "garage|pool|basement|fireplace|heat|heating|roof|floor|flooring|lot|parking";
/// Words that precede `view`.
pub(super) const SCENERY: &str = "\
    lake|mountain|mtn|city|skyline|water|ocean|sea|sound|bay|river|harbor|canal|\
    golf|golf course|park|valley|canyon|territorial|panoramic|puget sound";

/// The meaning of a keyword.
#[derive(Clone, Copy, Debug)]
pub(super) enum Meaning {
    /// A feature. Its patterns also count as mentions in a description.
    Feature(Feature),
    /// Frontage on a kind of water.
    Frontage(&'static str),
    /// `|`-separated subtypes, of which the first is the caption.
    Subtype(&'static str),
    /// `|`-separated property types, of which the first is the caption.
    Type(&'static str),
    ForSale,
    ForRent,
    /// Listings that are still offered, newest first.
    NewListings,
    Status(&'static [Status]),
    /// Listings that have returned to the market.
    Returned,
    /// A caption and a range.
    Range(&'static str, Measure, Option<u64>, Option<u64>),
    /// A value of the `sort` parameter and its caption.
    Sort(&'static str, &'static str),
    /// Any of the patterns in a description.
    Synonyms,
    /// A phrase whose words would be misread separately.
    Idiom,
}

pub(super) const HOUSE: &str = "Single Family Residence";

pub(super) const KEYWORDS: &[(&str, Meaning)] = &[
    ("waterfront|water front|on the water|water frontage", Meaning::Feature(Feature::Waterfront)),
    ("view", Meaning::Feature(Feature::View)),
    ("pool|swimming pool|private pool", Meaning::Feature(Feature::Pool)),
    ("spa|hot tub|hottub|jacuzzi", Meaning::Feature(Feature::Spa)),
    ("garage|garage parking", Meaning::Feature(Feature::Garage)),
    ("fireplace|fire place|frplc|fplc", Meaning::Feature(Feature::Fireplace)),
    ("basement|bsmt", Meaning::Feature(Feature::Basement)),
    (
        "air conditioning|air conditioned|air conditioner|air con|aircon|ac|a / c",
        Meaning::Feature(Feature::AirConditioning),
    ),
    ("horse|horse property|equestrian", Meaning::Feature(Feature::Horses)),
    (
        "new construction|new build|newly built|newly constructed|new home|brand new home",
        Meaning::Feature(Feature::NewConstruction),
    ),
    (
        "senior community|senior living|55 +|55 + community|55 plus|55 plus community|\
         55 and over|55 and older|age restricted|retirement community|active adult",
        Meaning::Feature(Feature::SeniorCommunity),
    ),
    ("lakefront|lake front|on the lake|on a lake|lake frontage", Meaning::Frontage("lake")),
    (
        "oceanfront|ocean front|beachfront|beach front|on the beach|on the ocean",
        Meaning::Frontage("ocean"),
    ),
    ("riverfront|river front|on the river|on a river", Meaning::Frontage("river")),
    (
        "house|family house|single family|single family home|single family house|\
         single family residence|single family residential|singlefamilyresidence|sfh|sfr|\
         detached house|detached home",
        Meaning::Subtype(HOUSE),
    ),
    ("condo|condominium", Meaning::Subtype("Condominium")),
    (
        "townhouse|townhome|town house|town home|rowhouse|row house|row home",
        Meaning::Subtype("Townhouse"),
    ),
    ("apartment|apt", Meaning::Subtype("Apartment")),
    ("coop|co op|cooperative", Meaning::Subtype("Stock Cooperative")),
    (
        "manufactured|manufactured house|mobile home",
        Meaning::Subtype("Manufactured Home|Mobile Home|Manufactured On Land"),
    ),
    ("duplex", Meaning::Subtype("Duplex")),
    ("triplex", Meaning::Subtype("Triplex")),
    ("fourplex|quadplex|quadruplex|4 plex", Meaning::Subtype("Quadruplex|Fourplex")),
    (
        "multi family|multifamily|multi unit|income property|residential income",
        Meaning::Subtype("Multi Family|Duplex|Triplex|Quadruplex"),
    ),
    (
        "land|lot|vacant land|vacant lot|raw land|empty lot|building lot|buildable lot|\
         unimproved land|undeveloped land",
        Meaning::Type("Land"),
    ),
    (
        "commercial|commercial space|commercial building",
        Meaning::Type("Commercial Sale|Commercial Lease"),
    ),
    ("farm", Meaning::Type("Farm")),
    ("residential", Meaning::Type("Residential|Residential Lease|Residential Income")),
    ("for sale|on sale|4 sale|forsale|sale|buy|buying|purchase", Meaning::ForSale),
    ("for rent|for lease|to let|rent|rental|renting|lease|residential lease", Meaning::ForRent),
    ("back on the market|back on market", Meaning::Returned),
    ("active|available|on the market", Meaning::Status(&[Status::Active])),
    ("pending|sale pending|pending sale", Meaning::Status(&[Status::Pending])),
    (
        "under contract|in contract",
        Meaning::Status(&[Status::Pending, Status::ActiveUnderContract]),
    ),
    ("contingent|active under contract", Meaning::Status(&[Status::ActiveUnderContract])),
    ("coming soon", Meaning::Status(&[Status::ComingSoon])),
    (
        "sold|closed|recently sold|just sold|recent sale|closed sale",
        Meaning::Status(&[Status::Closed]),
    ),
    (
        "off market|off the market",
        Meaning::Status(&[Status::Withdrawn, Status::Canceled, Status::Expired, Status::Hold]),
    ),
    ("expired", Meaning::Status(&[Status::Expired])),
    ("withdrawn", Meaning::Status(&[Status::Withdrawn])),
    ("studio|studio apartment|studio apt", Meaning::Range("Studio", Measure::Beds, None, Some(0))),
    (
        "single story|single storey|single level|one story|1 story|one level|one floor|rambler",
        Meaning::Range("1 story", Measure::Stories, Some(100), Some(100)),
    ),
    ("pre war|prewar", Meaning::Range("Built 1939 or earlier", Measure::Year, None, Some(1939))),
    ("million dollar", Meaning::Range("$1,000,000+", Measure::Price, Some(1_000_000), None)),
    (
        "low hoa|low hoa fee|low hoa dues",
        Meaning::Range("Up to $200 HOA fee", Measure::Hoa, None, Some(200)),
    ),
    ("double garage", Meaning::Range("2+ garage spaces", Measure::Garage, Some(2), None)),
    ("acreage|acre lot|with land", Meaning::Range("1+ acres", Measure::Lot, Some(43_560), None)),
    (
        "hoa|hoa fee|hoa dues|association fee|homeowner association",
        Meaning::Range("HOA fee", Measure::Hoa, Some(1), None),
    ),
    (
        "price cut|price drop|price dropped|price reduced|price reduction|reduced|\
         reduced price|recently reduced",
        Meaning::Range("Price cut", Measure::PriceCut, Some(1), None),
    ),
    (
        "cheap|cheapest|affordable|inexpensive|lowest price|least expensive",
        Meaning::Sort("price", "Lowest price first"),
    ),
    ("most expensive|highest price", Meaning::Sort("-price", "Highest price first")),
    ("biggest|largest", Meaning::Sort("area", "Largest first")),
    ("newest|latest", Meaning::Sort("newest", "Newest first")),
    ("new listing|just listed|newly listed|recently listed", Meaning::NewListings),
    ("fixer|fixer upper|handyman special|needs work|tlc", Meaning::Synonyms),
    (
        "remodeled|remodelled|remodel|renovated|recently remodeled|recently renovated|\
         newly remodeled|newly renovated",
        Meaning::Synonyms,
    ),
    ("hardwood|hardwood floor|hardwood flooring|hard wood floor|hdwd", Meaning::Synonyms),
    (
        "central air|central ac|central a / c|central air conditioning|central cooling",
        Meaning::Synonyms,
    ),
    ("community pool|pool community|association pool|shared pool", Meaning::Synonyms),
    ("in ground pool|inground pool", Meaning::Synonyms),
    ("walk out basement|walkout basement|walk out access", Meaning::Synonyms),
    ("wood burning fireplace|wood fireplace", Meaning::Synonyms),
    (
        "fenced|fence|fencing|fenced yard|fenced backyard|fenced back yard|fenced in yard",
        Meaning::Synonyms,
    ),
    ("central heat|central heating", Meaning::Synonyms),
    ("backyard|back yard", Meaning::Synonyms),
    ("counter|countertop|counter top", Meaning::Synonyms),
    ("solar|solar panel|solar power", Meaning::Synonyms),
    (
        "adu|dadu|accessory dwelling|mother in law|in law|in law suite|mother in law suite|\
         mother in law apartment|mil suite",
        Meaning::Synonyms,
    ),
    (
        "pet friendly|pet allowed|pet ok|pet welcome|allow pet|dog friendly|dog allowed|\
         dog ok|dog welcome",
        Meaning::Synonyms,
    ),
    ("mid century|midcentury", Meaning::Synonyms),
    ("cul de sac|culdesac", Meaning::Synonyms),
    ("clubhouse|club house", Meaning::Synonyms),
    ("farmhouse|farm house", Meaning::Synonyms),
    ("guesthouse|guest house", Meaning::Synonyms),
    ("gated|gated community", Meaning::Synonyms),
    ("office|home office", Meaning::Synonyms),
    ("foreclosure|foreclosed|bank owned|real estate owned|reo", Meaning::Synonyms),
    ("ev charger|ev charging|electric vehicle charging", Meaning::Synonyms),
    ("move in ready|turnkey|turn key", Meaning::Synonyms),
    ("open floor plan|open floorplan|open concept", Meaning::Synonyms),
    (
        "pool table|pool house|open house|boat house|carriage house|tiny house|tiny home|\
         smart home|art studio|artist studio|music studio|yoga studio|short sale|\
         estate sale|rent to own|lease to own|rental income|land lease|walk in|built ins|\
         in unit|end unit|corner unit|a frame|as is|great room|off street|\
         for sale by owner",
        Meaning::Idiom,
    ),
];

/// Returns whether an unfinished word may become a keyword.
pub(super) fn completes(prefix: &str) -> bool {
    let lists = KEYWORDS.iter().map(|entry| entry.0).chain([FILLER, "under|over|below|between"]);
    lists.flat_map(|list| list.split('|')).any(|pattern| pattern.starts_with(prefix))
}
