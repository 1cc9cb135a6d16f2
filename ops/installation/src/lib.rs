//! Describes an installation, starts its processes on this machine, and observes them.
//!
//! An [`Installation`] says which [`Service`] listens where. `serve`, `setup`, `dev`, the demo and
//! the tests' clusters each start from one of its presets. [`process`] starts and signals a child,
//! [`http`] and [`scrape`] query it, and [`wait`] polls for a condition.
//!
//! The test harness links this crate, so it depends on no other part of Platbook. Certificates,
//! configuration files and supervision are in `platbook-launch`.

pub mod error;
pub mod http;
mod installation;
mod ports;
pub mod process;
pub mod scrape;
mod service;
pub mod wait;

pub use error::Error;
pub use installation::{DEFAULT_LISTEN, Installation, Part};
pub use ports::free_addresses;
pub use process::{Process, Program};
pub use scrape::Scrape;
pub use service::Service;
