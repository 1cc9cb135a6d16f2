//! Items that other Platbook crates need. They are not a stable API.

use bytes::Bytes;

pub use crate::changes::event::Late;
pub use crate::checkpoints::{CheckpointError, CheckpointVersion, Checkpoints, Saved};
use crate::client::Client;
use crate::post::PostRequest;

/// Like [`Client::post`], for a batch in the ingester's binary format.
pub fn forward(client: &Client, batch: impl Into<Bytes>) -> PostRequest {
    client.post(batch).forwarded()
}
