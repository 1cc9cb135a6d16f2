//! `GET /v1/zips/{zip}/listings`.
//!
//! A 304 response or a cache hit costs one small read of the ZIP's state. Other requests stream a
//! scan of a single snapshot, in which cached segments replace the unchanged rows. A page (`limit`)
//! is buffered, because its headers contain the cursor of the next page, and ends early if it grows
//! too large. Pages and zstd responses are cached whole.
//!
//! A client that accepts both codings first gets zstd, which is cheaper to compute. Once its ZIP
//! has changed between two reads it gets gzip, whose segments can be concatenated, so that only the
//! changed ones are compressed again.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use platbook_protocol::history::calls::ZipEras;
use platbook_protocol::history::marks::with_marks;
use platbook_protocol::map::ShardMap;
use platbook_protocol::problem::Code;
use platbook_protocol::rpc::scan::Rescan;
use platbook_protocol::rpc::{ReadZipState, Scan, ZipState};
use platbook_protocol::token::{Position, Token};
use platbook_protocol::{ShardId, Slot, Zip, codec};
use platbook_server::View;
use platbook_server::panics::contained;
use tokio::time::Instant;

use super::holding::holding;
use super::reader::Reader;
use super::rendering::{PumpError, Rendering};
use super::response_length::NoBody;
use super::segmented::Segmented;
use super::visible::VisibleScan;
use crate::app::App;
use crate::error::Failure;
use crate::nodes::split::SPLIT_PAUSE;
use crate::params::{self, Segment};
use crate::problem::ApiError;
use crate::read::cache::{CachedResponse, Key};
use crate::read::cursor;
use crate::read::encoding::Encoding;
use crate::read::etag::{self, ZipVersion};
use crate::read::frames::FrameWriter;
use crate::read::open::{OpenScan, open};
use crate::read::projections::Projections;
use crate::read::query::ZipQuery;
use crate::read::scan_limiter::ScanPermit;
use crate::read::segments::{Keys, Manifest, Previous};
use crate::read::stream::{Pump, stream};
use crate::read::whole::BufferedBody;

/// The size in bytes at which a page ends regardless of `limit`.
const PAGE_BYTES_MAX: usize = 8 << 20;
/// The selected fields of single listings add one part in this many to a response's cache limit.
const PROJECTIONS_SHARE: usize = 4;
/// Reads of ZIPs with at least this many stored bytes have priority over bulk writes.
const PRIORITY_BYTES_MIN: u64 = 256 << 10;
/// `Retry-After` when a ZIP has too many readers.
const RETRY_AFTER_MS: u32 = 1_000;

/// `GET /v1/zips/{zip}/listings`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    Segment(zip): Segment,
    reader: Reader,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let deadline = params::deadline(&headers, &app.limits)?;
    let zip = params::zip(&zip)?;
    reader.check(&[zip])?;
    let query = ZipQuery::parse(&uri, &headers, reader.view())?;
    reader.choose(query.wants_full)?;
    let if_none_match = params::list(&headers, &header::IF_NONE_MATCH)?;
    let map = app.shard_map(deadline).await?;
    let read = ZipRead::new(app, map, zip, query, deadline)?;
    read.respond(if_none_match.as_deref(), method == Method::HEAD).await
}

fn shard_of(map: &ShardMap, zip: &Zip) -> Result<ShardId, ApiError> {
    let found = map.shard_of(Slot::of_zip(zip)).map(|shard| shard.id);
    found.ok_or_else(|| ApiError::new(Code::ShardUnavailable, "no shard owns the ZIP"))
}

struct ZipRead {
    app: Arc<App>,
    map: Arc<ShardMap>,
    shard: ShardId,
    zip: Zip,
    query: ZipQuery,
    spelling: Arc<str>,
    /// The eras of the state that was read last.
    eras: ZipEras,
    deadline: Instant,
}

impl ZipRead {
    fn new(
        app: Arc<App>,
        map: Arc<ShardMap>,
        zip: Zip,
        query: ZipQuery,
        deadline: Instant,
    ) -> Result<ZipRead, ApiError> {
        let shard = shard_of(&map, &zip)?;
        let spelling = query.spelling();
        Ok(ZipRead { app, map, shard, zip, query, spelling, eras: ZipEras::default(), deadline })
    }

