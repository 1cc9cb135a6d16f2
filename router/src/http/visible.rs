//! Narrows scanned rows to what a request may see.
//!
//! In the public view, a hidden listing is dropped, and every other row is replaced by one that
//! holds its public body. The formats, codings and caches then treat it like any stored row.

use std::sync::{Arc, LazyLock};

use platbook_listing::{Listing, Mapping};
use platbook_protocol::frame::Compressor;
use platbook_server::View;

use super::rendering::{PumpError, internal, unrenderable, with_dictionaries};
use crate::app::App;
use crate::problem::ApiError;
use crate::read::open::OpenScan;
use crate::read::render::{Format, Renderer};
use crate::read::scan::ScannedRow;

/// A public body has standard names, so the configured mapping does not apply to it.
static STANDARD: LazyLock<Mapping> = LazyLock::new(Mapping::default);

/// Returns `rows` as `view` shows them. Cursors are kept.
pub(super) async fn visible(
    app: &Arc<App>,
    view: View,
    rows: Vec<ScannedRow>,
) -> Result<Vec<ScannedRow>, ApiError> {
    if let View::Full(_) = view {
        return Ok(rows);
    }
    let renderer = with_dictionaries(app, Renderer::new(Format::Ndjson, None, []), &rows).await?;
    let shared = app.clone();
    let narrow = move || {
        let mut compressor = Compressor::try_new(None).map_err(internal)?;
        let mut shown = Vec::with_capacity(rows.len());
        for row in rows {
            if row.is_cursor() {
                shown.push(row);
                continue;
            }
            let stored = renderer.rows(std::slice::from_ref(&row), true).map_err(unrenderable)?;
            let listing = Listing::new(&shared.mapping, stored.trim_ascii_end());
            let Some(body) = listing.public_body(&String::from_utf8_lossy(&row.id)) else {
                continue;
            };
            // The stored summary has the coordinates of a withheld address.
            let summary = Listing::new(&STANDARD, body.as_bytes()).summary().encode().into();
            let frame = compressor.compress(body.as_bytes()).map_err(internal)?.into();
            shown.push(ScannedRow { summary, frame, digest: None, ..row });
        }
        Ok(shown)
    };
    app.cpu.run(narrow).await.map_err(internal)?
}

/// A scan that returns only what a view shows.
pub(super) struct VisibleScan {
    app: Arc<App>,
    view: View,
    pub(super) scan: OpenScan,
    cursors: Cursors,
}

impl VisibleScan {
    pub(super) fn new(app: Arc<App>, view: View, scan: OpenScan) -> VisibleScan {
        VisibleScan { app, view, scan, cursors: Cursors::default() }
    }

    /// Returns the next rows, of which there is at least one, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<ScannedRow>>, PumpError> {
        while let Some(rows) = self.scan.next().await? {
            if let View::Full(_) = self.view {
                return Ok(Some(rows));
            }
            let rows = self.cursors.harmless(visible(&self.app, self.view, rows).await?);
            if !rows.is_empty() {
                return Ok(Some(rows));
            }
        }
        Ok(None)
    }
}

/// The cursor of an export is the key of the next row, and so ends with an ID that may be hidden.
#[derive(Default)]
struct Cursors {
    pending: Option<ScannedRow>,
}

impl Cursors {
    /// Keeps only the cursors that name the visible row after them.
    fn harmless(&mut self, rows: Vec<ScannedRow>) -> Vec<ScannedRow> {
        let mut kept = Vec::with_capacity(rows.len());
        for row in rows {
            if row.is_cursor() {
                self.pending = Some(row);
                continue;
            }
            kept.extend(self.pending.take().filter(|cursor| cursor.frame.ends_with(&row.id)));
            kept.push(row);
        }
        kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_kept_only_if_it_names_a_visible_row() {
        let row = |id: &'static str| ScannedRow { id: id.into(), ..ScannedRow::default() };
        let cursor = |key: &'static str| ScannedRow { frame: key.into(), ..ScannedRow::default() };
        let mut cursors = Cursors::default();
        assert_eq!(cursors.harmless(vec![row("a"), cursor("k/b")]), [row("a")]);
        let rows = vec![row("b"), cursor("k/hidden"), row("c"), cursor("k/last")];
        assert_eq!(cursors.harmless(rows), [cursor("k/b"), row("b"), row("c")]);
    }
}
