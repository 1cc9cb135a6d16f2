//! The pipeline that decompresses and decodes input, detects its format and splits it into records.

use bytes::{Buf, Bytes, BytesMut};

use crate::chunks::Pull;
use crate::decompress::WINDOW_LOG;
use crate::error::ShapeError;
use crate::json::{Json, Next, Page, geojson};
use crate::lines::Lines;
use crate::options::{Layout, Options};
use crate::record::{BadRecord, Limits, Record, Shape};
use crate::rets::{self, Rets};
use crate::table::{self, Opening, Table};
use crate::text::{Text, feed_for_return};

/// Maximum amount of leading whitespace buffered for the first line.
const SPACE_BYTES_MAX: usize = 64 << 10;

/// An incremental parser that performs no I/O and never blocks. Push a chunk, take records until
/// none is available, and repeat.
///
/// It buffers about one record and a few chunks, regardless of the input's size or compression
/// ratio.
pub struct Input {
    options: Options,
    pub(crate) layout: Layout,
    text: Text,
    state: State,
    /// An error about text preceding the records, which is returned before the first record.
    above: Option<Record>,
    /// The amount of text that has been passed to `state`.
    text_bytes: u64,
    /// Whether the pages of API responses are recorded.
    pub(crate) logs_pages: bool,
    is_ended: bool,
    failure: Option<ShapeError>,
}

enum State {
    /// The encoding is not known.
    Start,
    /// The format has not been detected yet.
    Opening(InputPrefix),
    Lines(Lines),
    Json(Box<Json>),
    Table(Box<Table>),
    Rets(Box<Rets>),
}

impl Input {
    /// Creates a parser with no input.
    pub fn new(options: Options) -> Input {
        Input::with_window(options, WINDOW_LOG)
    }

    /// Creates a parser whose zstd window is limited to 2^`window_log` bytes.
    pub(crate) fn with_window(options: Options, window_log: u32) -> Input {
        let (text, state) = (Text::new(window_log, options.unpacked_bytes_max), State::Start);
        Input {
            options,
            layout: Layout::default(),
            text,
            state,
            above: None,
            text_bytes: 0,
            logs_pages: false,
            is_ended: false,
            failure: None,
        }
    }

    /// Sets how the records are found. Call it before [`Input::next`].
    pub fn with_layout(self, layout: Layout) -> Input {
        Input { layout, ..self }
    }

    /// Appends raw input. Call [`Input::next`] afterwards until it returns `None`.
    pub fn push(&mut self, chunk: Bytes) {
        self.text.push(chunk);
    }

    /// Marks the end of the input. [`Input::next`] then returns the remaining records.
    pub fn end(&mut self) {
        self.text.end();
    }

