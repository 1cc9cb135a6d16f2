//! The requests with which backups export and import ordering state. All are idempotent.

use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method};
use platbook_protocol::backup::{
    OrderingCursor, OrderingExport, Rejection, RestoreBatch, RestoreStatus,
};
use serde::{Deserialize, Serialize};

use crate::admin::Admin;
use crate::client::JSON;
use crate::error::{Error, WriteError};
use crate::transport::{Call, escape};

/// The header that identifies the data of a restore.
const SOURCE: &str = "platbook-restore-source";

impl Admin {
    /// Reads the registers and quarantined messages that follow `cursor`.
    pub async fn export_ordering(&self, cursor: &OrderingCursor) -> Result<OrderingExport, Error> {
        let response = self.client.transport.read(&post("/v1/backup/ordering", cursor)).await?;
        serde_json::from_slice(&response.body).map_err(Error::bad_response)
    }

    /// Returns whether the cluster is empty, being restored or serving.
    pub async fn restore_status(&self) -> Result<RestoreStatus, Error> {
        self.client.read_json("/v1/restore".to_string()).await
    }

    /// Like [`Admin::restore_status`], but also returns the source of the current or last restore,
    /// if [`Admin::restore_batch_from`] has recorded one.
    pub async fn restore_status_and_source(
        &self,
    ) -> Result<(RestoreStatus, Option<String>), Error> {
        #[derive(Deserialize)]
        struct Response {
            #[serde(flatten)]
            status: RestoreStatus,
            source: Option<String>,
        }
        let response: Response = self.client.read_json("/v1/restore".to_string()).await?;
        Ok((response.status, response.source))
    }

    /// Makes an empty cluster refuse reads and writes until [`Admin::finish_restore`].
    pub async fn begin_restore(&self) -> Result<RestoreStatus, WriteError> {
        self.client.write_json(&post("/v1/restore/begin", &())).await
    }

    /// Writes records of a backup and returns those that the cluster rejected.
    pub async fn restore_batch(&self, batch: &RestoreBatch) -> Result<Vec<Rejection>, WriteError> {
        self.client.write_json(&post("/v1/restore/batch", batch)).await
    }

    /// Like [`Admin::restore_batch`], but identifies the data that is being restored. The cluster
    /// records the first `source` of a restore, in percent-encoded form.
    ///
    /// # Errors
    ///
    /// Fails with `precondition_failed` if no restore is in progress or it has another source.
    pub async fn restore_batch_from(
        &self,
        source: &str,
        batch: &RestoreBatch,
    ) -> Result<Vec<Rejection>, WriteError> {
        self.client.write_json(&with_source(post("/v1/restore/batch", batch), source)).await
    }

    /// Like [`Admin::finish_restore`], but does not finish the restore of another source.
    pub async fn finish_restore_from(&self, source: &str) -> Result<RestoreStatus, WriteError> {
        self.client.write_json(&with_source(post("/v1/restore/finish", &()), source)).await
    }

    /// Makes a restored cluster ready.
    pub async fn finish_restore(&self) -> Result<RestoreStatus, WriteError> {
        self.client.write_json(&post("/v1/restore/finish", &())).await
    }
}

fn with_source(mut call: Call, source: &str) -> Call {
    let value = HeaderValue::try_from(escape(source)).expect("percent-encoded text is ASCII");
    call.headers.insert(SOURCE, value);
    call
}

fn post(path: &str, document: &impl Serialize) -> Call {
    let body = serde_json::to_vec(document).expect("the request types have no maps").into();
    let headers = [(CONTENT_TYPE, JSON)].into_iter().collect();
    Call { method: Method::POST, path: path.to_string(), headers, body }
}
