//! Chooses the columns that identify a record.

use std::collections::BTreeSet;

use platbook_listing::names::is_any;
use platbook_listing::{Field, Kind};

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
    Some(Identifier { parts: vec![column], is_composite: false, is_guess: false })
}

/// Returns the best key, preferring columns that will be the same in the next export.
pub(super) fn choose<'a>(
    profile: &'a Profile,
    choices: &Choices<'a>,
    standing: Standing,
) -> Option<Identifier<'a>> {
    let is_complete = |column: &Column| column.filled * 100 >= profile.records * 99;
    if let Some(key) = unambiguous(profile).filter(|key| is_complete(key.parts[0])) {
        return Some(key);
    }
    let mut columns = candidates(profile);
    columns.retain(|(column, _)| !is_row_number(column, profile));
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