    /// Returns the next record, or `None` if more input is needed or the input has ended.
    ///
    /// # Errors
    ///
    /// Fails if the rest of the input cannot be read. All later calls return the same error.
    #[expect(clippy::should_implement_trait, reason = "`None` is not the end")]
    pub fn next(&mut self) -> Result<Option<Record>, ShapeError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        let next = self.try_next();
        if let Err(failure) = &next {
            self.failure = Some(failure.clone());
        }
        Ok(next?.map(|record| self.flatten(record)))
    }

    /// Turns a GeoJSON feature into a listing.
    fn flatten(&self, record: Record) -> Record {
        let crs = match &self.state {
            State::Json(json) if self.layout.reads_features => json.crs.as_deref(),
            State::Lines(_) if self.layout.reads_features => None,
            _ => return record,
        };
        let flatten = |json| geojson::flatten(json, crs, &self.options.id_name);
        Record { line: record.line, content: record.content.and_then(flatten) }
    }

    /// Returns whether a header names the fields of all records.
    pub fn has_columns(&self) -> bool {
        matches!(self.state, State::Table(_) | State::Rets(_))
    }

    /// Returns the input's format once it has been detected.
    pub fn shape(&self) -> Option<Shape> {
        match &self.state {
            State::Start | State::Opening(_) => None,
            State::Lines(_) => Some(Shape::Lines),
            State::Json(json) => Some(json.shape()),
            State::Rets(_) => Some(Shape::Page),
            State::Table(table) => Some(Shape::Table { separator: table.separator() }),
        }
    }

    /// Returns the URL of the next page, if the input is an API response that links to one.
    pub fn next_page(&self) -> Option<&str> {
        match &self.state {
            State::Rets(rets) => rets.next_link(),
            State::Json(json) => json.next_link(),
            State::Start | State::Opening(_) | State::Lines(_) | State::Table(_) => None,
        }
    }

    /// Returns whether a table's last row lacks cells and a line ending, as if it was cut off.
    pub fn ends_inside_row(&self) -> bool {
        matches!(&self.state, State::Table(table) if table.is_cut)
    }

    /// Returns the names in a table's header, or none for other formats.
    pub fn column_names(&self) -> Vec<&str> {
        if let State::Table(table) = &self.state { table.column_names() } else { Vec::new() }
    }

    /// Returns the API pages that a [`crate::Reader`] has seen so far.
    pub fn pages(&self) -> &[Page] {
        match &self.state {
            State::Json(json) => &json.log.pages,
            State::Rets(rets) => &rets.pages,
            _ => &[],
        }
    }

    /// Returns the most memory in bytes that decompression can use, or zero unless the input is
    /// known to be compressed. Call it between [`Input::push`] and [`Input::next`] to reserve the
    /// memory before it is allocated.
    pub fn decoder_bytes_max(&self) -> usize {
        self.text.decoder_bytes_max()
    }

    /// Returns how many bytes of text have been decompressed and decoded so far. Records share the
    /// buffers of this text, so they can keep more of it in memory than their own length.
    pub fn text_bytes(&self) -> u64 {
        self.text_bytes
    }

    /// Returns the memory in bytes of a table's current header, or zero for other formats.
    pub fn header_bytes(&self) -> usize {
        match &self.state {
            State::Table(table) => table.header_bytes(),
            State::Rets(rets) => rets.header_bytes(),
            State::Start | State::Opening(_) | State::Lines(_) | State::Json(_) => 0,
        }
    }

    fn try_next(&mut self) -> Result<Option<Record>, ShapeError> {
        if let State::Start = self.state {
            if !self.text.start(self.options.encoding)? {
                return Ok(None);
            }
            let encoding = self.text.encoding();
            let limits =
                Limits { options: self.options.clone(), layout: self.layout.clone(), encoding };
            self.state =
                State::Opening(InputPrefix { limits, held: BytesMut::new(), line: 1, seen: 0 });
        }
        loop {
            if let Some(record) = self.next_of_state()? {
                return Ok(Some(record));
            }
            match self.text.pull()? {
                Pull::Chunk(chunk) => self.push_text(chunk),
                Pull::Pending => return Ok(None),
                Pull::End if self.is_ended => return Ok(None),
                Pull::End => {
                    self.is_ended = true;
                    self.end_state();
                }
            }
        }
    }

    fn push_text(&mut self, chunk: Bytes) {
        self.text_bytes += chunk.len() as u64;
        match &mut self.state {
            State::Start => {}
            State::Opening(beginning) => beginning.held.extend_from_slice(&chunk),
            State::Lines(lines) => lines.push(chunk),
            State::Json(json) => json.push(&chunk),
            State::Table(table) => table.push(&chunk),
            State::Rets(rets) => rets.push(&chunk),
        }
    }

    fn end_state(&mut self) {
        match &mut self.state {
            State::Start | State::Opening(_) => {}
            State::Lines(lines) => lines.end(),
            State::Json(json) => json.end(),
            State::Table(table) => table.end(),
            State::Rets(rets) => rets.end(),
        }
    }

    fn next_of_state(&mut self) -> Result<Option<Record>, ShapeError> {
        if let State::Opening(beginning) = &mut self.state {
            let Some((state, above)) = beginning.open(self.is_ended)? else { return Ok(None) };
            self.above = above;
            self.state = state;
            if let State::Json(json) = &mut self.state {
                json.log.is_enabled = self.logs_pages;
            }
            if self.is_ended {
                self.end_state();
            }
        }
        if let Some(above) = self.above.take() {
            return Ok(Some(above));
        }
        match &mut self.state {
            State::Start | State::Opening(_) => Ok(None),
            State::Lines(lines) => Ok(lines.next()),
            State::Table(table) => table.next(),
            State::Rets(rets) => rets.next(),
            State::Json(json) => match json.next()? {
                Next::Record(record) => Ok(Some(record)),
                Next::Pending => Ok(None),
                Next::Lines(limits, rest, line) => {
                    self.state = lines_of(limits, rest, line);
                    if self.is_ended {
                        self.end_state();
                    }
                    self.next_of_state()
                }
            },
        }
    }
}

