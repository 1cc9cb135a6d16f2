//! The client and its read and write operations.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, StatusCode};
use platbook_protocol::problem::Code;
use platbook_protocol::{ListingId, Revision, Zip};
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;

use crate::admin::Admin;
use crate::builder::ClientBuilder;
use crate::error::{ArgumentError, AttemptError, Error, UnknownOutcome, WriteError};
use crate::listing::{Listing, Versioned};
use crate::post::PostRequest;
use crate::transport::{Call, RawResponse, Transport, escape};
use crate::write::{Write, WriteRequest, Written};
use crate::zip::ZipRead;

pub(crate) const NDJSON: HeaderValue = HeaderValue::from_static("application/x-ndjson");
pub(crate) const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// A client for a Platbook cluster. Clones are cheap and share their connections.
///
/// Every call is retried with exponential backoff and jitter until it completes or its deadline
/// passes, so callers do not need their own retry loop.
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) transport: Transport,
    /// The `Prefer` header of bulk writes and of retries from the quarantine.
    pub(crate) preference: Option<&'static str>,
}

impl Client {
    /// Creates a client for the router at `url` with default settings.
    pub fn new(url: impl Into<String>) -> Result<Client, ArgumentError> {
        Client::builder(url).build()
    }

    /// Returns a builder for a client of the router at `url`.
    pub fn builder(url: impl Into<String>) -> ClientBuilder {
        ClientBuilder::new(url.into())
    }

