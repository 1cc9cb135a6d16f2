//! Chooses the columns that identify a record.
//!
//! The names of the columns decide wherever they can, because the next file has other values, and
//! because a load without a mapping must arrive at the same key.

use std::collections::BTreeSet;

use platbook_input::table::portal::portal_id_columns;
use platbook_listing::names::is_any;
use platbook_listing::{Field, Kind};

use super::draft::{guess_mark, line, location, records};
use super::fields::{Choices, candidates};
use super::profile::{Column, Profile};
use super::standing::Standing;
use crate::check::changes;

/// Names that can only mean the key of a listing. A file may use only one name of each group.
const KEY_NAMES: [&str; 3] = [
    "ListingKey",
    "zpid",
    "MLS#|ML#|MLS Number|ML Number|MLS No|MLS Num|MLS ID|ListingId|Listing Number|Listing#|\
     List Number",
];
const ID_PHRASES: &str =
    "=list id|=list key|mls number|=sale id|=id|=key|unique id|=mls|=record id|=sale key|=uuid";
const ADDRESS: [Field; 4] =
    [Field::UnparsedAddress, Field::StreetNumber, Field::StreetName, Field::UnitNumber];
/// What identifies a sale, besides the address.
const SALE: [Field; 5] = [
    Field::PostalCode,
    Field::ParcelNumber,
    Field::CloseDate,
    Field::ClosePrice,
    Field::CurrentPrice,
];
const PARTS_MAX: usize = 6;

pub(super) struct Identifier<'a> {
    pub(super) parts: Vec<&'a Column>,
    pub(super) is_composite: bool,
    pub(super) is_guess: bool,
}

/// How a draft identifies its records.
#[derive(Default)]
pub(super) enum Keying<'a> {
    #[default]
    Unknown,
    /// The input parser takes the ID from the first of these columns that has a value.
    Portal(Vec<&'a Column>),
    /// The mapping states the key, and perhaps another for the records that lack it.
    Stated { key: Identifier<'a>, fallback: Option<Identifier<'a>> },
}

impl<'a> Keying<'a> {
    pub(super) fn stated(&self) -> Option<&Identifier<'a>> {
        match self {
            Keying::Stated { key, .. } => Some(key),
            Keying::Unknown | Keying::Portal(_) => None,
        }
    }

    /// Returns the entries of `[fields]`.
    pub(super) fn lines(&self, profile: &Profile) -> String {
        let (key, fallback) = match self {
            Keying::Unknown => return line("# id = \"/COLUMN\"", "no key was found"),
            Keying::Portal(columns) => {
                let name = |column: &&Column| format!("{:.12}", column.pointer.name());
                let names: Vec<_> = columns.iter().map(name).collect();
                let comment = format!("the portal's key: {}", names.join(", or else "));
                return line("# id is left out", &comment);
            }
            Keying::Stated { key, fallback } => (key, fallback),
        };
        let checked = records(profile.hashed as u64);
        let quality = match (fallback, profile.repeats(&key.parts)) {
            (Some(_), _) => format!("in {} of {}", key.parts[0].filled, records(profile.records)),
            (None, 0) => format!("unique in {checked}"),
            (None, repeats) => format!("{repeats} of {checked} repeat an earlier key"),
        };
        let entry = |name, key: &Identifier<'_>| {
            format!("{name} = {}", location(&key.parts, key.is_composite))
        };
        let fallback = fallback
            .iter()
            .map(|key| line(&entry("fallback_id", key), "guess: for the records without an id"));
        line(&entry("id", key), &format!("{}{quality}", guess_mark(key.is_guess)))
            + &fallback.collect::<String>()
    }

    pub(super) fn columns(&self) -> &[&'a Column] {
        match self {
            Keying::Unknown => &[],
            Keying::Portal(columns) => columns,
            Keying::Stated { key, .. } => &key.parts,
        }
    }
}

fn single(column: &Column) -> Identifier<'_> {
    Identifier { parts: vec![column], is_composite: false, is_guess: false }
}

