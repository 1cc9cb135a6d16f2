//! Turns the rows below a header into JSON objects.

use bytes::{Buf, Bytes, BytesMut};

use super::annotation::{self, Annotation};
use super::columns::{Kind, normalise};
use super::header::{Column, Header, shown};
use super::number::{Reading, is_shortened, proof, read};
use super::portal::{NOTICE, Portal};
use super::row::{Cell, RowEnd, Step, cells, enclosed_row, trim, unquoted};
use crate::error::ShapeError;
use crate::json::plain_bytes;
use crate::options::Decimal;
use crate::record::{BadRecord, Limits, Record};
use crate::text::feed_for_return;

/// Number of bytes sampled to infer a table's decimal separator.
const SAMPLE_BYTES: usize = 1 << 20;

const BROKEN_QUOTE: &str = "text follows a closing quote: double any quote inside a quoted cell, \
    and close every opening quote";

/// The byte order mark, which precedes later headers in concatenated files.
const MARK: char = '\u{feff}';
/// Labels in the ID column that mark a spreadsheet's summary row.
const TOTALS: [&str; 5] = ["total", "totals", "grand total", "sum", "count"];
/// Spreadsheet formula errors.
const ERRORS: [&str; 7] = ["#DIV/0!", "#N/A", "#NAME?", "#NULL!", "#NUM!", "#REF!", "#VALUE!"];

/// An incremental parser for the rows of a table.
pub(crate) struct Table {
    limits: Limits,
    header: Header,
    /// Unprocessed text, which starts at line number `line`.
    held: BytesMut,
    line: u64,
    row: RowEnd,
    /// Bytes of `held` that `row` has seen.
    seen: usize,
    decimal: Option<Decimal>,
    state: State,
    /// Whether lines end with a bare carriage return.
    has_returns: bool,
    is_ended: bool,
    /// Whether the last row lacks both cells and a line ending.
    pub(crate) is_cut: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Buffering a sample to infer the decimal separator.
    Sample,
    Rows,
    /// Recovering from a quoting error. Lines may belong to that cell until a complete row is seen.
    Lost,
    /// Skipping the rest of a line, before continuing in `Lost` or `Rows`.
    Skip {
        is_lost: bool,
    },
}

impl Table {
    /// Creates a parser for the rows after `header`, starting at line number `line`.
    pub(crate) fn new(limits: Limits, header: Header, line: u64, has_returns: bool) -> Table {
        let decimal = limits.options.decimal;
        let is_number = |column: &Column| matches!(column.kind, Kind::Number { .. });
        let is_decided = decimal.is_some() || !header.columns.iter().any(is_number);
        Table {
            row: RowEnd::new(header.separator),
            state: if is_decided { State::Rows } else { State::Sample },
            limits,
            header,
            held: BytesMut::new(),
            line,
            seen: 0,
            decimal,
            has_returns,
            is_ended: false,
            is_cut: false,
        }
    }

    pub(crate) fn push(&mut self, chunk: &[u8]) {
        let start = self.held.len();
        self.held.extend_from_slice(chunk);
        if self.has_returns {
            self.held[start..].iter_mut().for_each(feed_for_return);
        }
    }

    pub(crate) fn end(&mut self) {
        self.is_ended = true;
    }

    pub(crate) fn separator(&self) -> char {
        self.header.separator.into()
    }

    pub(crate) fn column_names(&self) -> Vec<&str> {
        self.header.columns.iter().map(|column| column.name.as_str()).collect()
    }

    pub(crate) fn header_bytes(&self) -> usize {
        self.header.memory_bytes
    }

    /// The next row that is not empty.
    pub(crate) fn next(&mut self) -> Result<Option<Record>, ShapeError> {
        if self.state == State::Sample {
            if self.held.len() < SAMPLE_BYTES && !self.is_ended {
                return Ok(None);
            }
            let sample = &self.held[..self.held.len().min(SAMPLE_BYTES)];
            self.decimal = decimal_of(sample, &self.header);
            self.state = State::Rows;
        }
        loop {
            if matches!(self.state, State::Skip { .. }) && !self.skip_line() {
                return Ok(None);
            }
            let limit = self.limits.options.record_bytes_max;
            let end = self.held.len().min(limit + 1);
            let step = self.row.advance(&self.held[self.seen..end]);
            let record = match step {
                Step::End(at) => self.take(self.seen + at + 1)?,
                Step::Broken(_) => Some(self.refuse(BadRecord::field(BROKEN_QUOTE), true)),
                Step::More if end <= limit && !self.is_ended => {
                    self.seen = end;
                    return Ok(None);
                }
                Step::More if self.held.is_empty() => return Ok(None),
                Step::More if self.row.is_quoted() => {
                    Some(self.refuse(BadRecord::field("a quote is opened and not closed"), true))
                }
                Step::More if end > limit => Some(self.refuse(BadRecord::too_large(limit), false)),
                Step::More => {
                    let row = String::from_utf8_lossy(&self.held[..end]);
                    let count = cells(&row, self.header.separator).count();
                    let record = self.take(end)?;
                    self.is_cut = record.is_some() && count < self.header.columns.len();
                    record
                }
            };
            if record.is_some() {
                return Ok(record);
            }
        }
    }

