//! Message wrappers: SNS envelopes, S3 pointers, RESO events and objects with a nested listing.

use std::borrow::Cow;

use super::ListingError;
use super::extract::bad_field;
use super::message::{Parsed, not_an_object};
use super::plan::Plan;
use super::scan::{Found, Scanned, Value};
use super::time::read_time;
use platbook_protocol::TimeMs;

/// The first plan slot for envelope fields. Lower slots belong to listing fields.
pub(super) const SLOTS: usize = 32;
pub(super) const OP: usize = SLOTS;
pub(super) const LISTING: usize = SLOTS + 1;
pub(super) const ID: usize = SLOTS + 2;
pub(super) const SENT: usize = SLOTS + 3;
pub(super) const SEQUENCE: usize = SLOTS + 4;
pub(super) const MODIFIED: usize = SLOTS + 5;
const SNS_TYPE: usize = SLOTS + 6;
const SNS_MESSAGE: usize = SLOTS + 7;
const SNS_TIMESTAMP: usize = SLOTS + 8;
const SNS_ATTRIBUTES: usize = SLOTS + 9;
const POINTER_CLASS: usize = SLOTS + 10;
const POINTER_BUCKET: usize = SLOTS + 11;
const POINTER_KEY: usize = SLOTS + 12;
const BUCKET: usize = SLOTS + 13;
const KEY: usize = SLOTS + 14;
const EVENT_KEY: usize = SLOTS + 15;
const EVENT_SEQUENCE: usize = SLOTS + 16;
const NUMERIC_KEY: usize = SLOTS + 17;
const WRAPPED: usize = SLOTS + 18;

/// Field names under which syndicators nest the listing.
const WRAPPERS: [&str; 6] = ["Property", "property", "Listing", "data", "record", "value"];
const _: () = assert!(
    WRAPPED + WRAPPERS.len() <= super::plan::SLOTS_MAX,
    "all slots must fit in the bit mask"
);

pub(super) const POINTER_CLASSES: [&str; 2] = [
    "software.amazon.payloadoffloading.PayloadS3Pointer",
    "com.amazon.sqs.javamessaging.MessageS3Pointer",
];

/// Adds the envelope fields to a plan.
pub(super) fn add_to(plan: &mut Plan) {
    let places: [(usize, &[&str]); 18] = [
        (OP, &["op"]),
        (LISTING, &["listing"]),
        (ID, &["id"]),
        (SENT, &["sent"]),
        (SEQUENCE, &["sequence"]),
        (MODIFIED, &["modified"]),
        (SNS_TYPE, &["Type"]),
        (SNS_MESSAGE, &["Message"]),
        (SNS_TIMESTAMP, &["Timestamp"]),
        (SNS_ATTRIBUTES, &["MessageAttributes"]),
        (POINTER_CLASS, &["0"]),
        (POINTER_BUCKET, &["1", "s3BucketName"]),
        (POINTER_KEY, &["1", "s3Key"]),
        (BUCKET, &["s3BucketName"]),
        (KEY, &["s3Key"]),
        (EVENT_KEY, &["ResourceRecordKey"]),
        (EVENT_SEQUENCE, &["EntityEventSequence"]),
        (NUMERIC_KEY, &["ListingKeyNumeric"]),
    ];
    for (slot, path) in places {
        plan.add(path.iter().copied(), slot);
    }
    for (at, name) in WRAPPERS.iter().enumerate() {
        plan.add([*name], WRAPPED + at);
    }
}

/// Metadata from the envelope that SNS adds when raw message delivery is disabled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notification {
    /// The SNS publish time. SNS may deliver weeks later, and SQS then assigns a new timestamp.
    pub published: Option<TimeMs>,
    /// The message attributes, which SQS does not see. Binary values are in base64.
    pub attributes: Vec<(String, String)>,
}

#[derive(serde::Deserialize)]
struct Attribute {
    #[serde(rename = "Value")]
    value: String,
}

impl Notification {
    /// Extracts the message and metadata from an SNS envelope. An object with an `op` or a listing
    /// ID is not treated as an envelope.
    pub(super) fn of<'a>(found: &Found<'a>) -> Option<(Cow<'a, str>, Notification)> {
        let is_notification = found.get(SNS_TYPE)?.raw == "\"Notification\"";
        // Slot 0 holds the listing ID.
        let is_ours = found.get(OP).is_some() || found.get(0).is_some();
        if !is_notification || is_ours {
            return None;
        }
        let message = found.get(SNS_MESSAGE)?.text()?;
        let time = found.get(SNS_TIMESTAMP).and_then(|value| read_time(&value.text()?));
        let attributes = found.get(SNS_ATTRIBUTES).map_or_else(Vec::new, |value| {
            type Attributes = std::collections::BTreeMap<String, Attribute>;
            let read = serde_json::from_str::<Attributes>(value.raw).unwrap_or_default();
            read.into_iter().map(|(name, attribute)| (name, attribute.value)).collect()
        });
        Some((message, Notification { published: time.map(|time| time.at), attributes }))
    }
}

/// Returns a listing nested under a known field name.
pub(super) fn wrapped<'a>(found: &Found<'a>) -> Option<Value<'a>> {
    let deeper = [LISTING].into_iter().chain(WRAPPED..WRAPPED + WRAPPERS.len());
    deeper.filter_map(|slot| found.get(slot)).find(Value::is_object)
}

/// Recognises a RESO event or an S3 pointer in the format of the Python and Node.js libraries.
pub(super) fn other<'a>(found: &Found<'_>) -> Option<Result<Parsed<'a>, ListingError>> {
    if let (Some(bucket), Some(key)) = (found.get(BUCKET), found.get(KEY)) {
        return Some(to_object((Some(bucket), "/s3BucketName"), (Some(key), "/s3Key")));
    }
    let key = found.get(EVENT_KEY)?;
    found.get(EVENT_SEQUENCE)?;
    Some(Err(ListingError::Event { key: super::extract::shown(key.raw) }))
}

/// Parses an S3 pointer in the format of the Java extended client.
pub(super) fn pointer(raw: &[u8], scanned: &Scanned<'_>) -> Result<Parsed<'static>, ListingError> {
    let found = &scanned.found;
    let class = found.get(POINTER_CLASS).and_then(|value| value.text());
    if !class.is_some_and(|class| POINTER_CLASSES.contains(&&*class)) || scanned.members != 2 {
        return Err(not_an_object(raw));
    }
    to_object((found.get(POINTER_BUCKET), "/1/s3BucketName"), (found.get(POINTER_KEY), "/1/s3Key"))
}

fn to_object<'a>(
    bucket: (Option<Value<'_>>, &str),
    key: (Option<Value<'_>>, &str),
) -> Result<Parsed<'a>, ListingError> {
    let required = |(value, field): (Option<Value<'_>>, &str)| match value {
        None => Err(ListingError::BadField {
            field: field.to_string(),
            found: "missing".to_string(),
            expected: "a string",
        }),
        Some(value) => {
            let text = value.text().filter(|text| !text.is_empty());
            text.map(Cow::into_owned).ok_or_else(|| bad_field(field, value, "a string"))
        }
    };
    Ok(Parsed::Pointer { bucket: required(bucket)?, key: required(key)? })
}

/// Adds a hint to a missing-ID error if the listing has an alternative key field.
pub(super) fn with_hint(error: ListingError, found: &Found<'_>) -> ListingError {
    match error {
        ListingError::NoId { field, .. } if found.get(NUMERIC_KEY).is_some() => {
            ListingError::NoId { field, instead: Some("ListingKeyNumeric") }
        }
        error => error,
    }
}
