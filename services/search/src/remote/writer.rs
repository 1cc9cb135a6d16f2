//! Writes documents in bulk requests.

use http::{Method, StatusCode};
use platbook_runtime::Backoff;
use serde_json::json;
use tracing::error;

use super::bulk::{self, Operation, Outcome};
use super::definition::write_alias;
use super::http::{RemoteError, THROTTLE_RETRIES};
use super::reader::Index;

/// One of the writers of an index.
pub(super) struct Writer {
    index: Index,
    /// The number of operations per request, which is reduced after a 413 response.
    batch_max: usize,
}

impl Writer {
    /// Opens an index, and restores its write alias if an administrator has removed it.
    pub(super) async fn open(index: Index) -> Result<Writer, RemoteError> {
        let alias = write_alias(&index.progress.name);
        if index.metadata().await?["aliases"].get(&alias).is_none() {
            let add = json!({"add": {"index": index.progress.name, "alias": alias}});
            index.engine.call(Method::POST, "/_aliases", &json!({"actions": [add]})).await?;
        }
        Ok(Writer { index, batch_max: usize::MAX })
    }

    /// Writes operations durably. After an error, any subset of them may have been applied.
    pub(super) async fn apply(&mut self, mut queue: Vec<Operation>) -> Result<(), RemoteError> {
        let alias = write_alias(&self.index.progress.name);
        let path = format!("/{}/_bulk?require_alias=true", platbook_http::encode(&alias));
        let mut backoff = Backoff::default();
        let mut failures = 0;
        while !queue.is_empty() {
            let before = queue.len();
            let Some(rejection) = self.send_batch(&path, &mut queue).await? else { continue };
            if queue.len() < before {
                failures = 0;
                backoff.reset();
            } else if failures == THROTTLE_RETRIES {
                return Err(rejection);
            }
            failures += 1;
            tokio::time::sleep(backoff.next_delay()).await;
        }
        Ok(())
    }

    /// Sends the front of `queue` and requeues the operations that failed. Returns the error of one
    /// of those. Reordering is safe because every operation is versioned.
    async fn send_batch(
        &mut self,
        path: &str,
        queue: &mut Vec<Operation>,
    ) -> Result<Option<RemoteError>, RemoteError> {
        let count = queue.len().min(self.batch_max);
        let body = bulk::body(&queue[..count]).into();
        let response =
            self.index.engine.send(Method::POST, path, "application/x-ndjson", body).await;
        if let Err(RemoteError::Rejected { status: StatusCode::PAYLOAD_TOO_LARGE, .. }) = response
            && count > 1
        {
            self.batch_max = count / 2;
            return Ok(None);
        }
        let response = response?;
        let sent: Vec<_> = queue.drain(..count).collect();
        let mut rejection = None;
        for (position, operation) in sent.into_iter().enumerate() {
            let result = operation.result(&response["items"][position]);
            let outcome = Outcome::of(result);
            if outcome == Outcome::Applied {
                continue;
            }
            let status = result["status"].as_u64().and_then(|code| u16::try_from(code).ok());
            let error = match status.and_then(|code| StatusCode::from_u16(code).ok()) {
                Some(status) => {
                    RemoteError::rejected(format!("listing {:?}", operation.id), status, result)
                }
                None => RemoteError::Incomplete(path.to_string()),
            };
            if outcome == Outcome::Unindexable {
                error!(%error, "the listing is excluded from search until it is corrected");
                queue.push(operation.into_delete());
            } else {
                queue.push(operation);
            }
            rejection = Some(error);
        }
        Ok(rejection)
    }
}
