//! The integration tests of `platbook-backup`.

mod backup;
mod bucket;
mod clocks;
mod conformance;
mod restore;
mod rewind;
#[path = "../../../warehouse/tests/it/store/mod.rs"]
mod store;
