//! Follows the production walkthrough on loopback addresses.

use std::process::Command;

use platbook_chaos_tests::beside::package_file;

#[test]
fn the_walkthrough_yields_a_healthy_installation_with_least_privilege() {
    let dir = tempfile::tempdir().expect("a directory");
    let python = std::env::var("PLATBOOK_PYTHON").unwrap_or_else(|_| "python3".to_string());
    let output = Command::new(python)
        .arg(package_file("tests/python/production.py"))
        .arg(env!("CARGO_BIN_EXE_platbook"))
        .arg(dir.path())
        .output()
        .expect("PLATBOOK_PYTHON is a Python");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
}
