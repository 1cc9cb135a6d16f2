//! Uses each interface of the store from end to end, and checks the form of what it returns.
//!
//! 1. [`client`]: the calls of the Rust library.
//! 2. [`commands`]: output and exit codes; [`settings`]: the configuration file.
//! 3. [`http`]: the routes; [`problems`]: the error codes.
//! 4. [`shapes`]: an HTTP client with assertions about responses.

mod client;
mod commands;
mod http;
mod problems;
mod settings;
mod shapes;

use std::ffi::OsStr;
use std::process::{Command, Output, Stdio};

/// Returns a send time of an hour ago. A fixed one would be refused once it is 60 days old.
fn recently() -> u64 {
    platbook_server::Clock::system().wall().0 - 3_600_000
}

/// Runs the program under test with further environment variables.
fn platbook(
    words: impl IntoIterator<Item = impl AsRef<OsStr>>,
    variables: &[(&str, &str)],
) -> Output {
    let mut command = Command::new(crate::platbook_path());
    command.args(words).envs(variables.iter().copied()).stdin(Stdio::null());
    command.output().expect("the binary runs")
}
