//! Reads one sheet of an Excel workbook (`.xlsx`) as a table.
//!
//! A workbook is a ZIP archive with its directory at the end, so it is first copied to a temporary
//! file and checked against the size limits. The shared strings stay in memory and the cells are
//! streamed. Each row passes through the CSV parser, so both formats follow the same rules.
//!
//! The cell reader borrows the workbook. A thread owns both and sends records through a bounded
//! channel, which also turns a panic on a malformed file into an error.

mod archive;
mod sheet;

use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Mutex, PoisonError};

use calamine::{Reader, SheetType, SheetVisible, Xlsx};

use self::sheet::Rows;
use crate::error::{ReadError, ShapeError};
use crate::options::{Decimal, IdColumn, Layout, Options};
use crate::record::{Limits, Record};
use crate::table::{self, Header, Table};

/// The number of records that the thread reads ahead.
const RECORDS_AHEAD: usize = 32;

type Book = Xlsx<BufReader<File>>;
/// Returns the header of a sheet, and the number of rows up to and including it.
type FindHeader = fn(&mut Rows<'_>, &Options) -> Result<(Header, usize), ReadError>;
type Next = Result<Option<Record>, ReadError>;

/// The records of a sheet. The mutex only makes the type `Sync`.
pub(crate) struct Workbook(Mutex<Receiver<Next>>);

impl Workbook {
    /// Starts reading the named sheet, or else the only visible sheet that has an ID column.
    pub(crate) fn open(
        source: &mut dyn Read,
        mut options: Options,
        layout: Layout,
        sheet: Option<String>,
    ) -> Result<Workbook, ReadError> {
        let file = archive::spool(source)?;
        options.decimal.get_or_insert(Decimal::Point);
        let (sender, records) = mpsc::sync_channel(RECORDS_AHEAD);
        std::thread::Builder::new().name("workbook".to_string()).spawn(move || {
            let end = send_records(file, &options, layout, sheet, &sender);
            // The receiver is gone if the caller stopped early.
            let _ = sender.send(end.map(|()| None));
        })?;
        Ok(Workbook(Mutex::new(records)))
    }

    /// Returns the next record. It must not be called again after `None`.
    pub(crate) fn try_next(&mut self) -> Next {
        let records = self.0.get_mut().unwrap_or_else(PoisonError::into_inner);
        records.recv().unwrap_or_else(|_| Err(corrupt("reading stopped before the last row")))
    }
}

fn invalid(message: String) -> ReadError {
    io::Error::new(io::ErrorKind::InvalidData, message).into()
}

fn corrupt(reason: impl Display) -> ReadError {
    invalid(format!("the workbook is corrupt ({reason}): save it again, or export it as CSV"))
}

fn send_records(
    file: File,
    options: &Options,
    layout: Layout,
    sheet: Option<String>,
    records: &SyncSender<Next>,
) -> Result<(), ReadError> {
    let mut book = Book::new(BufReader::new(file)).map_err(corrupt)?;
    let names = book.sheet_names();
    if let Some(name) = sheet.as_ref().filter(|name| !names.contains(name)) {
        return Err(invalid(format!("no sheet is named {name:?}; choose from {names:?}")));
    }
    let mut locate = |find: FindHeader| -> Result<_, ReadError> {
        let sheet = sheet.clone().map_or_else(|| choose_sheet(&mut book, options, find), Ok)?;
        Ok((find(&mut Rows::open(&mut book, &sheet, options)?, options)?, sheet))
    };
    let ((header, head_rows), sheet) = match layout.id_column {
        IdColumn::Required => locate(find_header)?,
        IdColumn::Ignored => locate(find_any_header)?,
        IdColumn::Optional => match locate(find_header) {
            Err(ReadError::Shape(ShapeError::NoIdColumn { .. })) => locate(find_any_header)?,
            found => found?,
        },
    };
    let mut rows = Rows::open(&mut book, &sheet, options)?;
    for _ in 0..head_rows {
        rows.try_next()?;
    }
    let limits = Limits { options: options.clone(), layout, encoding: None };
    let mut table = Table::new(limits, header, 1, false);
    while let Some((line, row)) = rows.try_next()? {
        let record = match row {
            Ok(row) => {
                table.push(row.as_bytes());
                table.next()?.map(|record| Record { line, ..record })
            }
            Err(bad) => Some(Record { line, content: Err(bad) }),
        };
        if record.is_some() && records.send(Ok(record)).is_err() {
            break;
        }
    }
    Ok(())
}

/// Refuses to choose among several sheets: loading one would silently omit listings, and loading
/// all could overwrite listings with rows about their rooms or open houses.
fn choose_sheet(book: &mut Book, options: &Options, find: FindHeader) -> Result<String, ReadError> {
    let mut sheets = book.sheets_metadata().to_vec();
    sheets.retain(|sheet| {
        sheet.visible == SheetVisible::Visible && sheet.typ == SheetType::WorkSheet
    });
    let mut names = Vec::new();
    let mut first_error = None;
    for sheet in sheets {
        match find(&mut Rows::open(book, &sheet.name, options)?, options) {
            Ok(_) => names.push(sheet.name),
            Err(ReadError::Shape(ShapeError::NoRecords { .. })) => {}
            Err(error @ ReadError::Shape(ShapeError::NoIdColumn { .. })) => {
                first_error.get_or_insert(error);
            }
            Err(error) => return Err(error),
        }
    }
    if names.len() > 1 {
        return Err(invalid(format!(
            "the sheets {names:?} all have listings: select one with --sheet"
        )));
    }
    let empty = || invalid(format!("no visible sheet has a column named {}", options.id_name));
    names.pop().ok_or_else(|| first_error.unwrap_or_else(empty))
}

fn find_any_header(rows: &mut Rows<'_>, options: &Options) -> Result<(Header, usize), ReadError> {
    let mut head = Vec::new();
    while head.len() < table::HEAD_LINES_MAX
        && let Some((_, Ok(row))) = rows.try_next()?
    {
        head.push(row);
    }
    match table::keyless_header(&head, b',')? {
        Some((header, at)) => Ok((header, at + 1)),
        None => Err(table::no_header(head.concat().as_bytes(), b",", &options.id_name).into()),
    }
}

fn find_header(rows: &mut Rows<'_>, options: &Options) -> Result<(Header, usize), ReadError> {
    let mut head = String::new();
    for count in 1..=table::HEAD_LINES_MAX {
        let Some((_, Ok(row))) = rows.try_next()? else { break };
        if let Some(header) = Header::parse(row.trim_end(), b',', &options.id_name)? {
            return Ok((header, count));
        }
        head.push_str(&row);
    }
    Err(table::no_header(head.as_bytes(), b",", &options.id_name).into())
}