    async fn respond(
        mut self,
        if_none_match: Option<&str>,
        is_head: bool,
    ) -> Result<Response, ApiError> {
        let cached = self.app.cache.get(&self.key());
        if self.can_switch_to_gzip() && self.has_manifest(Encoding::Gzip) {
            self.query.encoding = Encoding::Gzip;
        }
        let is_cached = cached.is_some() || self.has_manifest(self.query.encoding);
        if if_none_match.is_some() || is_cached || is_head {
            let state = self.state().await?;
            let version = self.version(&state);
            let cached = cached.filter(|kept| kept.version == version && !self.is_segmented());
            // zstd is cheaper once, but this ZIP changes between reads, and gzip has segments.
            if self.can_switch_to_gzip() && is_cached && cached.is_none() {
                self.query.encoding = Encoding::Gzip;
            }
            if self.is_unmodified(if_none_match, &state) {
                return Ok(self.not_modified(&state));
            }
            if is_head {
                let head = self.status_and_headers(StatusCode::OK, &state, None);
                return Ok(head.map(|_| Body::new(NoBody)));
            }
            if let Some(kept) = cached {
                self.app.metrics.cache_hits.add(1);
                return Ok(self.cached(&state, kept));
            }
            if let Some(segments) = self.previous().whole(version) {
                self.app.metrics.cache_hits.add(1);
                let body = Body::new(self.segmented().body(segments).await?);
                return Ok(self.status_and_headers(StatusCode::OK, &state, None).map(|_| body));
            }
        }
        let Some(permit) = self.app.scans.try_acquire(Some(self.zip)) else {
            return Err(ApiError::new(Code::Overloaded, "too many concurrent scans; retry later")
                .with_retry_after_ms(RETRY_AFTER_MS));
        };
        let (scan, previous) = self.scan().await?;
        let state = scan.state;
        self.eras = scan.eras;
        if self.is_unmodified(if_none_match, &state) {
            return Ok(self.not_modified(&state));
        }
        match self.query.limit {
            Some(_) => {
                let timeout = Duration::from_millis(self.app.limits.stalled_reader_ms);
                Ok(holding(self.page(scan, &state).await?, permit, timeout))
            }
            None => Ok(self.streamed(scan, previous, permit)),
        }
    }

    fn key(&self) -> Key {
        Key { zip: self.zip, query: self.spelling.clone(), encoding: self.query.encoding }
    }

    fn is_public(&self) -> bool {
        self.query.view == View::Public
    }

    fn visible(&self, scan: OpenScan) -> VisibleScan {
        VisibleScan::new(self.app.clone(), self.query.view, scan)
    }

    fn is_segmented(&self) -> bool {
        !self.query.is_page() && self.query.encoding != Encoding::Zstd
    }

    fn can_switch_to_gzip(&self) -> bool {
        !self.query.is_page() && self.query.encoding == Encoding::Zstd && self.query.may_gzip
    }

    fn keys(&self, encoding: Encoding) -> Keys {
        Keys::new(Key { encoding, ..self.key() }, etag::history_of(&self.map), self.shard)
    }

    fn has_manifest(&self, encoding: Encoding) -> bool {
        self.app.cache.find::<Manifest>(&self.keys(encoding).manifest()).is_some()
    }

    fn previous(&self) -> Previous {
        Previous::find(&self.app.cache, &self.keys(self.query.encoding))
    }

    fn projections(&self) -> Option<Projections> {
        let bytes_max = self.app.limits.cache_entry_bytes_max / PROJECTIONS_SHARE;
        // Projections are shared by all queries, and are those of the stored listings.
        let fields = self.query.fields.as_ref().filter(|_| !self.is_public())?;
        Some(Projections::new(self.app.cache.clone(), self.zip, fields, bytes_max))
    }

    fn segmented(&self) -> Segmented {
        Segmented {
            app: self.app.clone(),
            query: self.query.clone(),
            keys: self.keys(self.query.encoding),
            projections: self.projections(),
            shard: self.shard,
            zip: self.zip,
        }
    }

