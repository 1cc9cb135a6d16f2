//! Reads `ReceiveMessage` responses.
//!
//! The SDK signs and sends the request and decodes errors. An interceptor takes the body of a
//! successful response before the SDK reads it. The caller can then reserve memory for the
//! announced length, and the message bodies are decoded only once.

use std::cell::Cell;
use std::collections::BTreeMap;

use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::interceptors::Intercept;
use aws_smithy_runtime_api::client::interceptors::context;
use aws_smithy_runtime_api::client::runtime_components::RuntimeComponents;
use aws_smithy_types::body::SdkBody;
use aws_smithy_types::byte_stream::ByteStream;
use aws_smithy_types::config_bag::ConfigBag;
use bytes::Bytes;
use platbook_client::error::chain;
use platbook_protocol::TimeMs;
use serde::Deserialize;

use super::sdk::POLL_TIMEOUT;
use super::unescape::split_bodies;
use super::{QueueError, Received};

const ACTION: &str = "ReceiveMessage";
/// Maximum response size: ten messages of 1 MiB, in which every byte takes a six-byte escape.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

tokio::task_local! {
    /// The body that [`TakeBody`] has taken for the current poll. An interceptor that is passed
    /// with each call would make the SDK merge its configuration each time.
    static BODY: Cell<Option<SdkBody>>;
}

/// An interceptor that keeps the unread body of a successful response for [`with_body`].
#[derive(Debug)]
pub(super) struct TakeBody;

impl Intercept for TakeBody {
    fn name(&self) -> &'static str {
        "TakeBody"
    }

    fn modify_before_deserialization(
        &self,
        context: &mut context::BeforeDeserializationInterceptorContextMut<'_>,
        _: &RuntimeComponents,
        _: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        let response = context.response_mut();
        if response.status().is_success() {
            let body = std::mem::replace(response.body_mut(), SdkBody::from("{}"));
            BODY.try_with(|slot| slot.set(Some(body)))?;
        }
        Ok(())
    }
}

/// Awaits a call of a client that has [`TakeBody`], and returns its response.
pub(super) async fn with_body<T>(
    call: impl Future<Output = Result<T, QueueError>>,
) -> Result<PollResponse, QueueError> {
    let body = BODY.scope(Cell::new(None), async { call.await.map(|_| BODY.with(Cell::take)) });
    body.await?.map(PollResponse).ok_or_else(|| QueueError::bad_response(ACTION, "it has no body"))
}

/// A successful response whose body has not been read yet.
#[derive(Debug)]
pub(crate) struct PollResponse(SdkBody);

impl PollResponse {
    /// Returns the announced length, which is at least the total size of the messages.
    pub(crate) fn length(&self) -> Option<usize> {
        usize::try_from(self.0.content_length()?).ok()
    }

    pub(crate) async fn read(self) -> Result<Vec<Received>, QueueError> {
        let failed = |code: &str, reason: String| QueueError::Call {
            action: ACTION,
            code: code.to_string(),
            reason,
            is_transient: true,
        };
        let length = self.length().unwrap_or(0).min(RESPONSE_BYTES_MAX);
        let mut json = Vec::new();
        let mut whole: Option<Bytes> = None;
        let mut body = ByteStream::new(self.0);
        let read = async {
            while let Some(chunk) = body.next().await {
                let chunk = chunk.map_err(|error| failed("connection", chain(&error)))?;
                if let Some(first) = whole.take() {
                    json.reserve(length);
                    json.extend_from_slice(&first);
                }
                if json.is_empty() {
                    // A response that arrives in one piece is not copied.
                    whole = Some(chunk);
                } else {
                    json.extend_from_slice(&chunk);
                }
                if json.len() > RESPONSE_BYTES_MAX {
                    return Err(QueueError::bad_response(ACTION, "it is larger than 64 MiB"));
                }
            }
            Ok(())
        };
        let stalled = |_| failed("timeout", "the response body stalled".to_string());
        tokio::time::timeout(POLL_TIMEOUT, read).await.map_err(stalled)??;
        decode(whole.as_deref().unwrap_or(&json))
            .map_err(|reason| QueueError::bad_response(ACTION, reason))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Outline {
    messages: Option<Vec<Message>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Message {
    message_id: Option<String>,
    receipt_handle: Option<String>,
    /// An index into the extracted bodies.
    body: Option<usize>,
    attributes: Option<SystemAttributes>,
    message_attributes: Option<BTreeMap<String, Option<Attribute>>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SystemAttributes {
    sent_timestamp: Option<String>,
    approximate_receive_count: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Attribute {
    string_value: Option<String>,
    /// Encoded in base64.
    binary_value: Option<String>,
}

/// Decodes a response. Errors omit its content, because a proxy may echo the signed request.
fn decode(json: &[u8]) -> Result<Vec<Received>, &'static str> {
    const MALFORMED: &str = "it is not the JSON that SQS returns";
    if json.is_empty() {
        return Ok(Vec::new());
    }
    let (outline, mut bodies) = split_bodies(json).ok_or(MALFORMED)?;
    let outline: Outline = serde_json::from_slice(&outline).map_err(|_| MALFORMED)?;
    let convert = |message: Message| {
        let system = message.attributes.unwrap_or_default();
        let number = |text: Option<String>| text?.parse::<u64>().ok();
        let text = |value: Attribute| value.string_value.or(value.binary_value).unwrap_or_default();
        let attributes = message.message_attributes.unwrap_or_default().into_iter();
        let count = number(system.approximate_receive_count).unwrap_or(1);
        Some(Received {
            message_id: message.message_id?,
            receipt_handle: message.receipt_handle?,
            body: match message.body {
                Some(index) => std::mem::take(bodies.get_mut(index)?),
                None => String::new(),
            },
            sent: TimeMs(number(system.sent_timestamp)?),
            receive_count: u32::try_from(count).unwrap_or(u32::MAX),
            attributes: attributes.filter_map(|(name, value)| Some((name, text(value?)))).collect(),
        })
    };
    let messages: Option<_> =
        outline.messages.unwrap_or_default().into_iter().map(convert).collect();
    messages.ok_or("a message without id, handle or SentTimestamp")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_decoded_with_attributes_and_optional_fields() {
        for empty in ["", "{}", r#"{"Messages":null}"#, r#"{"Messages":[]}"#] {
            assert_eq!(decode(empty.as_bytes()), Ok(Vec::new()), "{empty}");
        }
        let response = br#"{"Messages":[{"MessageId":"m","ReceiptHandle":"h\/","MD5OfBody":"0",
            "Body":"{\"a\":1}","Attributes":{"SentTimestamp":"7","ApproximateReceiveCount":"2"},
            "MessageAttributes":{"z":{"DataType":"Binary","BinaryValue":"AAE=","StringValue":null},
            "a":{"DataType":"Number","StringValue":"5"}}}]}"#;
        let expected = Received {
            message_id: "m".into(),
            receipt_handle: "h/".into(),
            body: r#"{"a":1}"#.into(),
            sent: TimeMs(7),
            receive_count: 2,
            attributes: vec![("a".into(), "5".into()), ("z".into(), "AAE=".into())],
        };
        assert_eq!(decode(response), Ok(vec![expected]));
        for invalid in [&b"<html>"[..], &response[..90], br#"{"Messages":[{"Body":"x"}]}"#] {
            assert!(decode(invalid).is_err(), "{}", invalid.escape_ascii());
        }
    }
}