    /// Rejects the current row. Parsing resumes on the next line.
    fn refuse(&mut self, bad: BadRecord, is_lost: bool) -> Record {
        self.state = State::Skip { is_lost };
        self.restart();
        Record { line: self.line, content: Err(bad) }
    }

    fn restart(&mut self) {
        self.row = RowEnd::new(self.header.separator);
        self.seen = 0;
    }

    /// Skips to the next line. Returns `false` if more input is needed.
    fn skip_line(&mut self) -> bool {
        let Some(feed) = memchr::memchr(b'\n', &self.held) else {
            self.held.clear();
            return false;
        };
        self.held.advance(feed + 1);
        self.line += 1;
        let is_lost = self.state == State::Skip { is_lost: true };
        self.state = if is_lost { State::Lost } else { State::Rows };
        true
    }

    /// Converts the next `bytes` into a record. Returns `None` for an empty row or a header.
    fn take(&mut self, bytes: usize) -> Result<Option<Record>, ShapeError> {
        let text = self.held.split_to(bytes).freeze();
        let line = self.line;
        self.line += memchr::memchr_iter(b'\n', &text).count() as u64;
        self.restart();
        let row = std::str::from_utf8(&text).map(|row| row.trim_matches([MARK, '\n']));
        let content = match row {
            Ok(row) => match self.build(row) {
                Built::Record(json) if json.len() > self.limits.options.record_bytes_max => {
                    Err(BadRecord::too_large(self.limits.options.record_bytes_max))
                }
                // Callers account for a record by its length, so drop the spare capacity.
                Built::Record(json) => Ok(Bytes::from(json.into_boxed_slice())),
                Built::Bad(bad) => Err(bad),
                Built::Nothing => return Ok(None),
                Built::Header => {
                    let id_name =
                        if self.header.is_keyless { "" } else { &self.limits.options.id_name };
                    let header = Header::parse(row, self.header.separator, id_name)?;
                    self.header = header.unwrap_or_else(|| self.header.clone());
                    return Ok(None);
                }
            },
            Err(_) => self.limits.check(text, "row"),
        };
        if content.is_ok() {
            self.state = State::Rows;
        }
        Ok(Some(Record { line, content }))
    }

    fn build(&self, row: &str) -> Built {
        if row.trim_start_matches([',', '"']).starts_with(NOTICE) {
            return Built::Nothing;
        }
        let enclosed = enclosed_row(row, self.header.separator, self.header.columns.len());
        let row = enclosed.as_deref().filter(|_| self.state != State::Lost).unwrap_or(row);
        let built = match &self.header.portal {
            Some(portal) => self.build_portal_row(row, portal),
            None if self.header.is_keyless && self.header.is_repeated_by(row) => Built::Header,
            None => self.build_row(row),
        };
        match (annotation::of(row, self.header.separator, self.header.columns.len()), built) {
            (Some(Annotation::Summary(label)), Built::Record(_)) => {
                Built::Bad(BadRecord::field(format!("{label:?} marks a summary row: remove it")))
            }
            (Some(Annotation::Note), Built::Record(_)) => {
                Built::Bad(BadRecord::field("this row is a note, not a listing: remove it"))
            }
            (Some(Annotation::Units(None)), Built::Record(_) | Built::Bad(_)) => Built::Nothing,
            (Some(Annotation::Units(Some(unit))), Built::Record(_) | Built::Bad(_)) => {
                Built::Bad(BadRecord::field(format!(
                    "this row gives units such as {unit:?}: state them in a mapping, and remove it"
                )))
            }
            (_, built) => built,
        }
    }

