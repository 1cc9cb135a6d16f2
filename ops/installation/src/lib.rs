//! Starts the processes of an installation on this machine, and observes them.
//!
//! [`process`] starts and signals a child, [`http`] and [`scrape`] query it, and [`wait`] polls for
//! a condition.

pub mod error;
pub mod http;
pub mod process;
pub mod scrape;
pub mod wait;

pub use error::Error;
pub use process::{Process, Program};
pub use scrape::Scrape;
