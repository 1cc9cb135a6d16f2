//! Guesses the meaning of local statuses and property types.

use platbook_listing::names::{contains_any, is_any};
use platbook_listing::{Field, PropertyType, Status};

use super::fields::Choices;
use super::profile::Column;

/// Property types with the whole codes and the parts of names that suggest them, in this order.
const TYPES: [(&str, &str, &str); 9] = [
    ("Land", "vl|ld", "vacant|unimproved|lots|acreage"),
    ("Commercial Sale", "com|cre", "commercial|office|retail|industrial|warehouse|store|hotel"),
    ("Manufactured Home", "mh|mfh|man", "mobile|manufactured"),
    ("Condominium", "u|unit|con|cnd|cc", "condo|flat|highrise|hirise|midrise"),
    ("Stock Cooperative", "", "coop"),
    ("Townhouse", "t|th|twh|twn", "town|rowho|terrace|attached|semidetached|villa"),
    ("Multi Family", "mf|mul|mlf", "multi|plex|twofam|threefam|2fam|3fam"),
    (
        "Single Family Residence",
        "h|single|sf|sfd|sfh|det",
        "singlefam|onefam|1fam|detached|bungalow",
    ),
    ("Residential", "", "residential"),
];

/// What a draft says about one value.
pub(super) enum Meaning {
    /// The listing model reads it as this.
    Known(&'static str),
    Guess(&'static str),
    Unknown,
}

pub(super) fn status(value: &str, column: &Column, choices: &Choices<'_>) -> Meaning {
    if let Some(status) = Status::parse(value) {
        return Meaning::Known(status.name());
    }
    let closing = [Field::ClosePrice, Field::CloseDate].iter().find_map(|field| choices.get(field));
    let closed_share = closing.map(|closing| column.share_with(value, closing.column));
    let code = value.split(|sign: char| !sign.is_alphanumeric()).next().unwrap_or_default();
    // Portals give the previous sale of any home, so a closing alone does not make a status a sale.
    let is_sold =
        value.starts_with(['S', 's', 'C', 'c']) && closed_share > Some(0.9) || is_any(value, "s");
    let is_open = closed_share.is_none_or(|share| share < 0.1);
    match Status::parse(code) {
        _ if is_sold => Meaning::Guess("Closed"),
        _ if is_any(code, "u|uc|ucs|ucns|op|ps") => Meaning::Guess("Pending"),
        _ if is_open && contains_any(value, "forsale") && !contains_any(value, "not") => {
            Meaning::Guess("Active")
        }
        Some(status) if is_open || !status.is_on_market() => Meaning::Guess(status.name()),
        _ => Meaning::Unknown,
    }
}

pub(super) fn property_type(value: &str) -> Meaning {
    if let Some(known) = PropertyType::parse(value) {
        return Meaning::Known(known.name());
    }
    let found =
        TYPES.iter().find(|(_, codes, parts)| is_any(value, codes) || contains_any(value, parts));
    found.map_or(Meaning::Unknown, |(name, ..)| Meaning::Guess(name))
}
