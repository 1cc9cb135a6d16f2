//! Parses text, booleans and enumerations from the JSON of a field.

use std::borrow::Cow;

use platbook_protocol::summary::names::unqualified;

use super::json;

/// A value is present but cannot be interpreted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unreadable;

/// The result of parsing a value. `Ok(None)` means that it is blank or a placeholder.
pub type Reading<T> = Result<Option<T>, Unreadable>;

/// How database dumps write a null.
const NULLS: [&str; 3] = ["", "null", "\\N"];
/// Placeholders that represent a missing value.
const PLACEHOLDERS: [&str; 16] = [
    "n/a",
    "na",
    "<na>",
    "#n/a",
    "nan",
    "nat",
    "none",
    "unknown",
    "tbd",
    "undisclosed",
    "not reported",
    "not applicable",
    "-",
    "--",
    "\u{2014}",
    "__debezium_unavailable_value",
];

fn is_in(text: &str, list: &[&str]) -> bool {
    list.iter().any(|entry| entry.eq_ignore_ascii_case(text))
}

/// Returns whether `text` could be a null or a placeholder. Most values fail this quick test.
#[inline]
fn may_be_missing(text: &str) -> bool {
    let first = text.as_bytes().first().map(u8::to_ascii_lowercase);
    matches!(first, None | Some(b'n' | b't' | b'u' | b'\\' | b'<' | b'#' | b'-' | b'_' | 0xe2))
}

fn is_placeholder(text: &str) -> bool {
    may_be_missing(text) && is_in(text, &PLACEHOLDERS)
}

/// Like [`str::trim`], but faster for the usual text that needs no trimming.
#[inline]
fn trim(text: &str) -> &str {
    match text.as_bytes() {
        [first, .., last] if first.is_ascii_graphic() && last.is_ascii_graphic() => text,
        _ => text.trim(),
    }
}

/// Removes the quotes that remain around a value which an export has quoted twice.
fn unquoted(text: &str) -> &str {
    let is_enclosed = text.len() >= 2 && text.starts_with('"') && text.ends_with('"');
    let inside = text.trim_matches('"');
    if is_enclosed && !inside.contains('"') { inside.trim() } else { text }
}

/// Returns the trimmed text of a string, number or boolean, including placeholders.
pub fn scalar(raw: &str) -> Reading<Cow<'_, str>> {
    let text = match json::string(raw) {
        Some(Cow::Borrowed(text)) => Cow::Borrowed(trim(text)),
        Some(Cow::Owned(text)) => Cow::Owned(unquoted(text.trim()).to_string()),
        None if raw.starts_with(['{', '[']) => return Err(Unreadable),
        None => Cow::Borrowed(raw),
    };
    Ok(Some(text).filter(|text| !(may_be_missing(text) && is_in(text, &NULLS))))
}

/// Parses text. An array with one element is read as that element.
pub fn text(mut raw: &str) -> Reading<Cow<'_, str>> {
    if raw.starts_with('[') {
        let mut count = 0;
        json::elements(raw, |element| {
            raw = element;
            count += 1;
        });
        if count != 1 {
            return if count == 0 { Ok(None) } else { Err(Unreadable) };
        }
    }
    Ok(scalar(raw)?.filter(|text| !is_placeholder(text)))
}

/// Parses a boolean. Placeholders such as `unknown` are unreadable, so permissions fail closed.
pub fn boolean(raw: &str) -> Reading<bool> {
    match scalar(raw)? {
        None => Ok(None),
        Some(text) if is_in(&text, &["true", "t", "yes", "y", "1", "1.0", "on"]) => Ok(Some(true)),
        Some(text) if is_in(&text, &["false", "f", "no", "n", "0", "0.0", "off"]) => {
            Ok(Some(false))
        }
        Some(_) => Err(Unreadable),
    }
}

/// Visits the entries of a JSON array, of delimited text, or of an array that was exported as text
/// (`{a,b}` or `['a', 'b']`).
///
/// # Errors
///
/// Fails if the value contains objects. The other entries are still visited.
pub fn list(raw: &str, mut visit: impl FnMut(&str)) -> Result<(), Unreadable> {
    if raw.starts_with('[') {
        let mut result = Ok(());
        let walked = json::elements(raw, |element| match scalar(element) {
            Ok(Some(entry)) => visit(&entry),
            Ok(None) => {}
            Err(error) => result = Err(error),
        });
        return walked.ok_or(Unreadable).and(result);
    }
    let text = scalar(raw)?.unwrap_or_default();
    let entries = text.trim_matches(['[', ']', '{', '}']).split([',', ';', '|']);
    let entries = entries.map(|entry| entry.trim_matches([' ', '"', '\'']));
    entries.filter(|entry| !entry.is_empty()).for_each(visit);
    Ok(())
}

/// Returns whether an enumeration value means that a feature is absent or unspecified.
pub(super) fn is_negative(entry: &str) -> bool {
    is_placeholder(entry) || is_in(entry, &["no", "n", "false", "0"])
}

/// Splits an enumeration identifier into words: `CentralAir` and `CENTRAL_AIR` become
/// `Central Air`, and `RVParking` becomes `RV Parking`. Text with spaces is unchanged.
pub fn words(identifier: &str) -> Cow<'_, str> {
    let identifier = unqualified(identifier);
    let bytes = identifier.as_bytes();
    let has_boundary = bytes.iter().skip(1).any(|byte| matches!(byte, b'A'..=b'Z' | b'_'));
    if !has_boundary || bytes.contains(&b' ') {
        return Cow::Borrowed(identifier);
    }
    let is_snake_case = bytes.contains(&b'_');
    let mut words = String::with_capacity(bytes.len() + 4);
    let mut previous = '_';
    for (at, letter) in identifier.char_indices() {
        if is_snake_case {
            words.push(match (previous, letter) {
                (_, '_') => ' ',
                ('_', _) => letter.to_ascii_uppercase(),
                _ => letter.to_ascii_lowercase(),
            });
        } else {
            let ends_acronym = previous.is_ascii_alphanumeric()
                && bytes.get(at + 1).is_some_and(u8::is_ascii_lowercase);
            if letter.is_ascii_uppercase() && (previous.is_ascii_lowercase() || ends_acronym) {
                words.push(' ');
            }
            words.push(letter);
        }
        previous = letter;
    }
    Cow::Owned(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_null_and_placeholder_is_missing_in_either_case() {
        for entry in NULLS.iter().chain(&PLACEHOLDERS) {
            for spelling in [entry.to_string(), entry.to_uppercase(), format!(" {entry}\u{a0}")] {
                let raw = serde_json::to_string(&spelling).unwrap();
                assert_eq!(text(&raw), Ok(None), "{raw}");
            }
        }
    }
}
