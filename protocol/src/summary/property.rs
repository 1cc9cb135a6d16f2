//! Property types, markets and payment periods.

use super::names::{contains_any, is_any, same, unqualified};
use super::recent::Recent;

/// A group of listings whose prices are comparable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Market {
    /// Buildings and businesses for sale, and listings of unknown type.
    Sale,
    /// Anything for rent.
    Lease,
    /// Land for sale.
    Land,
}

impl Market {
    /// Returns `sale`, `lease` or `land`.
    pub fn name(self) -> &'static str {
        match self {
            Market::Sale => "sale",
            Market::Lease => "lease",
            Market::Land => "land",
        }
    }
}

/// A RESO `PropertyType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PropertyType {
    /// A home for sale.
    Residential,
    /// A home for rent.
    ResidentialLease,
    /// A multi-family building for sale.
    ResidentialIncome,
    /// Vacant land.
    Land,
    /// A farm or ranch.
    Farm,
    /// A manufactured home on a rented lot.
    ManufacturedInPark,
    /// Commercial property for sale.
    CommercialSale,
    /// Commercial property for rent.
    CommercialLease,
    /// A business for sale.
    BusinessOpportunity,
}

/// The standard name and local synonyms of each type, in declaration order.
const TYPES: [(PropertyType, &str, &str); 9] = [
    (PropertyType::Residential, "Residential", "res|resi|residential sale"),
    (PropertyType::ResidentialLease, "Residential Lease", "rlse|rnt|rent|rental|lease"),
    (PropertyType::ResidentialIncome, "Residential Income", "rinc|income|investment"),
    (
        PropertyType::Land,
        "Land",
        "lnd|lot|lots|vacant land|unimproved land|lots and land|lots & land|lots/land|lot/land|\
         land/lot|acreage|lots/acreage|residential lot|residential lots|residential land|\
         commercial land",
    ),
    (PropertyType::Farm, "Farm", "frm|ranch|farm/ranch|farm and ranch|farm & ranch|agriculture"),
    (PropertyType::ManufacturedInPark, "Manufactured In Park", "mobi"),
    (PropertyType::CommercialSale, "Commercial Sale", "coms|commercial|industrial|office|retail"),
    (PropertyType::CommercialLease, "Commercial Lease", "coml"),
    (PropertyType::BusinessOpportunity, "Business Opportunity", "buso|business"),
];

/// Subtypes that portals and local systems report in place of a type.
const SUB_TYPES: [(PropertyType, &str, &str); 10] = [
    (
        PropertyType::Residential,
        "Single Family Residence",
        "single family|single family residential|single family home|single family detached|\
         detached single|detached|house|sfr",
    ),
    (
        PropertyType::Residential,
        "Condominium",
        "condo|condos|condop|condo/coop|condo townhome|condo townhome rowhome coop",
    ),
    (PropertyType::Residential, "Townhouse", "townhome|townhomes|townhouses|row house"),
    (PropertyType::Residential, "Stock Cooperative", "coop|cooperative"),
    (PropertyType::Residential, "Apartment", "apartments"),
    (PropertyType::Residential, "Manufactured Home", "manufactured|mobile/manufactured home"),
    (PropertyType::Residential, "Mobile Home", "mobile"),
    (
        PropertyType::ResidentialIncome,
        "Multi Family",
        "multi family (2-4 unit)|multi family (5+ unit)|duplex triplex",
    ),
    (PropertyType::ResidentialIncome, "Duplex", ""),
    (PropertyType::ResidentialIncome, "Triplex", ""),
];

type Entry<T> = (T, &'static str, &'static str);

fn find<T>(table: &'static [Entry<T>], text: &str) -> Option<&'static Entry<T>> {
    let text = unqualified(text.trim());
    let standard = table.iter().find(|(_, name, _)| same(text, name));
    standard.or_else(|| table.iter().find(|(_, _, synonyms)| is_any(text, synonyms)))
}

/// Returns the RESO name of a common subtype.
pub fn sub_type(text: &str) -> Option<&'static str> {
    find(&SUB_TYPES, text).map(|(_, name, _)| *name)
}

/// Returns whether a type, status or transaction type describes a rental.
pub fn mentions_lease(text: &str) -> bool {
    const SALES: &str = "sale|sold|leasehold|release|purchase|option|income|leasedland|landlease";
    thread_local!(static RECENT: Recent<bool> = const { Recent::new() });
    let interpret = |text: &str| {
        is_any(text, "rent|rntd")
            || contains_any(text, "lease|rental|rented|forrent") && !contains_any(text, SALES)
    };
    RECENT.with(|recent| recent.get(text, interpret))
}

