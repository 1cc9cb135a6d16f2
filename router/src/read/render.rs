//! Renders the text of a response: decompresses frames, selects fields, applies the format.

use std::collections::BTreeSet;
use std::sync::Arc;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use platbook_protocol::frame::{Decompressor, Dictionary, FrameError, FrameHead};

use super::fields::Fields;
use super::projections::Projections;
use super::scan::ScannedRow;
use super::summary;

/// The format of the listings in a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Format {
    /// One JSON array.
    #[default]
    Json,
    /// One listing per line.
    Ndjson,
}

impl Format {
    /// Returns the text before the first listing, between two listings, and after the last.
    pub(crate) fn punctuation(self) -> [&'static [u8]; 3] {
        match self {
            Format::Json => [b"[", b",", b"]"],
            Format::Ndjson => [b""; 3],
        }
    }

    /// Media type of the response.
    pub(crate) fn media_type(self) -> &'static str {
        match self {
            Format::Json => "application/json",
            Format::Ndjson => "application/x-ndjson",
        }
    }
}

/// A frame that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("listing {id}: {source}")]
pub(crate) struct RenderError {
    /// The listing.
    id: String,
    /// The decompression error.
    source: FrameError,
}

/// Returns the total decompressed size of `rows`.
pub(crate) fn raw_bytes(rows: &[ScannedRow]) -> usize {
    rows.iter().map(ScannedRow::raw_bytes).sum()
}

/// Renders the listings of one response. Chunks can be rendered concurrently.
#[derive(Clone)]
pub(crate) struct Renderer {
    decompressor: Decompressor,
    format: Format,
    fields: Option<Fields>,
    projections: Option<Projections>,
    is_summary: bool,
}

impl Renderer {
    /// A renderer that can read frames of these dictionaries.
    pub(crate) fn new(
        format: Format,
        fields: Option<Fields>,
        dictionaries: impl IntoIterator<Item = Arc<Dictionary>>,
    ) -> Renderer {
        let mut decompressor = Decompressor::new();
        for dictionary in dictionaries {
            decompressor.add(dictionary);
        }
        Renderer { decompressor, format, fields, projections: None, is_summary: false }
    }

    /// Reuses and stores the selected fields of each listing.
    pub(crate) fn with_projections(self, projections: Option<Projections>) -> Renderer {
        Renderer { projections, ..self }
    }

    /// Sets whether summaries are rendered in place of the listings.
    pub(crate) fn with_summaries(self, is_summary: bool) -> Renderer {
        Renderer { is_summary, ..self }
    }

    /// The dictionaries that must be [added](Renderer::add) before these rows are rendered.
    pub(crate) fn missing(&self, rows: &[ScannedRow]) -> BTreeSet<u32> {
        let of_row =
            |row: &ScannedRow| FrameHead::parse(&row.frame).map(|(head, _)| head.dictionary);
        let ids = rows.iter().filter(|row| !row.is_cursor()).filter_map(|row| of_row(row).ok());
        ids.filter(|id| !self.decompressor.knows(*id)).collect()
    }

    /// Adds a dictionary.
    pub(crate) fn add(&mut self, dictionary: Arc<Dictionary>) {
        self.decompressor.add(dictionary);
    }

    /// Renders `rows`. `is_beginning` is true for the first chunk of the response.
    pub(crate) fn rows(
        &self,
        rows: &[ScannedRow],
        is_beginning: bool,
    ) -> Result<Vec<u8>, RenderError> {
        // Allocate up front to avoid copying as the buffer grows.
        let bytes = if self.fields.is_none() { raw_bytes(rows) + rows.len() } else { 0 };
        let (mut out, mut scratch) = (Vec::with_capacity(bytes), Vec::new());
        for (number, row) in rows.iter().enumerate() {
            match (self.format, is_beginning && number == 0) {
                (Format::Json, true) => out.push(b'['),
                (Format::Json, false) => out.push(b','),
                (Format::Ndjson, _) => {}
            }
            self.listing(row, &mut scratch, &mut out).map_err(|source| {
                let id = String::from_utf8_lossy(&row.id).into_owned();
                RenderError { id, source }
            })?;
            if self.format == Format::Ndjson {
                out.push(b'\n');
            }
        }
        Ok(out)
    }

    /// Returns the bytes that end the response. `is_empty` is true if it had no rows.
    pub(crate) fn end(&self, is_empty: bool) -> &'static [u8] {
        match (self.format, is_empty) {
            (Format::Json, true) => b"[]",
            (Format::Json, false) => b"]",
            (Format::Ndjson, _) => b"",
        }
    }

    fn listing(
        &self,
        row: &ScannedRow,
        scratch: &mut Vec<u8>,
        out: &mut Vec<u8>,
    ) -> Result<(), FrameError> {
        if row.is_cursor() {
            out.extend(format!("\"{}\"", BASE64_URL_SAFE_NO_PAD.encode(&row.frame)).bytes());
            return Ok(());
        }
        if self.is_summary {
            summary::write(row, out);
            return Ok(());
        }
        let Some(fields) = &self.fields else {
            return self.decompressor.decompress_into(&row.frame, out);
        };
        let mut project = |out: &mut Vec<u8>| {
            scratch.clear();
            self.decompressor.decompress_into(&row.frame, scratch)?;
            fields.project(scratch, out);
            Ok(())
        };
        match &self.projections {
            Some(projections) => projections.append(row, out, project),
            None => project(out),
        }
    }
}

#[cfg(test)]
mod tests {
    use platbook_protocol::frame::Compressor;

    use super::*;

    fn row(body: &str) -> ScannedRow {
        let frame = Compressor::try_new(None).unwrap().compress(body.as_bytes()).unwrap();
        ScannedRow { id: "a".into(), frame: frame.into(), ..ScannedRow::default() }
    }

    fn render(format: Format, fields: Option<&str>, bodies: &[&str]) -> String {
        let renderer = Renderer::new(format, fields.map(Fields::parse), Vec::new());
        let mut out = Vec::new();
        for body in bodies {
            out.extend(renderer.rows(&[row(body)], out.is_empty()).unwrap());
        }
        out.extend(renderer.end(out.is_empty()));
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn listings_are_rendered_in_the_requested_format() {
        assert_eq!(render(Format::Json, None, &[]), "[]");
        assert_eq!(render(Format::Json, None, &["{}", r#"{"a":1}"#]), r#"[{},{"a":1}]"#);
        assert_eq!(render(Format::Ndjson, None, &[]), "");
        assert_eq!(render(Format::Ndjson, None, &["{}", r#"{"a":1}"#]), "{}\n{\"a\":1}\n");
        let projected = render(Format::Json, Some("a"), &[r#"{"b":2,"a":1}"#, "{}"]);
        assert_eq!(projected, r#"[{"a":1},{}]"#);
    }

    #[test]
    fn a_corrupt_frame_is_an_error_that_names_the_listing() {
        let renderer = Renderer::new(Format::Json, None, Vec::new());
        let mut damaged = row("{}");
        damaged.frame = damaged.frame.slice(..damaged.frame.len() - 1);
        let error = renderer.rows(&[damaged], true).expect_err("damaged");
        assert!(error.to_string().starts_with("listing a:"), "{error}");
    }
}
