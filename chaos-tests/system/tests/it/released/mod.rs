//! Uses the Rust client, the command line, HTTP and metrics as they were released in 21cce93, and
//! the command lines of all later releases. The routes, metrics and tables of those are
//! checked with their stored samples in `stored.rs`, and every release's Rust API in `ops/compat`.
//!
//! Change these tests only if a released result was wrong. A renamed item keeps its old name too.
//!
//! 1. [`client`]: every call of the library; offline checks are in `client/tests/it/released.rs`.
//! 2. [`flags`]: the command line; [`commands`]: output and exit codes.
//! 3. [`http`]: every route; [`problems`]: every error code; [`metrics`]: every metric.
//! 4. [`recordings`]: defaults and the Python API; [`manuals`]: the examples of each release.
//! 5. [`contract`]: an HTTP client with assertions about responses.

mod client;
mod commands;
mod contract;
mod flags;
mod http;
mod manuals;
mod metrics;
mod problems;
mod recordings;

/// Returns a send time of an hour ago. A fixed one would be refused once it is 60 days old.
fn recently() -> u64 {
    platbook_server::Clock::system().wall().0 - 3_600_000
}
