//! Tests the public port with Pebble, curl and psql.

use std::process::Command;

use platbook_chaos_tests::beside::package_file;

fn run(scenario: &str) {
    let work = tempfile::tempdir().expect("a directory");
    let python = std::env::var("PLATBOOK_PYTHON").unwrap_or_else(|_| "python3".to_string());
    let mut command = Command::new(python);
    command.arg("-B").arg(package_file("tests/python/public_port.py"));
    command.args([scenario, crate::platbook_path()]).arg(work.path());
    let output = command.output().expect("PLATBOOK_PYTHON is a Python");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn certificates_are_obtained_renewed_kept_and_reloaded() {
    run("certificates");
}

#[test]
fn the_authority_decides_when_to_retry_and_when_to_renew() {
    run("advice");
}

#[test]
fn programs_and_psql_share_the_port_with_and_without_a_proxy() {
    run("clients");
}
