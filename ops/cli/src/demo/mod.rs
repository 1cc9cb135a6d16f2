//! `platbook demo`, which `make demo` runs: replays real sales through a cluster that loses a node,
//! and compares every ZIP with an independently computed result.
//!
//! The messages and the expected listings come from `platbook_chaos_tests::operator`; [`mod@run`]
//! drives the replay while [`build`] compiles the services, [`prices`] queries the warehouse,
//! [`tour`] demonstrates the services, and [`live`] keeps the market moving.

mod build;
mod live;
mod prices;
mod progress;
mod run;
mod tour;

pub(crate) use run::{DemoArgs, run};
