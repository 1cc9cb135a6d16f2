//! Items that other Platbook crates need. They are not a stable API.

use bytes::Bytes;
use platbook_protocol::mapped::MAPPED_PREFERENCE;
use platbook_protocol::vetting::REPLACE_PREFERENCE;

pub use crate::changes::event::Late;
pub use crate::checkpoints::{CheckpointError, CheckpointVersion, Checkpoints, Saved};
use crate::client::Client;
use crate::post::PostRequest;

/// Like [`Client::post`], for a batch in the ingester's binary format.
pub fn forward(client: &Client, batch: impl Into<Bytes>) -> PostRequest {
    client.post(batch).forwarded()
}

/// Returns a client whose bulk writes replace listings as `PUT` does: they make no suspect of a
/// fragment or another home, and can lift an opt-out.
pub fn replacing(client: &Client) -> Client {
    Client { preference: Some(REPLACE_PREFERENCE), ..client.clone() }
}

/// Returns a client whose retries from the quarantine declare that their bodies are mapped.
pub fn mapping_retries(client: &Client) -> Client {
    Client { preference: Some(MAPPED_PREFERENCE), ..client.clone() }
}
