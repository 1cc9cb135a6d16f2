//! The integration tests of `platbook-kafka`.

mod bridge;
mod conformance;
