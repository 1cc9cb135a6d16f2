//! A harness that starts real processes, injects faults and checks the store's guarantees. The demo
//! and the integration tests use it too.
//!
//! A scenario starts a cluster, runs workloads while it injects faults, and checks the results
//! against a model that is independent of the store's code.
//!
//! - Clusters: [`cluster`] starts each [`process`] on loopback, and [`members`] adds and removes
//!   nodes. [`beside`] provides a store for the tests of sinks, and [`authenticated`] one that
//!   requires credentials.
//! - Observation: [`http`], [`scrape`] and [`status`] query processes, [`wait`] polls for a
//!   condition, and [`quantiles`] summarises latencies.
//! - Workloads: [`operator`] simulates an MLS feed, [`load`] runs single-writer clients, and
//!   [`registers`] runs concurrent writers whose [`history`] must be linearizable.
//!   [`ordering`] adds conditional writes, writes without timestamps and abandoned reloads.
//! - Faults: [`links`] partitions the network, and [`undo`] reverts faults even if this process
//!   dies.
//! - Scenarios: [`restart`], [`failover`], [`rolling`], [`upgrade`], [`grow`], [`changes`],
//!   [`certs`], [`encrypt`], [`disaster`], and [`run`], which injects random faults. `rewind`
//!   returns disks to an earlier state, and `redelivery` sends old messages to a damaged leader.

pub mod authenticated;
pub mod beside;
pub mod certs;
pub mod changes;
pub mod cluster;
pub mod disaster;
pub mod encrypt;
pub mod failover;
mod group;
pub mod grow;
pub mod history;
pub mod links;
pub mod load;
pub mod members;
pub mod ordering;
pub mod quantiles;
pub mod redelivery;
pub mod registers;
pub mod restart;
pub mod rewind;
pub mod rolling;
pub mod run;
pub mod status;
pub mod undo;
pub mod upgrade;

pub use cluster::{Cluster, Layout};
pub use platbook_installation::{Error, Process, Program, Scrape, http, process, scrape, wait};
pub use platbook_provider as operator;
