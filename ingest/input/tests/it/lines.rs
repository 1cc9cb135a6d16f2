use std::io::Write;

use platbook_input::{Options, Reader};

use super::{read, read_with, texts};

const TWO: &str = "{\"ListingKey\":\"a\"}\n{\"ListingKey\":\"b\"}\n";

#[test]
fn each_line_is_a_record_and_blank_lines_are_skipped() {
    let expected = texts(&[(1, "{\"ListingKey\":\"a\"}"), (4, "{\"ListingKey\":\"é\"}")]);
    assert_eq!(read("{\"ListingKey\":\"a\"}\r\n\r\n  \n{\"ListingKey\":\"é\"}"), expected);
    assert_eq!(read("\u{feff}{\"ListingKey\":\"a\"}\n\n\n{\"ListingKey\":\"é\"}\n\n"), expected);
    assert_eq!(read(""), []);
    assert_eq!(read("\n \n"), []);
}

#[test]
fn concatenated_files_keep_their_first_records() {
    let joined = format!("\u{feff}{TWO}\u{feff}{TWO}");
    assert_eq!(read(joined), read(format!("{TWO}{TWO}")));
}

#[test]
fn compressed_and_utf_16_lines_are_decoded() {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(TWO.as_bytes()).unwrap();
    assert_eq!(read(gzip.finish().unwrap()), read(TWO));
    assert_eq!(read(zstd::encode_all(TWO.as_bytes(), 1).unwrap()), read(TWO));
    let utf16: Vec<u8> =
        format!("\u{feff}{TWO}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(read(zstd::encode_all(&utf16[..], 1).unwrap()), read(TWO));
}

#[test]
fn a_line_with_invalid_utf_8_does_not_affect_others() {
    let input = b"{\"ListingKey\":\"a\"}\n{\"x\":\"Sub-Zero\xAE\"}\n{\"ListingKey\":\"b\"}\n";
    let found = read_with(input, &Options::default());
    let bad = "bad_utf8: byte 0xAE at byte 15 of the line is not UTF-8; save the file as \
         UTF-8, or on the command line pass --encoding, such as windows-1252";
    assert_eq!(found.records[1], (2, Err(bad.to_string())));
    assert_eq!(found.records.len(), 3);
    let options = Options { encoding: "windows-1252".parse().ok(), ..Options::default() };
    let found = read_with(input, &options);
    assert_eq!(found.records[1], (2, Ok("{\"x\":\"Sub-Zero®\"}".to_string())));
}

#[test]
fn an_oversized_line_does_not_affect_others() {
    let options = Options { record_bytes_max: 20, ..Options::default() };
    let (exact, long) = ("{\"k\":\"0123456789ab\"}", "{\"k\":\"0123456789abc\"}");
    let found = read_with(format!("{exact}\r\n{long}\n{exact}\n{long}").as_bytes(), &options);
    let bad = "listing_too_large: the record exceeds the limit of 20 bytes".to_string();
    let expected = [
        (1, Ok(exact.to_string())),
        (2, Err(bad.clone())),
        (3, Ok(exact.to_string())),
        (4, Err(bad)),
    ];
    assert_eq!(found.records, expected);
}

#[test]
fn a_reader_gives_the_records_of_a_file() {
    let mut reader = Reader::new(TWO.as_bytes(), Options::default());
    let mut lines = Vec::new();
    while let Some(record) = reader.try_next().unwrap() {
        lines.push(record.line);
    }
    assert_eq!(lines, [1, 2]);
}
