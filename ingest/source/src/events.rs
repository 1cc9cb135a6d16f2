//! Finds the operation and the record in a message, as `envelope`, `deletes` and `upserts` describe
//! them. This module performs no I/O.

use std::borrow::Cow;
use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use platbook_input::{BadRecord, RecordCode};
use platbook_listing::{json, value};
use platbook_parser::operation::{Marker, Operation};
use toml::Value;

use crate::apply::interpret;
use crate::encoding::Encoding;
use crate::object::{Object, Pointer, quoted, text};

/// The value that matches every other, except a blank one.
const ANY: &str = "*";

/// The values with which some fields mark one operation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Marks(Vec<(Pointer, Vec<String>)>);

impl Marks {
    pub(crate) fn parse(table: BTreeMap<String, Value>) -> Result<Marks> {
        let scalar = |value: &Value| match value {
            Value::String(text) if !text.trim().is_empty() => Ok(text.trim().to_lowercase()),
            Value::Boolean(flag) => Ok(flag.to_string()),
            Value::Integer(number) => Ok(number.to_string()),
            _ => bail!("expected a value such as \"delete\" or true, or a list of them"),
        };
        let entry = |(column, values): (&String, &Value)| {
            let values = values.as_array().map_or(std::slice::from_ref(values), Vec::as_slice);
            let values = values.iter().map(scalar).collect::<Result<_>>();
            Ok((Pointer::parse(column)?, values.with_context(|| format!("{column:?}"))?))
        };
        table.iter().map(entry).collect::<Result<_>>().map(Marks)
    }

    /// Returns the marked fields that have a value, each with whether it is one of the marks.
    fn found<'a>(
        &self,
        layers: &[&Object<'a>],
    ) -> impl Iterator<Item = (&Pointer, Cow<'a, str>, bool)> {
        self.0.iter().filter_map(move |(pointer, marks)| {
            let raw = layers.iter().find_map(|layer| layer.at(&pointer.0))?;
            let text = if raw.starts_with('{') { raw.into() } else { text(raw)? };
            let flag = value::boolean(raw).ok().flatten();
            // Databases write a missing time as zeros, or as the first day of the year 1.
            let is_unset = flag == Some(false) || text.starts_with("000");
            let is_marked = marks.iter().any(|mark| {
                *mark == text.to_lowercase()
                    || mark == ANY && !is_unset
                    || flag.is_some() && mark.parse().ok() == flag
            });
            Some((pointer, text, is_marked))
        })
    }
}

/// How a source wraps its records and names its operations.
#[derive(Clone, Debug, Default)]
pub(crate) struct Events {
    envelope: Vec<Pointer>,
    deletes: Marks,
    upserts: Marks,
    pub(crate) encoding: Option<Encoding>,
}

/// What a message asks for.
pub(crate) enum Request {
    Delete,
    /// The mapping says that the record is a listing.
    Upsert,
    /// The mapping does not say. The marker is the clearest one in the message.
    Unstated(Option<Marker>),
}

pub(crate) fn unknown_operation(marker: &Marker) -> BadRecord {
    let Marker { pointer, value, .. } = marker;
    let detail = format!("the operation {value:?} in {pointer} is unknown; {}", marker.advice());
    BadRecord { code: RecordCode::UnknownOp, detail }
}

impl Events {
    pub(crate) fn new(envelope: Vec<Pointer>, deletes: Marks, upserts: Marks) -> Result<Events> {
        for (pointer, marks) in &deletes.0 {
            let others = upserts.0.iter().filter(|(other, _)| other == pointer);
            let both = others.flat_map(|(_, marks)| marks).any(|mark| marks.contains(mark));
            ensure!(!both, "a value of {pointer} is under both `deletes` and `upserts`");
        }
        Ok(Events { envelope, deletes, upserts, encoding: None })
    }

    /// Returns a message with the values of its encoding as plain JSON.
    pub(crate) fn decoded(&self, message: Bytes) -> Bytes {
        let convert = |encoding: Encoding| encoding.converted(std::str::from_utf8(&message).ok()?);
        self.encoding.and_then(convert).map_or(message, Bytes::from)
    }

    /// Returns the JSON of the record in an envelope, which may hold it as a string.
    pub(crate) fn payload<'a>(&self, message: &Object<'a>) -> Option<Cow<'a, str>> {
        self.envelope.iter().find_map(|pointer| {
            let raw = message.at(&pointer.0)?;
            Some(json::string(raw).unwrap_or(raw.into())).filter(|json| json.starts_with('{'))
        })
    }

    /// Returns the object that holds a nested envelope, since it may also name the operation.
    pub(crate) fn holder<'a>(&self, message: &Object<'a>) -> Object<'a> {
        let mut parents = self.envelope.iter().filter_map(|one| message.at(one.parents()));
        parents.find_map(Object::parse).unwrap_or_default()
    }

    /// Returns the record in an envelope, or the message itself if it has none.
    pub(crate) fn unwrapped(&self, message: &Bytes) -> Bytes {
        let message = &self.decoded(message.clone());
        let text = std::str::from_utf8(message).ok().filter(|_| !self.envelope.is_empty());
        let payload = text.and_then(|text| self.payload(&Object::parse(text)?));
        payload.map_or_else(|| message.clone(), |json| json.into_owned().into())
    }

    /// Reads the operation from the objects of a message, outermost first. Fails with a marker that
    /// contradicts `upserts`.
    pub(crate) fn request(&self, layers: &[&Object<'_>]) -> Result<Request, Marker> {
        if self.deletes.found(layers).any(|(.., is_marked)| is_marked) {
            return Ok(Request::Delete);
        }
        let mut stated = Vec::new();
        for (pointer, value, is_marked) in self.upserts.found(layers) {
            if !is_marked {
                let (pointer, value) = (pointer.to_string(), format!("{value:.100}"));
                let named = Marker::of("op", &quoted(&value));
                let operation = named.map_or(Operation::Other, |one| one.operation);
                return Err(Marker { pointer, value, operation });
            }
            stated.push(pointer);
        }
        let members = layers.iter().flat_map(|layer| &layer.0);
        let is_stated = |marker: &Marker| {
            // The marker's pointer is relative to its own object.
            let name = marker.pointer.rsplit('/').next().unwrap_or_default();
            stated
                .iter()
                .any(|pointer: &&Pointer| platbook_listing::names::same(pointer.name(), name))
        };
        let markers = members.filter_map(|(name, raw)| Marker::of(name, raw));
        match markers.filter(|marker| !is_stated(marker)).min_by_key(|marker| marker.operation) {
            marker if stated.is_empty() => Ok(Request::Unstated(marker)),
            // An update can be the one that sets a flag such as `deleted`.
            Some(marker) if marker.operation != Operation::Other => Err(marker),
            _ => Ok(Request::Upsert),
        }
    }
}

/// Returns whether a field of an envelope is a display flag, which must stay with the record.
pub(crate) fn is_display_flag(member: &(String, &str)) -> bool {
    // An object may be the record itself, or its previous version.
    if member.1.starts_with('{') && !platbook_listing::names::same(&member.0, "permissions") {
        return false;
    }
    let record = interpret(&Object(vec![member.clone()]));
    !record.permissions().is_empty() || record.display_flags().iter().any(|flag| flag.is_clear)
}