    fn build_portal_row(&self, row: &str, portal: &Portal) -> Built {
        let columns = &self.header.columns;
        let cells: Vec<Cell<'_>> = cells(row, self.header.separator).take(columns.len()).collect();
        let texts: Vec<&str> = cells.iter().map(|cell| bare(&cell.text, Kind::Id)).collect();
        if texts.contains(&columns[portal.zip].name.as_str()) {
            return Built::Header;
        }
        let mut json = match self.build_row(row) {
            Built::Record(json) => json,
            other => return other,
        };
        json.pop();
        if let Err(bad) = portal.push_fields(&mut json, columns, &texts) {
            return Built::Bad(bad);
        }
        json.push(b'}');
        Built::Record(json)
    }

    fn build_row(&self, row: &str) -> Built {
        let columns = &self.header.columns;
        let mut json = Vec::with_capacity(row.len() + 16 * columns.len());
        let mut cells = cells(row, self.header.separator);
        let (mut count, mut is_empty, mut is_whole) = (0, true, true);
        for column in columns {
            let cell = cells.next();
            count += usize::from(cell.is_some());
            is_whole &= cell.as_ref().is_some_and(|cell| !cell.has_stray_quote);
            let text = cell.as_ref().map_or("", |cell| bare(&cell.text, column.kind));
            let text = if text.starts_with('"') && column.is_read_by_store() {
                unquoted(text)
            } else {
                text
            };
            is_empty &= text.is_empty();
            if !self.header.is_keyless && is_id_name(text, &self.limits.options.id_name) {
                return Built::Header;
            }
            if let Err(bad) = self.push_member(&mut json, column, text) {
                return Built::Bad(bad);
            }
            if let Some(name) = column.copy_to.filter(|_| !text.is_empty()) {
                json.push(b',');
                push_text(&mut json, name);
                json.push(b':');
                push_text(&mut json, text);
            }
        }
        let surplus = cells.find(|cell| !cell.text.trim().is_empty());
        if let Some(Cell { text, .. }) = surplus {
            return Built::Bad(BadRecord::field(format!(
                "the row has more cells than the header has columns ({}), such as {:?}: \
                 quote any cell that contains the separator",
                columns.len(),
                shown(&text)
            )));
        }
        if is_empty {
            return Built::Nothing;
        }
        if self.state == State::Lost && !is_whole {
            let detail = "incomplete row, possibly caused by the quoting error above";
            return Built::Bad(BadRecord::field(detail));
        }
        if count == 1 && columns.len() > 1 {
            let detail = format!("the row has one cell, the header has {}", columns.len());
            return Built::Bad(BadRecord::field(detail));
        }
        json.push(b'}');
        Built::Record(json)
    }

    fn push_member(
        &self,
        json: &mut Vec<u8>,
        column: &Column,
        text: &str,
    ) -> Result<(), BadRecord> {
        let name = &column.name;
        let is_degrees = match column.kind {
            Kind::Unnamed => return Ok(()),
            Kind::Number { is_degrees } => Some(is_degrees),
            Kind::Id => check_id(name, text).map(|()| None)?,
            // Only a mapping knows which columns of a keyless table matter.
            Kind::Text
                if text.starts_with('#') && ERRORS.contains(&text) && !self.header.is_keyless =>
            {
                return Err(broken_formula(name, text));
            }
            Kind::Text => None,
        };
        json.push(if json.is_empty() { b'{' } else { b',' });
        json.extend_from_slice(&column.key);
        if text.is_empty() {
            json.extend_from_slice(b"null");
            return Ok(());
        }
        let reading = is_degrees.map(|is_degrees| read(text, is_degrees, self.decimal));
        match reading {
            Some(Reading::Number(number)) => json.extend_from_slice(number.as_bytes()),
            Some(Reading::Nothing) => json.extend_from_slice(b"null"),
            Some(Reading::Ambiguous) => {
                return Err(BadRecord::field(format!(
                    "column {name} has {text:?}, whose decimal separator is ambiguous: \
                     specify --decimal comma or --decimal point"
                )));
            }
            Some(Reading::Text) if ERRORS.contains(&text) => {
                return Err(broken_formula(name, text));
            }
            Some(Reading::Other) => {
                return Err(BadRecord::field(format!(
                    "column {name} has {text:?}, but the table uses a different decimal \
                     separator: correct the value, or specify --decimal comma or --decimal \
                     point"
                )));
            }
            None | Some(Reading::Text) => push_text(json, text),
        }
        Ok(())
    }
}

/// The result of converting a row.
enum Built {
    Record(Vec<u8>),
    Bad(BadRecord),
    /// Another header, as found in concatenated files.
    Header,
    Nothing,
}

