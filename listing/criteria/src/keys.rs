//! Normalizes names, so that a filter and a listing may spell them differently.

use platbook_listing::{Field, Record, Status, mapping, without_accents};
use serde_json::Value;

/// Normalizes a name for comparison by ignoring case, spaces, hyphens and underscores, so that
/// `ActiveUnderContract` equals `Active Under Contract`.
pub fn key(name: &str) -> String {
    let mut key = String::with_capacity(name.len());
    for letter in name.chars().filter(|sign| !matches!(sign, ' ' | '-' | '_')) {
        if letter.is_ascii() {
            key.push(letter.to_ascii_lowercase());
        } else {
            key.extend(letter.to_lowercase());
        }
    }
    key
}

/// Like [`key`], but `St. Louis` also equals `Saint Louis`, and likewise for `Mt` and `Ft`.
/// Accents and apostrophes are ignored.
pub fn city_key(name: &str) -> String {
    let mut key = key(&without_accents(name));
    key.retain(|sign| !matches!(sign, '.' | '\'' | '’' | '‘' | 'ʻ'));
    for (word, abbreviation) in [("saint", "st"), ("mount", "mt"), ("fort", "ft")] {
        if key.contains(word) {
            key = key.replace(word, abbreviation);
        }
    }
    key
}

/// Returns the [`key`] of the standard status, so that `Sold` equals `Closed`.
pub fn status_key(name: &str) -> String {
    key(Status::parse(name).map_or(name, |status| status.name()))
}

/// Returns the [`key`] of the standard subtype, so that `condo` equals `Condominium`.
pub fn subtype_key(name: &str) -> String {
    let json = Value::from(name).to_string();
    let record = Record::from_fields(mapping(), [(Field::PropertySubType.name(), json.as_str())]);
    key(record.sub_type().as_deref().unwrap_or(name))
}

/// Returns the [`subtype_key`] of a type that is really a subtype, such as `house`.
pub(crate) fn implied_subtype_key(name: &str) -> Option<String> {
    let json = Value::from(name).to_string();
    let record = Record::from_fields(mapping(), [(Field::PropertyType.name(), json.as_str())]);
    record.sub_type().as_deref().map(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cities_are_compared_without_accents() {
        for name in ["Cañon City", "CAÑON CITY", "Can\u{303}on City"] {
            assert_eq!(city_key(name), city_key("Canon City"));
        }
        assert_eq!(city_key("Kāneʻohe"), "kaneohe");
    }
}
