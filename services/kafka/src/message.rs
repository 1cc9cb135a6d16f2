//! Encodes listing updates as Kafka messages.

use bytes::Bytes;
use platbook_client::{Change, ListingId, Revision, TimeMs, Versioned, Zip};
use serde_json::{Value, json};

/// The header with the revision of the listing.
pub const REVISION: &str = "platbook-revision";

/// The message format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// The listing as JSON, or a tombstone for a delete
    Listing,
    /// Debezium change events, with a tombstone after each delete
    Debezium,
    /// CloudEvents in binary mode, with the listing as the value and event metadata in headers
    Cloudevents,
}

/// The type of an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The listing was read by a snapshot or a repair.
    Read,
    /// The listing was created.
    Created,
    /// The listing was updated.
    Updated,
    /// The listing was deleted.
    Deleted,
}

/// The state of a listing after a change.
#[derive(Clone, Debug)]
pub struct ListingUpdate {
    /// The listing ID.
    pub id: ListingId,
    /// The type of the update.
    pub kind: Kind,
    /// The revision of the listing or of its delete.
    pub revision: Revision,
    /// The time at which the store accepted the change.
    pub at: TimeMs,
    /// The listing's ZIP and body, or `None` if it was deleted.
    pub present: Option<(Zip, Bytes)>,
}

impl ListingUpdate {
    /// Combines a change with the state of the listing that was read after it.
    pub fn new(change: &Change, found: Option<Versioned>) -> ListingUpdate {
        let kind = match (&found, change.is_state, &change.before) {
            (None, _, _) => Kind::Deleted,
            (Some(_), true, _) => Kind::Read,
            (Some(_), false, None) => Kind::Created,
            (Some(_), false, Some(_)) => Kind::Updated,
        };
        let revision = found.as_ref().map_or(change.revision, |found| found.revision);
        let present = found.map(|found| (found.zip, found.listing.into_body()));
        ListingUpdate { id: change.id.clone(), kind, revision, at: change.at, present }
    }
}

/// A Kafka message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The key. All messages of a listing share it, and therefore share a partition.
    pub key: Vec<u8>,
    /// The value, or `None` for a tombstone, which lets compaction remove the key.
    pub value: Option<Vec<u8>>,
    /// The header names and values.
    pub headers: Vec<(&'static str, String)>,
}

/// Returns the message key for a listing.
pub fn key(format: Format, id: &ListingId) -> Vec<u8> {
    match format {
        Format::Listing | Format::Cloudevents => id.as_str().into(),
        Format::Debezium => json!({"id": id.as_str()}).to_string().into(),
    }
}

/// Extracts the listing ID from a message key.
pub fn id_of(format: Format, key: &[u8]) -> Option<ListingId> {
    let id = match format {
        Format::Listing | Format::Cloudevents => String::from_utf8(key.to_vec()).ok()?,
        Format::Debezium => {
            let key: Value = serde_json::from_slice(key).ok()?;
            key["id"].as_str()?.to_string()
        }
    };
    ListingId::try_new(&id).ok()
}

/// Encodes an update as one message, or as two for a delete in the Debezium format.
pub fn messages(format: Format, topic: &str, update: &ListingUpdate) -> Vec<Message> {
    let key = key(format, &update.id);
    let mut headers = vec![(REVISION, update.revision.to_string())];
    let body = update.present.as_ref().map(|(_, body)| body.to_vec());
    match format {
        Format::Listing => {
            let zip = update.present.iter().map(|(zip, _)| ("platbook-zip", zip.to_string()));
            headers.extend(zip);
            vec![Message { key, value: body, headers }]
        }
        Format::Cloudevents => {
            let id = format!("{}/{}", update.id, update.revision);
            let kind = match update.kind {
                Kind::Read | Kind::Created | Kind::Updated => "platbook.listing.changed",
                Kind::Deleted => "platbook.listing.deleted",
            };
            headers.extend([
                ("ce_specversion", "1.0".to_string()),
                ("ce_id", id),
                ("ce_source", format!("/platbook/{topic}")),
                ("ce_type", kind.to_string()),
                ("ce_subject", update.id.to_string()),
                ("ce_time", time(update.at)),
            ]);
            headers
                .extend(body.is_some().then(|| ("content-type", "application/json".to_string())));
            vec![Message { key, value: body, headers }]
        }
        Format::Debezium => {
            let value = Some(change_event(topic, update));
            let event = Message { key: key.clone(), value, headers: headers.clone() };
            let end = Message { key, value: None, headers };
            match update.kind {
                Kind::Deleted => vec![event, end],
                Kind::Read | Kind::Created | Kind::Updated => vec![event],
            }
        }
    }
}

