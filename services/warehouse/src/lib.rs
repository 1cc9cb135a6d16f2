//! The warehouse records every change of every listing in [Delta Lake] tables, which DuckDB,
//! Trino, Polars and other engines read in place.
//!
//! [`follow`] runs a member of a consumer group that appends to the [`changes`] table. Each commit
//! contains the rows together with the stream position ([`progress`]), and is conditional on the
//! previous position, so a change is recorded exactly once however members fail. If changes are no
//! longer available, the writer records a gap and stores the difference between a snapshot and the
//! table.
//!
//! [`housekeeping`] compacts files, and incrementally updates the [`history`] and [`market`]
//! tables, which can always be rebuilt from the changes and the ledger of late messages, which
//! the module `late` describes. [`import`], [`forget`], [`repair`],
//! [`rebuild`], [`verify`] and [`status`] are commands that can run alongside the writers.
//!
//! [Delta Lake]: https://github.com/delta-io/delta/blob/master/PROTOCOL.md

mod archive_state;
mod audit;
pub mod by_zip;
mod calendar;
pub mod changes;
pub mod column;
mod compact;
mod connection;
pub mod corrections;
pub mod cutover;
mod derive;
pub mod error;
mod file;
mod first_load;
#[cfg(test)]
mod fixtures;
pub mod fold;
pub mod follow;
pub mod forget;
pub mod gaps;
pub mod history;
pub mod housekeeping;
pub mod import;
mod keys;
mod late;
mod linked;
mod listing;
pub mod lookup;
mod maintenance;
pub mod market;
mod member;
mod merge;
mod metrics;
pub mod month;
mod null_counts;
mod origin;
mod pending;
mod position;
pub mod program;
pub mod progress;
mod ranges;
pub mod rebuild;
pub mod repair;
pub mod restrictions;
mod resync;
mod retention;
mod rewrite;
mod scan;
mod seam;
mod source;
pub mod status;
mod stored;
mod succession;
mod survival;
pub mod table;
mod vacuum;
pub mod verify;
pub mod whole_months;
mod writer;