    /// Returns a clone of this client with a different per-call deadline.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Client {
        Client { transport: self.transport.with_deadline(deadline), preference: self.preference }
    }

    pub(crate) fn with_preference(&self, mut call: Call) -> Call {
        if let Some(preference) = self.preference {
            call.headers.insert("prefer", HeaderValue::from_static(preference));
        }
        call
    }

    /// Prepares a read of the listings in a ZIP, given as five digits, ZIP+4 or `unknown`.
    pub fn zip<Z>(&self, zip: Z) -> ZipRead
    where
        Z: TryInto<Zip, Error: Into<ArgumentError>>,
    {
        ZipRead::new(self.clone(), zip.try_into().map_err(Into::into))
    }

    /// Returns a listing and its revision, or `None` if it does not exist. The read is
    /// linearizable.
    pub async fn get<I>(&self, id: I) -> Result<Option<Versioned>, Error>
    where
        I: TryInto<ListingId, Error: Into<ArgumentError>>,
    {
        let id = id.try_into().map_err(Into::into)?;
        let call = Call::get(listing_path(&id), JSON);
        match self.transport.read(&call).await {
            Err(Error::Refused(problem)) if problem.is(Code::ListingNotFound) => Ok(None),
            response => versioned(id, response?).map(Some),
        }
    }

    /// Returns up to 100 listings in the order of `ids`, with `None` for each missing one.
    pub async fn compare<I, Id>(&self, ids: I) -> Result<Vec<Option<Listing>>, Error>
    where
        I: IntoIterator<Item = Id>,
        Id: TryInto<ListingId, Error: Into<ArgumentError>>,
    {
        let escaped = |id: Id| Ok(escape(id.try_into().map_err(Into::into)?.as_str()));
        let ids: Vec<String> =
            ids.into_iter().map(escaped).collect::<Result<_, ArgumentError>>()?;
        let path = format!("/v1/listings?ids={}", ids.join(","));
        let found: Vec<Option<Box<RawValue>>> = self.read_json(path).await?;
        let listing =
            |body: Box<RawValue>| Listing::new(Box::<str>::from(body).into_string().into());
        Ok(found.into_iter().map(|body| body.map(listing)).collect())
    }

    /// Stores the JSON document `listing` under `id` when awaited. The write is applied only once,
    /// even if it has to be retried.
    ///
    /// ```no_run
    /// # async fn f(client: platbook_client::Client) -> Result<(), platbook_client::WriteError> {
    /// let seen = client.get("7129300520").await?;
    /// let body = r#"{"ListingKey":"7129300520","PostalCode":"98178","ListPrice":221900}"#;
    /// let mut put = client.put("7129300520", body);
    /// if let Some(seen) = seen {
    ///     put = put.if_match(seen.revision); // fails if the listing changed concurrently
    /// }
    /// println!("{:?}", put.await?.outcome);
    /// # Ok(()) }
    /// ```
    pub fn put<I>(&self, id: I, listing: impl Into<Bytes>) -> WriteRequest
    where
        I: TryInto<ListingId, Error: Into<ArgumentError>>,
    {
        WriteRequest::new(self.clone(), Write::put(id, listing))
    }

    /// Like [`Client::put`], but serializes `listing` to JSON.
    pub fn put_json<I, T>(&self, id: I, listing: &T) -> WriteRequest
    where
        I: TryInto<ListingId, Error: Into<ArgumentError>>,
        T: Serialize + ?Sized,
    {
        let body = serde_json::to_vec(listing).map_err(|e| ArgumentError::Serialise(e.into()));
        WriteRequest::new(self.clone(), body.and_then(|body| Write::put(id, body)))
    }

    /// Deletes a listing. `.await` sends the request.
    pub fn delete<I>(&self, id: I) -> WriteRequest
    where
        I: TryInto<ListingId, Error: Into<ArgumentError>>,
    {
        WriteRequest::new(self.clone(), Write::delete(id))
    }

    /// Sends a prepared write, such as one from an outbox or one whose outcome was unknown.
    pub async fn send(&self, write: &Write) -> Result<Written, WriteError> {
        let response = self.transport.write(&write.call()).await;
        response.and_then(|response| written(&response)).map_err(|error| error.about(write))
    }

    /// Posts NDJSON messages in the queue's format as one request, for callers that do their own
    /// batching. See [`PostRequest`] for the retry rules.
    pub fn post(&self, lines: impl Into<Bytes>) -> PostRequest {
        PostRequest::new(self.clone(), lines.into())
    }

    /// Returns a handle for administrative operations.
    pub fn admin(&self) -> Admin {
        Admin::new(self.clone())
    }

    pub(crate) async fn read_json<T: DeserializeOwned>(&self, path: String) -> Result<T, Error> {
        let response = self.transport.read(&Call::get(path, JSON)).await?;
        serde_json::from_slice(&response.body).map_err(Error::bad_response)
    }

    pub(crate) async fn write_json<T: DeserializeOwned>(
        &self,
        call: &Call,
    ) -> Result<T, WriteError> {
        let response = self.transport.write(call).await?;
        written(&response)
    }

    /// Makes a write that has no result.
    pub(crate) async fn write_confirmed(&self, call: &Call) -> Result<(), WriteError> {
        let response = self.transport.write(call).await?;
        // A router sends no content. A page comes from another server, which may ignore the method.
        if response.body.is_empty() { Ok(()) } else { written::<IgnoredAny>(&response).map(drop) }
    }
}

/// Parses the response to a write. An unparsable response is reported as an unknown outcome.
fn written<T: DeserializeOwned>(response: &RawResponse) -> Result<T, WriteError> {
    serde_json::from_slice(&response.body).map_err(|source| {
        let last = AttemptError::BadAnswer { source: crate::error::source(source) };
        UnknownOutcome { attempts: 1, last, write: None }.into()
    })
}

fn versioned(id: ListingId, response: RawResponse) -> Result<Versioned, Error> {
    let header = |name: &'static str| {
        let text = response.headers.get(name).and_then(|value| value.to_str().ok());
        text.ok_or_else(|| Error::bad_response(format!("missing header {name}")))
    };
    let revision =
        header("platbook-revision")?.parse().map(Revision).map_err(Error::bad_response)?;
    let zip = header("platbook-zip")?.parse().map_err(Error::bad_response)?;
    Ok(Versioned { id, zip, revision, listing: Listing::new(response.body.clone()) })
}

pub(crate) fn listing_path(id: &ListingId) -> String {
    format!("/v1/listings/{}", escape(id.as_str()))
}

/// Returns whether the error is a 404 response.
pub(crate) fn is_not_found(error: &Error) -> bool {
    error.problem().is_some_and(|problem| problem.status == StatusCode::NOT_FOUND.as_u16())
}
