//! Assembles the response to a ZIP read from cached and newly rendered segments.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::future::{Either, ready};
use futures_util::{Stream, TryStreamExt, stream};
use platbook_protocol::{ShardId, Zip};
use platbook_server::panics::contained;

use super::rendering::{
    PIECES_MAX, PumpError, add_dictionaries, exact, internal, unrenderable, with_dictionaries,
};
use super::visible::visible;
use crate::app::App;
use crate::problem::ApiError;
use crate::read::encoding::Encoding;
use crate::read::etag::ZipVersion;
use crate::read::frames::{self, FrameWriter};
use crate::read::gzip::{self, Checksum};
use crate::read::open::OpenScan;
use crate::read::projections::Projections;
use crate::read::query::ZipQuery;
use crate::read::render::{Renderer, raw_bytes};
use crate::read::scan::{Scanned, ScannedRow, UNKNOWN_RANGE};
use crate::read::segments::{Keys, Manifest, Previous, Segment, Span};
use crate::read::splitter::{Splitter, digest_of};
use crate::read::stream::Pump;
use crate::read::whole::BufferedBody;

/// Uncompressed segments with up to this many bytes of listings are rendered on the async runtime,
/// which they occupy for less than a millisecond.
const IN_PLACE_BYTES_MAX: usize = 512 << 10;
/// Smaller segments are joined, because copying them is cheaper than a system call for each.
const CHUNK_BYTES_MIN: usize = 32 << 10;

/// Everything that determines the bytes of a response, other than its rows.
pub(super) struct Segmented {
    pub(super) app: Arc<App>,
    pub(super) query: ZipQuery,
    pub(super) keys: Keys,
    pub(super) projections: Option<Projections>,
    pub(super) shard: ShardId,
    pub(super) zip: Zip,
}

/// The source of the next segment.
enum Part {
    Cached(Span, Arc<Segment>),
    Rows { rows: Vec<ScannedRow>, is_fragment: bool },
}

impl Segmented {
    /// Returns the body of a response whose segments are all cached.
    pub(super) async fn body(&self, segments: Vec<Arc<Segment>>) -> Result<BufferedBody, ApiError> {
        let mut joiner = Joiner::new(self);
        let mut chunks = Vec::with_capacity(segments.len() + 2);
        for segment in &segments {
            let bytes = joiner.next(segment).await?;
            chunks.extend([joiner.flush(), bytes]);
        }
        chunks.push(joiner.finish());
        let body = BufferedBody::new(&chunks);
        Ok(segments.into_iter().fold(body, |body, segment| body.holding(segment)))
    }

    /// Streams the response to a scan in which the ranges of `previous` were offered.
    pub(super) async fn pump(
        self: Arc<Self>,
        (scan, version): (OpenScan, ZipVersion),
        previous: Previous,
        pump: Pump,
    ) -> Result<(), PumpError> {
        let bytes_max = self.app.limits.cache_entry_bytes_max;
        // The rest of a response that is too large would only evict other entries.
        let is_caching = AtomicBool::new(bytes_max > 0);
        let segments = parts(scan, previous, self.splitter()).map_ok(|part| match part {
            Part::Cached(span, segment) => Either::Left(ready(Ok((span, segment)))),
            Part::Rows { rows, is_fragment } => {
                let is_caching = is_caching.load(Ordering::Relaxed);
                // A task of its own keeps running for other readers if this client stalls.
                let task =
                    tokio::spawn(contained(self.clone().segment(rows, is_fragment, is_caching)));
                Either::Right(async move { Ok(task.await.map_err(internal)??) })
            }
        });
        let mut segments = std::pin::pin!(segments.try_buffered(PIECES_MAX));
        let mut manifest = Manifest::new(version, bytes_max);
        let mut joiner = Joiner::new(&self);
        while let Some((span, segment)) = segments.try_next().await? {
            self.app.metrics.listings_streamed.add(segment.rows as u64);
            is_caching.store(manifest.try_push(span, &segment), Ordering::Relaxed);
            let bytes = joiner.next(&segment).await?;
            if bytes.len() >= CHUNK_BYTES_MIN {
                pump.send(joiner.flush()).await?;
                pump.send(bytes).await?;
            } else {
                joiner.pending.extend_from_slice(&bytes);
                if joiner.pending.len() >= 2 * CHUNK_BYTES_MIN {
                    pump.send(joiner.flush()).await?;
                }
            }
        }
        // The client may ask again as soon as it has the last byte.
        self.app.cache.put(self.keys.manifest(), Arc::new(manifest));
        pump.send(joiner.finish()).await?;
        Ok(pump.end().await?)
    }

    fn is_gzip(&self) -> bool {
        self.query.encoding == Encoding::Gzip
    }

    fn splitter(&self) -> Splitter {
        let ZipQuery { is_binary, is_summary, fields, .. } = &self.query;
        Splitter::new(!(self.is_gzip() || *is_binary || *is_summary || fields.is_some()))
    }

    async fn segment(
        self: Arc<Self>,
        rows: Vec<ScannedRow>,
        is_fragment: bool,
        is_caching: bool,
    ) -> Result<(Span, Arc<Segment>), ApiError> {
        let last_id = rows.last().map(|row| String::from_utf8_lossy(&row.id).into_owned());
        let span =
            Span { last_id: last_id.unwrap_or_default(), digest: digest_of(&rows), is_fragment };
        self.app.metrics.listings_scanned.add(rows.len() as u64);
        let render = self.render(rows);
        let segment = match is_caching {
            true => self.app.segments.get_or_render(self.keys.segment(span.digest), render).await?,
            false => Arc::new(render.await?),
        };
        Ok((span, segment))
    }

