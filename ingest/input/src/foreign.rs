//! Recognises unsupported formats by their magic bytes.

use crate::chunks::Chunks;
use crate::error::ShapeError;

const UNPACK: &str = "unpack it first";
const EXPORT: &str = "export the listings as CSV or JSON";
const SAVE: &str = "save the sheet as CSV UTF-8";

const SIGNATURES: [(&[u8], &str, &str); 14] = [
    (b"\x1F\x8B", "compressed twice, with gzip inside", UNPACK),
    (b"\x28\xB5\x2F\xFD", "compressed twice, with zstd inside", UNPACK),
    (b"BZh", "compressed with bzip2", UNPACK),
    (b"\xFD7zXZ\0", "compressed with xz", UNPACK),
    (b"7z\xBC\xAF\x27\x1C", "a 7z archive", UNPACK),
    (b"Rar!\x1A\x07", "a RAR archive", UNPACK),
    (b"\x04\x22\x4D\x18", "compressed with lz4", UNPACK),
    (b"PAR1", "a Parquet file", EXPORT),
    (b"Obj\x01", "an Avro file", EXPORT),
    (b"SQLite format 3\0", "an SQLite database", EXPORT),
    (b"%PDF-", "a PDF document", EXPORT),
    (b"\xD0\xCF\x11\xE0\xA1\xB1\x1A\xE1", "an old Excel workbook (.xls)", SAVE),
    (b"\xFF\xFE\0\0", "text in UTF-32", "save it as UTF-8"),
    (b"\0\0\xFE\xFF", "text in UTF-32", "save it as UTF-8"),
];
/// The error for a ZIP archive that is not a workbook.
pub(crate) const ARCHIVE: ShapeError =
    ShapeError::Foreign { what: "a ZIP archive", remedy: UNPACK };
/// The error for input that has a zero in one of its first two bytes.
pub(crate) const UNMARKED_UTF_16: ShapeError = ShapeError::Foreign {
    what: "binary data, or UTF-16 without a byte-order mark",
    remedy: "save it as UTF-8, or on the command line pass --encoding, such as utf-16le or \
             utf-16be",
};
/// The advice for text that is not UTF-8.
pub(crate) const NAME_ENCODING: &str =
    "save the file as UTF-8, or on the command line pass --encoding, such as windows-1252";
/// The error for a header with bytes that are not UTF-8.
pub(crate) const HEADER_NOT_UTF_8: ShapeError =
    ShapeError::Foreign { what: "a table whose header is not UTF-8", remedy: NAME_ENCODING };
pub(crate) const ZIP: &[u8] = b"PK\x03\x04";
/// How many bytes of a ZIP archive are searched for signs of an Excel workbook.
const ZIP_BYTES: usize = 4 << 10;
/// The offset and value of the tar magic bytes.
const TAR: (usize, &[u8]) = (257, b"ustar");

/// Fails if the input is in an unsupported format. Returns `None` if more input is needed.
pub(crate) fn recognise(chunks: &Chunks) -> Option<Result<(), ShapeError>> {
    for (signature, what, remedy) in SIGNATURES {
        if chunks.starts_with(signature)? {
            return Some(Err(ShapeError::Foreign { what, remedy }));
        }
    }
    if !chunks.starts_with(ZIP)? {
        return Some(Ok(()));
    }
    let head = chunks.peek(ZIP_BYTES);
    if head.len() < ZIP_BYTES && !chunks.is_ended() {
        return None;
    }
    let has = |name: &[u8]| memchr::memmem::find(&head, name).is_some();
    Some(Err(match has(b"xl/") || has(b"[Content_Types].xml") {
        true => ShapeError::Foreign { what: "an Excel workbook (.xlsx)", remedy: SAVE },
        false => ARCHIVE,
    }))
}

/// Tries to identify the format of input that is neither JSON nor a table.
pub(crate) fn name(text: &[u8]) -> Option<ShapeError> {
    let start: Vec<u8> = text.trim_ascii_start().iter().take(200).copied().collect();
    let start = start.to_ascii_lowercase();
    let has = |name: &[u8]| memchr::memmem::find(&start, name).is_some();
    let (what, remedy) = if text.get(TAR.0..).is_some_and(|text| text.starts_with(TAR.1)) {
        ("a tar archive", UNPACK)
    } else if start.starts_with(b"<") && (has(b"<!doctype html") || has(b"<html")) {
        ("an HTML page", "check whether the download returned an error page")
    } else if start.starts_with(b"<") {
        ("XML", EXPORT)
    } else if start.contains(&0) {
        ("binary data", EXPORT)
    } else {
        return None;
    };
    Some(ShapeError::Foreign { what, remedy })
}
