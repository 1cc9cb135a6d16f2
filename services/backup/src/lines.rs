//! The backup file format: NDJSON compressed with zstd, whose checksum detects corruption.
//!
//! ```json
//! {"at":1797490048537,"revision":"117800307981123584","id":"C1","listing":{"ListingKey":"C1"}}
//! {"at":1797490048611,"revision":"117800307985973248","id":"C2","listing":null}
//! {"lines":2,"token":"AQd_9grk"}
//! ```
//!
//! The last line is a trailer with the row count and the resume token. Format level 2 adds lines
//! of the form `{"ordering":RECORD}`, and the trailer fields `format` and `ordering`.

use std::borrow::Cow;
use std::io::{self, BufRead, BufReader, Write};

use platbook_client::changes::{Change, ChangeOp};
use platbook_protocol::backup::{OrderingCursor, OrderingRecord};
use platbook_protocol::{Revision, TimeMs};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// The newest backup format level.
const FORMAT: u32 = 2;
/// The zstd level. Level 3 uses 50% more CPU time without compressing listings any better.
const LEVEL: i32 = 2;

/// A record with the state of a listing after a change.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Line<'a> {
    /// The time of the change in milliseconds since the Unix epoch.
    at: u64,
    /// Encoded as a string, because many JSON parsers would round the number.
    #[serde(borrow)]
    revision: Cow<'a, str>,
    #[serde(borrow)]
    pub(crate) id: Cow<'a, str>,
    /// `None` for a listing that was deleted, and for a version that was forgotten.
    #[serde(borrow)]
    pub(crate) listing: Option<&'a RawValue>,
}

impl Line<'_> {
    /// Returns the time of the change.
    pub(crate) fn at(&self) -> TimeMs {
        TimeMs(self.at)
    }

    /// Parses the listing's revision after the change.
    pub(crate) fn revision(&self) -> Result<Revision, DecodeError> {
        self.revision.parse().map(Revision).map_err(|_| DecodeError::Line)
    }
}

/// A line other than the trailer.
#[derive(Debug)]
pub(crate) enum Record<'a> {
    Row(Line<'a>),
    Ordering(OrderingRecord),
}

#[derive(Serialize, Deserialize)]
struct OrderingLine {
    ordering: OrderingRecord,
}

/// The last line of a file.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Trailer {
    lines: u64,
    pub(crate) token: String,
    /// Absent at level 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    format: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ordering: Option<OrderingPosition>,
}

/// The position of a series in the ordering state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct OrderingPosition {
    /// Whether the registers hold sequence numbers instead of times.
    pub(crate) sequenced: bool,
    pub(crate) cursors: Vec<OrderingCursor>,
}

/// An error from decoding a backup file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    /// Decompression or checksum verification failed.
    #[error("the file is corrupt")]
    Decompress(#[from] io::Error),
    /// A line is not a valid record or trailer.
    #[error("the file contains an invalid backup record")]
    Line,
    /// The number of records does not match the file name or the trailer.
    #[error("expected {expected} records, but found {found}")]
    Count {
        /// The count in the file name.
        expected: u64,
        /// The number of records read.
        found: u64,
    },
}

/// Builds a compressed backup file in memory.
pub(crate) struct FileEncoder {
    out: zstd::stream::write::Encoder<'static, Vec<u8>>,
    /// The number of rows written.
    pub(crate) lines: u64,
    /// The uncompressed size of the records.
    pub(crate) bytes: usize,
}

impl FileEncoder {
    pub(crate) fn new() -> io::Result<FileEncoder> {
        let mut out = zstd::stream::write::Encoder::new(Vec::new(), LEVEL)?;
        out.include_checksum(true)?;
        Ok(FileEncoder { out, lines: 0, bytes: 0 })
    }

    /// Appends an upsert or a delete. A move between ZIPs is recorded only as its upsert.
    pub(crate) fn push(&mut self, change: &Change) -> io::Result<()> {
        let listing = match &change.what {
            ChangeOp::Upsert(Some(listing)) => Some(serde_json::from_slice(listing.body())?),
            ChangeOp::Delete => None,
            _ => return Ok(()),
        };
        let revision = change.revision.0.to_string().into();
        let id = change.id.as_str().into();
        self.lines += 1;
        self.write(&Line { at: change.at.0, revision, id, listing })
    }

    pub(crate) fn push_ordering(&mut self, ordering: OrderingRecord) -> io::Result<()> {
        self.write(&OrderingLine { ordering })
    }

    fn write(&mut self, line: &impl Serialize) -> io::Result<()> {
        let mut line = serde_json::to_vec(line)?;
        line.push(b'\n');
        self.bytes += line.len();
        self.out.write_all(&line)
    }

    /// Appends the trailer and returns the compressed file.
    pub(crate) fn finish(
        mut self,
        token: &str,
        ordering: Option<OrderingPosition>,
    ) -> io::Result<Vec<u8>> {
        let format = ordering.is_some().then_some(FORMAT);
        self.write(&Trailer { lines: self.lines, token: token.into(), format, ordering })?;
        self.out.finish()
    }
}

