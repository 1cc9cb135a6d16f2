//! The queue client, which is the only module that uses the AWS SDK.
//!
//! [`QueueClient`] does not expose SDK types. The SDK's retries are disabled, so the caller decides
//! whether and when to retry.

mod endpoint;
mod error;
mod objects;
mod receive;
mod redact;
mod s3_response;
mod sdk;
mod unescape;

use std::sync::Arc;
use std::time::Duration;

use aws_sdk_sqs::Client;
use aws_sdk_sqs::types::{
    BatchResultErrorEntry, ChangeMessageVisibilityBatchRequestEntry,
    DeleteMessageBatchRequestEntry, MessageSystemAttributeName, QueueAttributeName,
    SendMessageBatchRequestEntry,
};
use futures_util::TryFutureExt;
use platbook_protocol::TimeMs;
use platbook_server::Clock;

pub use error::QueueError;
pub use objects::{Bodies, FetchError};

pub(crate) use objects::S3;
pub(crate) use receive::PollResponse;
pub(crate) use unescape::check_against_serde;

use receive::with_body;
use sdk::Service;

use crate::config::QueueConfig;

/// Maximum number of entries in a batch call.
pub const BATCH_ENTRIES_MAX: usize = 10;
/// Maximum total message size in a batch call, in bytes.
pub const BATCH_BYTES_MAX: usize = 1 << 20;
/// How long a poll waits for a message, in seconds.
pub const POLL_WAIT_SECONDS: i32 = 20;

/// A handle on one queue; cheap to clone.
#[derive(Clone, Debug)]
pub struct QueueClient {
    /// The client for short calls.
    calls: Client,
    /// The client for long polls, whose timeout exceeds the poll's wait time.
    polls: Client,
    url: String,
}

/// A message as received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    /// The queue's id of the message: the same for every delivery.
    pub message_id: String,
    /// The receipt handle of this delivery.
    pub receipt_handle: String,
    /// The body.
    pub body: String,
    /// The time at which the message was enqueued.
    pub sent: TimeMs,
    /// The approximate number of deliveries so far.
    pub receive_count: u32,
    /// Message attributes, values as text (binary ones as base64).
    pub attributes: Vec<(String, String)>,
}

/// One entry of a batch that failed, by its index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedEntry {
    /// Index in the batch.
    pub index: usize,
    /// The queue's error code.
    pub code: String,
    /// The queue's error message.
    pub message: String,
    /// Whether the entry itself is invalid, so that a retry would fail too.
    pub is_senders_fault: bool,
}

impl FailedEntry {
    /// Returns the entry's error if a policy has denied `action` for it.
    pub(crate) fn denial(&self, action: &'static str) -> Option<QueueError> {
        let (code, reason) = (self.code.clone(), redact::redact(&self.message));
        Some(QueueError::Call { action, code, reason, is_transient: false })
            .filter(QueueError::is_denial)
    }
}

/// The approximate number of messages in a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Depth {
    /// Messages waiting.
    pub waiting: u64,
    /// Messages delivered and not deleted.
    pub in_flight: u64,
}

impl QueueClient {
    /// Finds credentials, region and endpoint; no request is sent to the queue yet.
    pub async fn connect(config: &QueueConfig) -> QueueClient {
        let endpoint = endpoint::of_queue(config);
        let region = endpoint::region_of(&config.queue_url);
        let shared = sdk::load(Service::Sqs, endpoint, region, config.no_sign_request).await;
        QueueClient {
            calls: Client::from_conf(sdk::calls(&shared)),
            polls: Client::from_conf(sdk::polls(&shared)),
            url: config.queue_url.clone(),
        }
    }

    /// Like [`QueueClient::connect`], but also returns a client for the objects that messages point
    /// to, in S3 or at `s3_endpoint`.
    pub async fn connect_with_bodies(
        config: &QueueConfig,
        s3_endpoint: Option<&str>,
        clock: Clock,
    ) -> (QueueClient, Arc<dyn Bodies>) {
        let bodies = S3::new(s3_endpoint, config.no_sign_request, clock);
        let bodies = bodies.near(endpoint::region_of(&config.queue_url));
        (QueueClient::connect(config).await, Arc::new(bodies))
    }

    /// Receives up to ten messages and hides them for `visibility_seconds`. Returns immediately if
    /// `wait_seconds` is zero.
    pub async fn receive(
        &self,
        wait_seconds: i32,
        visibility_seconds: u32,
    ) -> Result<Vec<Received>, QueueError> {
        self.poll(wait_seconds, visibility_seconds).await?.read().await
    }

    /// Like [`QueueClient::receive`], but returns as soon as the response headers have arrived.
    pub(crate) async fn poll(
        &self,
        wait_seconds: i32,
        visibility_seconds: u32,
    ) -> Result<PollResponse, QueueError> {
        let call = self
            .polls
            .receive_message()
            .queue_url(&self.url)
            .max_number_of_messages(BATCH_ENTRIES_MAX as i32)
            .wait_time_seconds(wait_seconds)
            .visibility_timeout(visibility_seconds as i32)
            .message_system_attribute_names(MessageSystemAttributeName::SentTimestamp)
            .message_system_attribute_names(MessageSystemAttributeName::ApproximateReceiveCount)
            .message_attribute_names("All");
        with_body(call.send().map_err(|e| QueueError::call("ReceiveMessage", &e))).await
    }