impl PropertyType {
    /// Parses a standard type in any spelling, a local synonym, or a subtype such as `Townhouse`.
    pub fn parse(text: &str) -> Option<PropertyType> {
        thread_local!(static RECENT: Recent<Option<PropertyType>> = const { Recent::new() });
        RECENT.with(|recent| recent.get(text, PropertyType::interpret))
    }

    fn interpret(text: &str) -> Option<PropertyType> {
        match find(&TYPES, text).or_else(|| find(&SUB_TYPES, text)) {
            Some(entry) => Some(entry.0),
            None if !mentions_lease(text) => None,
            None if contains_any(text, "comm|office|retail|industrial") => {
                Some(PropertyType::CommercialLease)
            }
            None => Some(PropertyType::ResidentialLease),
        }
    }

    /// Returns whether a listing whose type is `found` passes a filter on `wanted`. `Residential`
    /// includes `Townhouse`, but not the reverse.
    pub fn matches(wanted: &str, found: &str) -> bool {
        same(wanted, found) || Self::parse(found).is_some_and(|found| same(wanted, found.name()))
    }

    /// Returns the RESO name, such as `Residential Lease`.
    pub fn name(self) -> &'static str {
        TYPES[self as usize].1
    }

    /// Returns the market of this type.
    pub fn market(self) -> Market {
        match self {
            PropertyType::ResidentialLease | PropertyType::CommercialLease => Market::Lease,
            PropertyType::Land => Market::Land,
            _ => Market::Sale,
        }
    }

    /// Returns whether this is commercial property or a business.
    pub fn is_commercial(self) -> bool {
        matches!(self, Self::CommercialSale | Self::CommercialLease | Self::BusinessOpportunity)
    }
}

/// The period of a rent or fee.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Frequency {
    /// Every month.
    Monthly,
    /// Every year.
    Annually,
    /// Every day.
    Daily,
    /// Every week.
    Weekly,
    /// Every two weeks.
    BiWeekly,
    /// Twice per month.
    SemiMonthly,
    /// Every two months.
    BiMonthly,
    /// Every three months.
    Quarterly,
    /// Twice per year.
    SemiAnnually,
    /// Once per season.
    Seasonal,
    /// Once.
    OneTime,
}

/// The standard name and synonyms of each frequency, in declaration order.
const FREQUENCIES: [Entry<Frequency>; 11] = [
    (Frequency::Monthly, "Monthly", "month|mo|mth|pcm"),
    (Frequency::Annually, "Annually", "annual|yearly|year|yr|annum"),
    (Frequency::Daily, "Daily", "day|night|nightly"),
    (Frequency::Weekly, "Weekly", "week|wk|pw"),
    (Frequency::BiWeekly, "Bi-Weekly", "fortnightly"),
    (Frequency::SemiMonthly, "Semi-Monthly", ""),
    (Frequency::BiMonthly, "Bi-Monthly", ""),
    (Frequency::Quarterly, "Quarterly", "quarter"),
    (Frequency::SemiAnnually, "Semi-Annually", "semi annual"),
    (Frequency::Seasonal, "Seasonal", "season"),
    (Frequency::OneTime, "One Time", "once"),
];

impl Frequency {
    /// Parses a RESO frequency or a suffix such as `/mo` or `per week`.
    pub fn parse(text: &str) -> Option<Frequency> {
        let prefixes = ["/", "per ", "Per ", "PER ", "a "];
        let period = prefixes.iter().find_map(|prefix| text.strip_prefix(prefix));
        find(&FREQUENCIES, period.unwrap_or(text)).map(|entry| entry.0)
    }

    /// Returns the RESO name.
    pub fn name(self) -> &'static str {
        FREQUENCIES[self as usize].1
    }

    /// Returns the text that follows an amount, such as `/mo`.
    pub fn suffix(self) -> &'static str {
        self.period().0
    }

    /// Returns the number of payments per year, if it is fixed.
    pub fn per_year(self) -> Option<u32> {
        self.period().1
    }

    fn period(self) -> (&'static str, Option<u32>) {
        match self {
            Frequency::Monthly => ("/mo", Some(12)),
            Frequency::Annually => ("/yr", Some(1)),
            Frequency::Daily => ("/day", Some(365)),
            Frequency::Weekly => ("/week", Some(52)),
            Frequency::BiWeekly => ("/2 weeks", Some(26)),
            Frequency::SemiMonthly => ("/half month", Some(24)),
            Frequency::BiMonthly => ("/2 months", Some(6)),
            Frequency::Quarterly => ("/quarter", Some(4)),
            Frequency::SemiAnnually => ("/6 months", Some(2)),
            Frequency::Seasonal => ("/season", None),
            Frequency::OneTime => (" total", None),
        }
    }
}