/// Returns the column whose name leaves no doubt that it is the key.
pub(super) fn unambiguous(profile: &Profile) -> Option<Identifier<'_>> {
    let columns = candidates(profile);
    let columns =
        || columns.iter().map(|one| one.0).filter(|column| column.filled * 2 >= profile.records);
    let column = KEY_NAMES.iter().find_map(|names| {
        let named = || columns().filter(|column| is_any(column.pointer.name(), names));
        let depth = named().map(|column| column.pointer.0.len()).min()?;
        let named: Vec<_> = named().filter(|column| column.pointer.0.len() == depth).collect();
        // In some exports, `MLS ID` names the listing service and has one value.
        let is_key = named.iter().all(|other| other.examples == named[0].examples)
            && profile.repeats(&named[..1]) * 3 <= profile.hashed * 2;
        Some(is_key.then_some(named[0]))
    })??;
    Some(single(column))
}

/// Returns the only column with the name of a key, however few records of this file fill it.
fn sparse(profile: &Profile) -> Option<&Column> {
    let names = KEY_NAMES.join("|");
    let columns = candidates(profile).into_iter().map(|one| one.0);
    let named: Vec<_> = columns.filter(|column| is_any(column.pointer.name(), &names)).collect();
    let [column] = named[..] else { return None };
    // One value may be the name of the listing service.
    (profile.is_varied(column) && column.share(|text| text.contains(char::is_numeric)) > 0.5)
        .then_some(column)
}

/// Returns the ID columns of a table that a load without a mapping takes for a portal's.
fn portal_columns(profile: &Profile) -> Vec<&Column> {
    let names = || profile.columns.iter().map(|column| column.pointer.name());
    if !profile.may_be_portal || names().any(|name| is_any(name, "ListingKey")) {
        return Vec::new();
    }
    let ids: Vec<_> = portal_id_columns(names()).iter().map(|at| &profile.columns[*at]).collect();
    // In some exports, `MLS ID` names the listing service, and that load would merge all rows.
    let first = ids.iter().find(|column| column.filled > 0);
    if first.is_some_and(|column| profile.is_varied(column)) { ids } else { Vec::new() }
}

/// Returns whether a draft reads a column that has a name only if the mapping states the key.
fn needs_numbered_columns(profile: &Profile, choices: &Choices<'_>) -> bool {
    let is_unnamed = |name: &str| name.strip_prefix("Column ").is_some_and(is_count);
    choices.values().any(|choice| is_unnamed(choice.column.pointer.name()))
        || profile.columns.iter().any(|column| column.pointer.name().ends_with(" (2)"))
}

fn is_count(text: &str) -> bool {
    text.parse::<u32>().is_ok()
}

/// Returns the key of a load without a mapping if it has one, and otherwise the best guess.
pub(super) fn choose<'a>(
    profile: &'a Profile,
    choices: &Choices<'a>,
    standing: Standing,
) -> Keying<'a> {
    let portal = portal_columns(profile);
    let is_url = |column: &&Column| column.share(|text| text.starts_with("http")) > 0.5;
    if (portal.len() > 1 || portal.iter().any(is_url)) && !needs_numbered_columns(profile, choices)
    {
        return Keying::Portal(portal);
    }
    // In a register, the key of a property would merge its sales.
    let is_register = matches!(standing, Standing::Sales(_));
    let own = portal.into_iter().find(|column| column.filled > 0).filter(|column| {
        !is_url(column) && (!is_register || is_any(column.pointer.name(), KEY_NAMES[2]))
    });
    let named = own.map(single).or_else(|| unambiguous(profile));
    let guessed = || guess(profile, choices, standing);
    let Some(key) = named.or_else(|| sparse(profile).map(single)) else {
        return guessed().map_or(Keying::Unknown, |key| Keying::Stated { key, fallback: None });
    };
    let has_gaps = key.parts[0].filled * 100 < profile.records * 99;
    Keying::Stated { key, fallback: has_gaps.then(guessed).flatten() }
}

