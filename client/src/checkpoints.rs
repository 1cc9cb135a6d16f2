//! Reads and changes the compare-and-set records in which a feed's programs keep their progress.

use http::Method;
use http::header::CONTENT_TYPE;
use platbook_protocol::problem::Code;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::client::{Client, JSON};
use crate::error::{Error, WriteError};
use crate::transport::{Call, escape};

/// A handle for the checkpoints of a cluster.
#[derive(Clone, Debug)]
pub struct Checkpoints {
    client: Client,
}

/// Identifies one version of a checkpoint. Versions have no order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointVersion(u64);

/// The current version of a checkpoint.
#[derive(Clone, Debug)]
pub struct Saved<T> {
    /// What the next change must expect.
    pub version: CheckpointVersion,
    /// The content.
    pub value: T,
}

/// Why a checkpoint could not be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// Another version is current. The caller's may have been stored just before it.
    #[error("another process has changed the checkpoint")]
    Conflict,
    /// The caller lacks the permission.
    #[error("checkpoints require the `ingest` permission")]
    Unsupported,
    /// The value does not match the caller's type.
    #[error("the checkpoint has an unknown form")]
    Json(#[from] serde_json::Error),
    /// The read failed.
    #[error(transparent)]
    Read(Error),
    /// The change failed, or its outcome is unknown.
    #[error(transparent)]
    Write(WriteError),
}

impl From<Error> for CheckpointError {
    fn from(error: Error) -> CheckpointError {
        match error.problem() {
            Some(problem) if problem.is(Code::Forbidden) => CheckpointError::Unsupported,
            _ => CheckpointError::Read(error),
        }
    }
}

impl From<WriteError> for CheckpointError {
    fn from(error: WriteError) -> CheckpointError {
        match error.problem() {
            Some(problem) if problem.is(Code::PreconditionFailed) => CheckpointError::Conflict,
            Some(problem) if problem.is(Code::Forbidden) && !error.is_unknown() => {
                CheckpointError::Unsupported
            }
            _ => CheckpointError::Write(error),
        }
    }
}

impl Checkpoints {
    /// Creates a handle that shares the client's connections.
    pub fn new(client: &Client) -> Checkpoints {
        Checkpoints { client: client.clone() }
    }

    /// Returns the names that start with `prefix`, in order.
    pub async fn names(&self, prefix: &str) -> Result<Vec<String>, CheckpointError> {
        #[derive(Deserialize)]
        struct Names {
            names: Vec<String>,
        }
        let Names { mut names } = self.client.read_json("/v1/checkpoints".to_string()).await?;
        names.retain(|name| name.starts_with(prefix));
        Ok(names)
    }

    /// Returns the current version of a checkpoint. The read is linearizable.
    pub async fn get<T: DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<Option<Saved<T>>, CheckpointError> {
        #[derive(Deserialize)]
        struct Found {
            checkpoint: Option<Shown>,
        }
        #[derive(Deserialize)]
        struct Shown {
            version: String,
            value: Box<RawValue>,
        }
        let Found { checkpoint } = self.client.read_json(path(name)).await?;
        let Some(shown) = checkpoint else { return Ok(None) };
        let version = CheckpointVersion(shown.version.parse::<u64>().map_err(Error::bad_response)?);
        Ok(Some(Saved { version, value: serde_json::from_str(shown.value.get())? }))
    }

    /// Stores `value` as JSON if the checkpoint has the `expected` version, or with `None` if it
    /// does not exist. Returns the new version.
    pub async fn put<T: Serialize>(
        &self,
        name: &str,
        expected: Option<CheckpointVersion>,
        value: &T,
    ) -> Result<CheckpointVersion, CheckpointError> {
        #[derive(Serialize)]
        struct Replacement<'a, T> {
            expected: Option<String>,
            version: String,
            value: &'a T,
        }
        let version: u64 = rand::random();
        let expected = expected.map(|expected| expected.0.to_string());
        let body =
            serde_json::to_vec(&Replacement { expected, version: version.to_string(), value })?;
        let headers = [(CONTENT_TYPE, JSON)].into_iter().collect();
        let call = Call { method: Method::PUT, path: path(name), headers, body: body.into() };
        self.client.write_confirmed(&call).await?;
        Ok(CheckpointVersion(version))
    }

    /// Deletes a checkpoint that has the `expected` version. An absent one counts as deleted.
    pub async fn delete(
        &self,
        name: &str,
        expected: CheckpointVersion,
    ) -> Result<(), CheckpointError> {
        Ok(self.client.admin().remove(format!("{}?expected={}", path(name), expected.0)).await?)
    }
}

fn path(name: &str) -> String {
    format!("/v1/checkpoints/{}", escape(name))
}
