//! The message types passed between stages, and the parsing of message bodies.

use std::fmt;

use bytes::Bytes;
use platbook_client::admin::QuarantinePut;
use platbook_input::{BadRecord, Encoding, Input, Options, RecordCode};
use platbook_parser::forward::QueueOrder;
use platbook_parser::{ListingError, MESSAGE_BYTES_MAX, Notification, Parsed, Parser};
use platbook_protocol::TimeMs;
use platbook_protocol::problem::Code;

use super::form::Form;
use super::memory_budget::BudgetShare;
use crate::queue::Received;

/// The attribute from which the router reads the sequence number of a quarantined message.
const SEQUENCE: &str = "sequence";
/// The total size of the listings in one message at which counting them stops. A table repeats its
/// header in every listing, so a message can expand to many gigabytes.
const COUNTED_BYTES_MAX: usize = 4 * MESSAGE_BYTES_MAX;

/// A message on its way to the router.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) message: Received,
    pub(super) form: Form,
    /// The object that the message points to, if any.
    pub(super) object: Option<Object>,
    pub(super) share: BudgetShare,
    /// The number of earlier attempts for this delivery.
    pub(super) tries: u32,
}

/// An object that a message points to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Object {
    pub(super) bucket: String,
    pub(super) key: String,
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.bucket, self.key)
    }
}

/// A message that goes to quarantine.
#[derive(Debug)]
pub(super) struct Refused {
    pub(super) message: Received,
    pub(super) code: String,
    pub(super) detail: String,
    pub(super) share: BudgetShare,
}

/// A finished message. Its memory is released after its handles have been deleted.
#[derive(Debug)]
pub(super) struct Settled {
    pub(super) handles: Vec<String>,
    pub(super) share: BudgetShare,
}

/// The content of a body.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// A line for the router.
    Line(Vec<u8>),
    /// A pointer to an object in an object store.
    Pointer(Object),
}

/// Why a message cannot be sent to the router.
#[derive(Debug, thiserror::Error)]
pub(super) enum Invalid {
    #[error(transparent)]
    Message(#[from] ListingError),
    #[error("rejected by the mapping: {0}")]
    Mapping(BadRecord),
}

impl Invalid {
    /// Returns the code under which the message is quarantined.
    pub(super) fn code(&self) -> &'static str {
        use RecordCode::{
            BadField, BadJson, BadUtf8, NoListing, PartialRecord, TooLarge, UnknownOp,
        };
        match self {
            Invalid::Message(ListingError::Placeholder { .. }) => PartialRecord.as_str(),
            Invalid::Message(error) => error.code().as_str(),
            Invalid::Mapping(bad) => match bad.code {
                UnknownOp | NoListing | PartialRecord => bad.code.as_str(),
                BadUtf8 | BadJson | TooLarge | BadField => BadField.as_str(),
            },
        }
    }
}

/// Returns the memory of a message's body and attributes. Either can be as large as a message.
pub(super) fn memory_bytes(message: &Received) -> usize {
    let texts = message.attributes.iter().map(|(name, value)| name.capacity() + value.capacity());
    let list_bytes = message.attributes.capacity() * size_of::<(String, String)>();
    message.body.capacity() + list_bytes + texts.sum::<usize>()
}

/// Converts a message body, or the `object` that it points to, into a line for the router by
/// removing any envelope and adding the ordering fields. Invalid bodies are detected here, so that
/// they cannot affect other messages in a batch.
pub(super) fn read(
    parser: &Parser,
    message: &mut Received,
    object: Option<&[u8]>,
    sequence_attribute: Option<&str>,
) -> Result<Content, ListingError> {
    let body = object.unwrap_or(message.body.as_bytes());
    let read = parser.delivery(body).or_else(|error| reshaped(parser, body, error));
    let (parsed, notification) = read?;
    if let Some(notification) = notification {
        adopt(notification, &mut message.sent, &mut message.attributes);
    }
    if let Parsed::Pointer { bucket, key } = parsed {
        return Ok(Content::Pointer(Object { bucket, key }));
    }
    let mut line = Vec::with_capacity(body.len() + 96);
    let order = match order_of(message, sequence_attribute)? {
        QueueOrder { sent, sequence: None } => format!("\"sent\":{sent}"),
        QueueOrder { sent, sequence: Some(sequence) } => {
            format!("\"sent\":{sent},\"sequence\":{sequence}")
        }
    };
    match parsed {
        Parsed::Upsert(listing) => {
            line.extend_from_slice(format!("{{\"op\":\"upsert\",{order},").as_bytes());
            if let Some(modified) = listing.order.modified {
                line.extend_from_slice(format!("\"modified\":{modified},").as_bytes());
            }
            line.extend_from_slice(b"\"listing\":");
            line.extend_from_slice(&listing.body);
        }
        Parsed::Delete { id, .. } => {
            line.extend_from_slice(format!("{{\"op\":\"delete\",{order},\"id\":").as_bytes());
            let id = serde_json::to_vec(id.as_str()).expect("serializing a string cannot fail");
            line.extend_from_slice(&id);
        }
        Parsed::Pointer { .. } => unreachable!("returned above"),
    }
    line.extend_from_slice(b"}\n");
    // An envelope or whitespace can make the body much larger than its line.
    if line.capacity() > 2 * line.len() {
        line.shrink_to_fit();
    }
    Ok(Content::Line(line))
}

