//! The records and pages of an OData response. This module performs no I/O.

use platbook_listing::{json, value};
use platbook_parser::parse_time;
use platbook_protocol::TimeMs;

/// The longest key. The store's IDs are no longer.
const KEY_BYTES_MAX: usize = 255;
pub(crate) const SYSTEM_FIELD: &str = "OriginatingSystemName";
const SYSTEM_BYTES_MAX: usize = 80;

/// One entity, with the fields by which it is paged.
#[derive(Clone, Debug, Default)]
pub(crate) struct Record {
    pub(crate) json: String,
    pub(crate) key: Option<String>,
    pub(crate) is_key_numeric: bool,
    pub(crate) stamp: Option<Stamp>,
    pub(crate) system: Option<String>,
    /// Whether the record orders its listing's deletion.
    pub(crate) is_withdrawn: bool,
    /// Whether the server has cut off the expanded Media.
    pub(crate) lacks_media: bool,
}

/// A timestamp of the provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) at: TimeMs,
    /// The OData literal, which may be more precise than milliseconds.
    pub(crate) literal: String,
}

impl Stamp {
    pub(crate) fn parse(raw: &str) -> Option<Stamp> {
        let text = json::string(raw)?;
        let at = parse_time(&text)?;
        let is_plain = text.bytes().all(|b| b.is_ascii_digit() || b"TZ:.+-".contains(&b));
        let has_zone =
            text.ends_with('Z') || text.get(19..).is_some_and(|t| t.contains(['+', '-']));
        let literal = if is_plain && has_zone { text.into_owned() } else { time_literal(at) };
        Some(Stamp { at, literal })
    }
}

pub(crate) fn time_literal(at: TimeMs) -> String {
    let time = i64::try_from(at.0).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    format!("{:.3}", time.unwrap_or(jiff::Timestamp::MAX))
}

/// Returns the text of a JSON string or number.
pub(crate) fn text(raw: &str) -> Option<String> {
    let text = json::string(raw).map(String::from);
    text.or_else(|| raw.bytes().all(|byte| byte.is_ascii_digit()).then(|| raw.to_string()))
        .filter(|text| !text.is_empty())
}

/// Returns the name of an originating system, cut to a length that a position can hold.
pub(crate) fn system_name(raw: &str) -> Option<String> {
    let name = text(raw)?;
    Some(name.char_indices().take_while(|(at, _)| *at < SYSTEM_BYTES_MAX).map(|(_, c)| c).collect())
}

/// Returns the JSON of a field of an object.
pub(crate) fn field<'a>(object: &'a str, wanted: &str) -> Option<&'a str> {
    let mut found = None;
    json::fields(object, |name, raw| found = if name == wanted { Some(raw) } else { found });
    found
}

/// Returns an object in which the field `name` has the JSON `value`, or is absent.
pub(crate) fn with_field(object: &str, name: &str, value: Option<&str>) -> String {
    let mut fields = Vec::new();
    let mut push = |name: &str, raw: &str| {
        fields.push(format!("{}:{raw}", serde_json::Value::from(name)));
    };
    json::fields(object, |known, raw| {
        if known != name {
            push(known, raw);
        }
    });
    value.inspect(|value| push(name, value));
    format!("{{{}}}", fields.join(","))
}

impl Record {
    pub(crate) fn read(json: String, key_field: &str, stamp_field: Option<&str>) -> Record {
        let mut record = Record::default();
        json::fields(&json, |name, raw| {
            if name == key_field {
                record.key = text(raw).filter(|key| key.len() <= KEY_BYTES_MAX);
                record.is_key_numeric = !raw.starts_with('"');
            } else if Some(name) == stamp_field {
                record.stamp = Stamp::parse(raw);
            } else if name == SYSTEM_FIELD {
                record.system = system_name(raw);
            } else if name == "MlgCanView" {
                record.is_withdrawn = value::boolean(raw) == Ok(Some(false));
            } else if name == "Media@odata.nextLink" {
                record.lacks_media = raw != "null";
            }
        });
        Record { json, ..record }
    }

