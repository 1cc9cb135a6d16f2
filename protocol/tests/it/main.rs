//! The integration tests of `platbook-protocol`.

mod group;
mod model;
mod rule;
mod scripts;
mod status;
