//! Reads RETS search responses in the COMPACT and COMPACT-DECODED formats.
//!
//! A response is XML with one `COLUMNS` element and one `DATA` element for each row, whose cells
//! are separated by the character that `DELIMITER` names. Servers often escape text incorrectly, so
//! an XML parser would lose a whole response to one `&`. `elements` looks only for the tags of this
//! format instead. Each row then passes through the CSV parser, so both follow the same rules.

mod cells;
mod elements;

use std::borrow::Cow;

use encoding_rs::UTF_8;

use self::elements::{Element, Elements, attribute};
use crate::error::ShapeError;
use crate::foreign::HEADER_NOT_UTF_8;
use crate::json::{PAGES_MAX, Page};
use crate::options::{Decimal, Encoding, IdColumn};
use crate::record::{BadRecord, Limits, Record, RecordCode};
use crate::table::{self, Header, Table};

/// The number of bytes in which the root element must start. HTTP headers may precede it.
const PROLOG_BYTES_MAX: usize = 4 << 10;
/// The reply codes for success, "no records found" and "maximum records exceeded".
const SUCCESS: &str = "0";
const NO_RECORDS: &str = "20201";
const MORE_RECORDS: &str = "20208";
const MISLABELLED: &str =
    "correct the declaration, or on the command line pass --encoding, such as utf-8";
const MISLABELLED_HEADER: ShapeError = ShapeError::Foreign {
    what: "a RETS response whose COLUMNS are not in the declared encoding",
    remedy: MISLABELLED,
};

/// Returns whether text starts a RETS response, or `None` if more input is needed.
pub(crate) fn begins(text: &[u8], is_whole: bool) -> Option<bool> {
    const HTTP: &[u8] = b"HTTP/";
    let start = text.trim_ascii_start();
    if !start.starts_with(b"<") && !HTTP.starts_with(&start[..start.len().min(HTTP.len())]) {
        return Some(false);
    }
    let prolog = &text[..text.len().min(PROLOG_BYTES_MAX)];
    let root = memchr::memmem::find(prolog, b"<RETS");
    if root.is_some_and(|at| memchr::memmem::find(&prolog[at..], b"ReplyCode").is_some()) {
        return Some(true);
    }
    (is_whole || text.len() >= PROLOG_BYTES_MAX).then_some(false)
}

/// An incremental parser for one or several concatenated responses.
pub(crate) struct Rets {
    limits: Limits,
    elements: Elements,
    delimiter: char,
    /// The encoding of the XML declaration, unless it is UTF-8 or another one has been stated.
    declared: Option<Encoding>,
    rows: Option<Rows>,
    /// Whether `</RETS>` is still to come.
    is_open: bool,
    /// The responses so far. The last one is being read.
    pub(crate) pages: Vec<Page>,
}

/// The parser for the rows below one `COLUMNS` element.
struct Rows {
    table: Table,
    /// The number of cells in a row, without the delimiters around it.
    width: usize,
    /// Whether a row starts with a delimiter. The standard requires it, but not all servers comply.
    has_leading_delimiter: bool,
}

impl Rets {
    /// Creates a parser for text that starts at line number `line`.
    pub(crate) fn new(mut limits: Limits, line: u64) -> Rets {
        limits.options.decimal.get_or_insert(Decimal::Point);
        Rets {
            elements: Elements::new(limits.options.record_bytes_max, line),
            limits,
            delimiter: '\t',
            declared: None,
            rows: None,
            is_open: false,
            pages: Vec::new(),
        }
    }

    pub(crate) fn push(&mut self, chunk: &[u8]) {
        self.elements.push(chunk);
    }

    pub(crate) fn end(&mut self) {
        self.elements.end();
    }

    /// Returns a stand-in for the link to the next page, which RETS does not have.
    pub(crate) fn next_link(&self) -> Option<&str> {
        self.pages.last()?.has_more.then_some("MAXROWS")
    }

    fn page(&mut self) -> &mut Page {
        if self.pages.is_empty() {
            self.pages.push(Page::default());
        }
        self.pages.last_mut().expect("there is a page")
    }

    pub(crate) fn header_bytes(&self) -> usize {
        self.rows.as_ref().map_or(0, |rows| rows.table.header_bytes())
    }

    /// Returns the next row, or `None` if more input is needed or the input has ended.
    pub(crate) fn next(&mut self) -> Result<Option<Record>, ShapeError> {
        while let Some((line, element)) = self.elements.next() {
            let content = match element {
                Element::Tag(tag) => self.tag(&String::from_utf8_lossy(&tag))?.map(Err),
                Element::Columns(text) => self.columns(&text).map(|()| None)?,
                Element::Data(text) => {
                    self.page().records += 1;
                    self.data(&text)?
                }
                Element::TooLarge => {
                    Some(Err(BadRecord::too_large(self.limits.options.record_bytes_max)))
                }
                Element::End => std::mem::take(&mut self.is_open).then(|| Err(truncated())),
            };
            if let Some(content) = content {
                return Ok(Some(Record { line, content }));
            }
        }
        Ok(None)
    }