    /// Deletes up to ten messages by receipt handle and returns the failed entries by index.
    pub async fn delete(&self, handles: &[&str]) -> Result<Vec<FailedEntry>, QueueError> {
        let mut call = self.calls.delete_message_batch().queue_url(&self.url);
        for (index, handle) in handles.iter().enumerate() {
            let entry = DeleteMessageBatchRequestEntry::builder()
                .id(index.to_string())
                .receipt_handle(*handle);
            call = call.entries(entry.build().map_err(|e| QueueError::entry(&e))?);
        }
        let response = call.send().await.map_err(|e| QueueError::call("DeleteMessageBatch", &e))?;
        failed(response.failed())
    }

    /// Sets the visibility timeout of up to ten messages to `seconds` from now and returns the
    /// failed entries.
    pub async fn change_visibility(
        &self,
        handles: &[&str],
        seconds: u32,
    ) -> Result<Vec<FailedEntry>, QueueError> {
        let mut call = self.calls.change_message_visibility_batch().queue_url(&self.url);
        for (index, handle) in handles.iter().enumerate() {
            let entry = ChangeMessageVisibilityBatchRequestEntry::builder()
                .id(index.to_string())
                .receipt_handle(*handle)
                .visibility_timeout(seconds as i32);
            call = call.entries(entry.build().map_err(|e| QueueError::entry(&e))?);
        }
        let response =
            call.send().await.map_err(|e| QueueError::call("ChangeMessageVisibilityBatch", &e))?;
        failed(response.failed())
    }

    /// Sends up to ten messages, totalling at most 1 MiB, and returns the failed entries.
    pub async fn send(&self, bodies: &[&str]) -> Result<Vec<FailedEntry>, QueueError> {
        let mut call = self.calls.send_message_batch().queue_url(&self.url);
        for (index, body) in bodies.iter().enumerate() {
            let entry =
                SendMessageBatchRequestEntry::builder().id(index.to_string()).message_body(*body);
            call = call.entries(entry.build().map_err(|e| QueueError::entry(&e))?);
        }
        let response = call.send().await.map_err(|e| QueueError::call("SendMessageBatch", &e))?;
        failed(response.failed())
    }

    /// Returns the redrive policy's `maxReceiveCount`, or `None` without a dead-letter queue.
    pub async fn receives_max(&self) -> Result<Option<u32>, QueueError> {
        let policy = self.attribute(QueueAttributeName::RedrivePolicy).await?;
        Ok(policy.and_then(|text| receives_max_of(&text)))
    }

    /// Returns how long the queue keeps a message, or `None` if it does not say.
    pub(crate) async fn retention(&self) -> Result<Option<Duration>, QueueError> {
        let seconds = self.attribute(QueueAttributeName::MessageRetentionPeriod).await?;
        let seconds = seconds.and_then(|text| text.trim().parse::<u32>().ok());
        Ok(seconds
            .filter(|seconds| *seconds > 0)
            .map(|seconds| Duration::from_secs(seconds.into())))
    }

    /// Each attribute has a call of its own, because some queues refuse names that they lack.
    async fn attribute(&self, name: QueueAttributeName) -> Result<Option<String>, QueueError> {
        let call = self.calls.get_queue_attributes().queue_url(&self.url);
        let response = call.attribute_names(name.clone()).send().await;
        let response = response.map_err(|e| QueueError::call("GetQueueAttributes", &e))?;
        Ok(response.attributes.and_then(|mut all| all.remove(&name)))
    }

    /// Returns the queue's approximate depth.
    pub async fn depth(&self) -> Result<Depth, QueueError> {
        let waiting = QueueAttributeName::ApproximateNumberOfMessages;
        let in_flight = QueueAttributeName::ApproximateNumberOfMessagesNotVisible;
        let response = self
            .calls
            .get_queue_attributes()
            .queue_url(&self.url)
            .attribute_names(waiting.clone())
            .attribute_names(in_flight.clone())
            .send()
            .await
            .map_err(|e| QueueError::call("GetQueueAttributes", &e))?;
        let number = |name| {
            let text = response.attributes().and_then(|all| all.get(&name));
            text.and_then(|text| text.parse().ok())
        };
        match (number(waiting), number(in_flight)) {
            (Some(waiting), Some(in_flight)) => Ok(Depth { waiting, in_flight }),
            (_, _) => {
                Err(QueueError::bad_response("GetQueueAttributes", "message counts are missing"))
            }
        }
    }
}

/// `maxReceiveCount` of a redrive policy, which AWS writes as a number or as text.
fn receives_max_of(policy: &str) -> Option<u32> {
    let policy: serde_json::Value = serde_json::from_str(policy).ok()?;
    let count = policy.get("maxReceiveCount")?;
    let count = count.as_u64().or_else(|| count.as_str()?.trim().parse().ok())?;
    Some(u32::try_from(count).unwrap_or(u32::MAX))
}

fn failed(entries: &[BatchResultErrorEntry]) -> Result<Vec<FailedEntry>, QueueError> {
    let convert = |entry: &BatchResultErrorEntry| {
        let index = entry.id().parse::<usize>();
        Ok(FailedEntry {
            index: index.map_err(|_| QueueError::bad_response("a batch", "unknown entry ID"))?,
            code: entry.code().to_string(),
            message: entry.message().unwrap_or_default().to_string(),
            is_senders_fault: entry.sender_fault(),
        })
    };
    entries.iter().map(convert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn max_receive_count_may_be_a_number_or_a_string() {
        let policy = |count: &str| {
            let arn = "arn:aws:sqs:us-east-1:1:dead";
            format!(r#"{{"deadLetterTargetArn":"{arn}","maxReceiveCount":{count}}}"#)
        };
        assert_eq!(receives_max_of(&policy("3")), Some(3));
        assert_eq!(receives_max_of(&policy("\"1000\"")), Some(1_000));
        for strange in ["", "{}", "[]", &policy("null"), &policy("\"x\"")] {
            assert_eq!(receives_max_of(strange), None, "{strange}");
        }
    }
}
