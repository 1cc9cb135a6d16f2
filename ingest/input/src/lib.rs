//! Splits files and request bodies in common formats into single-line JSON records, each containing
//! one listing or message.
//!
//! ```
//! use platbook_input::{Input, Options};
//!
//! let mut input = Input::new(Options::default());
//! input.push("{\"value\":[{\"ListingKey\":\"a\"},\n{\"ListingKey\":\"b\"}]}".into());
//! input.end();
//! while let Some(record) = input.next()? {
//!     println!("line {}: {:?}", record.line, record.content);
//! }
//! # Ok::<(), platbook_input::ShapeError>(())
//! ```
//!
//! # Modules
//!
//! - [`options`], [`record`] and [`error`] define the settings, the output and the errors.
//! - [`input`] is the incremental pipeline, and [`reader`] drives it from a blocking source.
//! - `chunks`, `decompress` and `text` buffer, decompress and transcode the input to UTF-8.
//! - `lines` parses NDJSON, `json` all other JSON layouts, and `table` delimited text such as CSV.
//! - `rets` parses RETS search responses.
//! - `workbook` reads Excel files, which only [`Reader`] supports.
//! - `foreign` recognises unsupported formats.

#![deny(missing_docs)]

mod chunks;
mod decompress;
pub mod error;
mod foreign;
pub mod input;
pub mod json;
mod lines;
pub mod options;
pub mod reader;
pub mod record;
mod rets;
pub mod table;
mod text;
mod workbook;

pub use error::{ReadError, ShapeError};
pub use input::Input;
pub use options::{Decimal, Encoding, IdColumn, Layout, Options};
pub use reader::Reader;
pub use record::{BadRecord, Record, RecordCode, Shape};
pub use table::{check_id, number_in};
