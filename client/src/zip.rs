//! Streams the listings of a ZIP, or of a shard, in the router's order.

mod lazy;
mod summaries;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_core::Stream;
use http::header::{CONTENT_TYPE, IF_NONE_MATCH};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use hyper::body::Incoming;
use platbook_protocol::{Zip, records};

pub use self::lazy::{LazyRow, LazyRows};
pub use self::summaries::{SummaryRow, SummaryRows};
use crate::changes::Records;
use crate::client::Client;
use crate::error::{ArgumentError, Error};
use crate::limits::STREAM_IDLE;
use crate::lines::{LineBody, Lines};
use crate::listing::Listing;
use crate::token::Token;
use crate::transport::{Call, escape};

/// The router sends lines for a projection or a summary, as does a release without stored frames.
const FRAMES_OR_LINES: HeaderValue =
    HeaderValue::from_static("application/vnd.platbook.changes, application/x-ndjson;q=0.9");

/// Filters, pagination and projection for a ZIP read. The default selects everything.
#[derive(Clone, Debug, Default)]
pub struct ZipQuery {
    /// Maximum number of listings.
    pub limit: Option<u64>,
    /// Continue after this [`ZipListings::next_cursor`].
    pub cursor: Option<String>,
    /// Minimum price in whole currency units.
    pub min_price: Option<u64>,
    /// Maximum price.
    pub max_price: Option<u64>,
    /// Minimum number of bedrooms.
    pub min_beds: Option<u16>,
    /// Exact status.
    pub status: Option<String>,
    /// Exact property type.
    pub property_type: Option<String>,
    /// Names of the fields to return.
    pub fields: Vec<String>,
}

/// A builder for a ZIP read.
///
/// ```no_run
/// # async fn f(client: platbook_client::Client) -> Result<(), platbook_client::Error> {
/// let mut cheap = client.zip("98103").max_price(400_000).status("Active").stream().await?;
/// while let Some(listing) = cheap.try_next().await? {
///     println!("{:?}", listing.body());
/// }
/// # Ok(()) }
/// ```
#[derive(Debug)]
#[must_use = "nothing is read before `stream` or `collect`"]
pub struct ZipRead {
    client: Client,
    zip: Result<Zip, ArgumentError>,
    query: ZipQuery,
    is_summary: bool,
}

impl ZipRead {
    pub(crate) fn new(client: Client, zip: Result<Zip, ArgumentError>) -> ZipRead {
        ZipRead { client, zip, query: ZipQuery::default(), is_summary: false }
    }

    /// Replaces all parameters.
    pub fn query(self, query: ZipQuery) -> ZipRead {
        ZipRead { query, ..self }
    }

    /// Returns at most `limit` listings.
    pub fn limit(mut self, limit: u64) -> ZipRead {
        self.query.limit = Some(limit);
        self
    }

    /// Continues after a [`ZipListings::next_cursor`].
    pub fn cursor(mut self, cursor: impl Into<String>) -> ZipRead {
        self.query.cursor = Some(cursor.into());
        self
    }

    /// Sets the inclusive minimum price, in whole currency units.
    pub fn min_price(mut self, price: u64) -> ZipRead {
        self.query.min_price = Some(price);
        self
    }

    /// Sets the inclusive maximum price.
    pub fn max_price(mut self, price: u64) -> ZipRead {
        self.query.max_price = Some(price);
        self
    }

    /// Sets the minimum number of bedrooms.
    pub fn min_beds(mut self, beds: u16) -> ZipRead {
        self.query.min_beds = Some(beds);
        self
    }

    /// Matches only listings with exactly this status.
    pub fn status(mut self, status: impl Into<String>) -> ZipRead {
        self.query.status = Some(status.into());
        self
    }

    /// Matches only listings with exactly this property type.
    pub fn property_type(mut self, property_type: impl Into<String>) -> ZipRead {
        self.query.property_type = Some(property_type.into());
        self
    }

    /// Returns only these fields of each listing.
    pub fn fields<T: Into<String>>(mut self, fields: impl IntoIterator<Item = T>) -> ZipRead {
        self.query.fields = fields.into_iter().map(Into::into).collect();
        self
    }

    /// Streams the listings from a consistent snapshot. Whole listings are transferred compressed,
    /// as they are stored.
    pub async fn stream(self) -> Result<ZipListings, Error> {
        let response = self.open(FRAMES_OR_LINES, None).await?;
        Ok(ZipListings::new(response))
    }

    /// Streams the listings if the ZIP has changed since this [`ZipListings::etag`]. Otherwise
    /// returns `None`, which costs the store only one small read.
    pub async fn stream_if_changed(self, etag: &str) -> Result<Option<ZipListings>, Error> {
        let response = self.open(FRAMES_OR_LINES, Some(etag)).await?;
        let is_unchanged = response.status() == StatusCode::NOT_MODIFIED;
        Ok((!is_unchanged).then(|| ZipListings::new(response)))
    }

    /// Like [`ZipRead::stream`], but decompresses each listing only on request. This is the
    /// cheapest way to read a large ZIP.
    ///
    /// ```no_run
    /// # async fn f(client: platbook_client::Client) -> Result<(), platbook_client::Error> {
    /// let mut rows = client.zip("98103").stream_lazy().await?;
    /// while let Some(row) = rows.try_next().await? {
    ///     if row.summary.area >= Some(3_000) {
    ///         println!("{:?}", row.listing.decode()?.body());
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The router responds with `not_acceptable` if [`ZipRead::fields`] is set, or if its release
    /// does not support the format.
    pub async fn stream_lazy(self) -> Result<LazyRows, Error> {
        let response = self.open(HeaderValue::from_static(records::MEDIA_TYPE), None).await?;
        Ok(LazyRows::new(ZipListings::of_records(response)))
    }

