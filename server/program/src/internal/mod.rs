//! Items that only Platbook's own crates use. They may change in any release.

pub mod csv;
