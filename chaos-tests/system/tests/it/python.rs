//! Runs the tests of the Python client, which are in `client/python/tests`.

use std::path::Path;
use std::process::Command;

use platbook_chaos_tests::beside::{package_file, package_path};

/// Returns the interpreter that has the client's dependencies.
pub(crate) fn interpreter() -> String {
    std::env::var("PLATBOOK_PYTHON").expect("`make test` sets PLATBOOK_PYTHON")
}

/// Returns the variables with which a script imports the client from this checkout.
pub(crate) fn environment() -> Vec<(String, String)> {
    let package = package_file("../../client/python");
    vec![("PYTHONPATH".into(), package), ("PYTHONDONTWRITEBYTECODE".into(), "1".into())]
}

/// Runs a script of this package, which can import the client, and requires it to succeed.
pub(crate) fn run_script(script: &str, args: &[&str]) {
    let mut command = Command::new(interpreter());
    let status = command.arg(package_file(script)).args(args).envs(environment()).status();
    assert!(status.expect("PLATBOOK_PYTHON is a Python").success(), "{script} failed");
}

/// Runs `unittest` in `dir`, with the client and the programs of this checkout.
pub(crate) fn run_unittest(dir: &Path, args: &[&str]) {
    let mut command = Command::new(interpreter());
    command.args(["-m", "unittest"]).args(args).envs(environment());
    let status = command.env("PLATBOOK_BIN", crate::platbook_path()).current_dir(dir).status();
    assert!(status.expect("PLATBOOK_PYTHON is a Python").success(), "{args:?} failed");
}

fn run(module: &str) {
    run_unittest(&package_path("../../client/python/tests"), &[module]);
}

#[test]
fn the_client_reports_the_right_outcome_for_scripted_responses() {
    run("test_scripted");
}

#[test]
fn updates_merge_and_projections_erase_nothing() {
    run("test_notebook");
}

#[test]
fn threads_and_processes_share_a_client() {
    run("test_sharing");
}

#[test]
fn stored_listings_are_decoded() {
    run("test_records");
}

#[test]
fn the_client_and_its_wheel_work_with_real_processes() {
    run("test_api");
}

#[test]
fn consumers_stay_exact_through_faults_of_real_processes() {
    run("test_exactness");
}
