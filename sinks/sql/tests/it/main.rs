//! The integration tests of `platbook-sql`.

mod pruning;
mod queries;
#[path = "../../../warehouse/tests/it/store/mod.rs"]
mod store;
mod trino;
