//! Renders scanned rows into a response body.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt, stream};
use platbook_protocol::frame::Dictionary;
use platbook_protocol::problem::Code;
use tokio::time::Instant;

use crate::app::App;
use crate::problem::ApiError;
use crate::read::cache::Key;
use crate::read::encoding::{Encoder, Encoding};
use crate::read::etag::ZipVersion;
use crate::read::fields::Fields;
use crate::read::frames::FrameWriter;
use crate::read::open::OpenScan;
use crate::read::render::{Format, RenderError, Renderer, raw_bytes};
use crate::read::scan::{ScanError, ScannedRow};
use crate::read::segments::{self, Segment, Splitter, Trailer};
use crate::read::stream::{Pump, StreamError};

/// Chunks up to this size are rendered on the async runtime. They take a fraction of a millisecond,
/// which is about the cost of handing them to another thread.
const IN_PLACE_BYTES_MAX: usize = 256 << 10;
/// The task yields to the scheduler after rendering more than this many bytes.
const TURN_BYTES_MAX: usize = 16 << 10;
/// Maximum number of chunks rendered concurrently per response. This bounds memory use and limits
/// each client to two CPU cores.
const PIECES_MAX: usize = 2;
/// How long to wait for a dictionary that a frame needs.
const DICTIONARY_MS_MAX: u64 = 5_000;

/// Renders one response.
pub(crate) struct Rendering {
    app: Arc<App>,
    renderer: Renderer,
    /// `None` only while it is in use.
    encoder: Option<Encoder>,
    /// Set if listings are sent as stored, in which case nothing is rendered.
    frames: Option<FrameWriter>,
    is_identity: bool,
    is_empty: bool,
}

