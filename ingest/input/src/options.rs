//! Parser options.

use std::fmt;
use std::str::FromStr;

/// The default maximum record size, which allows for a 1 MiB listing and its envelope.
pub const RECORD_BYTES_MAX: usize = (1 << 20) + (64 << 10);

/// Options for parsing an input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The name of the listing ID field or column. It identifies a table's header row and
    /// distinguishes a listing from a page of listings.
    pub id_name: String,
    /// The encoding of text without a byte order mark. `None` means UTF-8 unless UTF-16 is
    /// detected.
    pub encoding: Option<Encoding>,
    /// The decimal separator in tables. `None` infers it from the data.
    pub decimal: Option<Decimal>,
    /// Maximum record size in bytes. A larger record is discarded and reported as an error.
    pub record_bytes_max: usize,
    /// Maximum decompressed size of a compressed input, in bytes.
    pub unpacked_bytes_max: u64,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            id_name: "ListingKey".to_string(),
            encoding: None,
            decimal: None,
            record_bytes_max: RECORD_BYTES_MAX,
            unpacked_bytes_max: u64::MAX,
        }
    }
}

/// How to find the records of an input that does not follow the standard names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Layout {
    /// The role of the ID column in finding a table's header.
    pub id_column: IdColumn,
    /// The names on the way to the array of records in a JSON document, if they are unusual.
    pub records: Vec<String>,
    /// Whether GeoJSON features become flat records.
    pub reads_features: bool,
}

/// The role of [`Options::id_name`] in finding a table's header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IdColumn {
    /// The header is the row with this column.
    #[default]
    Required,
    /// If no row has it, the header is the first full row of names.
    Optional,
    /// The header is the first full row of names.
    Ignored,
}

/// A text encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// UTF-8.
    Utf8,
    /// Windows-1252, which is also used for ISO 8859-1.
    Windows1252,
    /// Little-endian UTF-16.
    Utf16Le,
    /// Big-endian UTF-16.
    Utf16Be,
}

/// The decimal separator of a table's numbers; the other character separates thousands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decimal {
    /// `1,234.5`
    Point,
    /// `1.234,5`
    Comma,
}

/// An unrecognised encoding or decimal separator name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown value {found:?}; use {known}")]
pub struct UnknownName {
    found: String,
    known: &'static str,
}

impl Encoding {
    const NAMES: &str = "utf-8, windows-1252, utf-16le or utf-16be";
}

impl FromStr for Encoding {
    type Err = UnknownName;

    fn from_str(name: &str) -> Result<Encoding, UnknownName> {
        match name.trim().to_ascii_lowercase().replace('_', "-").as_str() {
            "utf-8" | "utf8" => Ok(Encoding::Utf8),
            "windows-1252" | "cp1252" | "cp-1252" | "1252" | "ansi" | "latin1" | "latin-1"
            | "iso-8859-1" | "iso8859-1" => Ok(Encoding::Windows1252),
            "utf-16" | "utf16" | "utf-16le" | "utf16le" | "utf-16-le" => Ok(Encoding::Utf16Le),
            "utf-16be" | "utf16be" | "utf-16-be" => Ok(Encoding::Utf16Be),
            _ => Err(UnknownName { found: name.to_string(), known: Encoding::NAMES }),
        }
    }
}

impl fmt::Display for Encoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Encoding::Utf8 => "utf-8",
            Encoding::Windows1252 => "windows-1252",
            Encoding::Utf16Le => "utf-16le",
            Encoding::Utf16Be => "utf-16be",
        })
    }
}

impl FromStr for Decimal {
    type Err = UnknownName;

    fn from_str(name: &str) -> Result<Decimal, UnknownName> {
        match name.trim().to_ascii_lowercase().as_str() {
            "point" | "." => Ok(Decimal::Point),
            "comma" | "," => Ok(Decimal::Comma),
            _ => Err(UnknownName { found: name.to_string(), known: "point or comma" }),
        }
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Decimal::Point => "point",
            Decimal::Comma => "comma",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_are_known_by_their_usual_names() {
        let all = [Encoding::Utf8, Encoding::Windows1252, Encoding::Utf16Le, Encoding::Utf16Be];
        for encoding in all {
            assert_eq!(encoding.to_string().parse(), Ok(encoding));
        }
        for name in ["cp1252", "Latin1", "ISO-8859-1", " WINDOWS-1252 "] {
            assert_eq!(name.parse(), Ok(Encoding::Windows1252), "{name}");
        }
        let error = "ebcdic".parse::<Encoding>().expect_err("no such encoding").to_string();
        assert_eq!(
            error,
            "unknown value \"ebcdic\"; use utf-8, windows-1252, utf-16le or utf-16be"
        );
    }

    #[test]
    fn decimal_separators_are_known_by_name_and_character() {
        for decimal in [Decimal::Point, Decimal::Comma] {
            assert_eq!(decimal.to_string().parse(), Ok(decimal));
        }
        assert_eq!(",".parse(), Ok(Decimal::Comma));
        assert!("dot".parse::<Decimal>().is_err());
    }
}
