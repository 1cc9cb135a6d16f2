//! The integration tests of `platbook-protocol`.

mod status;
mod group;
mod model;
mod rule;
mod scripts;
