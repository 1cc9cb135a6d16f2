//! An idempotent write to one listing.

use std::fmt;

use bytes::Bytes;
use platbook_parser::Zone;
use platbook_protocol::{ListingId, Revision, TimeMs};

use crate::clock;
use crate::error::ArgumentError;

/// A write to one listing. It carries the time at which it was created, so it is applied only once
/// however often it is sent.
#[derive(Clone)]
pub struct Write {
    pub(crate) id: ListingId,
    /// The listing to put, or `None` to delete.
    pub(crate) body: Option<Bytes>,
    pub(crate) sent: TimeMs,
    pub(crate) if_match: Option<Revision>,
    /// Tells this write from an identical one that another client creates in the same millisecond.
    pub(crate) nonce: Option<u64>,
    /// Whether an earlier call may have applied the write.
    is_in_doubt: bool,
    /// The time zone for listing timestamps without an offset.
    pub(crate) zone: Option<Zone>,
}

impl Write {
    /// Puts `listing`, a JSON document, under `id`.
    pub fn put<I>(id: I, listing: impl Into<Bytes>) -> Result<Write, ArgumentError>
    where
        I: TryInto<ListingId, Error: Into<ArgumentError>>,
    {
        Write::new(id, Some(listing.into()))
    }

    /// Deletes the listing.
    pub fn delete<I>(id: I) -> Result<Write, ArgumentError>
    where
        I: TryInto<ListingId, Error: Into<ArgumentError>>,
    {
        Write::new(id, None)
    }

    fn new<I>(id: I, body: Option<Bytes>) -> Result<Write, ArgumentError>
    where
        I: TryInto<ListingId, Error: Into<ArgumentError>>,
    {
        let id = id.try_into().map_err(Into::into)?;
        let (sent, nonce) = (clock::now(), Some(rand::random()));
        Ok(Write { id, body, sent, if_match: None, nonce, is_in_doubt: false, zone: None })
    }

    /// Overrides the default timestamp (now), for changes that already have one. Equal writes with
    /// the same explicit timestamp count as retries of one write.
    #[must_use]
    pub fn at(self, sent: TimeMs) -> Write {
        Write { sent, nonce: None, ..self }
    }

    /// Makes the write conditional on `revision` being the listing's current revision.
    #[must_use]
    pub fn if_match(self, revision: Revision) -> Write {
        Write { if_match: Some(revision), ..self }
    }

    /// Overrides the router's time zone for listing timestamps without an offset.
    #[must_use]
    pub fn in_zone(self, zone: Zone) -> Write {
        Write { zone: Some(zone), ..self }
    }

    /// Marks the write as possibly applied by an earlier attempt.
    pub(crate) fn in_doubt(self) -> Write {
        Write { is_in_doubt: true, ..self }
    }

    pub(crate) fn is_in_doubt(&self) -> bool {
        self.is_in_doubt
    }

    /// Returns the listing ID.
    pub fn id(&self) -> &ListingId {
        &self.id
    }

    /// Returns the write's timestamp.
    pub fn sent(&self) -> TimeMs {
        self.sent
    }
}

/// Equality ignores whether an earlier call may have done the write.
impl PartialEq for Write {
    fn eq(&self, other: &Write) -> bool {
        let identity = |write: &Write| (write.id.clone(), write.sent, write.if_match);
        identity(self) == identity(other) && self.body == other.body
    }
}

impl Eq for Write {}

impl fmt::Debug for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Listing bodies are never printed.
        f.debug_struct("Write")
            .field("id", &self.id)
            .field("bytes", &self.body.as_ref().map(Bytes::len))
            .field("sent", &self.sent)
            .field("if_match", &self.if_match)
            .finish()
    }
}
