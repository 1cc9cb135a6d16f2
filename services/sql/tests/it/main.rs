//! The integration tests of `platbook-sql`.

mod analysis;
mod gaps;
mod late;
mod months;
mod pruning;
mod queries;
mod serve;
#[path = "../../../warehouse/tests/it/store/mod.rs"]
mod store;
mod trino;
