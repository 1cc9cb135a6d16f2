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
    /// The encoding of text without a byte order mark. `None` means UTF-8, or the encoding that a
    /// RETS response declares.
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

/// A text encoding, named by a label of the WHATWG Encoding Standard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encoding(pub(crate) &'static encoding_rs::Encoding);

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
    /// UTF-8. Stating it overrides the declaration of a RETS response.
    pub const UTF_8: Encoding = Encoding(&encoding_rs::UTF_8_INIT);
}

impl FromStr for Encoding {
    type Err = UnknownName;

    fn from_str(name: &str) -> Result<Encoding, UnknownName> {
        let known = "utf-8, windows-1252, utf-16le or utf-16be";
        let found = encoding_rs::Encoding::for_label_no_replacement(name.as_bytes());
        found.map(Encoding).ok_or_else(|| UnknownName { found: name.to_string(), known })
    }
}

impl fmt::Display for Encoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.name().to_ascii_lowercase())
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
        let shown = |name: &str| name.parse::<Encoding>().expect(name).to_string();
        for name in ["utf-8", "windows-1252", "utf-16le", "utf-16be"] {
            assert_eq!(shown(name), name);
        }
        for name in ["cp1252", "Latin1", "ISO-8859-1", " WINDOWS-1252 "] {
            assert_eq!(shown(name), "windows-1252");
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
