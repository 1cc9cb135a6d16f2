//! Test fixtures for sinks and other programs that need a running store.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::{Cluster, Error, Layout, http, wait};

/// Timeout for a program to become ready.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// Returns the path of a binary from the same build as the calling test.
pub fn program(name: &str) -> PathBuf {
    let test = std::env::current_exe().unwrap_or_default();
    // Programs are in the directory of the profile, which Cargo locks. Test binaries are below it,
    // at a depth that depends on the version of Cargo.
    let profile = test.ancestors().find(|dir| dir.join(".cargo-lock").exists());
    profile.unwrap_or(&test).join(name)
}

/// Returns the absolute form of a path that is relative to the calling test's package.
///
/// Test runners start each test in its package's directory. A path fixed at compile time would
/// point into another checkout when checkouts share their build output.
pub fn package_path(relative: &str) -> PathBuf {
    std::path::absolute(relative).expect("the working directory exists")
}

/// Returns [`package_path`] as a string, for use in a list of arguments.
pub fn package_file(relative: &str) -> String {
    package_path(relative).display().to_string()
}

/// Reads the text file at [`package_path`].
///
/// # Panics
///
/// Panics if the file cannot be read.
pub fn package_text(relative: &str) -> String {
    std::fs::read_to_string(relative).unwrap_or_else(|error| panic!("{relative}: {error}"))
}

/// Starts a four-shard cluster with `nodes` nodes, a router, a feed and an ingester.
pub async fn store(dir: &Path, nodes: usize) -> Result<Cluster, Error> {
    let layout = Layout::new(program("platbook"), &dir.join("store"), nodes, 4);
    Cluster::start(&layout).await
}

/// Waits until the readiness probe at `address` succeeds.
pub async fn ready(address: &str) -> Result<(), Error> {
    wait::until(&format!("{address} is ready"), READY_WITHIN, async || http::ready(address).await)
        .await
}

/// Returns the arguments of the last command in `output` that starts with `platbook {start}`, so
/// that a test can run a repair exactly as a message suggests it. The command ends at a backtick or
/// at the end of its line.
///
/// # Panics
///
/// Panics if `output` suggests no such command.
pub fn suggested(output: &str, start: &str) -> String {
    let found = output.rfind(&format!("platbook {start}"));
    let at = found.unwrap_or_else(|| panic!("`platbook {start}` is not suggested in: {output}"));
    let rest = &output[at + "platbook ".len()..];
    rest.split(['`', '\n']).next().unwrap_or_default().to_string()
}
