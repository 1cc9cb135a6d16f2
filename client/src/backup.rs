//! The requests with which backups export and import ordering state. All are idempotent, and
//! require format level 3.

use http::Method;
use http::header::CONTENT_TYPE;
use platbook_protocol::backup::{
    OrderingCursor, OrderingExport, Rejection, RestoreBatch, RestoreStatus,
};
use serde::Serialize;

use crate::admin::Admin;
use crate::client::JSON;
use crate::error::{Error, WriteError};
use crate::transport::Call;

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

    /// Makes an empty cluster refuse reads and writes until [`Admin::finish_restore`].
    pub async fn begin_restore(&self) -> Result<RestoreStatus, WriteError> {
        self.client.write_json(&post("/v1/restore/begin", &())).await
    }

    /// Writes records of a backup and returns those that the cluster rejected.
    pub async fn restore_batch(&self, batch: &RestoreBatch) -> Result<Vec<Rejection>, WriteError> {
        self.client.write_json(&post("/v1/restore/batch", batch)).await
    }

    /// Makes a restored cluster ready.
    pub async fn finish_restore(&self) -> Result<RestoreStatus, WriteError> {
        self.client.write_json(&post("/v1/restore/finish", &())).await
    }
}

fn post(path: &str, document: &impl Serialize) -> Call {
    let body = serde_json::to_vec(document).expect("the request types have no maps").into();
    let headers = [(CONTENT_TYPE, JSON)].into_iter().collect();
    Call { method: Method::POST, path: path.to_string(), headers, body }
}