/// Encodes a Debezium event. The listing is copied verbatim to preserve numeric precision.
///
/// Flink rejects updates and deletes without `before`. The store keeps no previous version, so
/// that field holds only the primary key.
fn change_event(topic: &str, update: &ListingUpdate) -> Vec<u8> {
    let op = match update.kind {
        Kind::Read => "r",
        Kind::Created => "c",
        Kind::Updated => "u",
        Kind::Deleted => "d",
    };
    let source = json!({
        "version": env!("CARGO_PKG_VERSION"),
        "connector": "platbook",
        "name": topic,
        "ts_ms": update.at.0,
        "snapshot": if update.kind == Kind::Read { "true" } else { "false" },
        "db": "platbook",
        "table": "listings",
        "revision": update.revision.to_string(),
        "zip": update.present.as_ref().map(|(zip, _)| zip.to_string()),
    });
    let before = match update.kind {
        Kind::Read | Kind::Created => Value::Null,
        Kind::Updated | Kind::Deleted => json!({"ListingKey": update.id.as_str()}),
    };
    let mut event = format!("{{\"before\":{before},\"after\":").into_bytes();
    event.extend_from_slice(update.present.as_ref().map_or(b"null", |(_, body)| &body[..]));
    event.extend_from_slice(format!(",\"source\":{source},\"op\":\"{op}\",").as_bytes());
    event.extend_from_slice(format!("\"ts_ms\":{}}}", update.at).as_bytes());
    event
}

fn time(at: TimeMs) -> String {
    jiff::Timestamp::from_millisecond(at.0 as i64)
        .map_or_else(|_| at.to_string(), |at| at.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update(body: Option<&'static str>) -> ListingUpdate {
        ListingUpdate {
            id: ListingId::try_new("a\"1").expect("an id"),
            kind: if body.is_some() { Kind::Updated } else { Kind::Deleted },
            revision: Revision(7),
            at: TimeMs(1_766_560_000_000),
            present: body.map(|body| ("98103".parse().expect("a ZIP"), body.into())),
        }
    }

    #[test]
    fn every_format_contains_the_listing_verbatim() {
        let body = r#"{"ListPrice":123456789012345678901.5}"#;
        for format in [Format::Listing, Format::Debezium, Format::Cloudevents] {
            let sent = messages(format, "homes", &update(Some(body)));
            let [message] = &sent[..] else { panic!("one: {sent:?}") };
            let text = String::from_utf8(message.value.clone().expect("a value")).expect("text");
            assert!(text.contains(body), "{text}");
            assert_eq!(id_of(format, &message.key), Some(update(None).id));
            assert!(message.headers.contains(&(REVISION, "7".to_string())));
        }
    }

    #[test]
    fn a_delete_ends_with_a_tombstone() {
        for (format, count) in
            [(Format::Listing, 1), (Format::Debezium, 2), (Format::Cloudevents, 1)]
        {
            let sent = messages(format, "homes", &update(None));
            assert_eq!(sent.len(), count);
            assert_eq!(sent.last().expect("one").value, None);
        }
        let event = messages(Format::Debezium, "homes", &update(None)).remove(0);
        let event: Value = serde_json::from_slice(&event.value.expect("a value")).expect("JSON");
        assert_eq!((&event["op"], &event["after"]), (&json!("d"), &Value::Null));
        assert_eq!(event["source"]["revision"], "7");
        assert_eq!(event["before"], json!({"ListingKey": "a\"1"}));
    }

    #[test]
    fn cloud_events_carry_the_time_and_type() {
        let sent = messages(Format::Cloudevents, "homes", &update(Some("{}"))).remove(0);
        for header in [("ce_time", "2025-12-24T07:06:40Z"), ("ce_type", "platbook.listing.changed")]
        {
            assert!(sent.headers.contains(&(header.0, header.1.to_string())), "{sent:?}");
        }
    }
}
