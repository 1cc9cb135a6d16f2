//! Finds the columns that nothing reads, although listings lack what they seem to hold.

use platbook_listing::names::same;
use platbook_listing::{Field, Listing};

use super::draft::key_of;
use super::profile::{Column, Profile};
use super::{costs, fields};
use crate::convert::alone;
use crate::object::{Object, quoted};

/// Returns whether a listing has what `field` supplies, or `None` if that is not worth a warning.
fn has(listing: &Listing<'_>, field: Field) -> Option<bool> {
    use Field::*;
    let is_present = |field| listing.raw(field).is_some();
    let is_positive = |field| listing.number(field) > Some(0.0);
    Some(match field {
        ListPrice | CurrentPrice | LeaseAmount => listing.price().is_some(),
        ClosePrice => is_positive(field) || listing.close_price().is_some(),
        StandardStatus => listing.stated_status().is_some(),
        PropertyType => listing.type_name().is_some(),
        BedroomsTotal | YearBuilt => is_positive(field),
        BathroomsFull | BathroomsTotalDecimal => listing.baths().is_some(),
        BathroomsHalf | BathroomsThreeQuarter => {
            is_positive(field) || listing.baths().is_some_and(|baths| baths.fract() > 0.0)
        }
        LivingArea => listing.living_area().is_some(),
        UnparsedAddress | StreetNumber | StreetName => {
            is_present(UnparsedAddress)
                || is_present(field)
                || is_present(StreetName) && is_present(StreetNumber)
        }
        PrimaryPhoto => is_present(field) || is_present(Media),
        PostalCode | City | Latitude | Longitude | CloseDate | ModificationTimestamp | Media => {
            listing.text(field).is_some() || field == Media && is_present(field)
        }
        _ => return None,
    })
}

/// Returns a warning for each column that would fill a gap in a `sample` of stored bodies.
/// `mapped` has the top-level columns that a mapping reads.
pub fn unused_columns(sample: &[String], mapped: &[&str]) -> Vec<String> {
    let mut profile = Profile::default();
    sample.iter().for_each(|body| profile.add(body));
    profile.columns.retain(|column| !column.pointer.0[0].starts_with("Source."));
    let costs = costs::guessed(&profile);
    // The columns that are read already would otherwise win every field.
    profile.columns.retain(|Column { pointer, .. }| {
        let is_read =
            || pointer.builtin().is_some() || mapped.iter().any(|one| same(one, pointer.name()));
        pointer.0.len() > 1 || !is_read()
    });
    let read = sample
        .iter()
        .filter_map(|body| Some((Object::parse(body)?, platbook_listing::read(body.as_bytes()))));
    let read: Vec<_> = read.collect();
    let warnings = fields::choose(&profile).into_iter().filter_map(|(field, choice)| {
        let pointer = &choice.column.pointer;
        let is_closing = matches!(field, Field::ClosePrice | Field::CloseDate);
        let fills_gap = read.iter().any(|(object, listing)| {
            (listing.is_closed() || !is_closing)
                && has(listing, field) == Some(false)
                && object
                    .at(&pointer.0)
                    .is_some_and(|raw| has(&alone(field, raw), field) == Some(true))
        });
        (fills_gap && choice.rest.is_empty()).then(|| {
            let (key, column) = (key_of(field), quoted(&pointer.to_string()));
            format!(
                "column {column} is not read, but would fill a gap; if it means {}, set {key} = \
                 {column} under [fields] in a --mapping file",
                field.name()
            )
        })
    });
    let is_supplied = |field| read.iter().any(|(_, listing)| listing.raw(field).is_some());
    let costs = costs.into_iter().filter(|(field, pointer)| {
        let is_restated =
            *field == Field::AssociationFee && is_supplied(Field::AssociationFeeMonthly);
        !is_supplied(*field)
            && !is_restated
            && profile.columns.iter().any(|column| column.pointer == *pointer)
    });
    let costs = costs.map(|(field, pointer)| {
        format!(
            "column {} is not read, so no listing has this {}; --suggest-mapping finds it with its \
             period",
            quoted(&pointer.to_string()),
            if field == Field::TaxAnnualAmount { "tax" } else { "fee" }
        )
    });
    warnings.chain(costs).collect()
}
