//! Listings returned by reads.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use platbook_protocol::frame::{Decompressor, FrameHead};
use platbook_protocol::{ListingId, Revision, Zip};
use serde::de::DeserializeOwned;

use crate::error::{Error, Source, source};

/// A listing's JSON as the MLS provider sent it, minified. Cheap to clone.
#[derive(Clone, PartialEq, Eq)]
pub struct Listing {
    body: Bytes,
}

impl Listing {
    pub(crate) fn new(body: Bytes) -> Listing {
        Listing { body }
    }

    /// Returns the JSON bytes.
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// Converts the listing into its JSON bytes without copying.
    pub fn into_body(self) -> Bytes {
        self.body
    }

    /// Deserializes the listing, ignoring fields that `T` does not declare.
    ///
    /// ```
    /// # fn f(listing: platbook_client::Listing) -> Result<(), serde_json::Error> {
    /// #[derive(serde::Deserialize)]
    /// #[serde(rename_all = "PascalCase")]
    /// struct Card {
    ///     listing_key: String,
    ///     list_price: Option<f64>,
    /// }
    /// let card: Card = listing.json()?;
    /// # Ok(()) }
    /// ```
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        serde_json::from_slice(&self.body)
    }
}

impl AsRef<[u8]> for Listing {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl fmt::Debug for Listing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Listing bodies are never printed.
        f.debug_struct("Listing").field("bytes", &self.body.len()).finish()
    }
}

/// A listing in its stored, compressed form, which is decompressed only on request. Cheap to clone.
///
/// It shares the buffer in which it was received, so decode a listing that is kept for long.
#[derive(Clone)]
pub struct LazyListing {
    frame: Bytes,
    decompressor: Arc<Decompressor>,
}

impl LazyListing {
    pub(crate) fn new(frame: Bytes, decompressor: Arc<Decompressor>) -> LazyListing {
        LazyListing { frame, decompressor }
    }

    /// Decompresses the listing. Each call repeats the work.
    ///
    /// # Errors
    ///
    /// Returns [`Error::BadAnswer`] if the compressed data is corrupt.
    pub fn decode(&self) -> Result<Listing, Error> {
        self.try_decode().map_err(|source| Error::BadAnswer { source })
    }

    pub(crate) fn try_decode(&self) -> Result<Listing, Source> {
        let body = self.decompressor.decompress(&self.frame).map_err(source)?;
        // Validate UTF-8 here, because consumers treat listings as text.
        std::str::from_utf8(&body).map_err(source)?;
        Ok(Listing::new(body.into()))
    }

    /// Returns the size of the listing's JSON in bytes, without decompressing it.
    pub fn decoded_bytes(&self) -> usize {
        FrameHead::raw_bytes_of(&self.frame)
    }
}

/// Compares the stored bytes, which differ if equal listings were compressed differently.
impl PartialEq for LazyListing {
    fn eq(&self, other: &LazyListing) -> bool {
        self.frame == other.frame
    }
}

impl Eq for LazyListing {}

impl fmt::Debug for LazyListing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LazyListing").field("bytes", &self.frame.len()).finish_non_exhaustive()
    }
}

/// A listing that was read by its id, with the revision for a conditional write.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Versioned {
    /// Its id.
    pub id: ListingId,
    /// The ZIP under which it is stored.
    pub zip: Zip,
    /// Its revision, for [`crate::Write::if_match`].
    pub revision: Revision,
    /// The listing.
    pub listing: Listing,
}

impl Deref for Versioned {
    type Target = Listing;

    fn deref(&self) -> &Listing {
        &self.listing
    }
}
