//! Follows the manual through the life of an installation on loopback addresses.
//!
//! `PLATBOOK_RELEASED` names the `platbook` command of an earlier release to start from.

use std::process::Command;

use platbook_chaos_tests::beside::package_file;

#[test]
fn an_installation_keeps_its_data_through_an_upgrade_new_hosts_and_a_restore() {
    let dir = tempfile::tempdir().expect("a directory");
    let python = std::env::var("PLATBOOK_PYTHON").unwrap_or_else(|_| "python3".to_string());
    let output = Command::new(python)
        .arg("-B")
        .arg(package_file("tests/python/production.py"))
        .arg(crate::platbook_path())
        .arg(dir.path())
        .args(std::env::var_os("PLATBOOK_RELEASED"))
        .output()
        .expect("PLATBOOK_PYTHON is a Python");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
}
