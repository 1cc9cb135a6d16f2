//! Recognizes a home that its builder offers before it is finished.
//!
//! Its price is often that of the basic model, and its comparables are finished homes, so its
//! discount says little. This is only a warning: the estimate does not change.

use platbook_listing::names::contains_any;
use platbook_listing::{Date, Field, Listing};

const CONDITIONS: &str = "tobebuilt|underconstruction|proposed";
/// Older homes use these for an extension or for their neighbours.
const PHRASES: [&str; 13] = [
    "to be built",
    "will be built",
    "being built",
    "under construction",
    "pre construction",
    "preconstruction",
    "time to choose",
    "time to pick",
    "time to select",
    "time to customize",
    "homes to reserve",
    "reserve your lot",
    "reserve your home",
];

/// Returns the year of a day since 1970.
pub(crate) fn year(day: i32) -> u16 {
    Date(day).to_string().split('-').next().and_then(|year| year.parse().ok()).unwrap_or_default()
}

/// Returns whether a home was built in `year` or the one before, or is yet to be.
pub(crate) fn is_new(built: u16, year: u16) -> bool {
    built.saturating_add(1) >= year
}

/// Returns the evidence that a listing is unfinished in `year`.
pub(crate) fn evidence(listing: &Listing<'_>, year: u16) -> Option<String> {
    if listing.is_closed() {
        return None;
    }
    let mut conditions = listing.words(Field::PropertyCondition).into_iter();
    if conditions.any(|value| contains_any(&value, CONDITIONS)) {
        return Some("its condition says so".into());
    }
    match listing.year_built() {
        Some(built) if built > year => return Some(format!("it is dated {built}")),
        Some(built) if !is_new(built, year) => return None,
        _ => {}
    }
    let remarks = listing.text(Field::PublicRemarks)?.to_lowercase();
    let words = remarks.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    let text = format!(" {} ", Vec::from_iter(words).join(" "));
    let phrase = PHRASES.into_iter().find(|phrase| text.contains(&format!(" {phrase} ")))?;
    Some(format!("“{phrase}”"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_new_home_is_unfinished_because_of_its_remarks() {
        for (fields, expected) in [
            (r#""PropertyCondition":["To Be Built"]"#, Some("its condition says so")),
            (r#""YearBuilt":2025"#, Some("it is dated 2025")),
            (r#""YearBuilt":2023,"PublicRemarks":"TO-BE-BUILT Cape""#, Some("“to be built”")),
            (r#""PublicRemarks":"Still time to choose colors!""#, Some("“time to choose”")),
            (r#""YearBuilt":1952,"PublicRemarks":"New school under construction""#, None),
            (r#""YearBuilt":2024,"PropertyCondition":["New Construction"]"#, None),
            (r#""StandardStatus":"Closed","PublicRemarks":"To be built""#, None),
        ] {
            let body = format!("{{{fields}}}");
            let found = super::evidence(&platbook_listing::read(body.as_bytes()), 2024);
            assert_eq!(found.as_deref(), expected, "{fields}");
        }
    }
}
