//! The local queue of `platbook feed serve`: an SQS-compatible server with seeded fault injection.
//!
//! - `server` handles HTTP, and `service` dispatches to the actions in `queues`, `send_message`,
//!   `receive_message` and `delete_message`. They share `attributes`, `settings`, `handle` and
//!   `service_error`.
//! - `queue` is the I/O-free state of one queue, and `faults` decides which faults to inject.
//! - `store` keeps messages on `disk` or in `memory` and writes the `journal`. `record` defines the
//!   log format, `recovery` replays the log, and `damage` classifies invalid records.
//! - `policy` refuses requests for another region, and denied actions.

mod attributes;
mod config;
mod damage;
mod delete_message;
mod disk;
mod faults;
mod handle;
mod journal;
mod memory;
mod metrics;
mod policy;
mod queue;
mod queues;
mod receive_message;
mod record;
mod recovery;
mod send_message;
mod server;
mod service;
mod service_error;
mod settings;
mod store;

pub use config::ServeConfig;
pub use policy::{Action, Policy};
pub use server::{ServeError, Server, serve};
pub use store::StoreError;
