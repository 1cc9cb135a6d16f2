//! The integration tests of `platbook-search`.

mod conformance;
mod interface;
mod kills;
mod restart;
mod same_ids;
mod service;
