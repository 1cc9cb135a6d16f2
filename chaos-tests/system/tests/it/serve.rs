//! Tests `platbook serve` with real processes.

use std::path::Path;
use std::process::Command;

use platbook_chaos_tests::beside::package_path;

use crate::package::install;

fn run(script: &str, programs: &Path) {
    let work = tempfile::tempdir().expect("a directory");
    let python = std::env::var("PLATBOOK_PYTHON").unwrap_or_else(|_| "python3".to_string());
    let mut command = Command::new(python);
    command.arg("-B").arg(package_path(script)).arg(programs).arg(work.path());
    let output = command.output().expect("PLATBOOK_PYTHON is a Python");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn a_server_without_settings_is_private_and_takes_sources_later() {
    run("tests/python/first_start.py", Path::new(crate::platbook_path()));
}

#[test]
fn a_bucket_that_was_added_later_restores_the_server_despite_mistakes() {
    run("tests/python/bucket_restore.py", Path::new(crate::platbook_path()));
}

#[test]
fn the_programs_of_a_running_server_change_together_and_only_after_an_exit() {
    run("tests/python/replaced_programs.py", Path::new(crate::platbook_path()));
}

#[test]
fn the_guide_leads_from_the_package_through_a_lost_disk_to_three_nodes() {
    let dir = tempfile::tempdir().expect("a directory");
    run("tests/python/journey.py", &install(dir.path()));
}
