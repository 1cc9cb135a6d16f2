//! The commands that move many listings between files and the store: [`load`], [`reconcile`] and
//! [`export`]. Each has its arguments and a `run` function, which the `platbook` program calls.
//!
//! `load` and `reconcile` read files through [`input`], and `own_files` recognizes those that
//! Platbook wrote. Where a copy removes the listings that it lacks, `scope` decides which stored
//! listings it covers, and `removal` whether they are too many. `lookup` bounds a read by IDs.

pub mod export;
pub mod input;
pub mod load;
mod lookup;
mod own_files;
pub mod reconcile;
mod removal;
mod scope;
