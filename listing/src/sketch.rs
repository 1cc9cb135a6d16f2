//! Describes a listing for the store, which compares it with the version that it replaces.

use std::borrow::Cow;

use platbook_protocol::Zip;
use platbook_protocol::vetting::sketch::Sketch;
use xxhash_rust::xxh3::xxh3_64;

use crate::home::address_stem;
use crate::names::same;
use crate::price::has_ended;
use crate::visibility::allows;
use crate::{Field, IGNORE_FLAGS, Listing, Record, Subject, Verdict, value};

fn bit(subject: Subject) -> u8 {
    match subject {
        Subject::Listing => Sketch::LISTING,
        Subject::Address => 2,
        Subject::Valuation => 4,
        Subject::Photos => 8,
    }
}

fn subject_of(permission: Field) -> Subject {
    match permission {
        Field::InternetAddressDisplayYN | Field::HideAddressYN => Subject::Address,
        Field::InternetAutomatedValuationDisplayYN => Subject::Valuation,
        Field::IDXMustRemovePhotosYN | Field::IDXMustRemovePrimaryPhotoYN => Subject::Photos,
        _ => Subject::Listing,
    }
}

/// Hashes the letters and digits of a text to a value that is never 0.
fn hash(text: &str) -> u16 {
    let letters = text.bytes().filter(|byte| !byte.is_ascii() || byte.is_ascii_alphanumeric());
    (xxh3_64(&letters.map(|byte| byte.to_ascii_lowercase()).collect::<Vec<_>>()) as u16).max(1)
}

/// Sketches a record, given the names and JSON of its top-level fields.
pub fn sketch(record: Record<'_>, members: &[(Cow<'_, str>, &str)]) -> Sketch {
    let listing = Listing::from(record);
    let origin = |wanted| {
        let is_named = |name: &str| name.starts_with(['O', 'o']) && same(name, wanted);
        value::text(members.iter().find(|(name, _)| is_named(name))?.1).ok()?
    };
    let origin = origin("OriginatingSystemName").or_else(|| origin("OriginatingSystemID"));
    let when = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
    let mut sketch = Sketch {
        essentials: when(listing.zip() != Zip::Unknown, Sketch::ZIP)
            | when(listing.price().is_some(), Sketch::PRICE)
            | when(listing.stated_status().is_some(), Sketch::STATUS),
        has_ended: listing.stated_status().is_some() && has_ended(&listing),
        denied: when(!listing.is_public(), Sketch::LISTING),
        origin: origin.as_deref().map_or(0, hash),
        address: listing.home_address().map_or(0, |line| hash(&address_stem(&line))),
        ..Sketch::default()
    };
    for (name, raw) in members.iter().filter(|(name, _)| !name.starts_with('@')) {
        let is_filled = !matches!(*raw, "null" | "\"\"" | "[]" | "{}");
        sketch.members = sketch.members.saturating_add(1);
        sketch.filled = sketch.filled.saturating_add(is_filled.into());
        // The record has a column that withheld it until a mapping explained the column.
        sketch.flagged |= when(name == IGNORE_FLAGS, Sketch::LISTING);
    }
    for (field, raw) in listing.permissions().iter().filter(|(_, raw)| *raw != "null") {
        let subject = bit(subject_of(*field));
        sketch.denied |= when(allows(*field, raw) != Ok(true), subject);
        // Providers add their licence to every record, and it says nothing about the seller.
        let is_licence = matches!(field, Field::MlgCanView | Field::MlgCanUse | Field::FeedTypes);
        sketch.flagged |= when(!is_licence, subject);
    }
    for flag in listing.display_flags() {
        sketch.flagged |= bit(flag.subject);
        sketch.denied |= match flag.verdict {
            Verdict::Denies(subject) if flag.is_clear => bit(subject),
            Verdict::Unreadable if flag.is_clear => bit(flag.subject),
            _ => 0,
        };
    }
    sketch
}