/// Why a response was aborted.
#[derive(Debug, thiserror::Error)]
pub(super) enum PumpError {
    #[error(transparent)]
    Scan(#[from] ScanError),
    #[error("{0}")]
    Rendering(String),
    #[error(transparent)]
    Stream(#[from] StreamError),
}

impl From<ApiError> for PumpError {
    fn from(error: ApiError) -> PumpError {
        PumpError::Rendering(error.detail().to_string())
    }
}

impl Rendering {
    /// Starts a response.
    pub(crate) fn try_new(
        app: Arc<App>,
        format: Format,
        fields: Option<Fields>,
        encoding: Encoding,
    ) -> Result<Rendering, ApiError> {
        let renderer = Renderer::new(format, fields, app.dictionaries.known().values().cloned());
        let encoder = Some(Encoder::try_new(encoding).map_err(internal)?);
        let is_identity = encoding == Encoding::Identity;
        Ok(Rendering { app, renderer, encoder, frames: None, is_identity, is_empty: true })
    }

    /// Sends listings as stored frames instead of text.
    pub(super) fn with_frames(self, frames: Option<FrameWriter>) -> Rendering {
        Rendering { frames, ..self }
    }

    /// Renders and encodes `rows`.
    pub(crate) async fn rows(&mut self, rows: Vec<ScannedRow>) -> Result<Bytes, ApiError> {
        if let Some(frames) = &mut self.frames {
            self.app.metrics.listings_streamed.add(rows.len() as u64);
            for id in frames.missing(&rows) {
                if let Some(dictionary) = dictionary(&self.app, id).await? {
                    frames.add(&dictionary);
                }
            }
            return Ok(exact(frames.rows(&rows)));
        }
        let text = text(self.app.clone(), self.renderer.clone(), rows, self.is_empty).await?;
        if text.len() > TURN_BYTES_MAX {
            tokio::task::yield_now().await;
        }
        self.encode(text).await
    }

    /// Returns the final bytes of the response.
    pub(crate) async fn finish(mut self) -> Result<Bytes, ApiError> {
        if let Some(frames) = &mut self.frames {
            return Ok(exact(frames.rows(&[])));
        }
        let end = self.renderer.end(self.is_empty).to_vec();
        let mut last = Vec::from(self.encode(end).await?);
        let encoder = self.encoder.take().ok_or_else(lost)?;
        last.extend(encoder.finish().map_err(internal)?);
        Ok(exact(last))
    }

    /// Streams all rows of `scan` and ends the response, passing each chunk to `observer` first.
    pub(super) async fn pump(
        mut self,
        mut scan: OpenScan,
        pump: Pump,
        mut observer: impl FnMut(&Bytes),
    ) -> Result<(), PumpError> {
        if self.frames.is_some() {
            while let Some(rows) = scan.next().await? {
                let chunk = self.rows(rows).await?;
                observer(&chunk);
                pump.send(chunk).await?;
            }
        } else {
            let mut texts = std::pin::pin!(self.texts(scan));
            while let Some(text) = texts.try_next().await? {
                let chunk = self.encode(text).await?;
                observer(&chunk);
                pump.send(chunk).await?;
            }
        }
        let last = self.finish().await?;
        observer(&last);
        pump.send(last).await?;
        Ok(pump.end().await?)
    }

    /// Like [`Rendering::pump`] for gzip, but reuses the cached segments of the response `key`.
    pub(super) async fn pump_segments(
        self,
        scan: OpenScan,
        (key, version): (Key, ZipVersion),
        pump: Pump,
        mut observer: impl FnMut(&Bytes),
    ) -> Result<(), PumpError> {
        let mut is_first = true;
        let compressed = segment_rows(scan).map_ok(|rows| {
            let is_first = std::mem::take(&mut is_first);
            let key = segments::key_of(&key, version, &rows, is_first);
            let (app, renderer) = (self.app.clone(), self.renderer.clone());
            // A task of its own keeps running for other readers if this client stalls.
            let task = tokio::spawn(segment(app, renderer, (key, version), rows, is_first));
            async move { Ok(task.await.map_err(internal)??) }
        });
        let mut compressed = std::pin::pin!(compressed.try_buffered(PIECES_MAX));
        let (mut trailer, mut is_empty) = (Trailer::default(), true);
        observer(&segments::HEADER);
        pump.send(segments::HEADER).await?;
        while let Some(segment) = compressed.try_next().await? {
            is_empty = false;
            trailer.add(&segment);
            observer(&segment.deflated);
            pump.send(segment.deflated).await?;
        }
        let last = trailer.finish(self.renderer.end(is_empty));
        observer(&last);
        pump.send(last).await?;
        Ok(pump.end().await?)
    }

    /// Returns the rendered chunks in order. Rendering runs concurrently with the scan.
    fn texts(&self, scan: OpenScan) -> impl Stream<Item = Result<Vec<u8>, PumpError>> + use<> {
        let (app, renderer) = (self.app.clone(), self.renderer.clone());
        let pieces = stream::try_unfold((scan, true), |(mut scan, is_beginning)| async move {
            let rows = scan.next().await?;
            Ok::<_, PumpError>(rows.map(|rows| ((rows, is_beginning), (scan, false))))
        });
        let rendered = pieces.map_ok(move |(rows, is_beginning)| {
            let text = tokio::spawn(text(app.clone(), renderer.clone(), rows, is_beginning));
            async move { Ok(text.await.map_err(internal)??) }
        });
        rendered.try_buffered(PIECES_MAX)
    }

    /// Applies the content encoding to `text`.
    async fn encode(&mut self, text: Vec<u8>) -> Result<Bytes, ApiError> {
        self.is_empty = false;
        if self.is_identity {
            return Ok(exact(text));
        }
        let mut encoder = self.encoder.take().ok_or_else(lost)?;
        let work = move || {
            let encoded = encoder.encode(text);
            (encoder, encoded)
        };
        let (encoder, encoded) = self.app.cpu.run(work).await.map_err(internal)?;
        self.encoder = Some(encoder);
        Ok(exact(encoded.map_err(internal)?))
    }
}

/// Drops the spare capacity of a chunk, because the cache and HTTP/1.0 responses charge its length.
fn exact(chunk: Vec<u8>) -> Bytes {
    chunk.into_boxed_slice().into()
}

/// Groups the rows of a scan into segments.
fn segment_rows(scan: OpenScan) -> impl Stream<Item = Result<Vec<ScannedRow>, PumpError>> {
    let start = (scan, Vec::new().into_iter(), Splitter::default());
    stream::try_unfold(start, |(mut scan, mut rows, mut splitter)| async move {
        let segment = loop {
            if let Some(segment) = rows.find_map(|row| splitter.push(row)) {
                break Some(segment);
            }
            match scan.next().await? {
                Some(next) => rows = next.into_iter(),
                None => break splitter.finish(),
            }
        };
        Ok(segment.map(|segment| (segment, (scan, rows, splitter))))
    })
}

/// Returns a segment from the cache, or renders and compresses it.
async fn segment(
    app: Arc<App>,
    renderer: Renderer,
    (key, version): (Key, ZipVersion),
    rows: Vec<ScannedRow>,
    is_first: bool,
) -> Result<Segment, ApiError> {
    app.metrics.listings_streamed.add(rows.len() as u64);
    let compress = async {
        app.metrics.segments_compressed.add(1);
        let renderer = with_dictionaries(&app, renderer, &rows).await?;
        let work = move || {
            let text = renderer.rows(&rows, is_first).map_err(unrenderable)?;
            Segment::compress(&text).map_err(internal)
        };
        app.cpu.run(work).await.map_err(internal)?
    };
    app.segments.get_or_compress(key, version, compress).await
}

/// Renders `rows`, fetching any missing dictionaries.
async fn text(
    app: Arc<App>,
    renderer: Renderer,
    rows: Vec<ScannedRow>,
    is_beginning: bool,
) -> Result<Vec<u8>, ApiError> {
    app.metrics.listings_streamed.add(rows.iter().filter(|row| !row.is_cursor()).count() as u64);
    let renderer = with_dictionaries(&app, renderer, &rows).await?;
    let is_small = raw_bytes(&rows) <= IN_PLACE_BYTES_MAX;
    let work = move || renderer.rows(&rows, is_beginning);
    let text = if is_small { work() } else { app.cpu.run(work).await.map_err(internal)? };
    text.map_err(unrenderable)
}

async fn with_dictionaries(
    app: &App,
    mut renderer: Renderer,
    rows: &[ScannedRow],
) -> Result<Renderer, ApiError> {
    for id in renderer.missing(rows) {
        if let Some(dictionary) = dictionary(app, id).await? {
            renderer.add(dictionary);
        }
    }
    Ok(renderer)
}

async fn dictionary(app: &App, id: u32) -> Result<Option<Arc<Dictionary>>, ApiError> {
    Ok(app.dictionaries.get(id, Instant::now() + Duration::from_millis(DICTIONARY_MS_MAX)).await?)
}

fn unrenderable(error: RenderError) -> ApiError {
    tracing::error!(%error, "listing cannot be rendered");
    internal(error)
}

fn internal(error: impl std::error::Error) -> ApiError {
    ApiError::new(Code::Internal, error.to_string())
}

fn lost() -> ApiError {
    ApiError::new(Code::Internal, "the response encoding task failed")
}
