//! Reads and writes the transaction log of [Delta Lake] tables.
//!
//! A table is a directory or bucket prefix with Parquet files, and its [`log`] records which of
//! them are live. Each commit is a small file of [`action`]s that is created only if it does not
//! exist, so several processes can write one table safely. Replaying the commits yields a
//! [`snapshot`]. Periodic checkpoints store a snapshot so that readers can skip earlier commits.
//!
//! [Delta Lake]: https://github.com/delta-io/delta/blob/master/PROTOCOL.md

pub mod action;
mod checkpoint;
pub mod error;
pub mod log;
pub mod reader;
pub mod scope;
pub mod snapshot;
mod upkeep;
