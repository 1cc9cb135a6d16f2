//! The integration tests of `platbook-chaos-tests`.

mod corpora;
mod tidy;