    fn version(&self, state: &ZipState) -> ZipVersion {
        // After a rewind, the same sequence number is in another era.
        let era = u64::from(self.eras.zip.0);
        ZipVersion { history: etag::history_of(&self.map) ^ era, seq: state.seq }
    }

    fn is_unmodified(&self, if_none_match: Option<&str>, state: &ZipState) -> bool {
        let tag = etag::of_zip(self.version(state), &self.spelling);
        if_none_match.is_some_and(|candidates| etag::matches(candidates, &tag))
    }

    async fn state(&mut self) -> Result<ZipState, ApiError> {
        loop {
            let (shard, zip, consistency) = (self.shard, self.zip, self.query.consistency);
            let encode = |deadline_ms| {
                codec::encode(&ReadZipState { shard, deadline_ms, consistency, zip }).into()
            };
            let leaders = self.app.shards.leaders();
            let response = leaders.read(shard, "zip-eras", self.deadline, encode).await;
            match response {
                Err(split @ Failure::Split { .. }) => self.follow(split).await?,
                response => {
                    let (state, eras) = response?;
                    self.eras = eras;
                    return Ok(state);
                }
            }
        }
    }

    /// Looks up the ZIP's shard again after a split.
    async fn follow(&mut self, split: Failure) -> Result<(), ApiError> {
        if Instant::now() + SPLIT_PAUSE >= self.deadline {
            return Err(split.into());
        }
        tokio::time::sleep(SPLIT_PAUSE).await;
        self.map = self.app.shard_map(self.deadline).await?;
        self.shard = shard_of(&self.map, &self.zip)?;
        Ok(())
    }

    /// Opens a scan, and returns it with the segments that it may refer to.
    async fn scan(&mut self) -> Result<(OpenScan, Previous), ApiError> {
        loop {
            let mut previous = self.previous();
            // Only the body says whether a listing is hidden.
            let with_frames = !self.query.is_summary || self.is_public();
            let request = Rescan { scan: self.wanted(), with_frames, known: previous.offer() };
            match open(self.app.shards.leaders(), &request, self.deadline).await {
                Err(split @ Failure::Split { .. }) => self.follow(split).await?,
                opened => return Ok((opened?, previous)),
            }
        }
    }

    fn wanted(&self) -> Scan {
        Scan {
            shard: self.shard,
            deadline_ms: 0,
            consistency: self.query.consistency,
            zip: self.zip,
            after: self.query.after.clone(),
            // The node would count hidden listings, and could end the page at one.
            limit: self.query.limit.filter(|_| !self.is_public()),
            filter: self.query.filter.clone(),
        }
    }

