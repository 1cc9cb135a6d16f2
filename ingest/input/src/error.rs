//! Errors that affect an entire input rather than a single record.

use std::fmt;

/// A compression format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// gzip, including concatenated members.
    Gzip,
    /// zstd, including concatenated frames.
    Zstd,
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Compression::Gzip => "gzip",
            Compression::Zstd => "zstd",
        })
    }
}

/// An error that prevents reading the rest of an input. Retrying gives the same error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ShapeError {
    /// The compressed data is truncated.
    #[error("the {packing} data is truncated: copy or compress the file again")]
    CutOff {
        /// The compression format.
        packing: Compression,
    },
    /// The compressed data is corrupt.
    #[error("the {packing} data is corrupt ({reason}): copy or compress the file again")]
    Damaged {
        /// The compression format.
        packing: Compression,
        /// The decompressor's error message.
        reason: String,
    },
    /// The decompressed size exceeds the limit, which guards against decompression bombs.
    #[error("the decompressed input exceeds the limit of {limit} bytes: send it in parts")]
    TooLarge {
        /// The maximum decompressed size in bytes.
        limit: u64,
    },
    /// Single-line JSON is malformed, and the start of the next record cannot be found.
    #[error("invalid JSON in line {line}{near}: cannot find the next record; fix the syntax")]
    NoEnd {
        /// The 1-based line number.
        line: u64,
        /// The text preceding the error, or an empty string.
        near: String,
    },
    /// The table has no listing ID column.
    #[error(
        "the listing ID column {id_name} is missing; the first row has: {columns}. Rename \
         the ID column to {id_name}, or set `id` in the field mapping"
    )]
    NoIdColumn {
        /// The expected name of the ID column.
        id_name: String,
        /// The cells of the widest of the first rows.
        columns: String,
    },
    /// The table has two columns with the same name.
    #[error("two columns are named {name}: rename or remove one")]
    RepeatedColumn {
        /// The duplicated name.
        name: String,
    },
    /// Text that is neither JSON nor a table.
    #[error(
        "the input is neither JSON nor a table with a column {id_name}; it begins with {begins:?}"
    )]
    NoRecords {
        /// The expected name of the ID column.
        id_name: String,
        /// The first characters.
        begins: String,
    },
    /// The input is in a recognised but unsupported format.
    #[error("the input is {what}: {remedy}")]
    Foreign {
        /// A description of the format.
        what: &'static str,
        /// The suggested remedy.
        remedy: &'static str,
    },
}

/// An error from reading a file or pipe.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// An I/O error occurred.
    #[error("cannot read the input")]
    Io(#[from] std::io::Error),
    /// The input could not be parsed.
    #[error(transparent)]
    Shape(#[from] ShapeError),
}