/// Returns the send time of a message, and its sequence number if the feed has them.
pub(super) fn order_of(
    message: &Received,
    sequence_attribute: Option<&str>,
) -> Result<QueueOrder, ListingError> {
    let sequence = |name: &str| {
        let value = message.attributes.iter().find(|(found, _)| found == name);
        value.and_then(|(_, text)| text.trim().parse().ok()).ok_or(ListingError::NoSequence)
    };
    Ok(QueueOrder { sent: message.sent, sequence: sequence_attribute.map(sequence).transpose()? })
}

/// Copies the metadata of an SNS envelope to its message.
pub(super) fn adopt(
    notification: Notification,
    sent: &mut TimeMs,
    attributes: &mut Vec<(String, String)>,
) {
    // Prefer the publish time, because SNS may deliver to the queue weeks later.
    *sent = notification.published.map_or(*sent, |published| published.min(*sent));
    for (name, value) in notification.attributes {
        if !attributes.iter().any(|(known, _)| *known == name) {
            attributes.push((name, value));
        }
    }
}

/// Returns a parser for the records of one body.
pub(super) fn input(parser: &Parser, body: &[u8]) -> Input {
    let mut input = Input::new(Options {
        id_name: parser.id_name().to_string(),
        // The queue carries only UTF-8, whatever a RETS response declares. An object in S3 may not.
        encoding: str::from_utf8(body).is_ok().then_some(Encoding::UTF_8),
        record_bytes_max: MESSAGE_BYTES_MAX,
        unpacked_bytes_max: MESSAGE_BYTES_MAX as u64,
        ..Options::default()
    });
    input.push(Bytes::copy_from_slice(body));
    input.end();
    input
}

/// Parses the body as an array, page or table that contains exactly one listing, and returns
/// `error` if it is none of these. Multiple listings are rejected, because a message succeeds or
/// fails as a whole.
pub(super) fn reshaped(
    parser: &Parser,
    body: &[u8],
    error: ListingError,
) -> Result<(Parsed<'static>, Option<Notification>), ListingError> {
    let mut input = input(parser, body);
    let mut first = None;
    let mut count = 0;
    let mut counted_bytes = 0;
    while counted_bytes < COUNTED_BYTES_MAX {
        let record = match input.next() {
            Ok(Some(record)) => record.content,
            Ok(None) => break,
            // The unreadable remainder may contain more listings.
            Err(_) => return Err(error),
        };
        let Ok(record) = record else { return Err(error) };
        // In these formats, a key-only record does not mean a delete.
        if parser.key_only(&record).is_some() {
            return Err(ListingError::KeyOnly);
        }
        let Ok((parsed, notification)) = parser.delivery(&record) else { return Err(error) };
        first.get_or_insert_with(|| (parsed.into_owned(), notification));
        count += 1;
        counted_bytes += record.len();
    }
    let bound = if counted_bytes < COUNTED_BYTES_MAX { "" } else { "at least " };
    match (count, first) {
        (1, Some(only)) => Ok(only),
        (0, _) | (_, None) => Err(error),
        (count, Some(_)) => Err(ListingError::BadField {
            field: "/".to_string(),
            found: format!("{bound}{count} listings"),
            expected: "one per message",
        }),
    }
}

impl Refused {
    /// An invalid message.
    pub(super) fn new(message: Received, error: &Invalid, share: BudgetShare) -> Refused {
        Refused { message, code: error.code().to_string(), detail: error.to_string(), share }
    }