    /// Streams only each listing's ID, revision, price, status, size and location. The store does
    /// not read the listings for this.
    ///
    /// ```no_run
    /// # async fn f(client: platbook_client::Client) -> Result<(), platbook_client::Error> {
    /// let mut rows = client.zip("98103").status("Active").stream_summaries().await?;
    /// while let Some(row) = rows.try_next().await? {
    ///     println!("{}: {:?}", row.id, row.summary.price);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The router responds with `bad_query` if [`ZipRead::fields`] is set, or if its release does
    /// not support summaries.
    pub async fn stream_summaries(self) -> Result<SummaryRows, Error> {
        ZipRead { is_summary: true, ..self }.stream().await.map(SummaryRows)
    }

    /// Reads all listings into memory.
    pub async fn collect(self) -> Result<Vec<Listing>, Error> {
        self.stream().await?.collect().await
    }

    async fn open(
        self,
        accept: HeaderValue,
        etag: Option<&str>,
    ) -> Result<Response<Incoming>, Error> {
        let zip = self.zip?;
        let mut path = format!("/v1/zips/{zip}/listings{}", self.query.encode());
        if self.is_summary {
            path.push_str(if path.contains('?') { "&view=summary" } else { "?view=summary" });
        }
        let mut call = Call::get(path, accept);
        if let Some(etag) = etag {
            // A tag that is not valid in a header is not from this store and matches nothing.
            let etag = HeaderValue::from_str(etag).ok();
            call.headers.extend(etag.map(|etag| (IF_NONE_MATCH, etag)));
        }
        self.client.transport.open(&call).await
    }
}

impl ZipQuery {
    fn encode(&self) -> String {
        let number = |n: Option<u64>| n.map(|n| n.to_string());
        let fields = (!self.fields.is_empty()).then(|| self.fields.join(","));
        let pairs = [
            ("limit", number(self.limit)),
            ("cursor", self.cursor.clone()),
            ("min_price", number(self.min_price)),
            ("max_price", number(self.max_price)),
            ("min_beds", number(self.min_beds.map(u64::from))),
            ("status", self.status.clone()),
            ("type", self.property_type.clone()),
            ("fields", fields),
        ];
        let mut out = String::new();
        for (name, value) in pairs {
            if let Some(value) = value {
                out.push(if out.is_empty() { '?' } else { '&' });
                out.push_str(&format!("{name}={}", escape(&value)));
            }
        }
        out
    }
}

/// Listings streamed from one snapshot. Implements [`Stream`] but can be used without it.
#[derive(Debug)]
pub struct ZipListings {
    headers: HeaderMap,
    lines: LineBody,
    /// The decoder, if the response consists of records instead of lines.
    records: Option<Arc<Records>>,
}

impl ZipListings {
    pub(crate) fn new(response: Response<Incoming>) -> ZipListings {
        if response.headers().get(CONTENT_TYPE).is_some_and(|name| name == records::MEDIA_TYPE) {
            return ZipListings::of_records(response);
        }
        let (parts, body) = response.into_parts();
        let lines = LineBody::new(body, STREAM_IDLE);
        ZipListings { headers: parts.headers, lines, records: None }
    }

    fn of_records(response: Response<Incoming>) -> ZipListings {
        let (parts, body) = response.into_parts();
        let lines = LineBody::cut(body, Lines::records(), STREAM_IDLE);
        ZipListings { headers: parts.headers, lines, records: Some(Records::new(true)) }
    }

    /// Returns the number of listings in the ZIP, ignoring filters and the limit.
    pub fn count(&self) -> Option<u64> {
        self.header("platbook-count")?.parse().ok()
    }

    /// Returns the resume token of this snapshot. A change stream that starts there neither misses
    /// nor repeats a change.
    pub fn token(&self) -> Option<Token> {
        self.header("platbook-token").map(Token::from)
    }

    /// Returns the entity tag to pass to [`ZipRead::stream_if_changed`].
    pub fn etag(&self) -> Option<&str> {
        self.header("etag")
    }

    /// Returns the cursor of the next page, if the response reached a limit.
    pub fn next_cursor(&self) -> Option<&str> {
        self.header("platbook-next")
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Returns the next listing, or `None` at the end. A truncated response is always an error.
    pub async fn try_next(&mut self) -> Result<Option<Listing>, Error> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await.transpose()
    }

    /// Reads all remaining listings into memory.
    pub async fn collect(mut self) -> Result<Vec<Listing>, Error> {
        let mut listings = Vec::new();
        while let Some(listing) = self.try_next().await? {
            listings.push(listing);
        }
        Ok(listings)
    }
}

impl Stream for ZipListings {
    type Item = Result<Listing, Error>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let ZipListings { lines, records, .. } = self.get_mut();
        let Some(records) = records else { return lines.poll_line(cx).map_ok(Listing::new) };
        lazy::poll_row(lines, records, cx)
            .map(|row| Some(row?.and_then(|row| row.listing.decode())))
    }
}

#[cfg(test)]
mod tests {
    use super::ZipQuery;

    #[test]
    fn a_query_is_escaped_and_empty_by_default() {
        assert_eq!(ZipQuery::default().encode(), "");
        let query = ZipQuery {
            min_price: Some(1),
            status: Some("Active Under".into()),
            fields: vec!["a".into(), "b".into()],
            ..ZipQuery::default()
        };
        assert_eq!(query.encode(), "?min_price=1&status=Active%20Under&fields=a%2Cb");
    }
}
