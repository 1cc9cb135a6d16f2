//! Streams the summaries of a ZIP's listings.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_core::Stream;
use platbook_protocol::{ListingId, Revision};
use serde::Deserialize;

use super::ZipListings;
use crate::changes::ListingSummary;
use crate::error::{Error, Source, source};
use crate::token::Token;

/// What the store knows about a listing without reading it.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct SummaryRow {
    /// The listing's ID.
    pub id: ListingId,
    /// The listing's revision, for [`crate::Write::if_match`].
    pub revision: Revision,
    /// The price, status, size and location.
    pub summary: ListingSummary,
}

#[derive(Deserialize)]
struct Identity {
    id: String,
    revision: String,
}

impl SummaryRow {
    fn parse(line: &[u8]) -> Result<SummaryRow, Source> {
        let Identity { id, revision } = serde_json::from_slice(line).map_err(source)?;
        Ok(SummaryRow {
            id: ListingId::try_new(&id).map_err(source)?,
            revision: Revision(revision.parse().map_err(source)?),
            summary: serde_json::from_slice(line).map_err(source)?,
        })
    }
}

/// Rows streamed from one snapshot by [`super::ZipRead::stream_summaries`]. Implements [`Stream`]
/// but can be used without it.
#[derive(Debug)]
pub struct SummaryRows(pub(super) ZipListings);

impl SummaryRows {
    /// See [`ZipListings::count`].
    pub fn count(&self) -> Option<u64> {
        self.0.count()
    }

    /// See [`ZipListings::token`].
    pub fn token(&self) -> Option<Token> {
        self.0.token()
    }

    /// See [`ZipListings::next_cursor`].
    pub fn next_cursor(&self) -> Option<&str> {
        self.0.next_cursor()
    }

    /// Returns the next row, or `None` at the end. A truncated response is always an error.
    pub async fn try_next(&mut self) -> Result<Option<SummaryRow>, Error> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await.transpose()
    }

    /// Returns the remaining rows as the JSON objects that the router sent, for passing them on.
    pub fn into_json(self) -> ZipListings {
        self.0
    }
}

impl Stream for SummaryRows {
    type Item = Result<SummaryRow, Error>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let parse =
            |line: &[u8]| SummaryRow::parse(line).map_err(|source| Error::BadAnswer { source });
        self.get_mut().0.lines.poll_line(cx).map(|line| line.map(|line| parse(&line?)))
    }
}
