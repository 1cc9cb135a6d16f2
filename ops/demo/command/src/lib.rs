//! `platbook demo`, which `make demo` runs: replays real sales through a cluster that loses a node,
//! and compares every ZIP with an independently computed result.
//!
//! The messages and the expected listings come from [`platbook_provider`]. [`mod@run`] drives the
//! replay through the [`store`] while [`build`] compiles the services. [`tour`] demonstrates the
//! services, [`prices`] queries the warehouse, and [`live`] keeps the market moving.

mod build;
mod live;
mod prices;
mod progress;
mod run;
mod store;
mod tour;

pub use run::{DemoArgs, run};
