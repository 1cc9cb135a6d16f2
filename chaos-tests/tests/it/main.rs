//! The integration tests of `platbook-chaos-tests`.

mod checkout;
mod corpora;
mod tidy;
