//! Fetches the object of a quarantined pointer again, for `quarantine retry`.

use bytes::Bytes;
use platbook_parser::{Parsed, Parser};
use platbook_server::Clock;

use super::message;
use crate::queue::{Bodies, FetchError, S3};

/// Follows pointers with this process's AWS credentials, which are looked up on first use.
#[derive(Debug)]
pub struct Objects(S3);

impl Objects {
    /// Creates a client for `endpoint`, or for the endpoint in the AWS configuration.
    pub fn new(endpoint: Option<&str>, no_sign_request: bool) -> Objects {
        Objects(S3::new(endpoint, no_sign_request, Clock::system()))
    }

    /// Returns the object that `body` points to, or `None` if it is no pointer.
    ///
    /// # Errors
    ///
    /// Fails if S3 does not return the object.
    pub async fn follow(&self, parser: &Parser, body: &[u8]) -> Result<Option<Bytes>, FetchError> {
        let Ok(Parsed::Pointer { bucket, key }) = parser.message(body) else { return Ok(None) };
        Ok(Some(self.0.fetch(&bucket, &key).await?.into()))
    }

    /// Unwraps an array, page or table with one listing, which an ingester reads and a router does
    /// not. Returns any other object unchanged.
    pub fn unwrapped(parser: &Parser, object: Bytes) -> Bytes {
        let Err(error) = parser.message(&object) else { return object };
        let only = message::reshaped(parser, &object, error)
            .ok()
            .and_then(|_| message::input(parser, &object).next().ok()??.content.ok());
        only.unwrap_or(object)
    }
}