/// Returns whether a file is exactly one zstd frame, without decompressing it.
pub(crate) fn is_whole(compressed: &[u8]) -> bool {
    zstd::zstd_safe::find_frame_compressed_size(compressed) == Ok(compressed.len())
}

/// Calls `each` for every record and returns the trailer. `expected` is the number of rows.
pub(crate) fn read(
    compressed: &[u8],
    expected: u64,
    mut each: impl FnMut(Record<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<Trailer> {
    read_lines(compressed, expected, |record, _| each(record))
}

/// Returns a copy of a file in which `edit` has changed some records, or `None` if it changes none.
/// `edit` returns whether it has changed its record, and sees each record up to twice.
pub(crate) fn rewrite(
    compressed: &[u8],
    expected: u64,
    edit: impl Fn(&mut Record<'_>) -> anyhow::Result<bool>,
) -> anyhow::Result<Option<Vec<u8>>> {
    // Most files need no change, and compressing takes longer than reading.
    let mut is_changed = false;
    read(compressed, expected, |mut record| {
        is_changed |= edit(&mut record)?;
        Ok(())
    })?;
    if !is_changed {
        return Ok(None);
    }
    let mut copy = FileEncoder::new()?;
    let trailer = read_lines(compressed, expected, |mut record, line| {
        if !edit(&mut record)? {
            return Ok(copy.out.write_all(line)?);
        }
        Ok(match record {
            Record::Row(row) => copy.write(&row),
            Record::Ordering(ordering) => copy.push_ordering(ordering),
        }?)
    })?;
    copy.write(&trailer)?;
    let copy = copy.out.finish()?;
    // The copy is about to replace what may be the only one.
    anyhow::ensure!(read(&copy, expected, |_| Ok(()))? == trailer, "the copy differs");
    Ok(Some(copy))
}

/// Like [`read`], and also passes the text of each record.
fn read_lines(
    compressed: &[u8],
    expected: u64,
    mut each: impl FnMut(Record<'_>, &[u8]) -> anyhow::Result<()>,
) -> anyhow::Result<Trailer> {
    let mut lines = BufReader::new(zstd::stream::read::Decoder::new(compressed)?);
    let mut line = Vec::new();
    let mut found = 0;
    loop {
        line.clear();
        lines.read_until(b'\n', &mut line).map_err(DecodeError::from)?;
        if lines.fill_buf().map_err(DecodeError::from)?.is_empty() {
            break;
        }
        if line.starts_with(br#"{"ordering":"#) {
            each(Record::Ordering(parse::<OrderingLine>(&line)?.ordering), &line)?;
        } else {
            each(Record::Row(parse(&line)?), &line)?;
            found += 1;
        }
    }
    let trailer: Trailer = parse(&line)?;
    anyhow::ensure!(trailer.format <= Some(FORMAT), "the file was written by a newer release");
    anyhow::ensure!(
        trailer.lines == found && found == expected,
        DecodeError::Count { expected, found }
    );
    Ok(trailer)
}

fn parse<'a, T: Deserialize<'a>>(line: &'a [u8]) -> Result<T, DecodeError> {
    serde_json::from_slice(line).map_err(|_| DecodeError::Line)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTING: &str = r#"{"ListingKey":"a\"b","Remarks":"{\"lines\":1,\"token\":\"x\"}"}"#;

    fn compressed() -> Vec<u8> {
        let mut encoder = FileEncoder::new().unwrap();
        for number in 0..1_000_u32 {
            let listing = (number % 3 != 0).then(|| serde_json::from_str(LISTING).unwrap());
            let revision = number.to_string().into();
            let line = Line { at: number.into(), revision, id: "a\"b".into(), listing };
            serde_json::to_writer(&mut encoder.out, &line).unwrap();
            encoder.out.write_all(b"\n").unwrap();
            encoder.lines += 1;
        }
        encoder.finish("position", None).unwrap()
    }

    #[test]
    fn records_and_the_resume_token_round_trip() {
        let mut number = 0;
        let token = read(&compressed(), 1_000, |record| {
            let Record::Row(line) = record else { panic!("{record:?}") };
            assert_eq!((line.at(), line.revision()?), (TimeMs(number), Revision(number)));
            assert_eq!(line.id, "a\"b");
            assert_eq!(line.listing.map(RawValue::get), (number % 3 != 0).then_some(LISTING));
            number += 1;
            Ok(())
        });
        assert_eq!((token.unwrap().token.as_str(), number), ("position", 1_000));
    }

    #[test]
    fn corruption_is_detected_at_every_offset() {
        let whole = compressed();
        let content = |file: &[u8]| {
            let mut lines = Vec::new();
            let token = read(file, 1_000, |line| {
                lines.push(format!("{line:?}"));
                Ok(())
            });
            token.map(|token| (token, lines))
        };
        let right = content(&whole).unwrap();
        assert!(read(&whole, 999, |_| Ok(())).is_err());
        for place in 0..whole.len() {
            assert!(content(&whole[..place]).is_err(), "cut at {place}");
            let mut other = whole.clone();
            other[place] ^= 0x10;
            // One bit of the zstd header is unused.
            assert!(content(&other).map_or(true, |found| found == right), "changed at {place}");
        }
    }
}
