//! The integration tests of `platbook-client`.

mod api;
mod bulk;
mod changes;
mod identity;
mod outcomes;
mod readme;
mod scripted;
