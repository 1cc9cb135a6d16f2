//! The line that credits the listing brokerage, which feed licences require beside a listing.

use platbook_listing::{Field, Listing, json, names, value};

const CHARS_MAX: usize = 200;

/// Names the brokerage of a public listing, and the contact that it has chosen for display.
///
/// `body` is the listing's JSON. An email is public, so the agent's details are never read.
pub(crate) fn describe(listing: &Listing<'_>, body: &[u8]) -> Option<String> {
    let office = listing.text(Field::ListOfficeName).map(|name| one_line(&name));
    match (office, contact(body)) {
        (Some(office), Some(contact)) => Some(format!("Listed by {office} · {contact}")),
        (Some(office), None) => Some(format!("Listed by {office}")),
        (None, Some(contact)) => Some(format!("Listing contact: {contact}")),
        (None, None) => None,
    }
}

fn contact(body: &[u8]) -> Option<String> {
    let mut found = None;
    json::fields(std::str::from_utf8(body).ok()?, |name, raw| {
        if found.is_none() && names::same(name, "AttributionContact") {
            found = value::text(raw).ok().flatten().map(|text| one_line(&text));
        }
    });
    found
}

/// A line break would let the provider's text pose as another part of the email.
fn one_line(text: &str) -> String {
    let words = text.split(|letter: char| letter.is_whitespace() || letter.is_control());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    words.join(" ").chars().take(CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(fields: &str) -> String {
        let body = format!("{{{fields}}}");
        describe(&platbook_listing::read(body.as_bytes()), body.as_bytes()).unwrap_or_default()
    }

    #[test]
    fn the_brokerage_and_its_public_contact_are_named_in_any_spelling() {
        for (fields, expected) in [
            (r#""ListOfficeName":"Elm","AttributionContact":"555-01""#, "Listed by Elm · 555-01"),
            (r#""list_office_name":"Elm","attribution_contact":55501"#, "Listed by Elm · 55501"),
            (r#""ListOfficeName":"Elm","AttributionContact":null"#, "Listed by Elm"),
            (r#""ListOfficeName":" ","AttributionContact":"a@b.c""#, "Listing contact: a@b.c"),
            (r#""ListOfficeName":"Elm\r\nUnsubscribe: x""#, "Listed by Elm Unsubscribe: x"),
            (r#""ListAgentFullName":"Ada","ListOfficePhone":"555-02""#, ""),
        ] {
            assert_eq!(line(fields), expected);
        }
    }

    #[test]
    fn a_long_name_is_truncated() {
        let name = "é".repeat(CHARS_MAX);
        assert_eq!(line(&format!(r#""ListOfficeName":"{name}é""#)), format!("Listed by {name}"));
    }
}