    /// A message whose object does not exist.
    pub(super) fn missing(message: Received, detail: String, share: BudgetShare) -> Refused {
        let code = Code::PointerMissing.as_str().to_string();
        Refused { message, code, detail, share }
    }

    /// Builds the quarantine record. A custom sequence attribute is also copied to the name that
    /// the router expects.
    pub(super) fn to_put(&self, sequence_attribute: Option<&str>) -> QuarantinePut {
        let mut attributes = self.message.attributes.clone();
        if let Some(own) = sequence_attribute.filter(|own| *own != SEQUENCE) {
            let order = attributes.iter().find(|(name, _)| name == own).cloned();
            attributes.retain(|(name, _)| name != SEQUENCE || order.is_none());
            attributes.extend(order.map(|(_, place)| (SEQUENCE.to_string(), place)));
        }
        QuarantinePut {
            message_id: self.message.message_id.clone(),
            code: self.code.clone(),
            detail: self.detail.clone(),
            body: bytes::Bytes::from(self.message.body.clone()),
            attributes,
            sent: self.message.sent,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::memory_budget::MemoryBudget;
    use super::*;

    fn received(body: &str) -> Received {
        Received {
            message_id: "m".into(),
            receipt_handle: "h".into(),
            body: body.into(),
            sent: TimeMs(7),
            receive_count: 1,
            attributes: vec![("seq".into(), "41".into())],
        }
    }

    fn line(body: &str, sequence: Option<&str>) -> Result<String, &'static str> {
        let content = read(&Parser::default(), &mut received(body), None, sequence);
        match content.map_err(|e| e.code().as_str())? {
            Content::Line(line) => Ok(String::from_utf8(line).expect("text")),
            Content::Pointer(object) => Ok(object.to_string()),
        }
    }

    /// Regression test: retrying such a message failed with `no_sequence` even after correction.
    #[tokio::test]
    async fn a_message_from_quarantine_keeps_its_position_in_the_order() {
        let budget = MemoryBudget::new(MemoryBudget::LEAST_BYTES, 10);
        let share = budget.for_poll(0).await;
        let refused = Refused::missing(received("{}"), "gone".to_string(), share);
        let kept = |own| refused.to_put(own).attributes;
        let own = ("seq".to_string(), "41".to_string());
        assert_eq!(kept(Some("seq")), [own.clone(), ("sequence".to_string(), "41".to_string())]);
        assert_eq!(kept(Some("absent")), kept(None));
        assert_eq!(kept(None), [own]);
    }

    #[test]
    fn every_form_of_a_message_becomes_one_line_with_its_order() {
        let listing = "{\n \"ListingKey\": \"a\", \"ListPrice\": 1 }";
        let expected =
            "{\"op\":\"upsert\",\"sent\":7,\"listing\":{\"ListingKey\":\"a\",\"ListPrice\":1}}\n";
        assert_eq!(line(listing, None).as_deref(), Ok(expected));
        let enveloped = format!("{{\"op\":\"upsert\",\"listing\":{listing}}}");
        assert_eq!(line(&enveloped, None).as_deref(), Ok(expected));
        let sns = serde_json::json!({"Type": "Notification", "Message": enveloped}).to_string();
        assert_eq!(line(&sns, None).as_deref(), Ok(expected));
        let timed = enveloped.replace("\"listing\"", "\"modified\":9,\"listing\"");
        let expected = expected.replace("\"listing\"", "\"modified\":9,\"listing\"");
        assert_eq!(line(&timed, None), Ok(expected));
        let delete = "{\"op\":\"delete\",\"sent\":7,\"sequence\":41,\"id\":\"a\\\"b\"}\n";
        assert_eq!(line(r#"{"op":"delete","id":"a\"b"}"#, Some("seq")).as_deref(), Ok(delete));
        let pointer = concat!(
            r#"["software.amazon.payloadoffloading.PayloadS3Pointer","#,
            r#"{"s3BucketName":"b","s3Key":"k"}]"#
        );
        assert_eq!(line(pointer, None).as_deref(), Ok("b/k"));
    }

    #[test]
    fn a_rets_response_is_text_whatever_encoding_it_declares() {
        let response = "<?xml version=\"1.0\" encoding=\"ISO-8859-1\"?>\n<RETS ReplyCode=\"0\">\n\
            <COLUMNS>\tListingKey\tCity\t</COLUMNS>\n<DATA>\ta\tSan José\t</DATA>\n</RETS>";
        assert!(line(response, None).expect("a listing").contains("San José"));
    }

    /// Regression test: SNS retries for weeks, so using the queue's time let an old delete override
    /// a recreated listing.
    #[test]
    fn time_and_attributes_are_taken_from_an_sns_envelope() {
        let read = |published: &str, sequence| {
            let sns = serde_json::json!({
                "Type": "Notification",
                "Message": r#"{"op":"delete","id":"a"}"#,
                "Timestamp": published,
                "MessageAttributes": {
                    "number": {"Type": "Number", "Value": "5"},
                    "seq": {"Type": "Number", "Value": "6"},
                },
            });
            let mut message = received(&sns.to_string());
            message.sent = TimeMs(1_714_979_289_123);
            let content = super::read(&Parser::default(), &mut message, None, sequence);
            let Ok(Content::Line(line)) = content else { panic!("{content:?}") };
            (String::from_utf8(line).expect("text"), message)
        };
        let (line, message) = read("2024-05-06T07:08:09.100Z", Some("number"));
        let expected = r#"{"op":"delete","sent":1714979289100,"sequence":5,"id":"a"}"#;
        assert_eq!(line.trim_end(), expected);
        // The message itself is updated, so that the quarantine records these values too.
        assert_eq!(message.sent, TimeMs(1_714_979_289_100));
        assert!(message.attributes.contains(&("number".to_string(), "5".to_string())));
        let (line, _) = read("2024-05-06T07:08:10Z", Some("seq"));
        let expected = r#"{"op":"delete","sent":1714979289123,"sequence":41,"id":"a"}"#;
        assert_eq!(line.trim_end(), expected, "the queue's own attributes and time come first");
    }

    #[test]
    fn a_list_a_page_or_a_table_with_one_listing_is_that_listing() {
        let one = r#"{"ListingKey":"a","ListPrice":1}"#;
        let expected = line(one, None);
        assert!(expected.is_ok());
        for body in [
            format!("[{one}]"),
            format!("{{\"@odata.context\":\"x\",\"value\":[{one}]}}"),
            "ListingKey,ListPrice\na,1\n".to_string(),
        ] {
            assert_eq!(line(&body, None), expected, "{body}");
        }
        assert_eq!(line(&format!("[{one},{one}]"), None), Err("bad_field"));
        assert_eq!(line(r#"[{"ListingKey":"a"}]"#, None), Err("no_listing"), "a key alone");
        // The unreadable remainder may be a second listing.
        let broken = format!("{{\"value\":[{one},{{\"ListingKey\":\"b\",\"ListPrice\":1");
        assert!(line(&broken, None).is_err());
        let first =
            r#"{"@odata.id":"a","ListingKey":"a","ListPrice":1,"Media":[{"@odata.id":"m"}]}"#;
        let second = r#"{"@odata.id":"b","ListingKey":"K"1"}"#;
        assert!(line(&format!("[{first},{second}]"), None).is_err());
    }

    #[test]
    fn invalid_messages_have_an_error_code() {
        assert_eq!(line("{", None), Err("bad_json"));
        assert_eq!(line("{\"ListPrice\":1}", None), Err("no_id"));
        assert_eq!(line("{\"id\":\"a\"}", Some("other")), Err("no_sequence"));
    }

    #[test]
    fn a_table_that_expands_to_many_listings_is_refused_early() {
        let body = format!("ListingKey,{}\n{}", "x".repeat(200_000), "a,b\n".repeat(200));
        let error = read(&Parser::default(), &mut received(&body), None, None).unwrap_err();
        assert!(error.detail().contains("at least 23 listings"), "{}", error.detail());
    }

    #[test]
    fn attributes_count_towards_the_memory_of_a_message() {
        let attributes = serde_json::json!({"note": {"Value": "x".repeat(100_000)}});
        let object = serde_json::json!({
            "Type": "Notification",
            "Message": r#"{"ListingKey":"a"}"#,
            "MessageAttributes": attributes,
        });
        let mut message = received("pointer");
        let content =
            read(&Parser::default(), &mut message, Some(object.to_string().as_bytes()), None);
        assert!(matches!(content, Ok(Content::Line(line)) if line.capacity() < 1_000));
        assert!(memory_bytes(&message) > 100_000);
    }
}
