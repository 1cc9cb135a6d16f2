//! A minimal SQS client that sends messages and reads the queue depth. It does not use the AWS SDK,
//! so it cannot share a bug with the ingester.

use platbook_installation::{Error, http};
use serde_json::{Value, json};

/// Maximum number of messages per request.
pub const BATCH_MAX: usize = 10;

/// A client for a queue on the feed server.
#[derive(Clone, Debug)]
pub struct Queue {
    /// The server's address, as `host:port`.
    address: String,
    url: String,
}

impl Queue {
    /// Creates a client for the queue at `url` on the server at `address`.
    pub fn new(address: &str, url: String) -> Queue {
        Queue { address: address.to_string(), url }
    }

    /// Sends up to [`BATCH_MAX`] messages.
    pub async fn send(&self, bodies: &[String]) -> Result<(), Error> {
        let entry =
            |(at, body): (usize, &String)| json!({"Id": at.to_string(), "MessageBody": body});
        let entries: Vec<Value> = bodies.iter().enumerate().map(entry).collect();
        let response = self.call("SendMessageBatch", json!({"Entries": entries})).await?;
        let failed = response.get("Failed").and_then(Value::as_array).map_or(0, Vec::len);
        match failed {
            0 => Ok(()),
            _ => Err(self.failed(format!("{failed} messages were refused: {response}"))),
        }
    }

    /// Returns the number of undeleted messages, whether visible, delayed or in flight.
    pub async fn left(&self) -> Result<u64, Error> {
        const COUNTS: [&str; 3] = [
            "ApproximateNumberOfMessages",
            "ApproximateNumberOfMessagesNotVisible",
            "ApproximateNumberOfMessagesDelayed",
        ];
        let response = self.call("GetQueueAttributes", json!({"AttributeNames": COUNTS})).await?;
        let count = |name: &str| {
            let text = response["Attributes"][name].as_str().unwrap_or_default();
            text.parse::<u64>().map_err(|_| self.failed(format!("{name} is missing: {response}")))
        };
        COUNTS.into_iter().map(count).sum()
    }

    async fn call(&self, action: &str, mut request: Value) -> Result<Value, Error> {
        request["QueueUrl"] = json!(self.url);
        let target = format!("AmazonSQS.{action}");
        let headers =
            [("content-type", "application/x-amz-json-1.0"), ("x-amz-target", target.as_str())];
        let response = http::post(&self.address, "/", &headers, request.to_string()).await?;
        if response.status != 200 {
            return Err(self.failed(format!("{action}: {} {}", response.status, response.text())));
        }
        serde_json::from_slice(&response.body)
            .map_err(|error| self.failed(format!("{action}: invalid response: {error}")))
    }

    fn failed(&self, reason: String) -> Error {
        Error::Http { url: self.url.clone(), reason }
    }
}