/// Returns the best key, preferring columns that will be the same in the next export.
fn guess<'a>(
    profile: &'a Profile,
    choices: &Choices<'a>,
    standing: Standing,
) -> Option<Identifier<'a>> {
    let is_complete = |column: &Column| column.filled * 100 >= profile.records * 99;
    let mut columns = candidates(profile);
    // In a change stream, a serial number is the key of the table, and all that a delete has.
    columns.retain(|(column, _)| profile.has_events() || !is_row_number(column, profile));
    let named = |phrases| {
        let found = columns.iter().filter(|(column, _)| is_complete(column));
        let found = found.filter_map(|(column, words)| {
            Some((profile.repeats(&[column]), words.distance(phrases)?, *column))
        });
        found.min_by_key(|one| (one.0, one.1)).map(|one| one.2)
    };
    let chosen = |fields: &[Field]| -> Vec<&'a Column> {
        let found = fields.iter().filter_map(|field| choices.get(field));
        found.flat_map(|choice| [choice.column].into_iter().chain(choice.rest.clone())).collect()
    };
    // A key from a price or a status would make each change of a listing a new one.
    let is_final = standing.is_final(choices);
    let stable = facts(choices, is_final);
    // Records that agree in all of these are versions of one listing, and share a key.
    let collisions =
        |parts: &[&Column]| profile.repeats(parts) - profile.repeats(&[parts, &stable].concat());
    let address = chosen(&ADDRESS);
    let position = chosen(&[Field::Latitude, Field::Longitude]);
    // A history repeats each key many times, but always for the same home.
    let is_key = |column: &&Column| {
        let place = if address.is_empty() { &position } else { &address };
        let keys = profile.hashed - profile.repeats(&[column]);
        let homes = profile.hashed - profile.repeats(&[&[*column], &place[..]].concat());
        keys * 2 >= profile.hashed || !place.is_empty() && homes * 10 <= keys * 11
    };
    let is_register =
        matches!(standing, Standing::Sales(_)) && choices.contains_key(&Field::CloseDate);
    let id = named(ID_PHRASES).filter(is_key);
    let mut sale = if address.is_empty() { stable.clone() } else { address.clone() };
    sale.extend(chosen(&SALE));
    if let Some(id) = id.filter(|id| !is_register || names_one_sale(profile, id, &sale)) {
        return Some(Identifier { parts: vec![id], is_composite: false, is_guess: true });
    }
    let mut parts = Vec::from_iter(id.or_else(|| named("=url|detail url").filter(is_key)));
    if parts.is_empty() {
        parts = chosen(&[Field::ParcelNumber]).into_iter().filter(|one| is_complete(one)).collect();
    }
    if parts.is_empty() && !address.is_empty() {
        parts.clone_from(&address);
        parts.extend(chosen(&[Field::PostalCode, Field::City]).first());
    }
    if parts.is_empty() {
        parts.clone_from(&position);
    }
    if parts.is_empty() {
        // Nothing names the home. A few facts may be unique in this file, but not in the next.
        parts = facts(choices, is_final || standing == Standing::Unknown);
    }
    // A home can be sold again.
    if is_final {
        parts.extend(chosen(&[Field::CloseDate]));
    }
    while parts.len() < PARTS_MAX && collisions(&parts) > 0 {
        let with = |column: &&'a Column| collisions(&[&parts[..], &[*column]].concat());
        parts.push(stable.iter().copied().min_by_key(with)?);
    }
    let mut seen = BTreeSet::new();
    parts.retain(|column| seen.insert(&column.pointer));
    (!parts.is_empty()).then_some(Identifier { parts, is_composite: true, is_guess: true })
}

/// Returns whether the records that share an `id` agree in the columns of the `sale`. Two reports
/// of one sale may differ in other details, and in the spelling of the address.
fn names_one_sale(profile: &Profile, id: &Column, sale: &[&Column]) -> bool {
    profile.repeats(&[id]) <= profile.loose_repeats(&[&[id], sale].concat())
}

/// Returns the interpreted columns that may be part of a key.
fn facts<'a>(choices: &Choices<'a>, may_change: bool) -> Vec<&'a Column> {
    let is_changing = |column: &Column| {
        choices.iter().any(|(field, one)| changes(*field) && one.column.pointer == column.pointer)
    };
    let facts = choices.iter().filter(|(field, _)| {
        **field != Field::ModificationTimestamp && field.kind() != Kind::Media
    });
    facts.map(|(_, one)| one.column).filter(|one| may_change || !is_changing(one)).collect()
}

/// Returns whether a column counts the rows, so that the next export would reuse its values.
fn is_row_number(column: &Column, profile: &Profile) -> bool {
    column.share(|text| {
        text.parse::<u64>().is_ok_and(|number| number <= profile.records + profile.skipped)
    }) == 1.0
}
