//! Translates the records of an unfamiliar source into standard listings, on their way in.
//!
//! A record keeps its fields and gains the standard ones, so no service needs the mapping.
//!
//! - `mapping` parses a mapping file, and `apply` applies it with the help of `key`, `convert`,
//!   `dates`, `events`, `period`, `position` and `object`.
//! - `check` finds the values that contradict the way a source is read.
//! - `source` holds the flags that all commands share, and `records` reads one file. It completes
//!   the mapping from a sample, with `date_order` and `suggest`.
//! - `display` keeps opt-outs intact, and `unclear_flags` stops at a column that may hold one.
//! - `suggest` writes a mapping from the names and values of a file.
//! - `completeness` finds the signs that pages or files are missing from a copy.
//! - `replacement` decides whether a record may replace the stored listing with its key.
//! - `other_keys` works out how stored listings got their keys, and tests records against that.
//! - `verbatim` takes a record as a whole listing, without any of the above.

#![deny(missing_docs)]

mod apply;
pub mod check;
pub mod completeness;
mod convert;
mod date_order;
mod dates;
pub mod dating;
mod display;
mod encoding;
mod events;
mod fragments;
mod key;
mod mapping;
mod object;
pub mod other_keys;
mod period;
mod position;
mod records;
pub mod replacement;
pub mod source;
pub mod suggest;
#[cfg(test)]
mod tests;
pub mod unclear_flags;
pub mod verbatim;

pub use mapping::SourceMapping;
pub use records::Records;
pub use source::{Keys, Source, SourceArgs};
