//! Renders scanned rows into a response body.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt, stream};
use platbook_protocol::ListingId;
use platbook_protocol::frame::Dictionary;
use platbook_protocol::problem::Code;
use platbook_server::panics::contained;
use tokio::time::Instant;

use super::visible::VisibleScan;
use crate::app::App;
use crate::problem::ApiError;
use crate::read::encoding::{Encoder, Encoding};
use crate::read::fields::Fields;
use crate::read::frames::{FrameWriter, dictionaries_of};
use crate::read::projections::Projections;
use crate::read::render::{Format, RenderError, Renderer, raw_bytes};
use crate::read::scan::{ScanError, ScannedRow};
use crate::read::stream::{Pump, StreamError};

/// Chunks up to this size are rendered on the async runtime. They take a fraction of a millisecond,
/// which is about the cost of handing them to another thread.
const IN_PLACE_BYTES_MAX: usize = 256 << 10;
/// The task yields to the scheduler after rendering more than this many bytes.
const TURN_BYTES_MAX: usize = 16 << 10;
/// Maximum number of chunks rendered concurrently per response. This bounds memory use and limits
/// each client to two CPU cores.
pub(super) const PIECES_MAX: usize = 2;
/// How long to wait for a dictionary that a frame needs.
const DICTIONARY_MS_MAX: u64 = 5_000;

/// Returns the JSON of one stored listing, and a line feed.
pub(super) async fn listing(
    app: &Arc<App>,
    id: &ListingId,
    frame: Vec<u8>,
) -> Result<Vec<u8>, ApiError> {
    let row =
        ScannedRow { id: id.to_string().into(), frame: frame.into(), ..ScannedRow::default() };
    text(app.clone(), Renderer::new(Format::Ndjson, None, []), vec![row], true).await
}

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

    /// Reuses and stores the selected fields of each listing.
    pub(super) fn with_projections(self, projections: Option<Projections>) -> Rendering {
        Rendering { renderer: self.renderer.with_projections(projections), ..self }
    }

    /// Sets whether summaries are sent in place of the listings.
    pub(super) fn with_summaries(self, is_summary: bool) -> Rendering {
        Rendering { renderer: self.renderer.with_summaries(is_summary), ..self }
    }

    /// Renders and encodes `rows`.
    pub(crate) async fn rows(&mut self, rows: Vec<ScannedRow>) -> Result<Bytes, ApiError> {
        if let Some(frames) = &mut self.frames {
            self.app.metrics.listings_streamed.add(rows.len() as u64);
            add_dictionaries(&self.app, frames, &dictionaries_of(&rows)).await?;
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
        mut scan: VisibleScan,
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

    /// Returns the rendered chunks in order. Rendering runs concurrently with the scan.
    fn texts(&self, scan: VisibleScan) -> impl Stream<Item = Result<Vec<u8>, PumpError>> + use<> {
        let (app, renderer) = (self.app.clone(), self.renderer.clone());
        let pieces = stream::try_unfold((scan, true), |(mut scan, is_beginning)| async move {
            let rows = scan.next().await?;
            Ok::<_, PumpError>(rows.map(|rows| ((rows, is_beginning), (scan, false))))
        });
        let rendered = pieces.map_ok(move |(rows, is_beginning)| {
            let text =
                tokio::spawn(contained(text(app.clone(), renderer.clone(), rows, is_beginning)));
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
pub(super) fn exact(chunk: Vec<u8>) -> Bytes {
    chunk.into_boxed_slice().into()
}

/// Adds those of the dictionaries `ids` that the client does not have yet.
pub(super) async fn add_dictionaries(
    app: &App,
    frames: &mut FrameWriter,
    ids: &BTreeSet<u32>,
) -> Result<(), ApiError> {
    for &id in ids {
        if frames.lacks(id)
            && let Some(dictionary) = dictionary(app, id).await?
        {
            frames.add(&dictionary);
        }
    }
    Ok(())
}

/// Renders `rows`, fetching any missing dictionaries.
pub(super) async fn text(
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

pub(super) async fn with_dictionaries(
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

pub(super) fn unrenderable(error: RenderError) -> ApiError {
    tracing::error!(%error, "listing cannot be rendered");
    internal(error)
}

pub(super) fn internal(error: impl std::error::Error) -> ApiError {
    ApiError::new(Code::Internal, error.to_string())
}

fn lost() -> ApiError {
    ApiError::new(Code::Internal, "the response encoding task failed")
}
