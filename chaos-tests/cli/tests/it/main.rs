//! Checks the arguments of `platbook-chaos`. The system tests run its scenarios.

use std::process::Command;

const BINARY: &str = env!("CARGO_BIN_EXE_platbook-chaos");

#[test]
fn unknown_faults_are_rejected_before_anything_starts() {
    let output = Command::new(BINARY).args(["run", "--faults", "kill,rain"]).output();
    let output = output.expect("the binary runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains("unknown fault `rain`"), "{said}");
    assert!(output.stdout.is_empty(), "nothing was started");
}

#[test]
fn too_few_sales_for_the_rounds_are_refused_before_anything_is_started() {
    let output = Command::new(BINARY)
        .args(["restart", "--rounds", "100000"])
        .output()
        .expect("the binary runs");
    assert_eq!(output.status.code(), Some(1));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains("100000 rounds need"), "{stderr}");
}
