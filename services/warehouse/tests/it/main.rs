//! The integration tests of `platbook-warehouse`.

mod bucket;
mod conformance;
mod faults;
mod imports;
mod kills;
mod owner;
mod resync;
mod store;
