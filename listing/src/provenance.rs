//! Where a listing comes from: its sources and its listing office.
//!
//! The sources are the name that `platbook pull` has recorded, and those by which
//! `platbook reconcile` tells copies apart. An office is known only by its name, because its key is
//! private and an index must not confirm a private value.

use crate::names::is_any;
use crate::{Field, Listing, Mapping, json, mapping, value, without_accents};

/// The fields that name the MLS that took a listing, and the system that delivered it.
const SYSTEMS: &str = "OriginatingSystemName|OriginatingSystemID|SourceSystemName|SourceSystemID";
/// The annotation in which `platbook pull` records its `--source`.
const PULLED_FROM: &str = "@platbook.source";
/// The columns in which a portal's export names the MLS.
const PORTAL_COLUMNS: &str = "Source|Mls|MlsName";
/// What a mapping puts before the name of an original field whose value it has replaced.
const DISPLACED: &str = "Source.";
/// The length of a hashed composite key.
const HASHED_KEY_BYTES: usize = 24;
/// A shorter value may occur inside an ID by chance.
const KEY_PART_BYTES_MIN: usize = 3;

/// Returns the form in which names are indexed and compared.
pub fn origin_key(name: &str) -> String {
    let name = without_accents(name);
    name.chars().filter(|letter| letter.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// Reads a body in one pass, and returns the listing with the names of its sources.
pub fn read_with_sources<'a>(id: &str, body: &'a [u8]) -> (Listing<'a>, Vec<String>) {
    let mut sources = Sources::new(id);
    let listing = Listing::visiting(mapping(), body, |name, raw| sources.add(name, raw));
    (listing, sources.finish())
}

/// Returns the names of the sources of a listing that has been read from its body.
pub fn sources(id: &str, listing: &Listing<'_>) -> Vec<String> {
    let mut sources = Sources::new(id);
    let body = std::str::from_utf8(listing.body).unwrap_or_default();
    json::fields(body, |name, raw| sources.add(name, raw));
    sources.finish()
}

/// Collects the names of sources from the fields of one listing.
struct Sources<'a> {
    id: &'a str,
    id_name: &'a str,
    named: Vec<String>,
    prefix: PrefixEvidence<'a>,
}

impl<'a> Sources<'a> {
    fn new(id: &'a str) -> Sources<'a> {
        let id_name = mapping().keys().id.rsplit('/').next().unwrap_or_default();
        Sources { id, id_name, named: Vec::new(), prefix: PrefixEvidence::default() }
    }

    fn add(&mut self, name: &str, raw: &str) {
        self.named.extend(named_source(name, raw));
        self.prefix.add(self.id, self.id_name, name, raw);
    }

    fn finish(mut self) -> Vec<String> {
        self.named.extend(self.prefix.candidates(self.id).map(str::to_string));
        self.named
    }
}

fn named_source(name: &str, raw: &str) -> Option<String> {
    let text = || value::text(raw).ok().flatten().map(|text| text.into_owned());
    if name == PULLED_FROM {
        return text();
    }
    // Every field of every listing passes here, and a letter rules out most of them.
    if name.bytes().next().is_some_and(|first| cannot_begin_a_source(first.to_ascii_lowercase())) {
        return None;
    }
    if is_any(name, SYSTEMS) {
        return text();
    }
    // Outside a portal's export, such a column holds the MLS number or a URL.
    let is_name = |text: &String| !text.contains(|c: char| c.is_ascii_digit() || c == '/');
    if is_any(name, PORTAL_COLUMNS) { text().filter(is_name) } else { None }
}

/// Returns whether this is a lowercase letter with which none of [`SYSTEMS`] and
/// [`PORTAL_COLUMNS`] begins.
fn cannot_begin_a_source(byte: u8) -> bool {
    byte.is_ascii_lowercase() && !matches!(byte, b'm' | b'o' | b's')
}

/// What the fields of a record reveal about the `id_prefix` of the mapping that loaded it.
#[derive(Default)]
struct PrefixEvidence<'a> {
    /// The part of the ID before the original key, which the mapping has displaced.
    exact: Option<&'a str>,
    /// The shortest part of the ID before the value of a possible key column.
    by_column: Option<&'a str>,
    /// The shortest part of the ID before a possible column of a composite key, except its last.
    by_part: Option<&'a str>,
    /// A mapping appends the ID to the original columns, so later fields are not among them.
    is_past_id: bool,
}

impl<'a> PrefixEvidence<'a> {
    fn add(&mut self, id: &'a str, id_name: &str, name: &str, raw: &str) {
        self.is_past_id |= name == id_name;
        let is_original_key = name.strip_prefix(DISPLACED) == Some(id_name);
        if is_original_key {
            self.exact = before(id, raw);
        } else if self.is_past_id || raw.len() > id.len() + 4 {
            return;
        }
        let keep_shorter = |known: &mut Option<&'a str>, found: Option<&'a str>| {
            if let Some(prefix) = found.filter(|prefix| may_be_prefix(prefix))
                && prefix.len() < known.unwrap_or(id).len()
                && (is_original_key || may_be_key(name))
            {
                *known = Some(prefix);
            }
        };
        keep_shorter(&mut self.by_column, before(id, raw));
        keep_shorter(&mut self.by_part, before_part(id, raw));
    }

