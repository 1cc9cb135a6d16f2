//! Continuous backup and point-in-time restore.
//!
//! [`follow`] writes *series* of files to a directory or bucket. Each series is a
//! snapshot of the listings and their ordering state, followed by every change. [`restore`] loads
//! the state at a chosen time into another cluster, and [`verify`] checks the files. Only
//! [`forget`] changes a file once it is written.

mod archive;
mod chain;
mod erase;
mod expiry;
pub mod follow;
pub mod forget;
mod generation;
mod goal;
mod group;
mod growth;
mod lineage;
mod lines;
mod name;
mod partition;
mod probe;
pub mod programs;
pub mod restore;
mod timeline;
pub mod verify;
mod writer;

pub use erase::Erased;