    /// Builds the status and the headers common to all responses.
    fn status_and_headers(
        &self,
        status: StatusCode,
        state: &ZipState,
        next: Option<&str>,
    ) -> Response {
        let mut response = status.into_response();
        let headers = response.headers_mut();
        let mut set = |name: &'static str, value: String| {
            if let Ok(value) = HeaderValue::from_str(&value) {
                headers.insert(name, value);
            }
        };
        set("etag", etag::of_zip(self.version(state), &self.spelling));
        // The count includes hidden listings.
        if !self.is_public() {
            set("platbook-count", state.count.to_string());
        }
        let token = Token {
            cluster: self.map.cluster,
            incarnation: self.map.incarnation,
            epoch: self.map.epoch,
            shards: [(self.shard, Position::Follow { seq: state.shard_seq })].into(),
        };
        // A token of one shard is far shorter than the limit.
        let marks = [(self.shard, self.eras.shard)].into();
        set("platbook-token", with_marks(token.encode().unwrap_or_default(), &marks));
        set("vary", "accept, accept-encoding".to_string());
        // May be stored, but must be revalidated before every use.
        set("cache-control", "no-cache".to_string());
        if status != StatusCode::NOT_MODIFIED {
            set("content-type", self.query.media_type().to_string());
            if let Some(encoding) = self.query.encoding.header() {
                set("content-encoding", encoding.to_string());
            }
        }
        if let Some(next) = next {
            set("platbook-next", next.to_string());
        }
        response
    }

    fn not_modified(&self, state: &ZipState) -> Response {
        self.app.metrics.not_modified.add(1);
        self.status_and_headers(StatusCode::NOT_MODIFIED, state, None)
    }

    fn cached(&self, state: &ZipState, kept: Arc<CachedResponse>) -> Response {
        let head = self.status_and_headers(StatusCode::OK, state, kept.next.as_deref());
        head.map(|_| Body::new(BufferedBody::of_entry(kept)))
    }

    fn rendering(&self) -> Result<Rendering, ApiError> {
        let ZipQuery { format, fields, encoding, .. } = &self.query;
        let frames = self.query.is_binary.then(|| FrameWriter::new(self.shard, self.zip));
        Ok(Rendering::try_new(self.app.clone(), *format, fields.clone(), *encoding)?
            .with_projections(self.projections())
            .with_summaries(self.query.is_summary)
            .with_frames(frames))
    }

    /// Buffers a page, which ends early if it would grow too large.
    async fn page(self, scan: OpenScan, state: &ZipState) -> Result<Response, ApiError> {
        let mut scan = self.visible(scan);
        let mut left = self.query.limit.map_or(usize::MAX, |limit| limit as usize);
        let mut rendering = self.rendering()?;
        let mut chunks = Vec::new();
        let mut bytes = 0;
        let mut last = None;
        let is_whole = loop {
            let cut = |error: &dyn std::fmt::Display| {
                ApiError::new(Code::ShardUnavailable, error.to_string())
            };
            let next = tokio::time::timeout_at(self.deadline, scan.next()).await;
            let Some(mut rows) =
                next.map_err(|_| cut(&"the deadline passed"))?.map_err(|error| cut(&error))?
            else {
                break true;
            };
            let is_cut = rows.len() > left;
            rows.truncate(left);
            if rows.is_empty() {
                break !is_cut;
            }
            left -= rows.len();
            last = rows.last().map(|row| row.id.clone()).or(last);
            let chunk = rendering.rows(rows).await?;
            bytes += chunk.len();
            chunks.push(chunk);
            if is_cut || bytes >= PAGE_BYTES_MAX {
                break false;
            }
        };
        chunks.push(rendering.finish().await?);
        let has_more = !is_whole || scan.scan.is_limited();
        let next = last.filter(|_| has_more).map(|id| cursor::encode(&id));
        let kept = Arc::new(CachedResponse { version: self.version(state), chunks, next });
        let response = self.cached(state, kept.clone());
        if bytes <= self.app.limits.cache_entry_bytes_max {
            self.app.cache.put(self.key(), kept);
        }
        Ok(response)
    }

    /// Streams the whole result.
    fn streamed(self, scan: OpenScan, previous: Previous, permit: ScanPermit) -> Response {
        let (pump, body) = stream(Duration::from_millis(self.app.limits.stalled_reader_ms));
        let head = self.status_and_headers(StatusCode::OK, &scan.state, None);
        let is_large = scan.state.bytes >= PRIORITY_BYTES_MIN;
        let priority = is_large.then(|| self.app.read_priority.begin_read());
        tokio::spawn(contained(async move {
            let _guards = (permit, priority);
            if let Err(error) = self.pump(scan, previous, pump).await {
                self.app.metrics.streams_cut.add(1);
                tracing::warn!(zip = %self.zip, %error, "response aborted");
            }
        }));
        head.map(|_| Body::new(body))
    }

    /// Sends the body, and caches it if it is small enough.
    async fn pump(&self, scan: OpenScan, previous: Previous, pump: Pump) -> Result<(), PumpError> {
        let version = self.version(&scan.state);
        if self.is_segmented() {
            return Arc::new(self.segmented()).pump((scan, version), previous, pump).await;
        }
        // The stored size is about that of whole listings in a compressed response.
        let is_whole = self.query.fields.is_none() && !self.query.is_summary;
        let is_small =
            !is_whole || scan.state.bytes <= self.app.limits.cache_entry_bytes_max as u64;
        let mut writer = is_small.then(|| self.app.cache.writer(self.key())).flatten();
        let observer = |chunk: &Bytes| writer = writer.take().and_then(|one| one.add(chunk));
        self.rendering()?.pump(self.visible(scan), pump, observer).await?;
        if let Some(writer) = writer {
            writer.commit(version);
        }
        Ok(())
    }
}
