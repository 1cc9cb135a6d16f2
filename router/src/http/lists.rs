//! `/v1/quarantine` and `/v1/suspects`.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use platbook_parser::{MESSAGE_BYTES_MAX, listing_of};
use platbook_protocol::command::Operation;
use platbook_protocol::mapped::{MAPPED_ATTRIBUTE, MAPPED_PREFERENCE, UNMAPPED_ATTRIBUTE};
use platbook_protocol::problem::Code;
use platbook_protocol::register::SuspectReason;
use platbook_protocol::rpc::{ListKind, QuarantineRecord};
use platbook_protocol::vetting::Policy;
use platbook_protocol::{LISTING_BYTES_MAX, TimeMs, codec};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::body::BodyReader;
use super::writes::write_one;
use crate::app::App;
use crate::params::{self, Deadline, Segment};
use crate::problem::ApiError;
use crate::read::lists::{Entry, ListPosition, find_quarantined, list};
use crate::read::query::{format, number};
use crate::read::render::Format;
use crate::write::Delivery;
use crate::write::lines::{Line, Lines};
use crate::write::prepare::Times;
use crate::write::slot_op::{SlotOp, propose_each};

/// The message attribute that holds the MLS provider's sequence number.
const SEQUENCE: &str = "sequence";
/// Default page size.
const LIMIT: usize = 100;
/// Maximum page size.
const LIMIT_MAX: usize = 1_000;
/// Maximum number of messages quarantined per request.
const PUTS_MAX: usize = 1_000;
/// Maximum line size in a quarantine request, allowing for base64, attributes and JSON syntax.
const LINE_BYTES_MAX: usize = 2 * MESSAGE_BYTES_MAX;

/// `GET /v1/quarantine`.
pub(crate) async fn quarantine(
    State(app): State<Arc<App>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    page(&app, ListKind::Quarantine, &uri, &headers).await
}

/// `GET /v1/suspects`.
pub(crate) async fn suspects(
    State(app): State<Arc<App>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    page(&app, ListKind::Suspects, &uri, &headers).await
}

async fn page(
    app: &Arc<App>,
    kind: ListKind,
    uri: &Uri,
    headers: &HeaderMap,
) -> Result<Response, ApiError> {
    let deadline = params::deadline(headers, &app.limits)?;
    let format = format(params::list(headers, &header::ACCEPT)?.as_deref())?;
    let (mut limit, mut from) = (LIMIT, ListPosition::start());
    for (name, value) in params::query(uri)? {
        match name.as_str() {
            "limit" => limit = number::<usize>(&name, &value)?.clamp(1, LIMIT_MAX),
            "cursor" => {
                let bad =
                    || ApiError::new(Code::BadCursor, format!("`{value}` is not a valid cursor"));
                from = ListPosition::decode(&value).ok_or_else(bad)?;
            }
            other => {
                let detail = format!("unknown parameter `{other}`");
                return Err(ApiError::new(Code::BadQuery, detail));
            }
        }
    }
    app.shard_map(deadline).await?;
    let leaders = app.shards.leaders();
    let mut out = Vec::new();
    let show = |entry: &Entry| {
        match (format, out.is_empty()) {
            (Format::Json, true) => out.push(b'['),
            (Format::Json, false) => out.push(b','),
            (Format::Ndjson, _) => {}
        }
        out.extend_from_slice(summary(app, entry).to_string().as_bytes());
        if format == Format::Ndjson {
            out.push(b'\n');
        }
    };
    let next = list(leaders, kind, from, limit, deadline, show).await?;
    match (format, out.is_empty()) {
        (Format::Json, true) => out.extend_from_slice(b"[]"),
        (Format::Json, false) => out.push(b']'),
        (Format::Ndjson, _) => {}
    }
    let mut response = ([(header::CONTENT_TYPE, format.media_type())], out).into_response();
    if let Some(next) = next.and_then(|next| HeaderValue::from_str(&next.encode()).ok()) {
        response.headers_mut().insert("platbook-next", next);
    }
    Ok(response)
}

/// `GET /v1/quarantine/{message_id}`: returns the message with its body.
pub(crate) async fn quarantined(
    State(app): State<Arc<App>>,
    Segment(message_id): Segment,
    Deadline(deadline): Deadline,
) -> Result<Response, ApiError> {
    app.shard_map(deadline).await?;
    let leaders = app.shards.leaders();
    let found = find_quarantined(leaders, &message_id, deadline).await?;
    let record = found.ok_or_else(|| not_quarantined(&message_id))?;
    let mut shown = of_record(&app, &message_id, &record);
    match String::from_utf8(record.body) {
        Ok(text) => shown.insert("body".into(), text.into()),
        Err(error) => {
            let encoded = BASE64_STANDARD.encode(error.into_bytes());
            shown.insert("body_base64".into(), encoded.into())
        }
    };
    Ok(axum::Json(Value::Object(shown)).into_response())
}

/// One line of `POST /v1/quarantine`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Put {
    message_id: String,
    code: String,
    detail: String,
    body: Option<String>,
    body_base64: Option<String>,
    #[serde(default)]
    attributes: Map<String, Value>,
    sent: u64,
}

