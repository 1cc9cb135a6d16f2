//! Applies the mapping of a source to its queue messages.

use bytes::Bytes;
use platbook_input::{BadRecord, RecordCode, Shape};
use platbook_parser::{ListingError, Parsed, Parser};
use platbook_protocol::mapped::{MAPPED_ATTRIBUTE, UNMAPPED_ATTRIBUTE};
use platbook_source::SourceMapping;

use super::message::{self, Content, Invalid};
use crate::queue::Received;

/// Like [`message::read`], but translates the listing or the key in the message first.
pub(super) fn read(
    parser: &Parser,
    mapping: &SourceMapping,
    message: &mut Received,
    object: Option<&[u8]>,
    sequence_attribute: Option<&str>,
) -> Result<Content, Invalid> {
    set_state(message, UNMAPPED_ATTRIBUTE, mapping);
    let outer = object.unwrap_or(message.body.as_bytes());
    let (inner, notification) = parser.notification(outer).unzip();
    let body = inner.as_deref().map_or(outer, str::as_bytes);
    if matches!(parser.message(body), Ok(Parsed::Pointer { .. })) {
        return Ok(message::read(parser, message, object, sequence_attribute)?);
    }
    if let Some(notification) = notification {
        message::adopt(notification, &mut message.sent, &mut message.attributes);
    }
    let mapped = translate(parser, mapping, body).map_err(Invalid::Mapping)?;
    // If this fails, the quarantine keeps the original, which a corrected mapping can read.
    let content = message::read(parser, message, Some(&mapped), sequence_attribute)?;
    // What the store rejects can then be retried without the mapping.
    message.body = String::from_utf8_lossy(&mapped).into_owned();
    set_state(message, MAPPED_ATTRIBUTE, mapping);
    Ok(content)
}

/// Records for the quarantine whether the body still needs its mapping.
fn set_state(message: &mut Received, state: &str, mapping: &SourceMapping) {
    message.attributes.retain(|(name, _)| name != MAPPED_ATTRIBUTE && name != UNMAPPED_ATTRIBUTE);
    message.attributes.push((state.to_string(), mapping.id_prefix().to_string()));
}

/// Applies a mapping to the body of a queue message, which must be outside any SNS envelope.
pub fn translate(
    parser: &Parser,
    mapping: &SourceMapping,
    body: &[u8],
) -> Result<Bytes, BadRecord> {
    let invalid = |detail: String| BadRecord { code: RecordCode::BadField, detail };
    let mut input = message::input(parser, body).with_layout(mapping.layout());
    let mut next = || input.next().map_err(|error| invalid(error.to_string()));
    let (Some(record), None) = (next()?, next()?) else {
        return Err(invalid("it has no record or several".to_string()));
    };
    let mapped = mapping.apply(record.content?)?;
    // In an array, a page or a table, a key-only record does not mean a delete.
    if !matches!(input.shape(), Some(Shape::Lines | Shape::Objects))
        && parser.key_only(&mapped).is_some()
    {
        return Err(BadRecord {
            code: RecordCode::NoListing,
            detail: ListingError::KeyOnly.detail(),
        });
    }
    Ok(mapped)
}

#[cfg(test)]
mod tests {
    use platbook_protocol::TimeMs;
    use serde_json::json;

    use super::*;

    fn outcome(body: &str) -> Result<Content, Invalid> {
        let mapping = "id_prefix = 'x-'\nfields.id = '/Ref'";
        let mapping = SourceMapping::parse(mapping).unwrap();
        let mut message = Received {
            message_id: "m".into(),
            receipt_handle: "h".into(),
            body: body.into(),
            sent: TimeMs(7_000),
            receive_count: 1,
            attributes: Vec::new(),
        };
        read(&Parser::default(), &mapping, &mut message, None, None)
    }

    fn line(body: &str) -> String {
        match outcome(body) {
            Ok(Content::Line(line)) => String::from_utf8(line).unwrap(),
            Ok(Content::Pointer(object)) => object.to_string(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_rejection_by_the_mapping_keeps_its_code_and_its_words() {
        for (body, code) in [(r#"[{"Ref":1}]"#, "no_listing"), (r#"{"Price":5}"#, "bad_field")] {
            let error = outcome(body).unwrap_err();
            assert_eq!(error.code(), code, "{body}");
            assert!(error.to_string().starts_with("rejected by the mapping: "), "{error}");
        }
    }

    #[test]
    fn every_form_of_message_is_mapped() {
        let sns = json!({"Type": "Notification", "Timestamp": "1970-01-01T00:00:05Z",
            "Message": r#"{"Ref":1}"#});
        for (body, expected) in [
            (r#"{"Ref":1,"Price":5}"#, r#""listing":{"Ref":1,"Price":5,"ListingKey":"x-1"}"#),
            (&sns.to_string(), r#"{"op":"delete","sent":5000,"id":"x-1"}"#),
            (r#"{"s3BucketName":"b","s3Key":"k"}"#, "b/k"),
            (r#"[{"Ref":1}]"#, "contains only its key"),
            (r#"{"Price":5}"#, "/Ref is missing"),
            ("Ref,Price\n1,5\n2,5\n", "several"),
        ] {
            assert!(line(body).contains(expected), "{body}: {}", line(body));
        }
    }
}