/// The start of an input after any blank lines, buffered for format detection.
struct InputPrefix {
    limits: Limits,
    held: BytesMut,
    /// The line number of the first buffered byte.
    line: u64,
    /// The number of bytes examined without detecting a format.
    seen: usize,
}

impl InputPrefix {
    /// Detects the format and returns its parser, with an error record for any preceding text.
    /// Returns `None` if more input is needed.
    fn open(&mut self, is_whole: bool) -> Result<Option<(State, Option<Record>)>, ShapeError> {
        let Some(first) = self.pass_blank_lines() else { return Ok(None) };
        if matches!(first, b'{' | b'[') {
            return Ok(Some((self.json(), None)));
        }
        if first == geojson::RECORD_SEPARATOR && self.limits.layout.reads_features {
            let text = self.held.split().freeze();
            return Ok(Some((lines_of(self.limits.clone(), text, self.line), None)));
        }
        // Rescan only once the buffer has doubled, to avoid quadratic work on tiny chunks.
        if !is_whole && self.held.len() < 2 * self.seen {
            return Ok(None);
        }
        self.seen = self.held.len();
        let Some(is_rets) = rets::begins(&self.held, is_whole) else { return Ok(None) };
        if is_rets {
            let mut rets = Rets::new(self.limits.clone(), self.line);
            rets.push(&self.held);
            return Ok(Some((State::Rets(Box::new(rets)), None)));
        }
        let has_returns = has_returns_only(&self.held, is_whole);
        if has_returns {
            self.held.iter_mut().for_each(feed_for_return);
        }
        match table::open(&self.held, is_whole, &self.limits)? {
            Opening::Unknown => Ok(None),
            Opening::Json(begin) => {
                let text = String::from_utf8_lossy(&self.held[..begin]);
                let detail =
                    format!("unexpected text before the JSON: {:?}", table::shown(text.trim()));
                let content = Err(BadRecord::json(detail));
                let above = Record { line: self.line, content };
                self.pass(begin);
                Ok(Some((self.json(), Some(above))))
            }
            Opening::Table(header, begin) => {
                self.pass(begin);
                let limits = self.limits.clone();
                let mut table = Table::new(limits, header, self.line, has_returns);
                table.push(&self.held);
                Ok(Some((State::Table(Box::new(table)), None)))
            }
        }
    }

    fn json(&self) -> State {
        let mut json = Json::new(self.limits.clone(), self.line);
        json.push(&self.held);
        State::Json(Box::new(json))
    }

    fn pass(&mut self, bytes: usize) {
        self.line += memchr::memchr_iter(b'\n', &self.held[..bytes]).count() as u64;
        self.held.advance(bytes);
    }

    /// Discards leading blank lines and returns the first non-whitespace byte.
    fn pass_blank_lines(&mut self) -> Option<u8> {
        let first = self.held.iter().position(|byte| !byte.is_ascii_whitespace());
        let blank = first.unwrap_or(self.held.len());
        let above = match memchr::memrchr(b'\n', &self.held[..blank]) {
            Some(feed) => feed + 1,
            None if first.is_none() && blank > SPACE_BYTES_MAX => blank,
            None => 0,
        };
        self.pass(above);
        first.map(|first| self.held[first - above])
    }
}

/// Returns whether lines end with a bare carriage return, as in Excel's Macintosh CSV format.
fn has_returns_only(text: &[u8], is_whole: bool) -> bool {
    let head = &text[..text.len().min(table::HEAD_BYTES_MAX)];
    let is_known = is_whole || text.len() > head.len();
    is_known && memchr::memchr(b'\n', head).is_none() && memchr::memchr(b'\r', head).is_some()
}

fn lines_of(limits: Limits, text: Bytes, line: u64) -> State {
    let mut lines = Lines::new(limits, line);
    lines.push(text);
    State::Lines(lines)
}