/// Infers the decimal separator from sample rows. Without other evidence, a semicolon delimiter
/// implies a decimal comma, because spreadsheets use it in such locales.
fn decimal_of(mut rows: &[u8], header: &Header) -> Option<Decimal> {
    let mut found = Vec::new();
    // In a comma-separated export, `1,640` has a thousands separator, but `1.640` stays in doubt.
    let mut has_points = false;
    while !rows.is_empty() {
        let end = match RowEnd::new(header.separator).advance(rows) {
            Step::End(at) => at + 1,
            Step::More => rows.len(),
            Step::Broken(at) => memchr::memchr(b'\n', rows).map_or(at, |feed| feed + 1),
        };
        let row = String::from_utf8_lossy(&rows[..end]);
        for (cell, column) in cells(row.trim_end(), header.separator).zip(&header.columns) {
            let Kind::Number { is_degrees } = column.kind else { continue };
            has_points |= cell.text.contains('.');
            let proof = proof(bare(&cell.text, column.kind), is_degrees);
            found.extend(proof.filter(|decimal| !found.contains(decimal)));
        }
        rows = &rows[end..];
    }
    match found[..] {
        [] if header.separator == b';' => Some(Decimal::Comma),
        [] if header.is_keyless && header.separator == b',' && !has_points => Some(Decimal::Point),
        [decimal] => Some(decimal),
        _ => None,
    }
}

/// Strips the markup that spreadsheets use to force a cell to be text: `="02139"`, or an apostrophe
/// before a number or formula.
fn bare(text: &str, kind: Kind) -> &str {
    // Text keeps its quotes, which may be the author's. The listing model reads through them.
    let trimmed = if kind == Kind::Text { trim(text) } else { unquoted(trim(text)) };
    if !trimmed.starts_with(['=', '\'']) {
        return if kind == Kind::Text && !trimmed.is_empty() { text } else { trimmed };
    }
    if let Some(inside) = trimmed.strip_prefix("=\"").and_then(|rest| rest.strip_suffix('"')) {
        return inside;
    }
    let is_kept = |byte: u8| byte.is_ascii_digit() || matches!(byte, b'.' | b',' | b'-' | b'+');
    match trimmed.strip_prefix('\'') {
        Some(rest) if kind == Kind::Id || rest.bytes().all(is_kept) => rest,
        Some(rest) if rest.starts_with(['=', '+', '-', '@']) => rest,
        _ if kind == Kind::Text => text,
        _ => trimmed,
    }
}

fn is_id_name(text: &str, id_name: &str) -> bool {
    let first = |text: &str| text.as_bytes().first().map(u8::to_ascii_lowercase);
    (id_name.len()..=2 * id_name.len()).contains(&text.len())
        && first(text) == first(id_name)
        && normalise(text) == normalise(id_name)
}

/// Checks the ID in the column `name`.
///
/// # Errors
///
/// Fails if a spreadsheet has rounded the ID, or if it is the label of a summary row.
pub fn check_id(name: &str, text: &str) -> Result<(), BadRecord> {
    if is_shortened(text) {
        return Err(rounded_id(name, text));
    }
    if is_total(text) {
        return Err(BadRecord::field(format!("column {name} has {text:?}: this is a summary row")));
    }
    Ok(())
}

pub(super) fn is_total(text: &str) -> bool {
    TOTALS.iter().any(|total| text.eq_ignore_ascii_case(total))
}

pub(super) fn rounded_id(name: &str, text: &str) -> BadRecord {
    BadRecord::field(format!(
        "column {name} has {text:?}: a spreadsheet has rounded the ID; format the column as text \
         and export it again"
    ))
}

fn broken_formula(name: &str, text: &str) -> BadRecord {
    let detail = format!("column {name} has {text:?}, a formula error: fix the spreadsheet");
    BadRecord::field(detail)
}

/// Appends `text` as a JSON string.
pub(super) fn push_text(json: &mut Vec<u8>, text: &str) {
    json.push(b'"');
    let mut rest = text.as_bytes();
    loop {
        let (plain, special) = rest.split_at(plain_bytes(rest));
        json.extend_from_slice(plain);
        let Some((byte, behind)) = special.split_first() else { break };
        rest = behind;
        match byte {
            b'"' | b'\\' => json.extend_from_slice(&[b'\\', *byte]),
            b'\n' => json.extend_from_slice(b"\\n"),
            b'\r' => json.extend_from_slice(b"\\r"),
            b'\t' => json.extend_from_slice(b"\\t"),
            _ => json.extend_from_slice(format!("\\u{byte:04x}").as_bytes()),
        }
    }
    json.push(b'"');
}
