//! Reads by id: `GET /v1/listings/{id}` and `GET /v1/listings?ids=`.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use futures_util::future::try_join_all;
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use platbook_protocol::ListingId;
use platbook_protocol::problem::Code;
use platbook_protocol::rpc::Consistency;
use platbook_server::View;
use platbook_server::panics::contained;

use super::reader::Reader;
use super::rendering::{self, PumpError};
use super::visible::visible;
use super::writes::etag;
use crate::app::App;
use crate::params::{self, Deadline, Segment};
use crate::problem::ApiError;
use crate::read::by_id::{Found, read};
use crate::read::etag::matches;
use crate::read::fields::Fields;
use crate::read::render::{Format, Renderer};
use crate::read::scan::ScannedRow;
use crate::read::stream::{Pump, stream};

/// Bytes of listings in one chunk.
const CHUNK_BYTES: usize = 64 << 10;

/// Parameters of both reads, besides the ids.
struct IdQuery {
    consistency: Consistency,
    fields: Option<Fields>,
}

impl IdQuery {
    fn parse(uri: &Uri, also: Option<&str>, view: View) -> Result<IdQuery, ApiError> {
        let mut query = IdQuery { consistency: Consistency::Linearizable, fields: None };
        for (name, value) in params::query(uri)? {
            match name.as_str() {
                "consistency" => query.consistency = params::consistency(Some(&value))?,
                "fields" => query.fields = Some(Fields::parse(&value).in_view(view)),
                other if Some(other) == also => {}
                other => {
                    let detail = format!("unknown parameter `{other}`");
                    return Err(ApiError::new(Code::BadQuery, detail));
                }
            }
        }
        Ok(query)
    }

    /// The listing, decompressed.
    async fn body(&self, app: &Arc<App>, id: &str, frame: Vec<u8>) -> Result<Vec<u8>, ApiError> {
        let row =
            ScannedRow { id: id.to_string().into(), frame: frame.into(), ..ScannedRow::default() };
        let renderer = Renderer::new(Format::Ndjson, self.fields.clone(), []);
        let mut line = rendering::text(app.clone(), renderer, vec![row], true).await?;
        // Remove the NDJSON line feed, which is not part of the listing.
        line.pop();
        Ok(line)
    }

    /// Streams the listings as a JSON array. They are decompressed one at a time because they may
    /// total 100 MiB.
    async fn pump(
        &self,
        app: &Arc<App>,
        found: impl IntoIterator<Item = (ListingId, Option<Found>)>,
        pump: Pump,
    ) -> Result<(), PumpError> {
        let mut text = Vec::new();
        for (number, (id, found)) in found.into_iter().enumerate() {
            text.push(if number == 0 { b'[' } else { b',' });
            match found {
                Some(found) => text.extend(self.body(app, id.as_str(), found.frame).await?),
                None => text.extend_from_slice(b"null"),
            }
            if text.len() >= CHUNK_BYTES {
                pump.send(std::mem::take(&mut text).into()).await?;
            }
        }
        text.push(b']');
        pump.send(text.into()).await?;
        Ok(pump.end().await?)
    }
}

/// Returns as much of a listing as the reader may see. A hidden one looks like a missing one.
async fn shown(
    app: &Arc<App>,
    reader: &Reader,
    id: &ListingId,
    found: Option<Found>,
) -> Result<Option<Found>, ApiError> {
    let Some(Found { zip, revision, frame }) = found.filter(|one| reader.may_read(&one.zip)) else {
        return Ok(None);
    };
    let row =
        ScannedRow { id: id.to_string().into(), frame: frame.into(), ..ScannedRow::default() };
    let row = visible(app, reader.view(), vec![row]).await?.pop();
    Ok(row.map(|row| Found { zip, revision, frame: row.frame.into() }))
}

/// `GET /v1/listings/{id}`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    Segment(id): Segment,
    reader: Reader,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let deadline = params::deadline(&headers, &app.limits)?;
    let id = params::listing_id(&id)?;
    let query = IdQuery::parse(&uri, None, reader.view())?;
    app.shard_map(deadline).await?;
    let request = app.next_request_number();
    let found = read(app.shards.clone(), request, query.consistency, id.clone(), deadline).await?;
    let found = shown(&app, &reader, &id, found).await?;
    let Some(Found { zip, revision, frame }) = found else {
        return Err(ApiError::new(Code::ListingNotFound, format!("no listing has the id `{id}`")));
    };
    let tag = etag(revision);
    let known = params::list(&headers, &header::IF_NONE_MATCH)?;
    let is_known = known.is_some_and(|known| tag.to_str().is_ok_and(|tag| matches(&known, tag)));
    let mut response = match is_known {
        true => StatusCode::NOT_MODIFIED.into_response(),
        false => json(query.body(&app, id.as_str(), frame).await?),
    };
    let headers = response.headers_mut();
    headers.insert(header::ETAG, tag);
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    if let Ok(zip) = HeaderValue::from_str(zip.as_str()) {
        headers.insert("platbook-zip", zip);
    }
    headers.insert("platbook-revision", HeaderValue::from(revision.0));
    Ok(response)
}

/// `GET /v1/listings?ids=a,b,c`: returns listings in request order, with `null` for missing ones.
pub(crate) async fn compare(
    State(app): State<Arc<App>>,
    reader: Reader,
    uri: Uri,
    Deadline(deadline): Deadline,
) -> Result<Response, ApiError> {
    let query = IdQuery::parse(&uri, Some("ids"), reader.view())?;
    let Some(raw) = params::raw_list(&uri, "ids").filter(|raw| !raw.is_empty()) else {
        return Err(ApiError::new(
            Code::BadQuery,
            "the `ids` parameter must contain at least one ID",
        ));
    };
    // Split before percent-decoding, so that an ID can contain a comma.
    let parts: Vec<&str> = raw.split(',').collect();
    if parts.len() > app.limits.ids_max {
        let detail = format!("{} ids, the limit is {}", parts.len(), app.limits.ids_max);
        return Err(ApiError::new(Code::TooManyIds, detail));
    }
    let ids = parts.into_iter().map(|part| params::listing_id(&params::decode(part)?));
    let ids = ids.collect::<Result<Vec<_>, ApiError>>()?;
    app.shard_map(deadline).await?;
    let request = app.next_request_number();
    let reads = ids
        .iter()
        .map(|id| read(app.shards.clone(), request, query.consistency, id.clone(), deadline));
    let mut found = try_join_all(reads).await?;
    for (id, one) in ids.iter().zip(&mut found) {
        *one = shown(&app, &reader, id, one.take()).await?;
    }
    let (pump, body) = stream(Duration::from_millis(app.limits.stalled_reader_ms));
    tokio::spawn(contained(async move {
        if let Err(error) = query.pump(&app, ids.into_iter().zip(found), pump).await {
            app.metrics.streams_cut.add(1);
            tracing::warn!(%error, "response aborted");
        }
    }));
    Ok(json(Body::new(body)))
}

fn json(body: impl IntoResponse) -> Response {
    ([(header::CONTENT_TYPE, Format::Json.media_type())], body).into_response()
}
