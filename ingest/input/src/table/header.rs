//! Finds a table's header row by looking for the ID column.

use std::collections::HashMap;

use super::columns::{Kind, normalise, spelling};
use super::keyless;
use super::portal::{self, Portal};
use super::row::{Cell, RowEnd, Step, cells, unquoted};
use super::rows::push_text;
use crate::error::ShapeError;
use crate::foreign;
use crate::options::IdColumn;
use crate::record::Limits;

/// Maximum size of the header and the text above it.
pub(crate) const HEAD_BYTES_MAX: usize = 256 << 10;
/// Maximum number of lines searched for the header, including empty ones.
pub(crate) const HEAD_LINES_MAX: usize = 50;
pub(super) const SEPARATORS: [u8; 4] = *b",;\t|";
/// Limits on the columns and characters shown in an error message.
const SHOWN_MAX: usize = 20;
const SHOWN_CHARS_MAX: usize = 60;

/// One column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) kind: Kind,
    /// The name encoded as a JSON key, including the colon.
    pub(super) key: Vec<u8>,
    /// The standard field that also receives the value.
    pub(super) copy_to: Option<&'static str>,
}

impl Column {
    /// Returns whether the store places or orders a listing by this column, as it is written.
    pub(super) fn is_read_by_store(&self) -> bool {
        let names = ["PostalCode", "StateOrProvince", "ModificationTimestamp"];
        self.copy_to.is_some() || names.contains(&self.name.as_str())
    }
}

/// A table's columns and delimiter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(super) separator: u8,
    pub(super) columns: Vec<Column>,
    /// Set if the table is a portal export without an ID column.
    pub(super) portal: Option<Portal>,
    /// Whether the header was found without an ID column.
    pub(super) is_keyless: bool,
    /// The approximate memory of the columns.
    pub(super) memory_bytes: usize,
}

/// The detected format of text that does not start with JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Opening {
    /// More input is needed.
    Unknown,
    /// JSON that starts at this offset, after other text.
    Json(usize),
    /// A table, whose first row begins at this byte.
    Table(Header, usize),
}

impl Header {
    /// Parses a row as a header. Returns `None` if it has no ID column, unless `id_name` is empty.
    pub(crate) fn parse(
        row: &str,
        separator: u8,
        id_name: &str,
    ) -> Result<Option<Header>, ShapeError> {
        let is_keyless = id_name.is_empty();
        let mut seen: HashMap<String, usize> = HashMap::new();
        let mut column = |name: &str| {
            let kind = Kind::of(name, id_name);
            let name = match kind {
                Kind::Id => id_name,
                Kind::Number { .. } | Kind::Text => spelling(name).unwrap_or(name),
                Kind::Unnamed => name,
            };
            // A mapping can choose between columns of one name once they are numbered.
            let count =
                is_keyless.then(|| *seen.entry(name.into()).and_modify(|n| *n += 1).or_insert(1));
            let name = match count {
                Some(count @ 2..) => format!("{name} ({count})"),
                _ => name.to_string(),
            };
            let mut key = Vec::new();
            push_text(&mut key, &name);
            key.push(b':');
            Column { name, kind, key, copy_to: None }
        };
        // MLS exports leave even the status without a heading, and a mapping needs a name for it.
        let named = |(at, cell): (usize, Cell<'_>)| match unquoted(cell.text.trim()) {
            "" if is_keyless => column(&format!("Column {}", at + 1)),
            name => column(name),
        };
        let mut columns: Vec<Column> = cells(row, separator).enumerate().map(named).collect();
        let has_id = columns.iter().any(|column| column.kind == Kind::Id);
        let may_be_portal = !has_id && id_name == portal::ID_NAME;
        let portal = if may_be_portal { Portal::detect(&mut columns) } else { None };
        if !has_id && portal.is_none() && !is_keyless {
            return Ok(None);
        }
        if has_id && id_name == portal::ID_NAME {
            copy_zip(&mut columns);
        }
        while columns.last().is_some_and(|column| column.kind == Kind::Unnamed) {
            columns.pop();
        }
        for (at, column) in columns.iter().enumerate() {
            let is_same = |other: &Column| other.name == column.name;
            if column.kind != Kind::Unnamed && columns[..at].iter().any(is_same) {
                return Err(ShapeError::RepeatedColumn { name: column.name.clone() });
            }
        }
        columns.shrink_to_fit();
        let bytes =
            |column: &Column| size_of::<Column>() + column.name.capacity() + column.key.capacity();
        let memory_bytes = columns.iter().map(bytes).sum();
        Ok(Some(Header { separator, columns, portal, is_keyless, memory_bytes }))
    }

    /// Returns whether a row consists of this header's names, in any order.
    pub(super) fn is_repeated_by(&self, row: &str) -> bool {
        fn letters(name: &str) -> impl Iterator<Item = u8> {
            name.bytes().filter(|byte| !b" _".contains(byte)).map(|byte| byte.to_ascii_lowercase())
        }
        let mut names = cells(row, self.separator).filter(|cell| !cell.text.is_empty()).peekable();
        names.peek().is_some()
            && names.all(|cell| {
                self.columns.iter().any(|one| letters(&one.name).eq(letters(unquoted(&cell.text))))
            })
    }
}

