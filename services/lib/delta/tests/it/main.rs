//! The integration tests of `platbook-delta`.

mod log;
