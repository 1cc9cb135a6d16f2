//! Files in the encodings in which spreadsheets and editors save them.

use platbook_input::Options;

use crate::{read, read_with};

const TABLE: &str = "ListingKey\tCafé\r\na\tQuébec\r\n";
const LINES: &str = "{\"ListingKey\":\"é\"}\r\n";

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

#[test]
fn a_file_with_a_byte_order_mark_reads_like_a_plain_one() {
    for text in [TABLE, LINES] {
        let marked = format!("\u{feff}{text}");
        assert_eq!(read(&marked), read(text));
        assert_eq!(read(utf16(&marked, u16::to_le_bytes)), read(text));
        assert_eq!(read(utf16(&marked, u16::to_be_bytes)), read(text));
    }
}

#[test]
fn a_file_without_a_mark_is_refused_until_its_encoding_is_stated() {
    let latin = TABLE.chars().map(|character| character as u8).collect();
    for (file, encoding, text) in [
        (latin, "windows-1252", TABLE),
        (utf16(TABLE, u16::to_le_bytes), "utf-16le", TABLE),
        (utf16(LINES, u16::to_le_bytes), "utf-16le", LINES),
        (utf16(LINES, u16::to_be_bytes), "utf-16be", LINES),
    ] {
        let found = read_with(&file, &Options::default());
        assert_eq!(found.records, []);
        let error = found.end.unwrap_err().to_string();
        assert!(error.contains("--encoding") && error.contains(encoding), "{error}");
        let options = Options { encoding: encoding.parse().ok(), ..Options::default() };
        let plain = read_with(text.as_bytes(), &Options::default());
        assert_eq!(read_with(&file, &options).records, plain.records);
    }
}