    /// Handles the text between `<` and `>`, and returns the problem that it reports.
    fn tag(&mut self, tag: &str) -> Result<Option<BadRecord>, ShapeError> {
        let name = tag.trim_end_matches('/').split_whitespace().next().unwrap_or_default();
        match name {
            "?xml" => {
                let declared = attribute(tag, "encoding").and_then(|name| name.parse().ok());
                // A declaration that can be read as ASCII is not in UTF-16, whatever it says.
                self.declared = declared.filter(|Encoding(declared)| {
                    self.limits.encoding.is_none() && declared.output_encoding() != UTF_8
                });
            }
            "RETS" => {
                let was_open = std::mem::replace(&mut self.is_open, !tag.ends_with('/'));
                self.delimiter = '\t';
                self.rows = None;
                if self.pages.len() < PAGES_MAX {
                    self.pages.push(Page::default());
                }
                return Ok(self.reply(tag).or_else(|| was_open.then(truncated)));
            }
            // A server that fails while it sends the rows reports that after them.
            "RETS-STATUS" => return Ok(self.reply(tag)),
            "/RETS" => self.is_open = false,
            "MAXROWS" => self.page().has_more = true,
            "COUNT" => self.page().total = attribute(tag, "Records").and_then(|n| n.parse().ok()),
            "DELIMITER" => {
                let code = attribute(tag, "value").and_then(|hex| u8::from_str_radix(hex, 16).ok());
                self.delimiter = code.filter(u8::is_ascii).map(char::from).ok_or(foreign(
                    "a RETS response whose DELIMITER is not two hexadecimal digits",
                    "download it again",
                ))?;
            }
            _ if name.starts_with("METADATA") => {
                return Err(foreign("RETS metadata", "save the response to a Search request"));
            }
            _ if name.starts_with(['/', '!', '?']) => {}
            _ => {
                let remedy = "send a Search request with Format=COMPACT-DECODED";
                return Err(foreign("a RETS response in another format than COMPACT", remedy));
            }
        }
        Ok(None)
    }

    fn reply(&mut self, tag: &str) -> Option<BadRecord> {
        let code = attribute(tag, "ReplyCode")?;
        self.page().has_more |= code == MORE_RECORDS;
        let text = table::shown(attribute(tag, "ReplyText").unwrap_or_default());
        (![SUCCESS, NO_RECORDS, MORE_RECORDS].contains(&code)).then(|| {
            BadRecord::field(format!(
                "the RETS server reported error {code:.10}, {text:?}: correct the request and \
                 download the response again"
            ))
        })
    }

    fn cells(&self, text: &[u8]) -> Result<Vec<String>, BadRecord> {
        if let Some(declared) = self.declared {
            return Ok(cells::split(&decode(text, declared)?, self.delimiter));
        }
        let text = self.limits.check(text.to_vec().into(), "row")?;
        Ok(cells::split(&String::from_utf8_lossy(&text), self.delimiter))
    }

    fn columns(&mut self, text: &[u8]) -> Result<(), ShapeError> {
        let error = if self.declared.is_some() { MISLABELLED_HEADER } else { HEADER_NOT_UTF_8 };
        let mut names = self.cells(text).map_err(|_| error)?;
        let has_leading_delimiter = names.first().is_some_and(|name| name.trim().is_empty());
        names.drain(..usize::from(has_leading_delimiter));
        names.pop_if(|name| name.trim().is_empty());
        let row = cells::to_csv(&names);
        let id_name = &self.limits.options.id_name;
        let id_names: &[&str] = match self.limits.layout.id_column {
            IdColumn::Required => &[id_name],
            IdColumn::Optional => &[id_name, ""],
            IdColumn::Ignored => &[""],
        };
        let header = id_names.iter().find_map(|id| Header::parse(&row, b',', id).transpose());
        let header = header.ok_or_else(|| table::no_header(row.as_bytes(), b",", id_name))??;
        let table = Table::new(self.limits.clone(), header, 1, false);
        self.rows = Some(Rows { table, width: names.len(), has_leading_delimiter });
        Ok(())
    }

    /// Converts a row. Returns `None` if it is empty.
    fn data(&mut self, text: &[u8]) -> Result<Option<Result<bytes::Bytes, BadRecord>>, ShapeError> {
        let cells = self.cells(text);
        let Some(rows) = &mut self.rows else {
            return Err(foreign("a RETS response without COLUMNS", "download it again"));
        };
        let row = match cells.and_then(|cells| rows.to_csv(cells)) {
            Ok(row) if row.len() < self.limits.options.record_bytes_max => row + "\n",
            Ok(_) => {
                return Ok(Some(Err(BadRecord::too_large(self.limits.options.record_bytes_max))));
            }
            Err(bad) => return Ok(Some(Err(bad))),
        };
        rows.table.push(row.as_bytes());
        Ok(rows.table.next()?.map(|record| record.content))
    }
}

impl Rows {
    /// Checks the number of cells, because a delimiter inside a value shifts all later ones.
    fn to_csv(&self, mut cells: Vec<String>) -> Result<String, BadRecord> {
        if self.has_leading_delimiter && cells[0].trim().is_empty() {
            cells.remove(0);
        }
        if cells.len() > self.width {
            cells.pop_if(|last| last.trim().is_empty());
        }
        if cells.len() != self.width {
            return Err(BadRecord::field(format!(
                "the row has {} cells, but COLUMNS names {}: a value may contain the delimiter",
                cells.len(),
                self.width
            )));
        }
        Ok(cells::to_csv(&cells))
    }
}

/// Decodes a row in the encoding that its response declares.
fn decode(text: &[u8], declared: Encoding) -> Result<Cow<'_, str>, BadRecord> {
    // Any bytes are valid Windows-1252, so a mislabelled `é` would be stored as `Ã©`.
    let is_utf_8 = !text.is_ascii() && std::str::from_utf8(text).is_ok();
    let decoded = declared.0.decode_without_bom_handling_and_without_replacement(text);
    decoded.filter(|_| !is_utf_8).ok_or_else(|| {
        let detail = format!("the row is not in the declared encoding; {MISLABELLED}");
        BadRecord { code: RecordCode::BadUtf8, detail }
    })
}

fn foreign(what: &'static str, remedy: &'static str) -> ShapeError {
    ShapeError::Foreign { what, remedy }
}

fn truncated() -> BadRecord {
    BadRecord::field("the RETS response ends before </RETS>: it may be truncated")
}