    /// Returns both readings of an ID such as `sales-2024-17`, whose year may be part of the key.
    fn candidates(&self, id: &'a str) -> impl Iterator<Item = &'a str> {
        let by_hash = || {
            let (prefix, hash) = id.split_at_checked(id.len().checked_sub(HASHED_KEY_BYTES)?)?;
            let is_hash = hash.bytes().all(|byte| byte.is_ascii_hexdigit());
            (is_hash && may_be_prefix(prefix)).then_some(prefix)
        };
        // The leading parts of a composite key are usually numbers.
        let is_name = |prefix: &&str| prefix.contains(char::is_alphabetic);
        let whole = self.exact.or_else(|| self.by_column.or_else(by_hash));
        let by_part = self.by_part.filter(|part| part.len() < whole.unwrap_or(id).len());
        let whole = whole.filter(|prefix| self.exact.is_some() || is_name(prefix));
        whole.into_iter().chain(by_part.filter(is_name))
    }
}

/// Returns the part of `id` before the value `raw`, if another part of a key follows it.
fn before_part<'a>(id: &'a str, raw: &str) -> Option<&'a str> {
    let text = value::scalar(raw).ok()??;
    let text = text.strip_suffix(".0").unwrap_or(&text);
    if text.len() < KEY_PART_BYTES_MIN || !text.contains(|c: char| c.is_ascii_digit()) {
        return None;
    }
    let mut starts = id.match_indices(text).map(|(at, _)| at);
    starts.find(|at| id[at + text.len()..].starts_with('-')).map(|at| &id[..at])
}

/// Returns the part of `id` before the value `raw`, if the ID ends with it.
fn before<'a>(id: &'a str, raw: &str) -> Option<&'a str> {
    let text = value::scalar(raw).ok()??;
    id.strip_suffix(text.strip_suffix(".0").unwrap_or(&text))
}

fn may_be_prefix(text: &str) -> bool {
    !text.ends_with(char::is_alphanumeric) || text.chars().all(char::is_alphabetic)
}

/// A count of bedrooms may equal the end of an ID by chance.
fn may_be_key(name: &str) -> bool {
    !name.starts_with(DISPLACED)
        && matches!(Mapping::field_of(name), None | Some(Field::ListingId | Field::ParcelNumber))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_of_a_source_is_read_in_any_spelling() {
        for name in SYSTEMS.split('|').chain(PORTAL_COLUMNS.split('|')) {
            for spelled in [name.to_string(), name.to_lowercase(), format!("_{name}")] {
                let source = named_source(&spelled, r#""Metro""#);
                assert_eq!(source.as_deref(), Some("Metro"), "{spelled}");
            }
        }
    }

    #[test]
    fn sources_are_named_by_fields_and_by_the_id_prefix() {
        let hashed = format!("county-{}", "0a".repeat(12));
        for (id, fields, expected) in [
            ("7", r#""OriginatingSystemName":"Metro","source_system_id":"M01""#, "metro m01"),
            ("7", r#""OriginatingSystemName":null,"OriginatingSystemKey":"K7""#, ""),
            ("7", r#""SOURCE":"Metro MLS","MLS":"2231456""#, "metromls"),
            ("7", r#""source":"https://example.com/a""#, ""),
            ("a-b-7", r#""ListingKey":"a-b-7","Source.ListingKey":"7""#, "ab"),
            ("a-b-7", r#""Source.ListingKey":"b-7","Lot":7,"ListingKey":"a-b-7""#, "a"),
            ("county-17", r#""Ref":17,"ListingKey":"county-17""#, "county"),
            ("b-7", r#""Ref":"b-7","Lot":7,"ListingKey":"b-7""#, ""),
            ("H3", r#""BedroomsTotal":3,"ListingKey":"H3""#, ""),
            ("220-2015", r#""Pin":220,"Roll":2015,"ListingKey":"220-2015""#, ""),
            ("k-712-20141013", r#""Pin":712,"Sold":"10/13/2014""#, "k"),
            ("k-712-20141013", r#""ListingKey":"k-712-20141013","Source.ListingKey":712"#, "k"),
            ("k-2024-17", r#""Roll":2024,"Ref":17,"ListingKey":"k-2024-17""#, "k2024 k"),
            ("k-712-8", r#""Ref":"k-712-8","Pin":712,"ListingKey":"k-712-8""#, ""),
            ("7", r#""SourceSystemID":"M01","@platbook.source":"reso-2""#, "m01 reso2"),
            (hashed.as_str(), r#""Street":"Elm""#, "county"),
        ] {
            let body = format!("{{{fields}}}");
            let (listing, sources) = read_with_sources(id, body.as_bytes());
            assert_eq!(super::sources(id, &listing), sources);
            let keys: Vec<_> = sources.iter().map(|name| origin_key(name)).collect();
            assert_eq!(keys.join(" "), expected, "{id} {fields}");
        }
    }

    #[test]
    fn an_unreadable_body_is_hidden() {
        assert!(!read_with_sources("7", b"[]").0.is_public());
    }

    #[test]
    fn names_are_compared_without_case_accents_and_punctuation() {
        assert_eq!(origin_key("PEÑA & Söhne, Inc."), origin_key("pena sohne inc"));
        assert_eq!(origin_key("ДОМ"), origin_key("дом"));
    }
}