impl Put {
    fn into_record(self, now: TimeMs) -> Result<(String, QuarantineRecord), ApiError> {
        let bad = |detail: String| ApiError::new(Code::BadField, detail);
        check_message_id(&self.message_id)?;
        let body = match (self.body, self.body_base64) {
            (Some(text), None) => text.into_bytes(),
            (None, Some(encoded)) => BASE64_STANDARD
                .decode(encoded)
                .map_err(|error| bad(format!("body_base64: {error}")))?,
            (Some(_), Some(_)) => {
                return Err(bad("body and body_base64 cannot both be set".to_string()));
            }
            (None, None) => return Err(bad("either body or body_base64 is required".to_string())),
        };
        if body.len() > MESSAGE_BYTES_MAX {
            let detail = format!("the message body is too large: {} bytes", body.len());
            return Err(ApiError::new(Code::ListingTooLarge, detail));
        }
        let text = |value: Value| match value {
            Value::String(text) => text,
            other => other.to_string(),
        };
        let attributes = self.attributes.into_iter().map(|(k, v)| (k, text(v))).collect();
        let (code, detail, sent) = (self.code, self.detail, TimeMs(self.sent));
        let record = QuarantineRecord { code, detail, body, attributes, sent, quarantined: now };
        Ok((self.message_id, record))
    }
}

/// `POST /v1/quarantine`: accepts NDJSON or one JSON object, and responds once every message is
/// durable.
pub(crate) async fn put(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let deadline = params::deadline(&headers, &app.limits)?;
    let reader = BodyReader::try_new(&app, &headers, body, app.limits.body_bytes_max, deadline)?;
    let (bytes, _permit) = reader.whole().await?;
    let mut lines = Lines::new(LINE_BYTES_MAX);
    if serde_json::from_slice::<serde::de::IgnoredAny>(&bytes).is_ok() {
        // A single document may be pretty-printed.
        bytes.split(|byte| *byte == b'\n').for_each(|part| lines.push(part));
    } else {
        lines.push(&bytes);
    }
    let mut ops = Vec::new();
    while let Some(line) = lines.next().or_else(|| lines.end()) {
        let (number, bytes) = match line {
            Line::Text { number, bytes } => (number, bytes),
            Line::TooLong { number } => {
                let detail = format!("line {number} is too long");
                return Err(ApiError::new(Code::ListingTooLarge, detail));
            }
        };
        let put: Put = serde_json::from_slice(&bytes)
            .map_err(|error| ApiError::new(Code::BadJson, format!("line {number}: {error}")))?;
        let (message_id, record) = put.into_record(app.clock.estimate())?;
        let record = codec::encode(&record);
        let op = Operation::Quarantine { message_id: &message_id, record: &record };
        ops.push(SlotOp::new(&message_id, op));
        if ops.len() > PUTS_MAX {
            let detail = format!("more than {PUTS_MAX} messages");
            return Err(ApiError::new(Code::BodyTooLarge, detail));
        }
    }
    let count = ops.len();
    app.shard_map(deadline).await?;
    for result in propose_each(app.shards.clone(), app.next_request_number(), ops, deadline).await {
        result?;
    }
    Ok(axum::Json(json!({"quarantined": count})).into_response())
}

/// `POST /v1/quarantine/{message_id}/retry`: writes the message, or the body in the request, and
/// removes it from the quarantine on success.
pub(crate) async fn retry(
    State(app): State<Arc<App>>,
    Segment(message_id): Segment,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let deadline = params::deadline(&headers, &app.limits)?;
    let reader = BodyReader::try_new(&app, &headers, body, MESSAGE_BYTES_MAX, deadline)?;
    let (corrected, _permit) = reader.whole().await?;
    app.shard_map(deadline).await?;
    let leaders = app.shards.leaders();
    let found = find_quarantined(leaders, &message_id, deadline).await?;
    let record = found.ok_or_else(|| not_quarantined(&message_id))?;
    if corrected.is_empty() {
        check_mapping(&record)?;
    }
    let is_declared_mapped = params::prefers(&headers, MAPPED_PREFERENCE);
    let sequence = record.attributes.iter().find(|(name, _)| name == SEQUENCE);
    let sequence = sequence.filter(|_| app.preparer.is_sequenced());
    let sequence = sequence.and_then(|(_, text)| text.trim().parse().ok());
    let times = Times { sent: record.sent, sequence, now: app.time(deadline).await? };
    let bytes = if corrected.is_empty() { record.body.into() } else { corrected };
    let mut outcomes = app.preparer.records(vec![(1, Ok(bytes))], times, None, false).await?;
    let message = match outcomes.pop() {
        Some((_, read)) => read?,
        None => return Err(ApiError::new(Code::BadJson, "the message has no body")),
    };
    if !is_declared_mapped {
        check_prefix(&record.attributes, message.prepared.id.as_str())?;
    }
    let delivery = Delivery::new(message.prepared, true).vetted(message.sketch, Policy::Check);
    let response = write_one(&app, delivery, deadline).await?;
    propose_one(&app, &message_id, Operation::Unquarantine { message_id: &message_id }, deadline)
        .await?;
    Ok(response)
}