    async fn render(&self, rows: Vec<ScannedRow>) -> Result<Segment, ApiError> {
        let Segmented { app, query, .. } = self;
        let rows = visible(app, query.view, rows).await?;
        let segment = Segment { rows: rows.len(), ..Segment::default() };
        if rows.is_empty() {
            return Ok(segment);
        }
        if query.is_binary {
            let mut records = Vec::new();
            frames::push_rows(&mut records, self.shard, self.zip, &rows);
            let dictionaries = frames::dictionaries_of(&rows);
            return Ok(Segment { bytes: exact(records), dictionaries, ..segment });
        }
        let renderer = Renderer::new(query.format, query.fields.clone(), []);
        let renderer = renderer.with_projections(self.projections.clone());
        let renderer =
            with_dictionaries(app, renderer.with_summaries(query.is_summary), &rows).await?;
        let [_, separator, _] = query.format.punctuation();
        let is_gzip = self.is_gzip();
        app.metrics.segments_compressed.add(is_gzip.into());
        let is_small = !is_gzip && raw_bytes(&rows) <= IN_PLACE_BYTES_MAX;
        let work = move || {
            let text = renderer.rows(&rows, false).map_err(unrenderable)?;
            if !is_gzip {
                let separator_bytes = separator.len();
                return Ok(Segment { bytes: exact(text), separator_bytes, ..segment });
            }
            let listings = &text[separator.len()..];
            let mut bytes = Vec::new();
            gzip::store(separator, &mut bytes);
            let separator_bytes = bytes.len();
            let mut checksum = Checksum::default();
            checksum.add_text(listings);
            gzip::deflate(listings, &mut bytes).map_err(internal)?;
            Ok(Segment { bytes: exact(bytes), separator_bytes, checksum, ..segment })
        };
        if is_small { work() } else { app.cpu.run(work).await.map_err(internal)? }
    }
}

/// Returns the runs of rows that the node sends, and the cached segments between them.
fn parts(
    scan: OpenScan,
    previous: Previous,
    splitter: Splitter,
) -> impl Stream<Item = Result<Part, PumpError>> {
    let start = (scan, previous, splitter);
    let groups = stream::try_unfold(start, |(mut scan, mut previous, mut splitter)| async move {
        let (rows, cached) = loop {
            match scan.next_item().await? {
                Scanned::Row(row) => {
                    if let Some(rows) = splitter.push(row) {
                        break (Some(rows), None);
                    }
                }
                Scanned::Unchanged(index) => {
                    break (splitter.take(), Some(previous.take(index).ok_or(UNKNOWN_RANGE)?));
                }
                Scanned::End => match splitter.take() {
                    None => return Ok::<_, PumpError>(None),
                    rows => break (rows, None),
                },
                Scanned::Nothing => {}
            }
        };
        let rows = rows.map(|rows| Ok(Part::Rows { rows, is_fragment: cached.is_some() }));
        let cached = cached.map(|(span, segment)| Ok(Part::Cached(span, segment)));
        Ok(Some((stream::iter(rows.into_iter().chain(cached)), (scan, previous, splitter))))
    });
    groups.try_flatten()
}

/// Produces the bytes of a response that are not in its segments.
struct Joiner<'a> {
    response: &'a Segmented,
    /// Bytes that must be sent before the last result of [`Joiner::next`].
    pending: Vec<u8>,
    is_first: bool,
    checksum: Option<Checksum>,
    frames: Option<FrameWriter>,
}

impl Joiner<'_> {
    fn new(response: &Segmented) -> Joiner<'_> {
        let Segmented { query, shard, zip, .. } = response;
        let mut joiner = Joiner {
            response,
            pending: if response.is_gzip() { gzip::HEADER.to_vec() } else { Vec::new() },
            is_first: true,
            checksum: response.is_gzip().then(Checksum::default),
            frames: query.is_binary.then(|| FrameWriter::new(*shard, *zip)),
        };
        let [opening, _, _] = query.format.punctuation();
        joiner.punctuate(opening);
        joiner
    }

    /// Returns the bytes to send for the next segment.
    async fn next(&mut self, segment: &Segment) -> Result<Bytes, ApiError> {
        // If all of its listings are hidden, a segment must not add a separator.
        if segment.rows == 0 {
            return Ok(Bytes::new());
        }
        let is_first = std::mem::take(&mut self.is_first);
        if let Some(frames) = &mut self.frames {
            add_dictionaries(&self.response.app, frames, &segment.dictionaries).await?;
            self.pending.extend(frames.rows(&[]));
        }
        if let Some(checksum) = &mut self.checksum {
            let [_, separator, _] = self.response.query.format.punctuation();
            checksum.add_text(if is_first { &[] } else { separator });
            checksum.add(&segment.checksum);
        }
        Ok(segment.bytes.slice(if is_first { segment.separator_bytes } else { 0 }..))
    }

    fn punctuate(&mut self, text: &[u8]) {
        match (&mut self.frames, &mut self.checksum) {
            (Some(frames), _) => self.pending.extend(frames.rows(&[])),
            (None, Some(checksum)) => {
                checksum.add_text(text);
                gzip::store(text, &mut self.pending);
            }
            (None, None) => self.pending.extend(text),
        }
    }

    fn flush(&mut self) -> Bytes {
        exact(std::mem::take(&mut self.pending))
    }

    fn finish(mut self) -> Bytes {
        let [_, _, closing] = self.response.query.format.punctuation();
        self.punctuate(closing);
        if let Some(checksum) = self.checksum.take() {
            checksum.finish(&mut self.pending);
        }
        self.flush()
    }
}
