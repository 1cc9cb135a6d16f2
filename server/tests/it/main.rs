//! The integration tests of `platbook-server`.

mod encrypted;
mod serving;
mod slow_bodies;
