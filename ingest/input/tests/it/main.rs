//! Tests of every input format. Each input is parsed both whole and in chunks of several sizes.

mod encodings;
mod exports;
mod foreign;
mod geojson;
mod json;
mod lines;
mod properties;
mod rets;
mod table;

use bytes::Bytes;
use platbook_input::{Input, Layout, Options, Record, ShapeError};

/// The records of an input, each with its line, and how reading ended.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Found {
    /// The record, or its problem's code and detail.
    records: Vec<(u64, Result<String, String>)>,
    end: Result<(), ShapeError>,
}

/// Parses `input` whole and in chunks, and asserts that the results are identical.
fn read_with(input: &[u8], options: &Options) -> Found {
    let whole = read_in_pieces(input, input.len().max(1), options);
    for piece_bytes in [1, 2, 3, 7, 64, 1000] {
        assert_eq!(read_in_pieces(input, piece_bytes, options), whole, "pieces of {piece_bytes}");
    }
    whole
}

fn read_in_pieces(input: &[u8], piece_bytes: usize, options: &Options) -> Found {
    let mut pieces = input.chunks(piece_bytes);
    let mut layout = Layout::default();
    layout.reads_features = true;
    let mut reader = Input::new(options.clone()).with_layout(layout);
    let mut records = Vec::new();
    let mut is_ended = false;
    loop {
        match reader.next() {
            Ok(Some(record)) => records.push(plain(record)),
            Ok(None) if is_ended => return Found { records, end: Ok(()) },
            Ok(None) => match pieces.next() {
                Some(piece) => reader.push(Bytes::copy_from_slice(piece)),
                None => {
                    reader.end();
                    is_ended = true;
                }
            },
            Err(error) => {
                assert_eq!(reader.next(), Err(error.clone()), "the error is repeated");
                return Found { records, end: Err(error) };
            }
        }
    }
}

fn plain(record: Record) -> (u64, Result<String, String>) {
    let content = match record.content {
        Ok(bytes) => {
            assert!(!bytes.contains(&b'\n'), "a record is one line: {bytes:?}");
            Ok(String::from_utf8(bytes.to_vec()).expect("a record is UTF-8"))
        }
        Err(bad) => Err(format!("{}: {}", bad.code.as_str(), bad.detail)),
    };
    (record.line, content)
}

/// Parses valid input and returns its records with their line numbers.
fn read(input: impl AsRef<[u8]>) -> Vec<(u64, String)> {
    let found = read_with(input.as_ref(), &Options::default());
    assert_eq!(found.end, Ok(()));
    let good = |(line, content): (u64, Result<String, String>)| (line, content.expect("a record"));
    found.records.into_iter().map(good).collect()
}

fn texts(records: &[(u64, &str)]) -> Vec<(u64, String)> {
    records.iter().map(|(line, text)| (*line, (*text).to_string())).collect()
}