/// Refuses to retry a body that needs its source's mapping, which only the client has. Without it,
/// the listing would lack its ID's prefix and its display flags.
fn check_mapping(record: &QuarantineRecord) -> Result<(), ApiError> {
    let has = |wanted| record.attributes.iter().any(|(name, _)| name == wanted);
    // Earlier ingesters set no attribute.
    let was_rejected = record.detail.contains("rejected by the mapping");
    if has(UNMAPPED_ATTRIBUTE) || was_rejected && !has(MAPPED_ATTRIBUTE) {
        let detail = "the message comes from a source with a mapping; retry it with \
                      `platbook quarantine retry --all --mapping FILE`";
        return Err(ApiError::new(Code::BadField, detail));
    }
    Ok(())
}

/// A corrected body is taken to be mapped already. Refuses one whose ID shows that it is not,
/// because it would be stored beside the listing that it is meant for, or replace another source's.
fn check_prefix(attributes: &[(String, String)], id: &str) -> Result<(), ApiError> {
    let unmapped = attributes.iter().find(|(name, _)| name == UNMAPPED_ATTRIBUTE);
    let Some((_, prefix)) = unmapped.filter(|(_, prefix)| !id.starts_with(prefix)) else {
        return Ok(());
    };
    let detail = format!(
        "the ID {id:?} lacks the prefix {prefix:?} of its source; send a mapped listing, or pass \
         the source's --mapping"
    );
    Err(ApiError::new(Code::BadField, detail))
}

/// `DELETE /v1/quarantine/{message_id}`.
pub(crate) async fn drop_quarantined(
    State(app): State<Arc<App>>,
    Segment(message_id): Segment,
    Deadline(deadline): Deadline,
) -> Result<StatusCode, ApiError> {
    check_message_id(&message_id)?;
    propose_one(&app, &message_id, Operation::Unquarantine { message_id: &message_id }, deadline)
        .await
}

/// `DELETE /v1/suspects/{id}`.
pub(crate) async fn drop_suspect(
    State(app): State<Arc<App>>,
    Segment(id): Segment,
    Deadline(deadline): Deadline,
) -> Result<StatusCode, ApiError> {
    let id = params::listing_id(&id)?;
    propose_one(&app, id.as_str(), Operation::ClearSuspect { id: id.as_str() }, deadline).await
}

/// Validates the ID up front, because a node would reject the entire batch that contains it.
fn check_message_id(message_id: &str) -> Result<(), ApiError> {
    let bad =
        |error: ApiError| ApiError::new(Code::BadField, format!("message_id: {}", error.detail()));
    params::listing_id(message_id).map(drop).map_err(bad)
}

async fn propose_one(
    app: &Arc<App>,
    key: &str,
    op: Operation<'_>,
    deadline: tokio::time::Instant,
) -> Result<StatusCode, ApiError> {
    let ops = vec![SlotOp::new(key, op)];
    app.shard_map(deadline).await?;
    for result in propose_each(app.shards.clone(), app.next_request_number(), ops, deadline).await {
        result?;
    }
    Ok(StatusCode::NO_CONTENT)
}

fn summary(app: &App, entry: &Entry) -> Value {
    match entry {
        Entry::Quarantined(message_id, record) => {
            let mut shown = of_record(app, message_id, record);
            shown.insert("body_bytes".into(), record.body.len().into());
            Value::Object(shown)
        }
        Entry::Suspect(id, why, noticed) => {
            json!({"id": id, "reason": reason(*why), "noticed": noticed.0})
        }
    }
}

fn of_record(app: &App, message_id: &str, record: &QuarantineRecord) -> Map<String, Value> {
    let attributes = record.attributes.iter().map(|(k, v)| (k.clone(), v.as_str().into()));
    let mut shown = Map::new();
    shown.insert("message_id".into(), message_id.into());
    if let Some(id) = listing_of(app.preparer.parser(), &record.body) {
        shown.insert("listing_id".into(), id.as_str().into());
    }
    shown.insert("code".into(), record.code.as_str().into());
    shown.insert("detail".into(), record.detail.as_str().into());
    shown.insert("attributes".into(), Value::Object(attributes.collect()));
    shown.insert("sent".into(), record.sent.0.into());
    shown.insert("quarantined".into(), record.quarantined.0.into());
    shown
}

pub(super) fn reason(why: SuspectReason) -> &'static str {
    match why {
        SuspectReason::ModifiedBeforeDelete => "modified_before_delete",
        SuspectReason::ModifiedAhead => "modified_ahead",
        SuspectReason::HalfWritten => "half_written",
        SuspectReason::Outranked => "outranked",
        SuspectReason::PartialRecord => "partial_record",
        SuspectReason::KeyConflict => "key_conflict",
        SuspectReason::Diverged => "diverged",
    }
}

fn not_quarantined(message_id: &str) -> ApiError {
    ApiError::new(Code::NotFound, format!("no message `{message_id}` is in quarantine"))
}

const _: () = assert!(LINE_BYTES_MAX > LISTING_BYTES_MAX / 3 * 4, "a body fits as base64");
