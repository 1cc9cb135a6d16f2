//! The integration tests of `platbook-console`.

mod access;
mod browser;
mod conformance;
mod markets;
mod rules;
