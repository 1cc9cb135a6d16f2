//! Guesses the meaning of local statuses and property types.

use platbook_listing::names::{contains_any, is_any};
use platbook_listing::{Field, PropertyType, Status, value};

use super::fields::Choices;
use super::profile::Column;
use crate::object::quoted;

/// Property types with the whole codes and the parts of names that suggest them, in this order.
const TYPES: [(&str, &str, &str); 9] = [
    ("Land", "vl|ld", "vacant|unimproved|lots|acreage"),
    ("Commercial Sale", "com|cre", "commercial|office|retail|industrial|warehouse|store|hotel"),
    ("Manufactured Home", "mh|mfh|man", "mobile|manufactured"),
    ("Condominium", "u|unit|con|cnd|cc", "condo|flat|highrise|hirise|midrise"),
    ("Stock Cooperative", "", "coop"),
    ("Townhouse", "t|th|twh|twn", "town|twnh|rowho|terrace|attached|semidetached|villa"),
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
    if is_sold_flag(column) {
        let is_sold = value::boolean(&quoted(value)).ok().flatten();
        return is_sold.map_or(Meaning::Unknown, |is_sold| {
            Meaning::Guess(if is_sold { "Closed" } else { "Active" })
        });
    }
    let closings = [Field::ClosePrice, Field::CloseDate].map(|field| choices.get(&field));
    let shares = closings.into_iter().flatten().map(|one| column.share_with(value, one.column));
    let closed_share = shares.reduce(f64::max);
    // `CS` is Coming Soon in some systems and Closed Sale in others. Few listings are coming soon.
    if is_any(value, "cs|c/s") {
        let is_usual = || column.share(|text| is_any(text, "cs|c/s")) > 0.5;
        let is_sold = closed_share.map_or_else(
            || !choices.contains_key(&Field::ListPrice) && is_usual(),
            |share| share > 0.5,
        );
        return Meaning::Guess(if is_sold { "Closed" } else { "Coming Soon" });
    }
    if let Some(status) = Status::parse(value) {
        return Meaning::Known(status.name());
    }
    let code = value.split(|sign: char| !sign.is_alphanumeric()).next().unwrap_or_default();
    // Portals give the previous sale of any home, so a closing alone does not make a status a sale.
    let is_sold =
        value.starts_with(['S', 's', 'C', 'c']) && closed_share > Some(0.9) || is_any(value, "s");
    let is_open = closed_share.is_none_or(|share| share < 0.1);
    match Status::parse(code) {
        _ if is_sold => Meaning::Guess("Closed"),
        _ if is_under_contract(value) => Meaning::Guess(Status::ActiveUnderContract.name()),
        _ if is_any(code, "u|uc|ucs|ucns|op|ps") => Meaning::Guess("Pending"),
        _ if is_open && contains_any(value, "forsale") && !contains_any(value, "not") => {
            Meaning::Guess("Active")
        }
        Some(status) if is_open || !status.is_on_market() => Meaning::Guess(status.name()),
        _ => Meaning::Unknown,
    }
}

/// Recognizes the codes of an active listing with a contract, such as `AC` and `ACT-UC`.
fn is_under_contract(value: &str) -> bool {
    let code = value.to_lowercase().replace(|sign: char| !sign.is_alphanumeric(), "");
    let mut rests = ["a", "act", "actv"].into_iter().filter_map(|start| code.strip_prefix(start));
    rests.any(|rest| is_any(rest, "c|uc|wc|ctg|con|cont|ko|bu|opt"))
}

/// Returns whether a column says with yes or no whether a home is sold.
pub(super) fn is_sold_flag(column: &Column) -> bool {
    is_any(column.pointer.name(), "sold|is sold|sold yn|sold flag|closed|is closed")
        && column.share(|text| value::boolean(&quoted(text)).is_ok()) == 1.0
}

/// Returns the type of a building that is for sale, although its class mentions rentals.
pub(super) fn sold_type(value: &str) -> Meaning {
    match TYPES[1..].iter().find(|(_, _, parts)| contains_any(value, parts)) {
        Some((name, ..)) => Meaning::Guess(name),
        None => Meaning::Guess("Multi Family"),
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
