//! Keeps the shape of each source in a checkpoint of the store.

use platbook_client::Client;
use platbook_client::internal::{CheckpointError, CheckpointVersion, Checkpoints};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use xxhash_rust::xxh3::xxh3_64;

use crate::shape::Shape;

const FORMAT: u32 = 1;
/// How often an update is tried while other processes update the same shape.
pub(crate) const ATTEMPTS_MAX: usize = 5;

/// Why a stored shape cannot be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum WatchError {
    /// The store failed, or has no checkpoints.
    #[error(transparent)]
    Store(#[from] CheckpointError),
    /// A later release has written the shape.
    #[error("the stored shape has format {0}, which needs a later release")]
    Format(u32),
    /// The checkpoint holds something else.
    #[error("the stored shape is unreadable")]
    Unreadable(#[from] serde_json::Error),
    /// Every attempt lost against another process.
    #[error("other processes keep changing the stored shape; try again")]
    Contended,
    /// No process has stored a shape under the name.
    #[error("no such source is stored; use the name that the finding gives")]
    UnknownSource,
}

/// The value of a checkpoint.
#[derive(Deserialize, Serialize)]
pub(crate) struct Stored<S> {
    format: u32,
    source: String,
    shape: S,
}

impl<'a> Stored<&'a Shape> {
    pub(crate) fn new(source: &str, shape: &'a Shape) -> Self {
        Stored { format: FORMAT, source: source.to_string(), shape }
    }
}

impl Stored<Box<RawValue>> {
    pub(crate) fn decode(&self) -> Result<Shape, WatchError> {
        if self.format != FORMAT {
            return Err(WatchError::Format(self.format));
        }
        Ok(serde_json::from_str(self.shape.get())?)
    }
}

/// The name of a source may be too long for a checkpoint.
fn checkpoint(source: &str) -> String {
    format!("watch.{:016x}", xxh3_64(source.as_bytes()))
}

pub(crate) async fn load(
    client: &Client,
    source: &str,
) -> Result<Option<(Shape, CheckpointVersion)>, WatchError> {
    let saved = Checkpoints::new(client).get::<Stored<Box<RawValue>>>(&checkpoint(source)).await?;
    saved.map(|saved| Ok((saved.value.decode()?, saved.version))).transpose()
}

/// Returns `false` if the stored version is no longer the `expected` one.
pub(crate) async fn save(
    client: &Client,
    source: &str,
    shape: &Shape,
    expected: Option<CheckpointVersion>,
) -> Result<bool, WatchError> {
    let value = Stored::new(source, shape);
    match Checkpoints::new(client).put(&checkpoint(source), expected, &value).await {
        Ok(_) => Ok(true),
        Err(CheckpointError::Conflict) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Ends the findings of a source, and returns their descriptions.
///
/// # Errors
///
/// Fails if the source is unknown, or its shape cannot be read or saved.
pub async fn accept(client: &Client, source: &str) -> Result<Vec<String>, WatchError> {
    for _ in 0..ATTEMPTS_MAX {
        let (mut shape, version) = load(client, source).await?.ok_or(WatchError::UnknownSource)?;
        let findings = shape.accept();
        if findings.is_empty() || save(client, source, &shape, Some(version)).await? {
            return Ok(findings.iter().map(ToString::to_string).collect());
        }
    }
    Err(WatchError::Contended)
}

/// Deletes the shape of a source whose processes have stopped, if it has one.
///
/// # Errors
///
/// Fails if the shape cannot be read or deleted.
pub async fn forget(client: &Client, source: &str) -> Result<(), WatchError> {
    let Some((_, version)) = load(client, source).await? else { return Ok(()) };
    Ok(Checkpoints::new(client).delete(&checkpoint(source), version).await?)
}
