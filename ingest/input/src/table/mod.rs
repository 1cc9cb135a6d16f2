//! Parses delimited text with a header, such as CSV exported from a spreadsheet or database.

mod annotation;
mod columns;
mod header;
mod keyless;
mod number;
pub mod portal;
mod row;
mod rows;

pub(crate) use header::{HEAD_BYTES_MAX, HEAD_LINES_MAX, Header, Opening, no_header, open, shown};
pub(crate) use keyless::keyless_header;
pub use number::number_in;
pub(crate) use rows::Table;
pub use rows::check_id;
