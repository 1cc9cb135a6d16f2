//! Keeps the times that a mapping would drop, for a command that dates each record by itself.

use bytes::Bytes;
use platbook_listing::Field;

use crate::apply::View;
use crate::convert::Rule;
use crate::dates::to_iso;
use crate::object::{Object, quoted, text};
use crate::{Source, SourceMapping};

const DELETE: &[u8] = br#"{"op":"delete","#;

/// Makes a source keep the `sent` of its own envelopes, and the times of the deletes that it marks.
pub fn keep_dates(source: &mut Source) {
    source.keeps_dates = true;
}

/// Returns `mapped` with the time of its `original`, or `None` if it has lost none.
pub(crate) fn dated(mapping: &SourceMapping, original: &Bytes, mapped: &[u8]) -> Option<Bytes> {
    let record = mapping.events.unwrapped(original);
    let is_delete = mapped.starts_with(DELETE);
    if !is_delete && record == original {
        return None;
    }
    let [top, record, message] =
        [&original[..], &record[..], mapped].map(|json| Object::parse(str::from_utf8(json).ok()?));
    let (top, record) = top.zip(record)?;
    let stated = top.get("sent").or_else(|| record.get("sent")).map(|raw| raw.trim_matches('"'));
    let sent = stated.and_then(|text| text.parse::<u64>().ok());
    let mapped = str::from_utf8(mapped).ok()?;
    if !is_delete {
        return Some(format!(r#"{{"op":"upsert","sent":{},"listing":{mapped}}}"#, sent?).into());
    }
    if message?.get("sent").is_some() {
        return None;
    }
    let start = mapped.strip_suffix('}')?;
    if let Some(sent) = sent {
        return Some(format!(r#"{start},"sent":{sent}}}"#).into());
    }
    let field = Field::ModificationTimestamp;
    let plain = Rule::default();
    let rule = mapping.rules.get(&field).unwrap_or(&plain);
    let view = View::new(record, &mapping.root);
    let modified = || view.input(field, rule).and_then(|raw| text(&raw).map(String::from));
    let time = stated.filter(|text| !text.is_empty()).map(String::from).or_else(modified)?;
    let time = to_iso(&time, rule.date.as_ref()).ok()?.unwrap_or(time);
    Some(format!(r#"{start},"{}":{}}}"#, field.name(), quoted(&time)).into())
}