/// Copies a column such as `Zip` to `PostalCode`, the only name that the store looks up. The state
/// is copied with it, because the store needs it to restore a leading zero.
fn copy_zip(columns: &mut [Column]) {
    let names: Vec<String> = columns.iter().map(|column| normalise(&column.name)).collect();
    let find = |wanted: &str| names.iter().position(|name| name == wanted);
    let zip = portal::ZIP_NAMES.into_iter().find_map(find);
    let (Some(zip), None) = (zip, find("postalcode")) else { return };
    columns[zip].copy_to = Some("PostalCode");
    if let (Some(state), None) = (find("state"), find("stateorprovince")) {
        columns[state].copy_to = Some("StateOrProvince");
    }
}

/// Classifies text that does not start with JSON. `is_whole` is true if the input has ended.
pub(crate) fn open(text: &[u8], is_whole: bool, limits: &Limits) -> Result<Opening, ShapeError> {
    let keyed = open_keyed(text, is_whole, &limits.options.id_name);
    match (limits.layout.id_column, &keyed) {
        (IdColumn::Ignored, _) | (IdColumn::Optional, Err(ShapeError::NoIdColumn { .. })) => {
            keyless::open(text, is_whole)?.map_or(keyed, Ok)
        }
        (IdColumn::Required | IdColumn::Optional, _) => keyed,
    }
}

/// Searches line by line for a header with the ID column.
fn open_keyed(text: &[u8], is_whole: bool, id_name: &str) -> Result<Opening, ShapeError> {
    let (text, is_whole) = match text.len() > HEAD_BYTES_MAX {
        true => (&text[..HEAD_BYTES_MAX], true),
        false => (text, is_whole),
    };
    let mut separators = SEPARATORS.to_vec();
    let mut at = 0;
    let mut has_undecoded_header = false;
    for _ in 0..HEAD_LINES_MAX {
        let end = match memchr::memchr(b'\n', &text[at..]) {
            Some(end) => at + end + 1,
            None if is_whole => text.len(),
            None => return Ok(Opening::Unknown),
        };
        let line = text[at..end].trim_ascii();
        if begins_json(text[at..].trim_ascii_start()) {
            return Ok(Opening::Json(at));
        }
        if let Some([separator]) = line.strip_prefix(b"sep=")
            && separator.is_ascii_punctuation()
            && *separator != b'"'
        {
            separators = vec![*separator];
        }
        let names = normalise(&String::from_utf8_lossy(line));
        let may_be_header = names.contains(&normalise(id_name)) || names.contains("zip");
        for &separator in separators.iter().filter(|_| may_be_header) {
            let end = match RowEnd::new(separator).advance(&text[at..]) {
                Step::End(end) => at + end + 1,
                Step::More if is_whole => text.len(),
                Step::More => return Ok(Opening::Unknown),
                Step::Broken(_) => continue,
            };
            let Ok(row) = std::str::from_utf8(&text[at..end]) else {
                let row = String::from_utf8_lossy(&text[at..end]);
                let header = Header::parse(row.trim_end(), separator, id_name);
                has_undecoded_header |= !matches!(header, Ok(None));
                continue;
            };
            let row = row.strip_suffix('\n').unwrap_or(row);
            if let Some(header) = Header::parse(row, separator, id_name)? {
                return Ok(Opening::Table(header, end));
            }
        }
        at = end;
        if at == text.len() && is_whole {
            break;
        }
    }
    let undecoded = has_undecoded_header.then_some(foreign::HEADER_NOT_UTF_8);
    Err(foreign::name(text).or(undecoded).unwrap_or_else(|| no_header(text, &separators, id_name)))
}

/// Whether this is an object, or a list of them.
fn begins_json(text: &[u8]) -> bool {
    let inside = text.strip_prefix(b"[").map(<[u8]>::trim_ascii_start);
    inside.unwrap_or(text).starts_with(b"{")
}

/// Builds the error for a missing header, assuming that the widest row was intended as one.
pub(crate) fn no_header(text: &[u8], separators: &[u8], id_name: &str) -> ShapeError {
    let text = String::from_utf8_lossy(text);
    let rows = text.lines().take(HEAD_LINES_MAX).flat_map(|row| {
        separators.iter().map(move |&separator| {
            cells(row, separator).map(|cell| cell.text.into_owned()).collect::<Vec<_>>()
        })
    });
    let widest = rows.reduce(|widest, row| if row.len() > widest.len() { row } else { widest });
    match widest.filter(|row| row.len() > 1) {
        Some(row) => {
            let more = if row.len() > SHOWN_MAX { ", ..." } else { "" };
            let row: Vec<String> = row.iter().take(SHOWN_MAX).map(|cell| shown(cell)).collect();
            let columns = format!("{}{more}", row.join(", "));
            ShapeError::NoIdColumn { id_name: id_name.to_string(), columns }
        }
        None => {
            let begins = shown(text.trim().lines().next().unwrap_or_default());
            ShapeError::NoRecords { begins, id_name: id_name.to_string() }
        }
    }
}

/// Truncates `text` for display in an error message.
pub(crate) fn shown(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_string(),
    }
}
