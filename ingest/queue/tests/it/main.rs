//! The integration tests of `platbook-queue`.

mod python;
mod sdk;
