//! Streams a ZIP in the binary format, leaving listings compressed.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_core::Stream;
use platbook_protocol::records::Record;
use platbook_protocol::summary::Summary;
use platbook_protocol::{ListingId, Revision};

use super::ZipListings;
use crate::changes::{ListingSummary, Records};
use crate::error::{Error, Source, source};
use crate::lines::LineBody;
use crate::listing::LazyListing;
use crate::token::Token;

/// A listing with the values that are available without decompressing it.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct LazyRow {
    /// The listing's ID.
    pub id: ListingId,
    /// The listing's revision, for [`crate::Write::if_match`].
    pub revision: Revision,
    /// The price, status, size and location.
    pub summary: ListingSummary,
    /// The compressed listing.
    pub listing: LazyListing,
}

/// Rows streamed from one snapshot by [`super::ZipRead::stream_lazy`]. Implements [`Stream`] but
/// can be used without it.
#[derive(Debug)]
pub struct LazyRows {
    /// The response, split into records instead of lines.
    response: ZipListings,
    records: Arc<Records>,
}

impl LazyRows {
    pub(super) fn new(response: ZipListings) -> LazyRows {
        LazyRows { response, records: Records::new(true) }
    }

    /// See [`ZipListings::count`].
    pub fn count(&self) -> Option<u64> {
        self.response.count()
    }

    /// See [`ZipListings::token`].
    pub fn token(&self) -> Option<Token> {
        self.response.token()
    }

    /// See [`ZipListings::next_cursor`].
    pub fn next_cursor(&self) -> Option<&str> {
        self.response.next_cursor()
    }

    /// Returns the next row, or `None` at the end. A truncated response is always an error.
    pub async fn try_next(&mut self) -> Result<Option<LazyRow>, Error> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await.transpose()
    }
}

impl Stream for LazyRows {
    type Item = Result<LazyRow, Error>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let LazyRows { response, records } = self.get_mut();
        poll_row(&mut response.lines, records, cx)
    }
}

/// Polls for the next row of a body that is split into records.
pub(super) fn poll_row(
    body: &mut LineBody,
    records: &mut Arc<Records>,
    cx: &mut Context<'_>,
) -> Poll<Option<Result<LazyRow, Error>>> {
    while let Some(record) = ready!(body.poll_line(cx)) {
        let decode =
            |record| decode(records, &record).map_err(|source| Error::BadAnswer { source });
        if let Some(row) = record.and_then(decode).transpose() {
            return Poll::Ready(Some(row));
        }
    }
    Poll::Ready(None)
}

fn decode(records: &mut Arc<Records>, record: &Bytes) -> Result<Option<LazyRow>, Source> {
    Records::learn(records, record)?;
    let Some(Record::Change(row)) = Record::read(record).map_err(source)? else {
        return Ok(None);
    };
    let summary = row.after.map(Summary::decode).transpose().map_err(source)?;
    Ok(Some(LazyRow {
        id: ListingId::try_new(row.id).map_err(source)?,
        revision: row.revision,
        summary: summary.map(ListingSummary::from).unwrap_or_default(),
        listing: records.lazy(row.frame, record),
    }))
}