    pub(crate) fn time(&self) -> Option<TimeMs> {
        self.stamp.as_ref().map(|stamp| stamp.at)
    }
}

/// The members of a response that has a collection.
#[derive(Debug, Default)]
pub(crate) struct Collection<'a> {
    pub(crate) records: Vec<&'a str>,
    pub(crate) link: Option<String>,
    pub(crate) count: Option<u64>,
}

impl Collection<'_> {
    /// Returns `None` unless `body` is a complete object with an array named `value`.
    pub(crate) fn parse(body: &str) -> Option<Collection<'_>> {
        let mut collection = Collection::default();
        let mut array = None;
        let mut has_error = false;
        json::fields(body, |name, raw| match name {
            "value" => array = Some(raw),
            "@odata.nextLink" | "@nextLink" | "odata.nextLink" => collection.link = text(raw),
            "@odata.count" | "@count" => collection.count = text(raw).and_then(|n| n.parse().ok()),
            // A server that fails after it has started to respond appends an error.
            "error" => has_error = raw != "null",
            _ => {}
        })?;
        json::elements(array?, |raw| collection.records.push(raw))?;
        (!has_error).then_some(collection)
    }
}

/// When a response was produced.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Timing {
    /// Our time before the request. The records were current at some later moment.
    pub(crate) requested: TimeMs,
    /// Our time when the response began.
    pub(crate) received: TimeMs,
    /// The provider's time then, or ours if it sent no `Date`.
    pub(crate) date: TimeMs,
}

/// The records of one response.
#[derive(Debug, Default)]
pub(crate) struct Page {
    pub(crate) records: Vec<Record>,
    pub(crate) link: Option<String>,
    pub(crate) count: Option<u64>,
    pub(crate) timing: Timing,
}

impl Page {
    pub(crate) fn bytes(&self) -> usize {
        self.records.iter().map(|record| record.json.len()).sum()
    }

    /// Divides the records evenly into pages of up to about `bytes_max`.
    pub(crate) fn split(mut self, bytes_max: usize) -> Vec<Page> {
        let parts = self.bytes().div_ceil(bytes_max);
        let take = |left: usize| {
            let records = self.records.drain(..self.records.len().div_ceil(left)).collect();
            Page { records, timing: self.timing, ..Page::default() }
        };
        (1..=parts).rev().map(take).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_collection_is_a_page() {
        let body = r#"{"@odata.count":"7","value":[{"a":"]"},{}],"@odata.nextLink":"n"}"#;
        let collection = Collection::parse(body).unwrap();
        assert_eq!((collection.records.len(), collection.count), (2, Some(7)));
        assert!((0..body.len()).all(|end| Collection::parse(&body[..end]).is_none()));
        for other in ["<html>", "{}", r#"{"value":null}"#, r#"{"value":[],"error":{}}"#] {
            assert!(Collection::parse(other).is_none(), "{other}");
        }
    }

    #[test]
    fn splitting_a_page_keeps_every_record() {
        let records = vec![Record { json: "{}".into(), ..Record::default() }; 7];
        let parts = Page { records, ..Page::default() }.split(6);
        assert_eq!(parts.iter().map(|part| part.records.len()).collect::<Vec<_>>(), [3, 2, 2]);
    }

    #[test]
    fn a_timestamp_keeps_its_precision_and_gains_a_zone() {
        let literal = |raw| Stamp::parse(raw).map(|stamp| stamp.literal);
        let precise = "2026-01-02T03:04:05.1234567-05:00";
        assert_eq!(literal(&format!("\"{precise}\"")).unwrap(), precise);
        assert_eq!(
            Stamp::parse("\"2026-01-02 03:04:05\"").unwrap().literal,
            "2026-01-02T03:04:05.000Z"
        );
        assert_eq!(Stamp::parse("\"2026-01-02T03:04:05Z or true\""), None);
    }
}
