//! Compares the ways in. The test is in this crate because one of them needs a provider.

use std::path::Path;
use std::process::Command;

#[test]
fn every_way_in_reads_the_same_records_alike() {
    let programs = Path::new(env!("CARGO_BIN_EXE_platbook-pull")).parent().expect("a directory");
    let python = std::env::var_os("PLATBOOK_PYTHON").unwrap_or_else(|| "python3".into());
    let status = Command::new(python).args(["-B", "tests/python/ways.py"]).arg(programs).status();
    assert!(status.expect("Python is installed").success());
}
