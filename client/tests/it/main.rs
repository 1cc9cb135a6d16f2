//! The integration tests of `platbook-client`.

mod bulk;
mod changes;
mod identity;
mod outcomes;
mod readme;
mod released;
mod scripted;
