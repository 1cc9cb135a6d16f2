//! `platbook reconcile`: compares a full copy of one source's listings with the store.
//!
//! [`mod@run`] drives a partitioned hash join. [`sides`] reads both sides into the partitions of
//! [`spill`], which fit in memory, and [`differ`] joins each pair. [`compare`] classifies the
//! listings, within the [scope](crate::scope) of the copy, and [`report`] prints the result. With
//! `--apply`, the differences are recorded in [`changes`] and checked against the delete [`limit`].
//! The [`undo`] file is complete before [`repair`] writes to the store.

mod changes;
mod compare;
mod differ;
mod gaps;
mod limit;
mod repair;
mod report;
mod run;
mod sides;
mod spill;
#[cfg(test)]
mod tests;
mod undo;

pub use run::{ReconcileArgs, run};
