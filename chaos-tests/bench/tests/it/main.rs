//! The integration tests of `platbook-bench`.

mod bench;
mod scale;
