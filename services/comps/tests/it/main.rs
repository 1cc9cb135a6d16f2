//! The integration tests of `platbook-comps`.

mod conformance;
