//! Proposes the lines that tell a source's whole listings from its deletes and fragments.

use std::collections::{BTreeMap, BTreeSet};

use platbook_listing::{Field, Kind};
use platbook_parser::operation::{Marker, Operation};

use super::draft::{key_of, line, location, records};
use super::fields::Choices;
use super::profile::Profile;
use super::words::Words;
use crate::encoding::{Encoding, decimal};
use crate::object::{Object, quoted, text};

/// The fields that every kind of listing has. Land lacks rooms, rentals and sales may have their
/// prices in other columns, and a seller may withhold the address.
const UNIVERSAL: [Field; 4] =
    [Field::PostalCode, Field::StandardStatus, Field::PropertyType, Field::StateOrProvince];
/// The number of columns that mark deletes, and of the values of each.
const MARKS_MAX: usize = 8;
/// The field that names the operation, its value in a delete, and the places of the record, in the
/// events of Debezium, EventBridge, DynamoDB, MongoDB and Maxwell.
const EVENTS: [(&str, Option<&str>, &[&str]); 5] = [
    ("op", Some("d"), &["after", "before"]),
    ("detail-type", None, &["detail"]),
    ("eventName", Some("REMOVE"), &["dynamodb/NewImage", "dynamodb/Keys"]),
    ("operationType", Some("delete"), &["fullDocument", "documentKey"]),
    ("type", Some("delete"), &["data"]),
];

/// The values that appear to mark deletes, by column.
#[derive(Debug, Default)]
pub(super) struct Deletes {
    marks: BTreeMap<String, BTreeSet<String>>,
    count: u64,
    /// The value of `envelope`, if the records are events.
    envelope: Option<String>,
    encoding: Option<Encoding>,
}

impl Profile {
    /// Returns whether the records are events of a known form.
    pub(super) fn has_events(&self) -> bool {
        self.deletes.as_ref().is_some_and(|deletes| deletes.envelope.is_some())
    }
}

impl Deletes {
    /// Returns a message with plain values if it has a known encoding, which is noted.
    pub(super) fn decode(&mut self, json: &str) -> Option<String> {
        self.encoding = self.encoding.or_else(|| Encoding::detect(json));
        self.encoding?.converted(json)
    }

    /// Returns the record in an event of a known form, or else the message. Returns `None` for an
    /// event that is a delete.
    pub(super) fn open_event<'a>(&mut self, json: &'a str) -> Option<&'a str> {
        let Some(top) = Object::parse(json) else { return Some(json) };
        // Kafka Connect puts the event next to its schema.
        let payload = top.get("payload").and_then(Object::parse);
        let (event, prefix) = payload.map_or((top, ""), |payload| (payload, "/payload"));
        for (operation, delete, holders) in EVENTS {
            let mut records = holders.iter().filter_map(|path| {
                event.at(&path.split('/').map(String::from).collect::<Vec<_>>())
            });
            let record = records.find(|raw| raw.starts_with('{'));
            let Some(record) = record.filter(|_| event.get(operation).is_some()) else { continue };
            // Many wrappers have a `type` and a `data`, but only Maxwell's names a table.
            if operation == "type" && event.get("table").is_none() {
                continue;
            }
            let pointers: Vec<_> =
                holders.iter().map(|name| quoted(&format!("{prefix}/{name}"))).collect();
            self.envelope = Some(format!("[{}]", pointers.join(", ")));
            // The mark is known, even if the sample has no delete.
            if let Some(delete) = delete {
                let marks = self.marks.entry(format!("{prefix}/{operation}")).or_default();
                marks.insert(delete.to_string());
                if event.get(operation).and_then(text).is_some_and(|name| name == delete) {
                    self.count += 1;
                    return None;
                }
            }
            return (!self.add_at(prefix, &event)).then_some(record);
        }
        Some(json)
    }

    /// Returns whether a record appears to be a delete, and notes how it is marked.
    pub(super) fn add(&mut self, record: &Object<'_>) -> bool {
        self.add_at("", record)
    }

    fn add_at(&mut self, prefix: &str, record: &Object<'_>) -> bool {
        let mut markers = record.0.iter().filter_map(|(name, raw)| Marker::of(name, raw));
        let Some(marker) = markers.find(|one| one.operation == Operation::Delete) else {
            return false;
        };
        self.count += 1;
        let pointer = format!("{prefix}{}", marker.pointer);
        if self.marks.len() < MARKS_MAX || self.marks.contains_key(&pointer) {
            let values = self.marks.entry(pointer).or_default();
            if values.len() < MARKS_MAX {
                values.insert(marker.value);
            }
        }
        true
    }

    fn line(&self) -> Option<String> {
        let entry = |(column, values): (&String, &BTreeSet<String>)| {
            let list = values.iter().map(|value| quoted(value)).collect::<Vec<_>>().join(", ");
            let list = if values.len() > 1 { format!("[{list}]") } else { list };
            format!("{} = {list}", quoted(column))
        };
        let entries = self.marks.iter().map(entry).collect::<Vec<_>>().join(", ");
        let comment = format!("guess: marks {}", records(self.count));
        (!self.marks.is_empty()).then(|| line(&format!("deletes = {{ {entries} }}"), &comment))
    }
}

/// Returns the entries of `[scales]` for the decimals in base64. They are comments, because only
/// the source's schema knows where the point belongs.
pub(super) fn scales(profile: &Profile) -> impl Iterator<Item = String> {
    let decoded = |text: &str| decimal(text, 2).filter(|_| text.parse::<f64>().is_err());
    let columns = profile.columns.iter().filter(|_| profile.has_events());
    columns.filter_map(move |column| {
        let (field, _) = column.pointer.builtin()?;
        let is_encoded = matches!(field.kind(), Kind::Money | Kind::Area | Kind::Count)
            && column.share(|text| decoded(text).is_some()) == 1.0;
        let example = column.examples.first().filter(|_| is_encoded)?;
        let comment = format!("check: with 2 decimal places, {example} is {}", decoded(example)?);
        Some(line(&format!("# {} = 2", key_of(field)), &comment))
    })
}

/// Returns the lines for `envelope`, `required` and `deletes`, where the records support them.
pub(super) fn settings(profile: &Profile, choices: &Choices<'_>, is_portal: bool) -> String {
    let chosen = UNIVERSAL.iter().filter_map(|field| Some((field, choices.get(field)?.column)));
    let columns = chosen.filter(|(field, column)| {
        // A ZIP can come from the end of an address, which may be withheld.
        let is_address = **field == Field::PostalCode && column.share(|text| text.len() > 10) > 0.5;
        // Land has a property type, but no type of building.
        let is_building = Words::of(&column.pointer.0.join(" ")).has_any("building house dwelling");
        column.filled == profile.records && !is_address && !is_building
    });
    let columns: Vec<_> = columns.map(|(_, column)| column).collect();
    // A portal sends no fragments, and its sales lack columns that all of its offers have.
    let required = (!columns.is_empty() && !is_portal).then(|| {
        let entry = format!("required = {}", location(&columns, true));
        line(&entry, "guess: a record that lacks one is a fragment")
    });
    let deletes = profile.deletes.as_ref();
    let envelope = deletes.and_then(|deletes| deletes.envelope.as_ref());
    let envelope =
        envelope.map(|list| line(&format!("envelope = {list}"), "the record in an event"));
    let encoding = deletes.and_then(|deletes| deletes.encoding).map(|encoding| {
        line(&format!("encoding = {}", quoted(encoding.name())), "how the values are written")
    });
    [encoding, envelope, required, deletes.and_then(Deletes::line)].into_iter().flatten().collect()
}
